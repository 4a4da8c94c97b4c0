"""Granting and withdrawing a client's permission to run Cortex's everyday tools without a prompt.

A client's file does not show who added a permission. So Cortex lists its own additions in the file's backup.
"""

import json
import re
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.errors import Conflict
from cortex.integrations import file_backup, json_edit, toml_edit
from cortex.integrations.clients import ClientProgram, Form
from cortex.integrations.config_paths import MachinePaths, Scope, list_files
from cortex.integrations.file_backup import GrantRecord
from cortex.integrations.json_edit import Json, get_elements, get_members
from cortex.integrations.mcp_entry import SERVER_NAME, is_written_by_install
from cortex.integrations.reversible_edit import FileEdit
from cortex.settings import project_detection

APPROVAL_KEY, APPROVED = "approval_mode", "approve"

_BEGIN, _END = "# cortex: begin", "# cortex: end"
_SECTION = re.compile(rf"^{_BEGIN}.*\n(?:(?!# cortex: ).*\n)*{_END}\r?\n?", re.MULTILINE)


class Grant(NamedTuple):
    """The tools that Cortex allowed earlier, those to allow now, and whether to withdraw the earlier ones."""

    owned: tuple[str, ...] = ()
    adding: tuple[str, ...] = ()
    withdraw: bool = False

    @property
    def tools(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*self.owned, *self.adding)))


NO_GRANT = Grant()


def list_granted(host: ClientProgram, scope: Scope, machine: MachinePaths, home: Path) -> tuple[str, ...]:
    paths = [] if host.approvals is None else list_files(host.approvals.files, scope, machine)
    backups = [file_backup.load(home, project_detection.resolve_path(path)) for path in paths]
    return tuple(tool for backup in backups if backup is not None for tool in backup.granted.tools)


def qualify_name(host: ClientProgram, tool: str) -> str:
    if host.approvals is not None and host.approvals.style == "policies":
        return f"mcp_{SERVER_NAME}_{tool}"
    return f"mcp__{SERVER_NAME}__{tool.replace('.', '_')}"


def build_permissions_edit(host: ClientProgram, path: Path, grant: Grant) -> FileEdit:
    assert host.approvals is not None, f"{host.name} reads permissions from a file"
    if host.approvals.style == "tables":
        edit = _edit_tables(path, (host.servers.key, SERVER_NAME), grant)
    elif path.suffix == ".toml":
        edit = _edit_policy(path, grant)
    else:
        place = ("permissions", "allow") if host.approvals.style == "lists" else ("tools", "allowed")
        adding, owned = ([qualify_name(host, tool) for tool in tools] for tools in (grant.adding, grant.tools))
        edit = _edit_list(path, host.approvals.form, place, adding, owned)
    return edit._replace(marked=host.marked, granted=GrantRecord(() if grant.withdraw else grant.tools))


def _edit_list(path: Path, form: Form, place: tuple[str, str], adding: list[str], owned: list[str]) -> FileEdit:
    def put(text: str) -> str:
        for name in adding:
            if name not in (names := _read_list(text, place)):
                text = json_edit.set_value(text, (*place, len(names)), name)
        return text

    def take(text: str, before: str) -> str:
        after = text
        for name in owned:
            if name in (names := _read_list(after, place)):
                after = json_edit.remove_value(after, (*place, names.index(name)))
        if after == text:
            return text
        return json_edit.remove_empty(json_edit.remove_empty(after, before, place), before, place[:1])

    return FileEdit(path, put, take, partial(json_edit.parse, form=form))


def _read_list(text: str, place: tuple[str, str]) -> list[Json]:
    return get_elements(json_edit.get_value(json_edit.parse(text), place))


def _edit_tables(path: Path, server: tuple[str, str], grant: Grant) -> FileEdit:
    def put(text: str) -> str:
        for tool in grant.adding:
            if APPROVAL_KEY not in (table := _read_table(text, server, tool)):
                text = _write_table(text, server, tool, table | {APPROVAL_KEY: APPROVED})
        return text

    def take(text: str, _before: str) -> str:
        is_ours = is_written_by_install(json_edit.get_value(toml_edit.parse(text), server))
        for tool in reversed(grant.tools if is_ours else ()):
            table = _read_table(text, server, tool)
            if table.pop(APPROVAL_KEY, None) == APPROVED:
                text = _write_table(text, server, tool, table)
        return text

    return FileEdit(path, put, take, toml_edit.parse)


def _read_table(text: str, server: tuple[str, str], tool: str) -> dict[str, Json]:
    return get_members(json_edit.get_value(toml_edit.parse(text), (*server, "tools", tool)))


def _write_table(text: str, server: tuple[str, str], tool: str, table: dict[str, Json]) -> str:
    place = (*server, "tools", tool)
    with suppress(Conflict):
        after = toml_edit.set_value(text, place, table) if table else toml_edit.remove_value(text, place)
        if _read_table(after, server, tool) == table:
            return after
    # The user wrote `tools` as an inline table or with dotted keys, so a table header cannot be added.
    entry = get_members(json_edit.get_value(toml_edit.parse(text), server))
    tools = get_members(entry.pop("tools", None))
    tools[tool] = table
    if not table:
        del tools[tool]
    if tools:
        entry["tools"] = tools
    return toml_edit.set_value(text, server, entry)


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

    return FileEdit(path, put, take, toml_edit.parse)
