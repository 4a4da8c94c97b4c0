"""The names by which clients' tool calls refer to files and commands."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from cortex.documents.formats.json_fields import get_text

WRITING_TOOL = re.compile("write|edit|replace|patch|create", re.IGNORECASE)
PATH_ARGUMENTS = ("file_path", "notebook_path", "path", "filePath", "target_file")
PATCHED_FILE = re.compile(r"^\*\*\* (?:(?:Add|Update|Delete) File|Move to): (.{1,1000})$", re.MULTILINE)
# Codex's newer models have only this tool. Its input is JavaScript that calls the other tools.
SCRIPT_TOOL = "exec"
_SCRIPT_FIELD = re.compile(r"""\b(cmd|step|status)["']?\s*:\s*(["'`])((?:\\.|(?!\2)[^\\]){0,4000})\2""")
_SCRIPT_ESCAPE = re.compile(r"\\(.)")


def read_command(arguments: Mapping[str, Any]) -> str:
    """Return the shell command of a call. Codex may pass it as a list, which then starts a shell."""
    command = arguments.get("command", arguments.get("cmd"))
    if not isinstance(command, list):
        return command if isinstance(command, str) else ""
    words = list(map(str, command))
    return words[2] if words[1:2] in (["-c"], ["-lc"]) and len(words) == 3 else " ".join(words)


def list_written_files(tool: str, arguments: Mapping[str, Any]) -> list[str]:
    """Return the files that a call writes if it succeeds. Those of a shell command are unknown."""
    path = get_text(arguments, *PATH_ARGUMENTS) if WRITING_TOOL.search(tool) else ""
    return [*filter(None, [path]), *list_patched_files(arguments)]


def list_patched_files(arguments: Mapping[str, Any]) -> list[str]:
    patches = (text for text in arguments.values() if isinstance(text, str) and "*** " in text)
    return [path for patch in patches for path in PATCHED_FILE.findall(patch)]


def list_script_calls(script: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the plan and the first command that a script spells out. Codex records a command only once it has ended."""
    fields: dict[str, list[str]] = {"cmd": [], "step": [], "status": []}
    for name, _, literal in _SCRIPT_FIELD.findall(script):
        fields[name].append(
            _SCRIPT_ESCAPE.sub(lambda escape: {"n": "\n", "t": "\t"}.get(escape[1], escape[1]), literal)
        )
    if "tools.update_plan(" in script and len(fields["step"]) == len(fields["status"]) > 0:
        steps = zip(fields["step"], fields["status"], strict=True)
        yield "update_plan", {"plan": [{"step": step, "status": status} for step, status in steps]}
    if "tools.exec_command(" in script and fields["cmd"]:
        yield "exec_command", {"cmd": fields["cmd"][0]}
