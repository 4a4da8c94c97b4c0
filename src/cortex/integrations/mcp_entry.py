"""Cortex among the MCP servers in a host's configuration."""

import re
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.errors import Conflict
from cortex.integrations import json_edit, toml_edit
from cortex.integrations.clients import ClientProgram
from cortex.integrations.hooks.command import split_options
from cortex.integrations.json_edit import Json, elements_of, members_of
from cortex.integrations.reversible_edit import FileEdit

SERVER_NAME = "cortex"
# Codex waits one second by default, which a cold or busy machine misses. `required = true` would wait too, but then
# Codex refuses to start when Cortex is broken or gone.
STARTUP_WAIT_MS = 5_000

_WAIT_LINE_END = f" = {STARTUP_WAIT_MS}  # cortex: wait for its tools before the first request"
_START: list[Json] = ["mcp", "start"]
_AGENT = "CORTEX_AGENT"
# What a host can be given, so that its server and its hooks use the same memory.
_VARIABLES = {"home": "CORTEX_HOME", "db": "CORTEX_DB", "project": "CORTEX_PROJECT"}


class LaunchCommand(NamedTuple):
    """How this Cortex is started: the words before those of the command, which agent it is, and settings by name.

    Servers are `given` these in their environment, hooks in their options, since no host gives those an environment.
    What somebody added to an entry of ours stays there, unless the entry is `strange`: one that came with cloned code.
    Hooks `keep` what happened in sessions, or only tell what is known. `code` adds the tools and hooks of code memory.
    """

    words: tuple[str, ...]
    agent: str
    given: Mapping[str, str] = {}
    strange: bool = False
    keep: bool = True
    code: bool = False
    # The sets of tools that the settings choose, to which `code` is added.
    tool_sets: tuple[str, ...] = ("memory",)
    # Whether the hooks follow the memory folders of Claude Code and Codex.
    follow_memory: bool = False


def server_edit(host: ClientProgram, path: Path, launch: LaunchCommand) -> FileEdit:
    """The server's entry in the file at `path`."""
    form, place = host.servers.form, (host.servers.key, SERVER_NAME)
    says = partial(_says, host)

    def written(text: str, entry: dict[str, Json]) -> str:
        return toml_edit.set_value(text, place, entry) if form == "toml" else json_edit.set_value(text, place, entry)

    def put(text: str) -> str:
        old = json_edit.get_value(says(text), place)
        entry = _entry(old, launch, typed=host.servers.typed)
        # About a hundred tools are too many for every request.
        if "all" not in list_tool_sets(entry, launch.tool_sets):
            entry |= {name: value for name, value in visibility_fields(host).items() if name not in entry}
        text = _add_wait(host, text)
        return text if entry == old else written(text, entry)

    def take(text: str, before: str) -> str:
        text = _remove_wait(host, text)
        old, earlier = json_edit.get_value(says(text), place), json_edit.get_value(says(before), place)
        if not is_written_by_install(old):
            return text
        if isinstance(earlier, dict):
            return written(text, earlier)
        if form == "toml":
            return toml_edit.remove_value(text, place)
        return json_edit.remove_empty(json_edit.remove_value(text, place), before, place[:1])

    lock = path.with_name(f"{path.name}.lock") if host.servers.locked else None
    return FileEdit(path, put, take, says, lock, host.marked)


def read_entry(host: ClientProgram, text: str) -> Json:
    """What a configuration has under our name; None where there is nothing. Raises Invalid where it is damaged."""
    return json_edit.get_value(_says(host, text), (host.servers.key, SERVER_NAME))


def list_other_names(host: ClientProgram, text: str) -> list[str]:
    """The other names under which a configuration starts Cortex. Raises Invalid if it is damaged."""
    servers = members_of(json_edit.get_value(_says(host, text), (host.servers.key,)))
    return [name for name, entry in servers.items() if name != SERVER_NAME and is_server(entry)]


def visibility_fields(host: ClientProgram) -> dict[str, Json]:
    """The fields of an entry that put its tools into every request."""
    return {name: value if isinstance(value, bool) else [*value] for name, value in host.servers.visible.items()}


def list_tool_sets(entry: Json, default: Iterable[str]) -> set[str]:
    """The sets of tools that an entry's server offers: by its option, by its environment, or else `default`."""
    chosen = json_edit.get_value(entry, ("env", "CORTEX_MCP_TOOLS")) or ",".join(default)
    words = [str(word) for word in elements_of(members_of(entry).get("args"))]
    for at, word in enumerate(words):
        if word.startswith("--tools=") or words[at - 1 : at] == ["--tools"]:
            chosen = word.removeprefix("--tools=")
    return {name.strip() for name in str(chosen).split(",")}


def _add_wait(host: ClientProgram, text: str) -> str:
    """Make the client wait for its servers, unless the user has chosen how long."""
    key = host.servers.wait_key
    if key is None or key in members_of(_says(host, text)):
        return text
    # A directive such as `#:schema` must stay on the first line.
    start = text.find("\n") + 1 if text.startswith("#:") else 0
    return f"{text[:start]}{key}{_WAIT_LINE_END}{json_edit.line_end(text)}{text[start:]}"


def _remove_wait(host: ClientProgram, text: str) -> str:
    key = host.servers.wait_key
    return text if key is None else re.sub(rf"(?m)^{re.escape(key + _WAIT_LINE_END)}\r?\n", "", text, count=1)


def entry_settings(words: Iterable[str], environment: Mapping[str, Json]) -> dict[str, str]:
    """The settings that a command of ours is given, by its options or in its environment."""
    _, flags = split_options(words)
    found = {name: flags.get(name, environment.get(variable)) for name, variable in _VARIABLES.items()}
    return {name: value for name, value in found.items() if isinstance(value, str)}


def _says(host: ClientProgram, text: str) -> Json:
    form = host.servers.form
    return toml_edit.parse(text) if form == "toml" else json_edit.parse(text, form)


def _entry(old: Json, launch: LaunchCommand, *, typed: bool) -> dict[str, Json]:
    """The server's entry. Of one that is there, what its owner added stays: options, environment, other fields."""
    if old is not None and not is_server(old):
        raise Conflict(f"it has another server named {SERVER_NAME}", "rename that one, then do this again")
    kept = {} if launch.strange else members_of(old)
    arguments = elements_of(kept.get("args"))
    own = arguments[arguments.index("start") + 1 :] if arguments else []
    if launch.code:
        own = _add_code_tools(
            own, str(members_of(kept.get("env")).get("CORTEX_MCP_TOOLS") or ",".join(launch.tool_sets))
        )
    entry: dict[str, Json] = {"type": "stdio"} if typed else {}
    entry |= kept
    entry["command"] = launch.words[0]
    entry["args"] = [*launch.words[1:], *_START, *own]
    variables: dict[str, Json] = {_VARIABLES[name]: value for name, value in launch.given.items()}
    entry["env"] = {**members_of(kept.get("env")), _AGENT: launch.agent, **variables}
    return entry


def _add_code_tools(options: list[Json], otherwise: str) -> list[Json]:
    """The server's options with `code` among the sets of `--tools`. Without that option it offers `otherwise`."""
    for at, word in enumerate(map(str, options)):
        if word.startswith("--tools=") or options[at - 1 : at] == ["--tools"]:
            offered = {name.strip() for name in word.removeprefix("--tools=").split(",")}
            return options if offered & {"code", "all"} else [*options[:at], f"{word},code", *options[at + 1 :]]
    return _add_code_tools([*options, "--tools", otherwise], otherwise)


def is_written_by_install(entry: Json) -> bool:
    """Whether an entry comes from `cortex install`, which always names an agent."""
    return is_server(entry) and _AGENT in members_of(members_of(entry).get("env"))


def is_server(entry: Json) -> bool:
    """Whether an entry starts the MCP server of some Cortex."""
    arguments = elements_of(members_of(entry).get("args"))
    starts = any(arguments[at : at + 2] == _START for at in range(len(arguments)))
    return starts and any("cortex" in str(word) for word in (members_of(entry).get("command"), *arguments))
