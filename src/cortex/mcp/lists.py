"""The answers to what a client lists at its start, given before the SDK is loaded, from a file made beforehand.

Standard library only. `make lists` writes the file by asking the SDK; a test holds the answers equal, byte for byte.
"""

import json
from pathlib import Path
from typing import Any

from cortex.mcp.hosts import gets_structured
from cortex.mcp.initialize import STATELESS_FIELDS, is_id, read_request, reply, stateless_client_name
from cortex.settings import Settings
from cortex.settings.value_types import TOOL_PRESETS

LISTS = Path(__file__).with_name("lists.json")
TOOLS = "tools/list"
# Clients ask for all that the server says it has, and some for the tools last.
METHODS = (TOOLS, "prompts/list", "resources/list", "resources/templates/list")

# In a tool's `_meta`: Claude Code keeps that tool out of its deferred tool search.
ALWAYS_LOAD = {"anthropic/alwaysLoad": True}

_INCLUDED = {"trust": ("memory", "trust"), "all": TOOL_PRESETS}


def list_reply(line: bytes, settings: Settings, client_name: str = "") -> bytes | None:
    """The answer to a request for a whole list, with its newline. None: the SDK is to say what it makes of the line.

    Only for a client that may do everything, after it shook hands by a version of `initialize.VERSIONS`.
    """
    request = read_request(line)
    if not _is_whole_list(request):
        return None
    return reply(request["id"], result=_make_list(request["method"], settings, client_name))


def stateless_list_reply(line: bytes, settings: Settings) -> bytes | None:
    """The same in the stateless protocol. By default Codex leaves out a server whose tools take over a second."""
    request = read_request(line)
    client_name = stateless_client_name(request)
    if client_name is None or request.get("method") not in METHODS:
        return None
    return reply(request["id"], result=_make_list(request["method"], settings, client_name) | STATELESS_FIELDS)


def _make_list(method: str, settings: Settings, client_name: str) -> dict[str, Any]:
    if method == TOOLS:
        entries = _read_lines(*(f'{{"preset":"{name}"' for name in offered_presets(settings)))
        tools = [_listed(entry["tool"], settings) for entry in entries]
        if not gets_structured(settings, client_name):
            for tool in tools:
                del tool["outputSchema"]
        return {"tools": tools}
    return dict(_read_lines(f'"{method}":')[0])


def offered_presets(settings: Settings) -> tuple[str, ...]:
    """The presets whose tools are offered: each that was chosen, and those that it includes."""
    chosen = {part for name in settings.mcp_tools for part in _INCLUDED.get(name, (name,))}
    return tuple(name for name in TOOL_PRESETS if name in chosen)


def marks_default_tools(settings: Settings) -> bool:
    """Whether the seven default tools get ALWAYS_LOAD. `cortex install` loads any smaller set than `all` as a whole."""
    return "all" in settings.mcp_tools


def listed_name(tool_name: str, settings: Settings) -> str:
    """The name in the list: with a dot after the server's name where `mcp.tool_names` says so."""
    return tool_name.replace("_", ".", 1) if settings.mcp_tool_names == "dotted" else tool_name


def _is_whole_list(request: Any) -> bool:
    """Whether it asks for a list without a cursor. Clients that want to hear of progress say so with every request."""
    if not isinstance(request, dict) or not {"jsonrpc", "id", "method"} <= request.keys():
        return False
    if request["jsonrpc"] != "2.0" or request["method"] not in METHODS or not is_id(request["id"]):
        return False
    rest = {name: value for name, value in request.items() if name not in {"jsonrpc", "id", "method"}}
    return rest in ({}, {"params": {}}) or _is_progress(rest)


def _is_progress(rest: dict[str, Any]) -> bool:
    match rest:
        case {"params": {"_meta": {"progressToken": token}}}:
            return is_id(token) and rest == {"params": {"_meta": {"progressToken": token}}}
    return False


def _read_lines(*beginnings: str) -> list[Any]:
    """The objects on the lines that begin so. Each tool and each other list has a line, and most are not needed."""
    with LISTS.open(encoding="utf-8") as lines:
        return [
            json.JSONDecoder().raw_decode(line, line.index("{"))[0] for line in lines if line.startswith(beginnings)
        ]


def _listed(tool: dict[str, Any], settings: Settings) -> dict[str, Any]:
    if not marks_default_tools(settings):
        tool.pop("_meta", None)
    return tool | {"name": listed_name(tool["name"], settings)}
