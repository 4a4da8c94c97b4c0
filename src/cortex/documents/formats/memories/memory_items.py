"""Conversion of mem0, OpenMemory and mcp-memory-service records into items, honouring deletion and expiry."""

import re
from collections.abc import Iterable, Iterator
from typing import Any

from cortex.base import times
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import FormerReading, Item, Notice, Skip, check_item
from cortex.documents.formats.records import record_ids, record_roles
from cortex.documents.formats.records.json_records import Record, decode_cell
from cortex.documents.formats.records.record_ids import DeletedRecord, IdentifiedItem
from cortex.documents.formats.records.record_items import split_tags
from cortex.documents.formats.records.record_roles import Qualifiers

_TEXT = ("memory", "text", "content", "data")
# These values are specific to one search or one embedding model.
_DROPPED = frozenset({"score", "embedding", "vector"})
_INACTIVE = frozenset({"archived", "paused", "expired", "superseded", "inactive"})
_QUALIFYING_METADATA = frozenset({"user_id", "agent_id", "run_id", "actor_id", "user", "author", "status"})
# An application passes these in the `meta` of new messages. An imported memory has them there too.
_SCOPES = ("agent_id", "app_id", "run_id")
_CAMEL_HUMP = re.compile(r"(?<=[a-z])(?=[A-Z])")


def build_memory(
    record: Record, source: str, program: str, dates: DateReader, *, is_for_user: bool = False
) -> Item | Skip:
    """Build an item. Its meta holds the memory's metadata, plus all other keys nested under `program`.

    If it `is_for_user`, its project says whose it is. The user's id is then left out, and the text names no person.
    """
    # JavaScript clients write the same names in camel case.
    rest = {_CAMEL_HUMP.sub("_", key).lower(): value for key, value in record.value.items() if value is not None}
    meta = _take_metadata(rest)
    state = "superseded" if rest.get("superseded_by") else str(rest.get("state", rest.get("status", ""))).lower()
    text = next((rest.pop(key) for key in _TEXT if isinstance(rest.get(key), str)), None)
    if is_for_user:
        rest.pop("user_id", None)
        meta |= {key: rest[key] for key in _SCOPES if key in rest and key not in meta}
        qualifiers = record_roles.UNQUALIFIED
        if rest.get("role") == "assistant" and text and text.strip():  # mem0 stores replies too with `infer=False`
            text = f"assistant: {text}"
    else:
        qualifiers = _read_qualifiers(meta, rest, state)
    record_id = record_ids.read_id(rest.get("id", rest.get("memory_id")))
    content = qualifiers.add_to("", text) if text and text.strip() else text

    def skip_ended(reason: str) -> DeletedRecord:
        texts = (content or "", text or "")
        owner = (None, qualifiers.person)
        return DeletedRecord(record.where, reason, loss=False, record_id=record_id, texts=texts, owner=owner)

    if _is_deleted(rest, state):
        return skip_ended("the memory was deleted")
    if text is None or content is None:
        return Skip(record.where, "the record has no `memory` or `content` string")
    since = dates.read_if_possible(
        rest.get("created_at", rest.get("created_at_iso", rest.get("timestamp"))), local=False
    )
    expiry = rest.get("expiration_date") or rest.get("expires_at") or meta.get("expiration_date")
    until = dates.read_if_possible(_extend_to_end_of_day(expiry), end_of_day=True)
    if state in _INACTIVE:
        ended = dates.read_if_possible(rest.get("archived_at", rest.get("updated_at")))
        if since is None or ended is None or ended <= since:
            return skip_ended(f"the memory is {state}")
        until = min(ended, until or ended)
    if until is not None and until <= (since or times.now()):
        return skip_ended(f"the memory expired at {until}")
    tags = _take_tags(rest)
    kind = next((rest.pop(key) for key in ("memory_type", "type") if isinstance(rest.get(key), str)), "")
    if extra := {key: value for key, value in rest.items() if key not in _DROPPED}:
        meta[program] = extra
    return check_item(
        IdentifiedItem(
            content=content,
            where=record.where,
            type=kind.strip().lower() or "knowledge",
            tags=tags,
            source=source,
            meta=meta or None,
            valid_from=since,
            valid_until=until,
            record_id=record_id,
            person=qualifiers.person,
            former=FormerReading(content=text) if content != text else None,
            changed=record_ids.read_change_time(rest.get("updated_at")),
        )
    )


def find_user(record: Record) -> object:
    """Return the id of a memory's user, or None if it has none."""
    for values in (record.value, _take_metadata(dict(record.value))):
        for key in ("user_id", "userId"):
            if values.get(key) not in (None, ""):
                return values[key]
    return None


def note_single_user(records: Iterable[Record | Skip]) -> Iterator[Record | Skip | Notice]:
    """Yield the records, and then a notice if they name a user. Only an import with several is an application's."""
    has_user = False
    for record in records:
        has_user |= isinstance(record, Record) and find_user(record) is not None
        yield record
    if has_user:
        yield Notice("this is one person's memory, so it is in the project; `for_user` needs --user-prefix users")


def _is_deleted(rest: dict[str, Any], state: str) -> bool:
    # OpenMemory leaves `deleted_at` in place when a memory is made active again.
    flagged = rest.get("deleted_at") or str(rest.get("is_deleted", rest.get("deleted"))).lower() in {"1", "true"}
    return state in {"deleted", "tombstone"} or rest.get("event") == "DELETE" or bool(flagged and state != "active")


def _read_qualifiers(meta: dict[str, Any], rest: dict[str, Any], state: str) -> Qualifiers:
    values = {key: value for key, value in meta.items() if key in _QUALIFYING_METADATA} | rest
    if state == "active" or state in _INACTIVE:  # The memory's dates express these states.
        values.pop("state" if "state" in rest else "status", None)
    return record_roles.read_qualifiers({key: value for key, value in values.items() if key != "archived_at"})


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
