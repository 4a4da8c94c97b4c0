"""Cortex's entry among the MCP servers in a client's configuration."""

import re
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.errors import Conflict
from cortex.integrations import config_syntax, json_edit
from cortex.integrations.clients import HOSTS, ClientProgram, Servers
from cortex.integrations.hook_options import split_options
from cortex.integrations.json_edit import Json, get_elements, get_members
from cortex.integrations.reversible_edit import FileEdit

SERVER_NAME = "cortex"
# Codex waits one second by default, which is too short on a cold or busy machine. `required = true` would also wait,
# but then Codex refuses to start if Cortex is broken or uninstalled.
STARTUP_WAIT_MS = 5_000

_WAIT_LINE_END = f" = {STARTUP_WAIT_MS}  # cortex: wait for its tools before the first request"
_START: list[Json] = ["mcp", "start"]
_AGENT = "CORTEX_AGENT"
# The server reads its client's folder from this variable.
_FOLDER = "WORKSPACE_FOLDER_PATHS"
_USUAL_NAMES = ("command", "args", "env")
# The settings that are passed to both the server and the hooks, so that they use the same memory.
_VARIABLES = {"home": "CORTEX_HOME", "db": "CORTEX_DB", "project": "CORTEX_PROJECT"}


class LaunchCommand(NamedTuple):
    """The command that starts Cortex, with its agent name and options.

    `given` are settings by name. Servers get them as environment variables, and hooks as options, since no client sets
    a hook's environment. The user's additions to an existing entry are kept, unless it is `strange` (it came with a
    clone). With `keep`, hooks also save sessions. `code` adds the tools and hooks of code memory.
    """

    words: tuple[str, ...]
    agent: str
    given: Mapping[str, str] = {}
    strange: bool = False
    keep: bool = True
    code: bool = False
    # The configured tool sets, to which `code` is added.
    tool_sets: tuple[str, ...] = ("memory",)
    # Whether the hooks follow the memory folders of Claude Code and Codex.
    follow_memory: bool = False
    # The project's folder, for a client that does not start the server there.
    folder: Path | None = None
    # Whether the hooks keep each turn's prompt and final answer.
    keep_conversations: bool = False


def build_server_edit(host: ClientProgram, path: Path, launch: LaunchCommand) -> FileEdit:
    servers = host.servers
    is_strict = any(map(path.match, host.servers.strict))
    form = servers.form
    place = (servers.key, SERVER_NAME)
    parse = partial(config_syntax.parse, form="json" if is_strict else form)

    def put(text: str) -> str:
        old = json_edit.get_value(parse(text), place)
        entry = _build_entry(_normalize_entry(servers, old), launch, _choose_fields(servers, path))
        # The set `all` has about a hundred tools, which are too many to send with every request.
        if "all" not in list_tool_sets(entry, launch.tool_sets):
            entry |= {name: value for name, value in servers.visible.items() if name not in entry}
        entry = _rename_fields(servers, entry)
        text = _add_wait(host, text)
        return text if entry == old else _write_entry(servers, text, entry)

    def take(text: str, before: str) -> str:
        text = _remove_wait(host, text)
        old = json_edit.get_value(parse(text), place)
        earlier = json_edit.get_value(parse(before), place)
        if not is_written_by_install(_normalize_entry(servers, old)):
            return text
        if isinstance(earlier, dict):
            return _write_entry(servers, text, earlier)
        editor = config_syntax.choose_editor(form)
        return editor.remove_empty(editor.remove_value(text, place), before, place[:1])

    lock = path.with_name(f"{path.name}.lock") if servers.locked else None
    return FileEdit(path, put, take, parse, lock, host.marked and not is_strict, is_shared=is_shared_file(path))


def _write_entry(servers: Servers, text: str, entry: dict[str, Json]) -> str:
    return config_syntax.choose_editor(servers.form).set_value(text, (servers.key, SERVER_NAME), entry)


def is_shared_file(path: Path) -> bool:
    """Check whether several clients read their servers from this file."""
    return len(_list_readers(path)) > 1


def _list_readers(path: Path) -> list[Servers]:
    return [host.servers for host in HOSTS if path.name in host.servers.files.project]


def _choose_fields(servers: Servers, path: Path) -> Mapping[str, Json]:
    """Return the fields of a new entry. A shared file gets only those that every reader knows."""
    readers = _list_readers(path)
    return {name: value for name, value in servers.fields.items() if all(name in each.fields for each in readers)}


def format_usual_entry(launch: LaunchCommand) -> str:
    """Return a configuration with Cortex's entry in the form that most clients accept."""
    return json_edit.set_value("", ("mcpServers", SERVER_NAME), _build_entry(None, launch, {}))


def read_entry(host: ClientProgram, text: str) -> Json:
    """Return the entry named `cortex` with the usual field names, or None. Raises Invalid if the file is damaged."""
    return _read_entries(host, text).get(SERVER_NAME)


def list_other_names(host: ClientProgram, text: str) -> list[str]:
    """Return the other names under which a configuration starts Cortex. Raises Invalid if it is damaged."""
    return [name for name, entry in _read_entries(host, text).items() if name != SERVER_NAME and is_server(entry)]


def _read_entries(host: ClientProgram, text: str) -> dict[str, Json]:
    entries = get_members(json_edit.get_value(_parse_config(host, text), (host.servers.key,)))
    return {name: _normalize_entry(host.servers, entry) for name, entry in entries.items()}


def _normalize_entry(servers: Servers, entry: Json) -> Json:
    """Return a client's entry with the fields `command`, `args` and `env`."""
    if not isinstance(entry, dict):
        return entry
    usual_names = dict(zip(servers.names, _USUAL_NAMES, strict=True))
    fields = {usual_names.get(name, name): value for name, value in entry.items()}
    # Cline's command line nests the fields in `transport`, and older versions of Zed nest them in `command`.
    if isinstance(fields.get("transport"), dict):
        fields = get_members(fields.pop("transport")) | fields
    command = fields.get("command")
    if isinstance(command, dict):
        fields |= {"command" if name == "path" else name: value for name, value in command.items()}
    elif isinstance(command, list) and command and servers.names[1] is None:
        fields |= {"command": command[0], "args": command[1:]}
    return fields


def _rename_fields(servers: Servers, entry: dict[str, Json]) -> dict[str, Json]:
    """Reverse `_normalize_entry`."""
    names = dict(zip(_USUAL_NAMES, servers.names, strict=True))
    if names["args"] is None:
        entry = entry | {"command": [entry["command"], *get_elements(entry["args"])]}
    return {own: value for name, value in entry.items() if (own := names.get(name, name)) is not None}


def list_tool_sets(entry: Json, default: Iterable[str]) -> set[str]:
    names = json_edit.get_value(entry, ("env", "CORTEX_MCP_TOOLS")) or ",".join(default)
    words = [str(word) for word in get_elements(get_members(entry).get("args"))]
    for at, word in enumerate(words):
        if word.startswith("--tools=") or words[at - 1 : at] == ["--tools"]:
            names = word.removeprefix("--tools=")
    return {name.strip() for name in str(names).split(",")}


def _add_wait(host: ClientProgram, text: str) -> str:
    """Make the client wait for its servers, unless the user has chosen how long."""
    key = host.servers.wait_key
    if key is None or key in get_members(_parse_config(host, text)):
        return text
    # A directive such as `#:schema` must stay on the first line.
    start = text.find("\n") + 1 if text.startswith("#:") else 0
    return f"{text[:start]}{key}{_WAIT_LINE_END}{json_edit.detect_line_end(text)}{text[start:]}"


def _remove_wait(host: ClientProgram, text: str) -> str:
    key = host.servers.wait_key
    return text if key is None else re.sub(rf"(?m)^{re.escape(key + _WAIT_LINE_END)}\r?\n", "", text, count=1)


def read_entry_settings(words: Iterable[str], environment: Mapping[str, Json]) -> dict[str, str]:
    _, flags = split_options(words)
    values = {name: flags.get(name, environment.get(variable)) for name, variable in _VARIABLES.items()}
    values["home"] = values["home"] or environment.get("CORTEX_DATA")
    return {name: value for name, value in values.items() if isinstance(value, str)}


def _parse_config(host: ClientProgram, text: str) -> Json:
    return config_syntax.parse(text, host.servers.form)


def _build_entry(old: Json, launch: LaunchCommand, fields: Mapping[str, Json]) -> dict[str, Json]:
    """Build the server's entry, keeping the options, variables and other fields that the user added."""
    if old is not None and not is_server(old):
        raise Conflict(f"another server is already named {SERVER_NAME}", "rename that server, then try again")
    existing = {} if launch.strange else get_members(old)
    arguments = get_elements(existing.get("args"))
    options = arguments[arguments.index("start") + 1 :] if arguments else []
    if launch.code:
        options = _add_code_tools(
            options, str(get_members(existing.get("env")).get("CORTEX_MCP_TOOLS") or ",".join(launch.tool_sets))
        )
    entry = {**fields, **existing}
    entry["command"] = launch.words[0]
    entry["args"] = [*launch.words[1:], *_START, *options]
    variables: dict[str, Json] = {_VARIABLES[name]: value for name, value in launch.given.items()}
    if launch.folder is not None:
        variables[_FOLDER] = str(launch.folder)
    agent: dict[str, Json] = {_AGENT: launch.agent} if launch.agent else {}
    entry["env"] = {**get_members(existing.get("env")), **agent, **variables}
    return entry


def _add_code_tools(options: list[Json], default_sets: str) -> list[Json]:
    """Add `code` to the `--tools` option. If the option is missing, start from `default_sets`."""
    for at, word in enumerate(map(str, options)):
        if word.startswith("--tools=") or options[at - 1 : at] == ["--tools"]:
            offered = {name.strip() for name in word.removeprefix("--tools=").split(",")}
            return options if offered & {"code", "all"} else [*options[:at], f"{word},code", *options[at + 1 :]]
    return _add_code_tools([*options, "--tools", default_sets], default_sets)


def is_written_by_install(entry: Json) -> bool:
    """Check whether an entry comes from `cortex install`, which always names an agent."""
    return is_server(entry) and _AGENT in get_members(get_members(entry).get("env"))


def is_server(entry: Json) -> bool:
    arguments = get_elements(get_members(entry).get("args"))
    starts = any(arguments[at : at + 2] == _START for at in range(len(arguments)))
    return starts and any("cortex" in str(word) for word in (get_members(entry).get("command"), *arguments))
