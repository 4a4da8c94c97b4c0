"""Cortex's entry among the MCP servers in a client's configuration."""

import re
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.errors import Conflict
from cortex.integrations import json_edit, toml_edit
from cortex.integrations.clients import ClientProgram
from cortex.integrations.hooks.command import split_options
from cortex.integrations.json_edit import Json, get_elements, get_members
from cortex.integrations.reversible_edit import FileEdit

SERVER_NAME = "cortex"
# Codex waits one second by default, which is too short on a cold or busy machine. `required = true` would also wait,
# but then Codex refuses to start if Cortex is broken or uninstalled.
STARTUP_WAIT_MS = 5_000

_WAIT_LINE_END = f" = {STARTUP_WAIT_MS}  # cortex: wait for its tools before the first request"
_START: list[Json] = ["mcp", "start"]
_AGENT = "CORTEX_AGENT"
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


def build_server_edit(host: ClientProgram, path: Path, launch: LaunchCommand) -> FileEdit:
    form, place = host.servers.form, (host.servers.key, SERVER_NAME)
    parse = partial(_parse_config, host)

    def write_entry(text: str, entry: dict[str, Json]) -> str:
        return toml_edit.set_value(text, place, entry) if form == "toml" else json_edit.set_value(text, place, entry)

    def put(text: str) -> str:
        old = json_edit.get_value(parse(text), place)
        entry = _build_entry(old, launch, typed=host.servers.typed)
        # The set `all` has about a hundred tools, which are too many to send with every request.
        if "all" not in list_tool_sets(entry, launch.tool_sets):
            entry |= {name: value for name, value in get_visibility_fields(host).items() if name not in entry}
        text = _add_wait(host, text)
        return text if entry == old else write_entry(text, entry)

    def take(text: str, before: str) -> str:
        text = _remove_wait(host, text)
        old, earlier = json_edit.get_value(parse(text), place), json_edit.get_value(parse(before), place)
        if not is_written_by_install(old):
            return text
        if isinstance(earlier, dict):
            return write_entry(text, earlier)
        if form == "toml":
            return toml_edit.remove_value(text, place)
        return json_edit.remove_empty(json_edit.remove_value(text, place), before, place[:1])

    lock = path.with_name(f"{path.name}.lock") if host.servers.locked else None
    return FileEdit(path, put, take, parse, lock, host.marked)


def read_entry(host: ClientProgram, text: str) -> Json:
    """Return the entry named `cortex`, or None. Raises Invalid if the configuration is damaged."""
    return json_edit.get_value(_parse_config(host, text), (host.servers.key, SERVER_NAME))


def list_other_names(host: ClientProgram, text: str) -> list[str]:
    """Return the other names under which a configuration starts Cortex. Raises Invalid if it is damaged."""
    servers = get_members(json_edit.get_value(_parse_config(host, text), (host.servers.key,)))
    return [name for name, entry in servers.items() if name != SERVER_NAME and is_server(entry)]


def get_visibility_fields(host: ClientProgram) -> dict[str, Json]:
    return {name: value if isinstance(value, bool) else [*value] for name, value in host.servers.visible.items()}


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
    return {name: value for name, value in values.items() if isinstance(value, str)}


def _parse_config(host: ClientProgram, text: str) -> Json:
    form = host.servers.form
    return toml_edit.parse(text) if form == "toml" else json_edit.parse(text, form)


def _build_entry(old: Json, launch: LaunchCommand, *, typed: bool) -> dict[str, Json]:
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
    entry: dict[str, Json] = {"type": "stdio"} if typed else {}
    entry |= existing
    entry["command"] = launch.words[0]
    entry["args"] = [*launch.words[1:], *_START, *options]
    variables: dict[str, Json] = {_VARIABLES[name]: value for name, value in launch.given.items()}
    entry["env"] = {**get_members(existing.get("env")), _AGENT: launch.agent, **variables}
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
