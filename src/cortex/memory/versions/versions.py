"""The current version of a statement, and the earlier versions that must not take its place."""

from collections.abc import Collection, Container, Iterable
from typing import TYPE_CHECKING, Any

from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts
from cortex.documents.stored.file_parts import FilePart
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.changes import facts
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import RevisionContent
from cortex.memory.versions import histories

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

_SAME_KEY = (
    f"SELECT r.fact_id, r.recorded_at = o.recorded_at, {file_parts.COLUMNS} FROM revision AS o"
    " CROSS JOIN revision AS r INDEXED BY revision_slot ON r.project_id = o.project_id AND r.key = o.key"
    " WHERE o.fact_id = ? AND o.number = 1 AND r.number = 1 AND r.fact_id <> o.fact_id"
)
# Without a key, only the text and the date show that another device has imported the same entry.
_SAME_TEXT = (
    f"SELECT DISTINCT r.fact_id, r.log = o.log, {file_parts.COLUMNS} FROM revision AS o"
    " CROSS JOIN entry AS own ON own.fact_id = o.fact_id AND own.revision_id = o.id"
    " CROSS JOIN entry AS e ON e.project_id = own.project_id AND e.document = own.document AND e.hash = own.hash"
    " CROSS JOIN revision AS r ON r.id = e.revision_id WHERE o.fact_id = ? AND o.number = 1"
    " AND r.fact_id <> o.fact_id AND r.content = o.content AND o.valid_from IN (o.recorded_at, r.valid_from)"
)
_SAME_START = (
    "SELECT o.fact_id FROM revision AS r JOIN revision AS o USING (project_id, key, valid_from)"
    " WHERE r.fact_id = ? AND r.retired_at IS NULL AND o.retired_at IS NULL ORDER BY o.rev DESC LIMIT 1"
)
_IS_RETRACTED = "SELECT min(retired_at IS NOT NULL) FROM revision WHERE fact_id = ?"
# A fact that is still valid, and the start of the next value of its key.
_SHADOWED = (
    "SELECT (SELECT min(n.valid_from) FROM revision AS n WHERE n.project_id = r.project_id AND n.key = r.key"
    f" AND n.valid_from > r.valid_from), p.name, r.salt, {lookup.FIELD_COLUMNS} {lookup.FROM}"
    " WHERE r.fact_id = ?1 AND r.retired_at IS NULL AND r.key IS NOT NULL AND r.valid_from <= ?2"
    " AND (r.valid_until IS NULL OR r.valid_until > ?2)"
)


def is_current(tx: Tx, fact_id: str, now: str) -> bool:
    visible, bindings = TimeView(now).to_sql()
    query = f"SELECT 1 FROM revision AS r WHERE r.fact_id = :id AND {visible}"
    return query_value(tx, query, {**bindings, "id": fact_id}) is not None


def find_latest(tx: Tx, fact_id: str, now: str) -> str:
    """Return the version that has taken a fact's place in its history, or else the fact itself."""
    if not histories.list_later(tx, fact_id):
        return fact_id
    now = compute_effective_now(tx, now)
    ids = histories.list_versions(tx, fact_id) or [fact_id]
    return next((one for one in (fact_id, *reversed(ids)) if is_current(tx, one, now)), ids[-1])


def list_same_entry(tx: Tx, fact_id: str) -> list[str]:
    """Return the other facts that were imported from the same entry of a file, whether or not a link says so.

    Earlier versions of Cortex recorded no links. A fact that someone stored under the entry's key is not included.
    """
    query = f"SELECT {file_parts.COLUMNS} FROM revision AS r WHERE r.fact_id = ? AND r.number = 1"
    first: Any = tx.execute(query, (fact_id,)).fetchone()
    files = set(FilePart(*first).list_files()) if first else set()
    if not files:
        return []
    # A key that the file's author chose can have several values in one import. Those are separate statements.
    is_chosen_key = not str(first[1]).startswith(tuple(f"{name}#" for name in files))
    rows: list[Any] = tx.execute(_SAME_TEXT if first[1] is None else _SAME_KEY, (fact_id,)).fetchall()
    return [
        other
        for other, is_same_import, *columns in rows
        if not (is_chosen_key and is_same_import) and files.intersection(FilePart(*columns).list_files())
    ]


def list_shadowed(tx: Tx, fact_id: str, now: str) -> list[str]:
    """Return the other versions of a fact that only a later value of their key keeps from being current."""
    others = dict.fromkeys([*histories.collect_ids(tx, [fact_id])[1:], *list_same_entry(tx, fact_id)])
    return [one for one in others if is_shadowed(tx, one, now, [fact_id])]


def list_outdated(tx: Tx, removed: Collection[str], now: str) -> list[str]:
    """Return the values that preceded these facts under their keys, and that would be current without them."""
    previous = (str(one) for fact_id in removed for (one,) in tx.execute(marks.PREVIOUS_VALUE, (fact_id,)).fetchall())
    return [one for one in previous if one not in removed and is_shadowed(tx, one, now, removed)]


def is_shadowed(tx: Tx, fact_id: str, now: str, removed: Container[str]) -> bool:
    """Check whether a version has to end before the facts in `removed` go."""
    return _can_end(tx, fact_id, now, removed) and not is_current(tx, fact_id, now)


def _can_end(tx: Tx, fact_id: str, now: str, removed: Container[str]) -> bool:
    if not tx.execute(_SHADOWED, (fact_id, now)).fetchall():
        return False
    # Among values with the same start the latest revision wins, so ending this one would hide a current one.
    tied: list[Any] = tx.execute(_SAME_START, (fact_id,)).fetchall()
    return not any(other not in removed and is_current(tx, other, now) for (other,) in tied)


def list_revived(tx: Tx, fact_ids: Iterable[str], now: str) -> list[str]:
    """Return the earlier values of a key that are still valid, although the latest version was retracted."""
    now = compute_effective_now(tx, now)
    revived: list[str] = []
    for fact_id in fact_ids:
        if histories.list_later(tx, fact_id) or not query_value(tx, _IS_RETRACTED, (fact_id,)):
            continue
        earlier = [one for one in histories.collect_ids(tx, [fact_id]) if histories.list_later(tx, one)]
        revived += [one for one in earlier if _can_end(tx, one, now, earlier)]
    return revived


def end_version(tx: Tx, log: LogAppender, fact_id: str) -> None:
    """End a version at the time when the next value of its key began. It keeps its author and votes."""
    now = compute_effective_now(tx, log.ts)
    rows: list[Any] = tx.execute(_SHADOWED, (fact_id, now)).fetchall()
    for next_start, project, salt, *values in rows:
        fields: dict[str, Any] = dict(zip(FACT_FIELDS, values, strict=True))
        fields["valid_until"] = min(next_start or now, now)
        if fields["valid_until"] > fields["valid_from"]:
            facts.revise(tx, log, RevisionContent(id=fact_id, project=project, salt=salt, dated=True, **fields), None)
        else:
            facts.retract(tx, log, fact_id, None)


def end_earlier_values(tx: Tx, log: LogAppender, fact_id: str) -> None:
    """Keep the earlier values of a fact's key from becoming current when the fact leaves this database."""
    now = compute_effective_now(tx, log.ts)
    rows: list[Any] = tx.execute(_SAME_KEY, (fact_id,)).fetchall()
    for other, *_ in rows:
        if is_shadowed(tx, other, now, [fact_id]):
            end_version(tx, log, other)


def end_shadowed(tx: Tx, log: LogAppender, fact_id: str) -> None:
    """Keep a fact's earlier versions from becoming current. Call this before retracting it."""
    for other in list_shadowed(tx, fact_id, compute_effective_now(tx, log.ts)):
        end_version(tx, log, other)
