"""Facts by number, as CORTEX 4 named them.

A fact from such a file has its number in its meta, so it survives export and replication. Any other fact's number is
made of the last 52 bits of its id: nothing is stored, and every node computes the same.
"""

import re

from cortex.base.ids import plain
from cortex.db.connect import Tx, value
from cortex.errors import Conflict, NotFound
from cortex.memory.model import Fact
from cortex.memory.project_access import ProjectAccess

_SUFFIX_DIGITS = 13
# Computed numbers lie between this and 2**53: above all old ones, and exact in JSON.
_COMPUTED_FROM: int = 16**_SUFFIX_DIGITS
# Eight digits without `#` are an id as it is shown.
_NUMBER = re.compile(r"#[0-9]{1,16}|[1-9][0-9]{0,6}")


def number_of(fact: Fact) -> int:
    """A number by which `expand_number` finds this fact."""
    earlier = (fact.meta or {}).get("cortex4")
    if isinstance(earlier, dict) and type(earlier.get("id")) is int and 0 <= earlier["id"] < _COMPUTED_FROM:
        return int(earlier["id"])
    return _COMPUTED_FROM + int(plain(fact.id)[-_SUFFIX_DIGITS:], 16)


def expand_number(tx: Tx, name: str, reach: ProjectAccess) -> str:
    """The id, or the end of the id, that a number stands for; any other name as it is.

    Where facts have old numbers, an unknown number is NotFound. It is never tried as a part of an id, or repeating
    `forget 1234` could erase a second fact.
    """
    if not _NUMBER.fullmatch(name):
        return name
    number = int(name.removeprefix("#"))
    if number // _COMPUTED_FROM == 1:
        return f"{number - _COMPUTED_FROM:0{_SUFFIX_DIGITS}x}"
    within, bindings = reach.condition("name")
    numbered = """FROM revision AS r WHERE instr(r.meta, '"cortex4":')"""
    if reach.limited:
        numbered += f" AND r.project_id IN (SELECT id FROM project WHERE {within})"
    rows = tx.execute(
        f"SELECT r.fact_id {numbered} AND instr(r.meta, :number) AND (r.meta ->> '$.cortex4.id' = :number"
        " OR :number IN (SELECT value FROM json_each(r.meta, '$.cortex4.duplicate_ids')))",
        {**bindings, "number": number},
    )
    ids = sorted({str(row[0]) for row in rows})
    if len(ids) > 1:
        raise Conflict(f"{len(ids)} facts had the number {number}, among them {' and '.join(ids[:2])}", "give the id")
    if not ids and (
        name.startswith("#") or value(tx, f"SELECT 1 {numbered} AND r.meta ->> '$.cortex4.id' LIMIT 1", bindings)
    ):
        raise NotFound(f"no fact has the number {number}", "for an id, give its last 8 hex digits")
    return ids[0] if ids else name
