"""Anchors are stored under one key of a fact's `meta`. Answers add their state in `anchors`."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, TypeAlias, TypeVar

import msgspec
from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.anchors import ANCHORS_MAX, Anchor, AnchorRecord, leave_unchecked
from cortex.db.connect import Tx
from cortex.memory import lookup, projects
from cortex.memory.model import Fact
from cortex.memory.recall import fading
from cortex.memory.time_view import TimeView
from cortex.memory.updates.reading import Source

F = TypeVar("F", bound=Fact)
AnchorStates: TypeAlias = Mapping[AnchorRecord, Anchor]

META_KEY = "cortex.anchors"

_Records = Annotated[list[AnchorRecord], Meta(max_length=ANCHORS_MAX)]


def read_records(meta: Mapping[str, Any] | None) -> list[AnchorRecord]:
    """The records in a `meta`. Anything malformed under the key is ordinary data of the caller's."""
    if not meta or META_KEY not in meta:
        return []
    try:
        records: list[AnchorRecord] = msgspec.convert(meta[META_KEY], _Records)
    except msgspec.ValidationError:
        return []
    return records


def write_records(meta: dict[str, Any] | None, records: Sequence[AnchorRecord]) -> dict[str, Any] | None:
    """A `meta` with exactly these records."""
    if records:
        return {**(meta or {}), META_KEY: msgspec.to_builtins(list(records))}
    return strip_records(meta)


def strip_records(meta: dict[str, Any] | None) -> dict[str, Any] | None:
    """A `meta` as its author gave it."""
    if meta and read_records(meta):
        return {name: item for name, item in meta.items() if name != META_KEY} or None
    return meta


def summarize_records(fields: Mapping[str, Any]) -> dict[str, Any]:
    """The fields of a fact for a person: the records in `meta` become a list of `anchors`, each with a short hash."""
    if not (records := read_records(fields.get("meta"))):
        return dict(fields)
    anchors = [f"{record.address} ({record.body_hash[:8]})" for record in records]
    return {**fields, "meta": strip_records(fields["meta"]), "anchors": anchors}


def collect_records(facts: Iterable[Fact]) -> list[AnchorRecord]:
    """The distinct records of these facts."""
    return list(dict.fromkeys(record for fact in facts if fact.meta for record in read_records(fact.meta)))


def attach_states(fact: F, states: AnchorStates) -> F:
    """A fact with its `anchors`. Its `meta` stays whole, since voters recompute the digest from it."""
    if not (records := read_records(fact.meta)):
        return fact
    anchors = [states.get(record) or leave_unchecked(record, "not compared for this answer") for record in records]
    return structs.replace(fact, anchors=anchors)


def select_citing(facts: Iterable[Fact], states: AnchorStates) -> list[Fact]:
    """The facts that have a record in `states`, each with only those anchors. Outdated ones come first."""
    selected = [
        structs.replace(fact, anchors=anchors)
        for fact in facts
        if (anchors := [states[record] for record in read_records(fact.meta) if record in states])
    ]
    return sorted(selected, key=lambda fact: not any(anchor.is_outdated for anchor in fact.anchors))


def find_anchored(tx: Tx, filters: lookup.Filters, view: TimeView, limit: int | None = None) -> list[Fact]:
    """The facts with anchors, the last changed first, with long texts cut as in a briefing."""
    narrow, given = filters.condition()
    visible, bindings = view.condition()
    read = (
        f"SELECT {lookup.columns(limits.RECALL_FACT_CHARS)} {lookup.FROM} WHERE r.id = :id AND {narrow} AND {visible}"
    )
    facts: list[Fact] = []
    for row_id in sorted(_scan_rows(tx, filters), reverse=True):
        facts += map(lookup.fact_of_row, tx.execute(read, {**given, **bindings, "id": row_id}))
        if len(facts) == limit:
            break
    return facts


def find_unasked(tx: Tx, filters: lookup.Filters, view: TimeView, limit: int | None = None) -> list[Fact]:
    """The anchored facts that may be shown without being asked for: none that is false, faded or not vouched for.

    Faded facts do not count towards the `limit`.
    """
    narrow = structs.replace(filters.without_false(), vouched=True)
    facts = find_anchored(tx, narrow, view, limit)
    lasting, _ = fading.split_faded([Source(tx, narrow)], view, facts)
    if len(facts) == limit and len(lasting) < len(facts):
        return find_unasked(tx, filters, view)[:limit]
    return lasting


def _scan_rows(tx: Tx, filters: lookup.Filters) -> Iterable[int]:
    """An index would need a new schema, which earlier versions refuse to open."""
    scan = f"""SELECT id FROM revision WHERE instr(meta, '"{META_KEY}"')"""
    numbers = projects.find_numbers(tx, filters.projects, filters.reach)
    if numbers is None:
        yield from (row_id for (row_id,) in tx.execute(scan))
    for number in numbers or ():
        yield from (row_id for (row_id,) in tx.execute(f"{scan} AND project_id = ?", (number,)))
