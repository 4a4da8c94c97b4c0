"""Review decisions in a portable form, for exports and for moving facts between databases."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Annotated, Any

import apsw
import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.base.ids import add_dashes
from cortex.ledger.mark_entries import (
    DECISION,
    ENDING_DIGITS,
    KEPT_REPEAT,
    REVIEW_EXPORT_KEY,
    REVIEWED,
    is_of_kind_sql,
    stamp_revision,
)

# Leave room for the fact's origin, which an import adds to `meta`.
_META_RESERVE_BYTES = 1_024
_CURRENT = (
    "SELECT r.fact_id, r.salt, r.valid_until FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
    " WHERE r.retired_at IS NULL"
)
_HEIRS = (
    "SELECT own.fact_id, (SELECT o.fact_id FROM fact_repeat AS o WHERE o.group_id = own.group_id"
    " AND EXISTS (SELECT 1 FROM revision WHERE fact_id = o.fact_id AND retired_at IS NULL) ORDER BY o.since LIMIT 1)"
    " FROM fact_repeat AS own WHERE substr(own.fact_id, -12) IN (SELECT value FROM json_each(?))"
    " AND NOT EXISTS (SELECT 1 FROM revision WHERE fact_id = own.fact_id AND retired_at IS NULL)"
)


class FactDecisions(Struct, omit_defaults=True):
    """The review decisions about the current revision of a fact.

    `holds_with` lists the id suffixes of the facts whose link to this fact was dismissed. Both facts of a link name
    each other, so the order of import does not matter.
    """

    reviewed: bool = False
    kept_repeat: bool = False
    holds_with: list[Annotated[str, Meta(pattern="^[0-9a-f]{12}$")]] = []


def read_decisions(connection: apsw.Connection, counts: str = "1") -> dict[str, FactDecisions]:
    """Return all decisions, keyed by the suffix of the fact's id. `counts` is an SQL filter on marks (alias `m`)."""
    rows: Any = connection.execute(
        f"SELECT m.subject, max(m.digest) FROM transactions AS m WHERE {is_of_kind_sql(DECISION)} AND {counts}"
        " GROUP BY m.subject HAVING substr(max(m.digest), 25) > zeroblob(8)"
    )
    by_ending: defaultdict[str, FactDecisions] = defaultdict(FactDecisions)
    stamps = {}
    links = []
    for subject, digest in rows:
        fact_id = add_dashes(digest[:16].hex())
        topic = subject[-ENDING_DIGITS:]
        if topic == REVIEWED:
            stamps[fact_id] = int.from_bytes(digest[24:])
        elif topic == KEPT_REPEAT:
            by_ending[fact_id[-ENDING_DIGITS:]].kept_repeat = True
        else:
            links.append((fact_id[-ENDING_DIGITS:], topic))
    current: Any = connection.execute(_CURRENT, (msgspec.json.encode(list(stamps)).decode(),)) if stamps else ()
    for fact_id, salt, valid_until in current:
        if stamps[fact_id] == stamp_revision(salt, valid_until):
            by_ending[fact_id[-ENDING_DIGITS:]].reviewed = True
    heirs = _find_heirs(connection, {ending for link in links for ending in link})
    pairs = {(heirs.get(later, later), heirs.get(earlier, earlier)) for later, earlier in links}
    for one, other in sorted(pairs | {pair[::-1] for pair in pairs}):
        by_ending[one].holds_with.append(other)
    return dict(by_ending)


def _find_heirs(connection: apsw.Connection, endings: set[str]) -> dict[str, str]:
    """Map each retracted fact in `endings` to its current duplicate. In an export, that duplicate gets its links."""
    if not endings or not connection.table_exists(None, "fact_repeat"):
        return {}
    rows: Any = connection.execute(_HEIRS, (msgspec.json.encode(endings).decode(),))
    return {fact_id[-ENDING_DIGITS:]: heir[-ENDING_DIGITS:] for fact_id, heir in rows if heir}


def add_to_meta(meta: Mapping[str, Any] | None, decisions: FactDecisions | None) -> dict[str, Any] | None:
    """Return the `meta` to export. Any stored REVIEW_EXPORT_KEY is dropped, since an agent may have written it."""
    plain = {name: item for name, item in (meta or {}).items() if name != REVIEW_EXPORT_KEY}
    if decisions is not None:
        marked = plain | {REVIEW_EXPORT_KEY: msgspec.to_builtins(decisions)}
        # An import skips a fact whose `meta` is too large. Dropping the decisions costs only another review.
        if len(msgspec.json.encode(marked)) <= limits.META_BYTES_MAX - _META_RESERVE_BYTES:
            return marked
    return plain or None


def read_from_meta(meta: Mapping[str, Any]) -> FactDecisions | None:
    try:
        return msgspec.convert(meta[REVIEW_EXPORT_KEY], FactDecisions)
    except msgspec.ValidationError:
        return None
