"""Granting and withdrawing a client's permission to run Cortex's everyday tools without a prompt.

A client's file does not show who added a permission. So Cortex lists its own additions in the file's backup.
"""

import json
import re
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.integrations import config_syntax, file_backup, json_edit
from cortex.integrations.clients import Approvals, ClientProgram, Form, Keys
from cortex.integrations.config_paths import MachinePaths, Scope, list_files
from cortex.integrations.file_backup import GrantRecord
from cortex.integrations.json_edit import Json, get_elements, get_members
from cortex.integrations.mcp_entry import SERVER_NAME, is_written_by_install
from cortex.integrations.reversible_edit import FileEdit
from cortex.settings import project_detection

APPROVAL_KEY = "approval_mode"
APPROVED = "approve"

_BEGIN = "# cortex: begin"
_END = "# cortex: end"
_SECTION = re.compile(rf"^{_BEGIN}.*\n(?:(?!# cortex: ).*\n)*{_END}\r?\n?", re.MULTILINE)


class Grant(NamedTuple):
    """The tools that Cortex allowed earlier, those to allow now, and whether to withdraw the earlier ones.

    If the client keeps permissions per project, `folders` are the projects of the earlier tools.
    """

    owned: tuple[str, ...] = ()
    adding: tuple[str, ...] = ()
    withdraw: bool = False
    folders: tuple[str, ...] = ()

    @property
    def tools(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*self.owned, *self.adding)))


NO_GRANT = Grant()


def read_grant(host: ClientProgram, scope: Scope, machine: MachinePaths, home: Path) -> Grant:
    paths = [] if host.approvals is None else list_files(host.approvals.files, scope, machine)
    backups = [file_backup.load(home, project_detection.resolve_path(path)) for path in paths]
    records = [backup.granted for backup in backups if backup is not None]
    return Grant(
        tuple(tool for record in records for tool in record.tools),
        folders=tuple(folder for record in records for folder in record.folders),
    )


def list_granted(host: ClientProgram, scope: Scope, machine: MachinePaths, home: Path) -> tuple[str, ...]:
    """Return the tools that Cortex allowed for the current project."""
    grant = read_grant(host, scope, machine, home)
    return grant.owned if not grant.folders or str(machine.project) in grant.folders else ()


def qualify_name(approvals: Approvals, tool: str) -> Json:
    """Return the list element that stands for a tool."""
    if isinstance(approvals.item, Mapping):
        return dict(zip(approvals.item, fill_keys(tuple(approvals.item.values()), tool), strict=True))
    return fill_keys((approvals.item,), tool)[0]


def fill_keys(keys: Keys, tool: str = "", folder: Path | str = "") -> Keys:
    return tuple(key.format(tool=tool, plain=tool.replace(".", "_"), folder=folder) for key in keys)


def build_permissions_edit(host: ClientProgram, path: Path, grant: Grant, project: Path) -> FileEdit:
    approvals = host.approvals
    assert approvals is not None, f"{host.name} reads permissions from a file"
    is_new_folder = approvals.is_per_folder and (grant.adding or not grant.folders)
    folders = tuple(dict.fromkeys((*grant.folders, str(project)))) if is_new_folder else grant.folders
    if approvals.style == "tables":
        edit = _edit_tables(path, (host.servers.key, SERVER_NAME), grant)
    elif approvals.style == "keys":
        edit = _edit_keys(path, approvals, grant)
    elif path.suffix == ".toml":
        edit = _edit_policy(path, grant)
    else:
        edit = _edit_lists(path, approvals, grant, project, folders)
    granted = GrantRecord() if grant.withdraw else GrantRecord(grant.tools, folders=folders)
    return edit._replace(marked=host.marked, granted=granted)


def build_list_edit(path: Path, form: Form, place: Keys, adding: Sequence[Json], owned: Sequence[Json]) -> FileEdit:
    """Return an edit that appends `adding` to the list at `place`, and that removes `owned` from it."""
    editor = config_syntax.choose_editor(form)
    parse = partial(config_syntax.parse, form=form)

    def read_list(text: str) -> list[Json]:
        return get_elements(json_edit.get_value(parse(text), place))

    def put(text: str) -> str:
        for name in adding:
            if name not in (names := read_list(text)):
                text = editor.set_value(text, (*place, len(names)), name)
        return text

    def take(text: str, before: str) -> str:
        after = text
        earlier = read_list(before)
        for name in owned:
            if name in (names := read_list(after)) and name not in earlier:
                after = editor.remove_value(after, (*place, names.index(name)))
        return text if after == text else _remove_empty_parents(form, after, before, place)

    return FileEdit(path, put, take, parse)


def _remove_empty_parents(form: Form, text: str, before: str, place: Keys) -> str:
    for depth in range(len(place), 0, -1):
        text = config_syntax.choose_editor(form).remove_empty(text, before, place[:depth])
    return text


def _edit_lists(path: Path, approvals: Approvals, grant: Grant, project: Path, folders: tuple[str, ...]) -> FileEdit:
    adding, owned = ([qualify_name(approvals, tool) for tool in tools] for tools in (grant.adding, grant.tools))
    here, *granted = (
        build_list_edit(path, approvals.form, fill_keys(approvals.allow, folder=folder), adding, owned)
        for folder in (project, *(folders or [project]))
    )

    def take(text: str, before: str) -> str:
        for edit in granted:
            text = edit.take(text, before)
        return text

    edit = here._replace(take=take)
    return _keep_lists_complete(edit, approvals) if approvals.complete else edit


def _keep_lists_complete(edit: FileEdit, approvals: Approvals) -> FileEdit:
    """Create and remove the three lists together, since the client rejects a file that has only some of them."""
    editor = config_syntax.choose_editor(approvals.form)
    parent = approvals.allow[:-1]
    empty: dict[str, Json] = {place[-1]: [] for place in (approvals.allow, approvals.ask, approvals.deny)}

    def read_lists(text: str) -> Json:
        return json_edit.get_value(config_syntax.parse(text, approvals.form), parent)

    def add_lists(text: str) -> str:
        return text if read_lists(text) is not None else editor.set_value(text, parent, empty)

    def take(text: str, before: str) -> str:
        after = edit.take(text, add_lists(before))
        if after == text or read_lists(before) is not None or read_lists(after) != empty:
            return after
        return editor.remove_empty(editor.set_value(after, parent, {}), before, parent)

    return edit._replace(put=lambda text: edit.put(add_lists(text)), take=take)


def _edit_keys(path: Path, approvals: Approvals, grant: Grant) -> FileEdit:
    parse = partial(json_edit.parse, form=approvals.form)

    def put(text: str) -> str:
        for tool in grant.adding:
            text = json_edit.set_value(text, fill_keys(approvals.allow, tool), "allow")
        return text

    def take(text: str, before: str) -> str:
        for place in (fill_keys(approvals.allow, tool) for tool in grant.tools):
            if json_edit.get_value(parse(text), place) == "allow" and json_edit.get_value(parse(before), place) is None:
                text = _remove_empty_parents(approvals.form, json_edit.remove_value(text, place), before, place[:-1])
        return text

    return FileEdit(path, put, take, parse)


def _edit_tables(path: Path, server: tuple[str, str], grant: Grant) -> FileEdit:
    def put(text: str) -> str:
        for tool in grant.adding:
            if APPROVAL_KEY not in _read_table(text, server, tool):
                place = (*server, "tools", tool, APPROVAL_KEY)
                text = config_syntax.choose_editor("toml").set_value(text, place, APPROVED)
        return text

    def take(text: str, before: str) -> str:
        is_ours = is_written_by_install(json_edit.get_value(config_syntax.parse_toml(text), server))
        for tool in reversed(grant.tools if is_ours else ()):
            if _read_table(text, server, tool).get(APPROVAL_KEY) == APPROVED:
                editor = config_syntax.choose_editor("toml")
                text = editor.remove_value(text, (*server, "tools", tool, APPROVAL_KEY))
                text = editor.remove_empty(text, "", (*server, "tools", tool))
                text = editor.remove_empty(text, before, (*server, "tools"))
        return text

    return FileEdit(path, put, take, config_syntax.parse_toml)


def _read_table(text: str, server: tuple[str, str], tool: str) -> dict[str, Json]:
    return get_members(json_edit.get_value(config_syntax.parse_toml(text), (*server, "tools", tool)))


def _edit_policy(path: Path, grant: Grant) -> FileEdit:
    lines = [
        f"{_BEGIN} (`cortex install --no-allow-tools` removes this; add your own rules outside)",
        "[[rule]]",
        f'mcpName = "{SERVER_NAME}"',
        f"toolName = {json.dumps(grant.tools)}",
        'decision = "allow"',
        "priority = 0  # the lowest, so that your own rules win",
        _END,
    ]

    def take(text: str, _before: str) -> str:
        return _SECTION.sub("", text)

    def put(text: str) -> str:
        rest = take(text, "")
        gap = [""] if rest and not rest.endswith("\n") else []
        return rest + json_edit.detect_line_end(text).join([*gap, *lines, ""])

    return FileEdit(path, put, take, config_syntax.parse_toml)
