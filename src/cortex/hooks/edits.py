"""Detection of the files that a client's tool changed, from the tool's name and arguments."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from cortex.hooks.events import Event, get_first_text
from cortex.sessions.transcripts.model import PATCHED_FILE, PATH_ARGUMENTS, WRITING_TOOL

_SHELL_TOOL = re.compile("bash|shell|terminal|exec", re.IGNORECASE)
_SHELL_WORD = re.compile(r"""'([^']*)'|"([^"]*)"|([^\s;&|()='"]+)""")
_SHELL_WORDS_MAX = 100


class ToolEdit(NamedTuple):
    """A tool's working directory and the absolute paths that it names. A shell command names no paths."""

    folder: Path
    paths: list[Path]


def read_edit(event: Event) -> ToolEdit | None:
    arguments = _read_arguments(event.tool_input)
    folder = event.folder / get_first_text(arguments, "workdir", "cwd", "working_directory", "dir_path")
    if _SHELL_TOOL.search(event.tool):
        return ToolEdit(folder, [])
    if not WRITING_TOOL.search(event.tool) and "delete" not in event.tool.lower():
        return None
    paths = [Path(os.path.normpath(folder / name)) for name in dict.fromkeys(_list_paths(arguments)) if name]
    # An agent may edit in a different worktree from the one in which its session began.
    return ToolEdit(next(filter(Path.is_dir, paths[0].parents), folder), paths) if paths else None


def list_shell_folders(event: Event) -> list[Path]:
    """Return a shell command's working directory and the folders that it names, or [] for other tools."""
    edit = read_edit(event) if _SHELL_TOOL.search(event.tool) else None
    if edit is None:
        return []
    command = get_first_text(_read_arguments(event.tool_input), "command", "cmd")
    words = ("".join(groups) for groups in _SHELL_WORD.findall(command)[:_SHELL_WORDS_MAX])
    # unlike Path.expanduser, this never raises
    named = (edit.folder / os.path.expanduser(word) for word in words if word.isprintable())  # noqa: PTH111
    return list(dict.fromkeys([edit.folder, *filter(os.path.isdir, named)]))


def _read_arguments(tool_input: object) -> dict[str, Any]:
    if isinstance(tool_input, str):
        with suppress(msgspec.DecodeError, RecursionError):
            return msgspec.json.decode(tool_input, type=dict[str, Any])
        return {"patch": tool_input}
    return tool_input if isinstance(tool_input, dict) else {}


def _list_paths(arguments: dict[str, Any]) -> Iterator[str]:
    yield get_first_text(arguments, *PATH_ARGUMENTS)
    yield from map(str.strip, PATCHED_FILE.findall(get_first_text(arguments, "command", "patch", "input")))
    for name in ("files", "replacements", "edits"):
        for item in items if isinstance(items := arguments.get(name), list) else ():
            yield get_first_text(item, *PATH_ARGUMENTS) if isinstance(item, dict) else str(item)
