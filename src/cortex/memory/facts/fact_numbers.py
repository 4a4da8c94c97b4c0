"""Numeric fact ids, as used by CORTEX 4.

A fact imported from CORTEX 4 has its number in `meta`, so the number survives export and replication. Any other fact's
number is computed from the last 52 bits of its id, so nothing is stored and every node agrees.
"""

import re

from cortex.base.ids import to_hex
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, NotFound
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.model import Fact

_SUFFIX_DIGITS = 13
# Computed numbers range from this value to 2**53. They exceed all CORTEX 4 numbers and are exact in JSON.
_COMPUTED_FROM: int = 16**_SUFFIX_DIGITS
# Eight digits without `#` are a short id, not a number.
_NUMBER = re.compile(r"#[0-9]{1,16}|[1-9][0-9]{0,6}")


def get_fact_number(fact: Fact) -> int:
    """Return a number that `expand_number` resolves to this fact."""
    earlier = (fact.meta or {}).get("cortex4")
    if isinstance(earlier, dict) and type(earlier.get("id")) is int and 0 <= earlier["id"] < _COMPUTED_FROM:
        return int(earlier["id"])
    return _COMPUTED_FROM + int(to_hex(fact.id)[-_SUFFIX_DIGITS:], 16)


def may_be_computed(name: str) -> bool:
    """Check whether a name without `#` is in the range of computed numbers."""
    return len(name) == len(str(_COMPUTED_FROM)) and name.isdecimal() and int(name) // _COMPUTED_FROM == 1


def expand_number(tx: Tx, name: str, reach: ProjectAccess) -> str:
    """Resolve a fact number to an id or id suffix. Any other name is returned unchanged.

    If any fact has a CORTEX 4 number, an unknown number raises NotFound. It is never tried as a partial id, because
    repeating `forget 1234` could then erase a second fact.
    """
    if not _NUMBER.fullmatch(name):
        return name
    number = int(name.removeprefix("#"))
    if number // _COMPUTED_FROM == 1:
        return f"{number - _COMPUTED_FROM:0{_SUFFIX_DIGITS}x}"
    within, bindings = reach.to_sql("name")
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
        raise Conflict(
            f"ambiguous number {number}: it matches {len(ids)} facts, including {' and '.join(ids[:2])}",
            "pass the id instead",
        )
    if not ids and (
        name.startswith("#") or query_value(tx, f"SELECT 1 {numbered} AND r.meta ->> '$.cortex4.id' LIMIT 1", bindings)
    ):
        raise NotFound(f"no fact has the number {number}", "if you meant an id, pass its last 8 hex digits")
    return ids[0] if ids else name
