"""The rules and the skill that Cortex writes for models. Markers separate them from the user's own text."""

import re
from pathlib import Path

from cortex.errors import Conflict
from cortex.integrations.json_edit import detect_line_end
from cortex.integrations.reversible_edit import FileEdit
from cortex.mcp.initialize import compose_instructions

_BEGIN = "<!-- cortex: begin"
_END = "<!-- cortex: end -->"
_WARNING = " (`cortex install` overwrites this section; add your own text outside it) -->"
# A section contains no other marker, so a begin marker without an end never matches.
_SECTION = re.compile(rf"(?:(?<=\n)\r?\n)?(?:# |// )?{_BEGIN}(?:(?!<!-- cortex: ).)*+{_END}\r?\n?", re.DOTALL)

# The front matter that makes a client read a rule at every start, by path pattern. Other files need none.
_HEADS = {
    "*.mdc": "description: The memory of this project\nglobs:\nalwaysApply: true",
    "*.instructions.md": 'applyTo: "**"',
    ".devin/rules/*.md": "trigger: always_on",
    ".agents/rules/*.md": "trigger: always_on",
    "steering/*.md": "inclusion: always",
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
If the tools of the MCP server `cortex` are unavailable, use the command line: `cortex recall "the task"`,
`cortex search "words"`, `cortex store "One sentence" --type decision`. Add `--project user` for facts about the
user that hold in every repository. See `cortex --help` for more.
"""


def build_rules_edit(path: Path, *, code: bool = False) -> FileEdit:
    head = next((head for pattern, head in _HEADS.items() if path.match(pattern)), None)
    if head is None:
        return _build_section_edit(path, "", f"## Project memory\n\n{_get_instructions(code)}")
    return _build_section_edit(path, f"---\n{head}\n---\n\n", f"# Project memory\n\n{_get_instructions(code)}")


def build_skill_edit(path: Path, *, code: bool = False) -> FileEdit:
    return _build_section_edit(path, _SKILL_HEAD, _SKILL.format(_get_instructions(code)))


def build_own_file_edit(path: Path, content: str, *, head: str = "", comment: str = "") -> FileEdit:
    """Return the edit for a file that Cortex must have created. `comment` begins a comment line in its language."""
    edit = _build_section_edit(path, head, content, comment)

    def put(text: str) -> str:
        if text and not has_section(text):
            raise Conflict("the file exists and was not written by Cortex", "rename it, then install again")
        return edit.put(text)

    return edit._replace(put=put, is_shared=False)


def has_section(text: str) -> bool:
    return _SECTION.search(text) is not None


def _get_instructions(code: bool) -> str:
    return compose_instructions(("memory", "code") if code else ("memory",))


def _build_section_edit(path: Path, head: str, content: str, comment: str = "") -> FileEdit:
    """Return the edit for a marked section at the end of a file. A new file begins with `head`."""
    section = f"{comment}{_BEGIN}{_WARNING}\n{content}{comment}{_END}\n"

    def put(text: str) -> str:
        text = text or head
        newline = detect_line_end(text)
        written = section.replace("\n", newline)
        if match := _SECTION.search(text):
            before = match[0][: match[0].index(_BEGIN)].removesuffix(comment)
            return text[: match.start()] + before + written + text[match.end() :]
        between = "" if text == head else newline if text.endswith("\n") else 2 * newline
        return text + between + written

    def take(text: str, before: str) -> str:
        remainder = _SECTION.sub("", text)
        if before and not before.endswith("\n") and text.rstrip().endswith(_END):
            remainder = remainder.removesuffix(detect_line_end(text))  # `put` ended the user's last line
        # If only front matter remains, restore the original content. That drops any front matter that Cortex added.
        return before if remainder != text and _HEAD.fullmatch(remainder) else remainder

    return FileEdit(path, put, take, lambda text: take(text, "").strip(), is_shared=True)
