"""The operations that are offered as tools, and their descriptions for models."""

from collections.abc import Iterator, Mapping
from functools import cache, cached_property
from typing import TYPE_CHECKING, Any

from cortex.dispatch import catalog
from cortex.dispatch.invoke import is_permitted
from cortex.mcp.arguments import MCP_ASKED_TOKENS_MIN
from cortex.mcp.initialize import NAME
from cortex.mcp.lists import ALWAYS_LOAD, format_tool_name, list_offered_presets, should_mark_default_tools
from cortex.mcp.output import json_schema
from cortex.mcp.tool_table import TOOL_MODULES
from cortex.ops.operation import Operation
from cortex.ops.permissions import Permissions
from cortex.parts import TOOL_TABLE
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.mcp.tool_texts import ToolText

MCP_TEXT_CHARS_MAX = 2_047
MCP_NAME_CHARS_MAX = 60

_MAX_TOKENS = {"type": "integer", "minimum": MCP_ASKED_TOKENS_MIN, "description": "The result's token budget."}


class ToolList(Mapping[str, Operation]):
    """One client's tools by `tool_name`. A lookup imports only that tool's module, since importing all takes 7 MB."""

    def __init__(self, settings: Settings, grant: Permissions) -> None:
        self._settings = settings
        self._grant = grant
        presets = list_offered_presets(settings)
        table = _read_whole_table() if "code" in presets else TOOL_MODULES
        self._names = dict.fromkeys(name for name, (preset, _) in table.items() if preset in presets)

    def __getitem__(self, tool_name: str) -> Operation:
        if tool_name in self._names and is_permitted(self._grant, operation := _load_tool(tool_name)):
            return operation
        raise KeyError(tool_name)

    def __iter__(self) -> Iterator[str]:
        return (name for name in self._names if name in self)

    def __len__(self) -> int:
        return sum(name in self for name in self._names)

    @cached_property
    def listed(self) -> list[dict[str, Any]]:
        return [describe_tool(operation, self._settings) for operation in self.values()]


class ToolCatalog:
    """A cache of tool lists, with one for each combination of settings and permissions."""

    def __init__(self) -> None:
        self._lists: dict[object, ToolList] = {}

    def offer(self, settings: Settings, grant: Permissions) -> ToolList:
        kind = (settings.mcp_tools, settings.mcp_tool_names, grant.scope, grant.has_all_projects, not grant.sign_in)
        if (tool_list := self._lists.get(kind)) is None:
            tool_list = self._lists[kind] = ToolList(settings, grant)
        return tool_list


def _read_whole_table() -> dict[str, tuple[str, str]]:
    return TOOL_MODULES | (TOOL_TABLE.find() or {})


@cache
def _load_tool(tool_name: str) -> Operation:
    _, module = TOOL_MODULES.get(tool_name) or _read_whole_table()[tool_name]
    return next(each for each in catalog.load_module_operations(module) if each.mcp and each.tool_name == tool_name)


def explain_missing_set(tool_name: str, settings: Settings) -> str:
    """Return sentences on how to get a tool of a set that is not offered. For any other name, return nothing."""
    preset, _ = _read_whole_table().get(tool_name, (None, None))
    if preset is None or preset in list_offered_presets(settings):
        return ""
    return (
        f"It is in the tool set `{preset}`, which this server does not offer. The user can add that set with "
        f"`cortex mcp start --tools {','.join((*settings.mcp_tools, preset))}` or the setting `mcp.tools`. "
    )


def normalize_tool_name(name: str) -> str:
    return name.replace(".", "_")


def describe_tool(operation: Operation, settings: Settings) -> dict[str, Any]:
    from cortex.mcp.tool_texts import CODE_TOOL_TEXTS, META_FILTER, TOOL_TEXTS  # a call may not need its imports

    assert operation.mcp is not None
    assert len(operation.about) <= MCP_TEXT_CHARS_MAX, f"the description of {operation.name} is too long"
    assert len(f"{NAME}{operation.tool_name}") <= MCP_NAME_CHARS_MAX, f"the name of {operation.name} is too long"
    reads = operation.effect == "read"
    texts = CODE_TOOL_TEXTS.require("list the code tools") if operation.mcp.preset == "code" else TOOL_TEXTS
    text = texts.get(operation.request)
    arguments = json_schema.build_request_schema(operation.request, operation.mcp.hidden)
    if "next_offset" in operation.response.__struct_fields__:  # the budget decides where a page ends
        arguments["properties"].setdefault("max_tokens", _MAX_TOKENS)
    if reads and "meta" in arguments["properties"]:
        # A free-form object cannot be listed, and a call may pass any object as JSON text.
        arguments["properties"]["meta"] = {"type": "string", "description": META_FILTER}
    return {
        "name": format_tool_name(operation.tool_name, settings),
        "title": operation.mcp.title,
        "description": text.description if text else operation.about,
        "inputSchema": _build_input_schema(arguments, text),
        "outputSchema": json_schema.build_response_schema(operation.response),
        "annotations": {
            "title": operation.mcp.title,
            "readOnlyHint": reads,
            "destructiveHint": operation.destructive,
            "idempotentHint": reads or operation.mcp.idempotent,
            "openWorldHint": False,
        },
        "_meta": ALWAYS_LOAD if operation.request in TOOL_TEXTS and should_mark_default_tools(settings) else None,
    }


def _build_input_schema(full_schema: json_schema.Schema, text: ToolText | None) -> json_schema.Schema:
    schema = json_schema.adapt_for_clients(full_schema)
    if text is not None:
        schema = json_schema.shorten(schema, text.arguments)
    # Some clients reject an object without properties, so list the argument that all tools accept.
    return schema if schema["properties"] else schema | {"properties": {"max_tokens": _MAX_TOKENS}}
