"""Responses to a client's list requests, served from a generated file before the SDK is loaded.

This module uses only the standard library. `make lists` generates the file from the SDK's responses, and a test checks
that they are identical.
"""

import json
from pathlib import Path
from typing import Any

from cortex.mcp.hosts import gets_structured
from cortex.mcp.initialize import (
    STATELESS_FIELDS,
    STATELESS_VERSION,
    ClientInfo,
    encode_reply,
    is_id,
    read_request,
    read_stateless_request,
)
from cortex.parts import TOOL_LIST
from cortex.settings import Settings
from cortex.settings.value_types import TOOL_PRESETS

LISTS = Path(__file__).with_name("lists.json")
TOOLS = "tools/list"
# Clients request every list that the server announces, and some request the tools last.
METHODS = (TOOLS, "prompts/list", "resources/list", "resources/templates/list")

# A `_meta` entry that makes Claude Code load the tool up front instead of deferring it to tool search.
ALWAYS_LOAD = {"anthropic/alwaysLoad": True}

_INCLUDED = {"trust": ("memory", "trust"), "all": TOOL_PRESETS}


def answer_fixed_request(line: bytes, settings: Settings, client: ClientInfo) -> bytes | None:
    """Return the response line for a list request or a ping, or None to leave the line to the SDK."""
    if client.version == STATELESS_VERSION:
        return answer_stateless_list(line, settings)
    request = read_request(line)
    if _is_bare_request(request, ("ping",)):
        return encode_reply(request["id"], result={})
    return handle_list_request(line, settings, client.name)


def handle_list_request(line: bytes, settings: Settings, client_name: str = "") -> bytes | None:
    """Return the response line for a request for a whole list, or None to leave the line to the SDK.

    Use it only for a client with full permissions, after a handshake in one of `initialize.VERSIONS`.
    """
    request = read_request(line)
    if not _is_bare_request(request, METHODS):
        return None
    return encode_reply(request["id"], result=_make_list(request["method"], settings, client_name))


def answer_stateless_list(line: bytes, settings: Settings) -> bytes | None:
    """Respond to a stateless list request. Codex drops a server that takes over a second to respond."""
    request = read_request(line)
    client = read_stateless_request(request)
    if client is None or request.get("method") not in METHODS:
        return None
    return encode_reply(request["id"], result=_make_list(request["method"], settings, client.name) | STATELESS_FIELDS)


def _make_list(method: str, settings: Settings, client_name: str) -> dict[str, Any]:
    if method == TOOLS:
        tools = [_adapt_tool(entry["tool"], settings) for entry in read_tool_entries(list_offered_presets(settings))]
        if not gets_structured(settings, client_name):
            for tool in tools:
                del tool["outputSchema"]
        return {"tools": tools}
    return dict(_read_lines(LISTS, f'"{method}":')[0])


def read_tool_entries(presets: tuple[str, ...]) -> list[Any]:
    beginnings = [f'{{"preset":"{name}"' for name in presets]
    entries = _read_lines(LISTS, *beginnings)
    if "code" in presets and (code_tools := TOOL_LIST.find()):
        entries += _read_lines(code_tools, *beginnings)
    return entries


def list_offered_presets(settings: Settings) -> tuple[str, ...]:
    chosen = {part for name in settings.mcp_tools for part in _INCLUDED.get(name, (name,))}
    return tuple(name for name in TOOL_PRESETS if name in chosen)


def should_mark_default_tools(settings: Settings) -> bool:
    """Check whether the seven default tools get ALWAYS_LOAD. `cortex install` makes smaller sets fully visible."""
    return "all" in settings.mcp_tools


def format_tool_name(tool_name: str, settings: Settings) -> str:
    return tool_name.replace("_", ".", 1) if settings.mcp_tool_names == "dotted" else tool_name


def _is_bare_request(request: Any, methods: tuple[str, ...]) -> bool:
    """Check for one of the methods, without parameters. Some clients add a progress token to every request."""
    if not isinstance(request, dict) or not {"jsonrpc", "id", "method"} <= request.keys():
        return False
    if request["jsonrpc"] != "2.0" or request["method"] not in methods or not is_id(request["id"]):
        return False
    rest = {name: value for name, value in request.items() if name not in {"jsonrpc", "id", "method"}}
    return rest in ({}, {"params": {}}) or _is_progress(rest)


def _is_progress(rest: dict[str, Any]) -> bool:
    match rest:
        case {"params": {"_meta": {"progressToken": token}}}:
            return is_id(token) and rest == {"params": {"_meta": {"progressToken": token}}}
    return False


def _read_lines(path: Path, *beginnings: str) -> list[Any]:
    """Parse only the lines with these prefixes. The file has one line for each tool and one for each other list."""
    with path.open(encoding="utf-8") as lines:
        return [
            json.JSONDecoder().raw_decode(line, line.index("{"))[0] for line in lines if line.startswith(beginnings)
        ]


def _adapt_tool(tool: dict[str, Any], settings: Settings) -> dict[str, Any]:
    if not should_mark_default_tools(settings):
        tool.pop("_meta", None)
    return tool | {"name": format_tool_name(tool["name"], settings)}
