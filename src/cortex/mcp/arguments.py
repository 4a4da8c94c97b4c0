"""Lenient decoding of tool arguments. Models send lists and objects as strings, and `null` or `""` for unset fields."""

from functools import cache
from typing import Annotated, Any

import msgspec

from cortex.base.request_base import PlaceName
from cortex.dispatch.earlier_arguments import TEXT_VALUES_MAX, parse_json_text, rename_argument, translate_arguments
from cortex.dispatch.invoke import decode
from cortex.errors import Invalid, TooLarge
from cortex.mcp.output import json_schema
from cortex.mcp.output.json_schema import Schema
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.operation import Operation, Request

# Enough for the truncation note and a line or two.
MCP_ASKED_TOKENS_MIN = 200

# The names that models try for an argument. A tool's own arguments take precedence, and then the first entry.
_ALIASES = {
    # Not `note` or `fact`: in a revision, a comment or an id would overwrite the text.
    "content": "text body new_content new_text",
    "id": "fact_id memory_id",
    "type": "kind category",
    "types": "type kind category",
    "tags": "tag labels",
    "replaces": "supersedes",
    "top_k": "limit max_results k n count",
    "limit": "top_k max_results k n count",
    "path": "file file_path",
    "old_text": "old_string",
    "new_text": "new_string",
    "reason": "evidence comment",
    "purpose": "task description",
}
# In a write, `name` is the thing to create or delete, which must not be guessed.
_READ_ALIASES = _ALIASES | {
    "query": "task q text question topic pattern name symbol",
    "name": "symbol function query path file file_path",
    "from_line": "start_line line",
    "fact": "id fact_id",
}
_FILE_ARGUMENTS = ("path", "file", "file_path")
_NO_REASON = "`reason` was not stored. If later sessions need it, store it as a fact."
# Arguments that have no equivalent, and whose absence changes nothing else. The result says that they were not used.
_UNUSED: dict[type, dict[str, str]] = {
    RetractFact: {"reason": _NO_REASON},
    ReviseFact: {"reason": _NO_REASON},
    ForgetFact: {"reason": "`reason` was not stored."},
}

_Counts = list[Annotated[int, msgspec.Meta(ge=1)]]

_schema_of = cache(json_schema.build_request_schema)


def take_max_tokens(operation: Operation, arguments: dict[str, Any]) -> int | None:
    """Remove and return the `max_tokens` argument, unless the request has its own field for it. Raises Invalid."""
    if "max_tokens" in operation.request.__struct_fields__:
        return None
    if (value := arguments.pop("max_tokens", None)) in (None, ""):
        return None
    try:
        tokens = msgspec.convert(value, int, strict=False)
    except msgspec.ValidationError:
        raise Invalid("max_tokens is not an integer", f"use {MCP_ASKED_TOKENS_MIN} or more") from None
    if tokens < MCP_ASKED_TOKENS_MIN:
        raise Invalid(f"max_tokens is too small: {tokens}", f"use {MCP_ASKED_TOKENS_MIN} or more")
    return tokens


def take_tree(operation: Operation, arguments: dict[str, Any]) -> str | None:
    """Remove and return the `tree` of a memory tool. An agent in a work session passes it to every tool."""
    if operation.order == "home" or "tree" in operation.request.__struct_fields__:
        return None
    if (tree := arguments.pop("tree", None)) in (None, ""):
        return None
    try:
        return str(msgspec.convert(tree, PlaceName))
    except msgspec.ValidationError:
        raise Invalid("tree is not a folder or a name", "pass the folder of a worktree") from None


def take_recall_limit(operation: Operation, arguments: dict[str, Any]) -> int | None:
    """Remove and return the `limit` of a recall, whose operation has only a token budget."""
    if not (operation.mcp and operation.mcp.takes_limit):
        return None
    values = [arguments.pop(name, None) for name in ("limit", *_ALIASES["limit"].split())]
    try:
        counts = msgspec.convert([value for value in values if value not in (None, "")], _Counts, strict=False)
    except msgspec.ValidationError:
        raise Invalid("limit is not a positive whole number", "pass one such as 5, or leave it out") from None
    return min(counts, default=None)


def take_unused(operation: Operation, arguments: dict[str, Any]) -> list[str]:
    """Remove the arguments that a tool accepts but cannot use, and return a notice for each."""
    return [notice for name, notice in _UNUSED.get(operation.request, {}).items() if arguments.pop(name, None)]


def widen_empty_project(operation: Operation, arguments: dict[str, Any]) -> list[str]:
    """Read `project: ""` in a search as all projects, as CORTEX 4 does. Return a notice of how it was read."""
    is_decided = arguments.get("all_projects") is not None or arguments.get("project_prefix")
    if arguments.get("project") != "" or is_decided or "all_projects" not in operation.request.__struct_fields__:
        return []
    if operation.request is not SearchFacts:
        return ["An empty `project` means the current one here. `all_projects` includes the others."]
    arguments["all_projects"] = True
    return ["An empty `project` searches all projects. Leave it out for the current one."]


def decode_arguments(operation: Operation, arguments: dict[str, Any], tool_name: str) -> Request[Any]:
    """Decode a call's request. With `batch`, the request is for the batch operation. Raises Invalid or TooLarge."""
    assert operation.mcp is not None
    repair = _ArgumentRepair(_READ_ALIASES if operation.effect == "read" else _ALIASES)
    repaired = repair.repair_fields(arguments, _schema_of(operation.request))
    for name in operation.mcp.hidden:
        if name in repaired:
            raise Invalid(f"{operation.tool_name} does not accept {name}", "leave it out")
    target, repaired = translate_arguments(operation, repaired)
    if target is not operation:
        repaired = repair.repair_fields(repaired, _schema_of(target.request))
    return decode(target, repaired, lax=True, caller=tool_name)


def _join_address(values: dict[str, Any], alias: str) -> dict[str, Any]:
    """Combine a file and a symbol into the name `path:name`."""
    path = values[alias]
    name = values.get("name")
    if not (path and name and isinstance(path, str) and isinstance(name, str)):
        return values
    has_path = f"{name}:".startswith(f"{path}:")
    return values | {alias: None, "name": name if has_path else f"{path}:{name}"}


class _ArgumentRepair:
    """Converts one call's arguments to the schema's types, with a limit on the values parsed from strings."""

    def __init__(self, aliases: dict[str, str]) -> None:
        self._aliases = aliases
        self._values = 0

    def repair_fields(self, values: dict[str, Any], schema: Schema) -> dict[str, Any]:
        """Repair an object and drop its empty optional fields. Unknown fields stay, so that decoding reports them."""
        if values.keys() - schema["properties"].keys():
            values = self._rename_aliases(values, schema["properties"])
        repaired = dict(values)
        for name in values.keys() & schema["properties"].keys():
            repaired[name] = self._repair_value(name, values[name], schema["properties"][name])
            if repaired[name] in (None, "") and name not in schema["required"]:
                del repaired[name]
        return repaired

    def _rename_aliases(self, values: dict[str, Any], fields: Schema) -> dict[str, Any]:
        for name in filter(fields.__contains__, self._aliases):
            for alias in self._aliases[name].split():
                if alias not in values or alias in fields:
                    continue
                if name == "name" and alias in _FILE_ARGUMENTS:
                    values = _join_address(values, alias)
                values = rename_argument(values, alias, name)
        return values

    def _repair_value(self, name: str, value: object, schema: Schema) -> object:
        if isinstance(value, str) and schema.get("type") in ("array", "object"):
            value = self._parse(name, value.strip(), schema)
        if isinstance(value, str) and schema.get("type") == "integer" and value[1:].isdigit():
            return value.removeprefix("+")
        if isinstance(value, dict) and "properties" in schema:
            return self.repair_fields(value, schema)
        if isinstance(value, list) and "properties" in schema.get("items", ()):
            return [self._repair_value(f"{name}[{number}]", item, schema["items"]) for number, item in enumerate(value)]
        return value

    def _parse(self, name: str, text: str, schema: Schema) -> object:
        self._values += sum(map(text.count, ",[{"))
        if self._values > TEXT_VALUES_MAX:
            raise TooLarge(f"the arguments have more than {TEXT_VALUES_MAX} values", "send less at a time")
        if text.startswith(("[", "{")) or text == "null":
            return parse_json_text(name, text)
        if schema.get("items", {}).get("type") == "string":
            return [word.strip() for word in text.split(",") if word.strip()] or None
        return text
