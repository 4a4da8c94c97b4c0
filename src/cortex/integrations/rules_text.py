"""What Cortex writes for models to read, rules and a skill: between markers, round which the file is its owner's."""

import re
from pathlib import Path

from cortex.integrations.json_edit import line_end
from cortex.integrations.reversible_edit import FileEdit
from cortex.mcp.initialize import compose_instructions

_BEGIN, _END = "<!-- cortex: begin", "<!-- cortex: end -->"
_WARNING = " (each `cortex install` writes this anew: add yours outside) -->"
# No other marker is within one: a beginning without an end is no section of ours.
_SECTION = re.compile(rf"(?:(?<=\n)\r?\n)?{_BEGIN}(?:(?!<!-- cortex: ).|(?!))*+{_END}\r?\n?", re.DOTALL)

# What makes a host read a rule at every start, by the end of the file's name.
_HEADS = {
    ".mdc": "description: The memory of this project\nglobs:\nalwaysApply: true",
    ".instructions.md": 'applyTo: "**"',
    ".md": "trigger: always_on",
}
_HEAD = re.compile(r"---\r?\n(?:(?!---).*\n)*---\s*")
_SKILL_HEAD = """\
---
name: cortex
description: The shared memory of this project, and of the user across projects. Use it at the start of a task, to \
learn what was decided and found out before, when the user states a preference, \
and when something was decided or learned that a later session would want to know.
---

"""
_SKILL = """\
# Project memory

{}
Where the tools of the MCP server `cortex` are not there, the command line does the same: `cortex recall "the task"`,
`cortex search "words"`, `cortex store "One sentence" --type decision`. Add `--project user` for what holds for the
person in every repository. `cortex --help` has the rest.
"""


def rules(path: Path, *, code: bool = False) -> FileEdit:
    """The instructions as rules that are read at every start."""
    if path.name == "AGENTS.md":
        return _section(path, "", f"## Project memory\n\n{_instructions(code)}")
    head = next(head for end, head in _HEADS.items() if path.name.endswith(end))
    return _section(path, f"---\n{head}\n---\n\n", f"# Project memory\n\n{_instructions(code)}")


def skill(path: Path, *, code: bool = False) -> FileEdit:
    """The instructions as a skill, which a model reads when it fits."""
    return _section(path, _SKILL_HEAD, _SKILL.format(_instructions(code)))


def _instructions(code: bool) -> str:
    return compose_instructions(("memory", "code") if code else ("memory",))


def _section(path: Path, head: str, content: str) -> FileEdit:
    """A section between markers, at the end of the file; one that is new begins with `head`."""
    section = f"{_BEGIN}{_WARNING}\n{content}{_END}\n"

    def put(text: str) -> str:
        text = text or head
        newline = line_end(text)
        written = section.replace("\n", newline)
        if found := _SECTION.search(text):
            before = found[0][: found[0].index(_BEGIN)]
            return text[: found.start()] + before + written + text[found.end() :]
        between = "" if text == head else newline if text.endswith("\n") else 2 * newline
        return text + between + written

    def take(text: str, before: str) -> str:
        left = _SECTION.sub("", text)
        # A head alone says nothing to anybody. Where it was there before, it stays.
        return before if left != text and _HEAD.fullmatch(left) else left

    return FileEdit(path, put, take, lambda text: take(text, "").strip())
