"""Setup that copies a project installation into worktrees created by clients. Those get only committed files.

A user-wide installation needs none of this.
"""

import re
from functools import partial
from pathlib import Path

from cortex.integrations import clients, json_edit
from cortex.integrations.clients import ClientProgram
from cortex.integrations.json_edit import get_elements, get_members
from cortex.integrations.reversible_edit import FileEdit

# These clients copy the git-ignored files listed in `.worktreeinclude`. They share one section of that file.
COPYING_HOSTS = ("claude-code", "codex")

_BEGIN = "# cortex: begin"
_END = "# cortex: end"
_SECTION = re.compile(rf"^{_BEGIN}\r?\n(?:/.*\n)*{_END}\r?\n?", re.MULTILINE)

_CURSOR_UNIX = "setup-worktree-unix"
_CURSOR_ANY = "setup-worktree"
_CURSOR_COPY = (
    'mkdir -p .cursor; cp "$ROOT_WORKTREE_PATH/.cursor/mcp.json" "$ROOT_WORKTREE_PATH/.cursor/hooks.json" .cursor/'
    " || true"
)


def list_edits(host: ClientProgram, project: Path) -> list[FileEdit]:
    if not (project / ".git").is_dir():
        return []
    if host.name in COPYING_HOSTS:
        return [
            _build_file_list_edit(project / ".worktreeinclude"),
            _build_file_list_edit(project / ".git" / "info" / "exclude"),
        ]
    return [_add_cursor_setup(project / ".cursor" / "worktrees.json")] if host.name == "cursor" else []


def _build_file_list_edit(path: Path) -> FileEdit:
    names: list[str] = []
    for host in map(clients.BY_NAME.__getitem__, COPYING_HOSTS):
        names += [*host.servers.files.project, *(host.hooks.files.project if host.hooks else ())]

    def put(text: str) -> str:
        if _SECTION.search(text):
            return text
        gap = [""] if text and not text.endswith("\n") else []
        return text + json_edit.detect_line_end(text).join([*gap, _BEGIN, *(f"/{name}" for name in names), _END, ""])

    def take(text: str, _before: str) -> str:
        return _SECTION.sub("", text)

    return FileEdit(path, put, take, lambda text: take(text, "").strip())


def _add_cursor_setup(path: Path) -> FileEdit:
    """Add a setup command for new worktrees. A project that uses a setup script instead is left unchanged."""

    def put(text: str) -> str:
        setup = get_members(json_edit.parse(text))
        # The Unix key would override the general key, so do not add it if the general key exists.
        key = _CURSOR_ANY if _CURSOR_ANY in setup and _CURSOR_UNIX not in setup else _CURSOR_UNIX
        commands = setup.get(key, [])
        if not isinstance(commands, list) or _CURSOR_COPY in commands:
            return text
        return json_edit.set_value(text, (key, len(commands)), _CURSOR_COPY)

    def take(text: str, before: str) -> str:
        for key in (_CURSOR_UNIX, _CURSOR_ANY):
            commands = get_elements(get_members(json_edit.parse(text)).get(key))
            if _CURSOR_COPY in commands:
                text = json_edit.remove_value(text, (key, commands.index(_CURSOR_COPY)))
                text = json_edit.remove_empty(text, before, (key,))
        return text

    return FileEdit(path, put, take, partial(json_edit.parse, form="commas"))
