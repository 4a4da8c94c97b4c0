"""The memory file of the MCP memory server and its forks: entities with observations, and relations.

Forks omit `type`, rename keys and write observations as objects, so each line is classified by its keys.
"""

from collections.abc import Iterator
from datetime import UTC
from pathlib import Path
from typing import Any

from cortex.base import limits, times
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import (
    Entry,
    FormerReading,
    Item,
    Notice,
    Passage,
    ReadOptions,
    Skip,
    SkippedEntry,
    check_item,
)
from cortex.documents.formats.records import json_records, record_ids, record_roles
from cortex.documents.formats.records.json_records import Record
from cortex.documents.formats.records.record_ids import DeletedRecord, IdentifiedItem
from cortex.documents.formats.records.record_items import find_deletion, split_tags

_WRAPPERS = ("entities", "relations")
_ENDS = {
    "from": ("from", "from_entity", "from_", "source"),
    "relationType": ("relationType", "relation_type", "relation", "type"),
    "to": ("to", "to_entity", "target"),
}
_SINCE = ("validFrom", "timestamp", "createdAt", "created_at")
_UNTIL = ("validTo", "validUntil", "expiresAt")
_OTHER_KEYS = "mcp-memory"


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield one item per relation and per observation (`NAME: observation`, tagged with the entity type)."""
    return record_ids.assign_keys(lambda: _read_entries(path, name, options), name)


def _read_entries(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    dates = DateReader(options, zone=UTC)
    has_other_keys = False
    for record in json_records.read(path, options.encoding, _WRAPPERS):
        for entry in [record] if isinstance(record, Skip) else _read_record(record, name, dates):
            has_other_keys |= isinstance(entry, Item) and _OTHER_KEYS in (entry.meta or {})
            yield entry
    if has_other_keys:
        yield Notice(f"keys that the reference server does not write are kept in meta, under {_OTHER_KEYS!r}")
    yield from dates.list_notices()


def _read_record(record: Record, source: str, dates: DateReader) -> Iterator[Entry]:
    rest = dict(record.value)
    if isinstance(rest.get("data"), dict):
        rest |= rest.pop("data")
    marks = ("entity", "relation", "observation")
    kinds = {str(rest.pop(key)).lower() for key in ("type", "_type") if str(rest.get(key)).lower() in marks}
    if rest.get("type") == "_aim":
        yield Passage(record.where)  # one fork begins its files with this marker
    elif "relation" in kinds or record.group == "relations" or rest.keys() & {"relationType", "relation_type", "from"}:
        yield _read_relation(record.where, rest, source, dates)
    elif kinds or record.group == "entities" or rest.keys() & {"name", "entityName", "observations"}:
        yield from _read_entity(record.where, rest, source, dates)
    else:
        yield Skip(record.where, "the record is neither an entity nor a relation")


def _take_text(values: dict[str, Any], *keys: str) -> str | None:
    return next((values.pop(key) for key in keys if isinstance(values.get(key), str) and values[key].strip()), None)


def _read_entity(where: str, rest: dict[str, Any], source: str, dates: DateReader) -> Iterator[Entry]:
    entity = _take_text(rest, "name", "entityName", "entity_name")
    if entity is None:
        yield Skip(where, "the entity has no name")
        return
    kind = _take_text(rest, "entityType", "entity_type", "type")
    observations = []
    for key in ("observations", "contents", "observation", "content", "description"):
        value = rest.pop(key, None) or []
        observations += value if isinstance(value, list) else [value]
    tags = [kind] if kind and len(kind) <= limits.TAG_CHARS_MAX else []
    common: dict[str, Any] = {
        "tags": tuple(dict.fromkeys([*tags, *(split_tags(rest.get("tags")) or ())])),
        "source": source,
        "meta": {"entity": entity, **({"entity_type": kind} if kind else {})},
    }
    if not observations:
        yield _build_item(rest, dates, content=f"{entity} ({kind})" if kind else entity, where=where, **common)
    for number, observation in enumerate(observations, start=1):
        place = f"{where}, observation {number}"
        own = dict(observation) if isinstance(observation, dict) else {"text": observation}
        text = _take_text(own, "text", "content", "observation", "value")
        if text is None:
            yield Skip(place, "the observation is not a string")
        elif deletion := find_deletion(own):
            yield SkippedEntry(place, deletion, loss=False, end=True, texts=(f"{entity}: {text}",))
        else:
            record_id = record_ids.read_id(own.get("id"))
            fields: dict[str, Any] = common | {"record_id": record_id, "group": entity}
            yield _build_item(rest | own, dates, content=f"{entity}: {text}", where=place, **fields)


def _read_relation(where: str, rest: dict[str, Any], source: str, dates: DateReader) -> Item | Skip:
    ends = {end: _take_text(rest, *keys) for end, keys in _ENDS.items()}
    for end, text in ends.items():
        if text is None:
            return Skip(where, f"the relation has no `{end}`")
    meta = {"relation": dict(zip(("from", "type", "to"), ends.values(), strict=True))}
    content = " ".join(map(str, ends.values()))
    record_id = record_ids.read_id(rest.get("id"))
    return _build_item(rest, dates, content=content, where=where, source=source, meta=meta, record_id=record_id)


def _build_item(rest: dict[str, Any], dates: DateReader, *, meta: dict[str, Any], **fields: Any) -> Item | Skip:
    since, until = (dates.read_if_possible(next(filter(None, map(rest.get, keys)), None)) for keys in (_SINCE, _UNTIL))
    text = fields.pop("content")
    qualifiers = record_roles.read_qualifiers(rest)
    content = qualifiers.add_to("", text)
    if find_deletion(rest) or (until and until <= (since or times.now())):
        over: dict[str, Any] = {"record_id": fields.get("record_id"), "owner": (fields.get("group"), qualifiers.person)}
        return DeletedRecord(fields["where"], "it was deleted or has ended", loss=False, texts=(content, text), **over)
    rest.pop("embedding", None)
    meta = meta | {_OTHER_KEYS: rest} if rest else meta
    fields.update(person=qualifiers.person, former=FormerReading(content=text) if content != text else None)
    return check_item(IdentifiedItem(content=content, meta=meta, valid_from=since, valid_until=until, **fields))
