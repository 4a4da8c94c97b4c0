"""Conversion of mem0, OpenMemory and mcp-memory-service records into items, honouring deletion and expiry."""

import re
from typing import Any

from cortex.base import times
from cortex.importers.dates import DateReader
from cortex.importers.items import Item, Skip, check_item
from cortex.importers.records.json_records import Record, decode_cell
from cortex.importers.records.record_items import split_tags

_TEXT = ("memory", "text", "content", "data")
# These values are specific to one search or one embedding model.
_DROPPED = frozenset({"score", "embedding", "vector"})
_INACTIVE = frozenset({"archived", "paused", "expired", "superseded", "inactive"})
_CAMEL_HUMP = re.compile(r"(?<=[a-z])(?=[A-Z])")


def build_memory(record: Record, source: str, program: str, dates: DateReader) -> Item | Skip:
    """Build an item. Its meta holds the memory's metadata, plus all other keys nested under `program`."""
    # JavaScript clients write the same names in camel case.
    rest = {_CAMEL_HUMP.sub("_", key).lower(): value for key, value in record.value.items() if value is not None}
    meta = _take_metadata(rest)
    state = "superseded" if rest.get("superseded_by") else str(rest.get("state", rest.get("status", ""))).lower()
    # OpenMemory leaves `deleted_at` in place when a memory is made active again.
    flagged = rest.get("deleted_at") or str(rest.get("is_deleted", rest.get("deleted"))).lower() in {"1", "true"}
    if state == "deleted" or rest.get("event") == "DELETE" or (flagged and state != "active"):
        return Skip(record.where, "the memory was deleted", loss=False)
    content = next((rest.pop(key) for key in _TEXT if isinstance(rest.get(key), str)), None)
    if content is None:
        return Skip(record.where, "the record has no `memory` or `content` string")
    since = dates.read_if_possible(
        rest.get("created_at", rest.get("created_at_iso", rest.get("timestamp"))), local=False
    )
    expiry = rest.get("expiration_date") or rest.get("expires_at") or meta.get("expiration_date")
    until = dates.read_if_possible(_extend_to_end_of_day(expiry), end_of_day=True)
    if state in _INACTIVE:
        ended = dates.read_if_possible(rest.get("archived_at", rest.get("updated_at")))
        if since is None or ended is None or ended <= since:
            return Skip(record.where, f"the memory is {state}", loss=False)
        until = min(ended, until or ended)
    if until is not None and until <= (since or times.now()):
        return Skip(record.where, f"the memory expired at {until}", loss=False)
    tags = _take_tags(rest)
    kind = next((rest.pop(key) for key in ("memory_type", "type") if isinstance(rest.get(key), str)), "")
    if extra := {key: value for key, value in rest.items() if key not in _DROPPED}:
        meta[program] = extra
    return check_item(
        Item(
            content=content,
            where=record.where,
            type=kind.strip().lower() or "knowledge",
            tags=tags,
            source=source,
            meta=meta or None,
            valid_from=since,
            valid_until=until,
        )
    )


def _take_metadata(rest: dict[str, Any]) -> dict[str, Any]:
    meta: dict[str, Any] = {}
    for key in ("metadata", "metadata_", "metadata_json"):
        if isinstance(metadata := decode_cell(rest.get(key)), dict):
            meta |= metadata
            del rest[key]
    return meta


def _take_tags(rest: dict[str, Any]) -> tuple[str, ...]:
    tags: list[str] = []
    for key in ("categories", "tags"):
        if (names := split_tags(rest.get(key))) is not None:
            tags += names
            del rest[key]
    return tuple(dict.fromkeys(tags))


def _extend_to_end_of_day(expiry: object) -> object:
    """Convert a date to the end of that day in UTC, because mem0's expiration dates are inclusive."""
    return f"{expiry}T23:59:59.999999Z" if re.fullmatch(r"\d{4}-\d\d-\d\d", str(expiry)) else expiry
