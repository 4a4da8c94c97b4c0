"""The names by which clients' tool calls refer to files and commands."""

import re
from collections.abc import Mapping
from typing import Any

WRITING_TOOL = re.compile("write|edit|replace|patch|create", re.IGNORECASE)
PATH_ARGUMENTS = ("file_path", "notebook_path", "path", "filePath", "target_file")
PATCHED_FILE = re.compile(r"^\*\*\* (?:(?:Add|Update|Delete) File|Move to): (.{1,1000})$", re.MULTILINE)


def read_command(arguments: Mapping[str, Any]) -> str:
    """Return the shell command of a call. Codex may pass it as a list, which then starts a shell."""
    command = arguments.get("command", arguments.get("cmd"))
    if not isinstance(command, list):
        return command if isinstance(command, str) else ""
    words = list(map(str, command))
    return words[2] if words[1:2] in (["-c"], ["-lc"]) and len(words) == 3 else " ".join(words)
