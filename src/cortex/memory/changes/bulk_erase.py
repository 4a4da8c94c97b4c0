"""Selection and erasure of many facts in one batch."""

import re
import unicodedata
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import facts
from cortex.memory.erasure.forgotten_phrases import GENERATED
from cortex.memory.facts import lookup, spellings
from cortex.memory.gate.filters import Filters
from cortex.memory.index import vector_store
from cortex.memory.model import KNOWN_TYPES
from cortex.memory.search import dialogue_windows
from cortex.sessions.kept import captured, kept_sessions, turns

_OWN_KEY_PREFIX = "cortex."
_OWN_KEYS = (captured.ORIGIN_KEY, captured.SESSION_KEY)


def select_facts(
    tx: Tx,
    filters: Filters,
    *,
    ids: Sequence[str] = (),
    source: str | None = None,
    containing: str | None = None,
    believed_only: bool = False,
) -> dict[str, int]:
    """Map each matching fact's id to the row of its latest revision, newest first. Expired facts are included."""
    condition, bindings = filters.to_sql()
    if ids:
        condition += " AND r.fact_id IN (SELECT value FROM json_each(:ids))"
    if source is not None:
        condition += " AND r.source = :source"
    if believed_only:
        condition += " AND r.retired_at IS NULL"
    bindings |= {"ids": msgspec.json.encode(ids).decode(), "source": source}
    rows: Any = tx.execute(
        f"SELECT r.fact_id, r.id {lookup.FROM} WHERE {condition} AND NOT EXISTS"
        " (SELECT 1 FROM revision AS later WHERE later.fact_id = r.fact_id AND later.number > r.number)"
        " ORDER BY r.id DESC",
        bindings,
    )
    selected: dict[str, int] = dict(rows)
    if containing is None:
        return selected
    find = _list_stating if believed_only else _list_mentioning
    return {fact_id: selected[fact_id] for fact_id in find(tx, selected, containing)}


def drop_segments(tx: Tx, fact_ids: Sequence[str]) -> None:
    ids = (msgspec.json.encode(fact_ids).decode(),)
    # Removing a vector would rewrite its whole segment. Drop the segments instead and rebuild them later.
    segments: Any = tx.execute(
        "SELECT DISTINCT s.first_id FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
        " CROSS JOIN vector AS v ON v.revision_id = r.id"
        " CROSS JOIN vector_segment AS s ON s.last_id >= v.id"
        " AND s.first_id = (SELECT max(first_id) FROM vector_segment WHERE first_id <= v.id)",
        ids,
    )
    vector_store.delete_segments(tx, [first_id for (first_id,) in segments])


def erase_facts(tx: Tx, log: LogAppender, fact_ids: Sequence[str]) -> None:
    drop_segments(tx, fact_ids)
    ids = (msgspec.json.encode(fact_ids).decode(),)
    existing: list[Any] = tx.execute(
        "SELECT f.id, f.project_id FROM json_each(?) AS j CROSS JOIN fact AS f ON f.id = j.value"
        " WHERE f.erased_at IS NULL",
        ids,
    ).fetchall()
    rows: Any = tx.execute("SELECT r.id FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value", ids)
    dialogue_windows.detach_turns(tx, [row_id for (row_id,) in rows])
    for number, (fact_id, _) in enumerate(existing):
        # Clearing rewrites every saved response of a server, so do it once.
        facts.erase(tx, log, fact_id, clears_caches=number == 0)
    # An interrupted import must start over: resuming would skip the items that were just erased.
    tx.executemany(
        "UPDATE import_run SET finished_at = ? WHERE project_id = ? AND finished_at IS NULL",
        [(log.ts, project_id) for project_id in {project_id for _, project_id in existing}],
    )


# Finding a text in the fields of a fact. The full-text index cannot find a part of a word, so every field is read.


def _list_stating(tx: Tx, fact_ids: Iterable[str], text: str) -> list[str]:
    """Return the facts whose current content contains the text."""
    query = "SELECT content FROM revision WHERE fact_id = ? AND retired_at IS NULL"
    return [one for one in fact_ids if _contains((row[0] for row in tx.execute(query, (one,)).fetchall()), text)]


def _list_mentioning(tx: Tx, fact_ids: Iterable[str], text: str) -> list[str]:
    """Return the facts that have the text in any field of any revision, or in the reason of a vote."""
    return [one for one in fact_ids if _contains(_iter_fields(tx, one), text)]


def _contains(values: Iterable[object], text: str) -> bool:
    wanted = _fold_text(text)
    return any(wanted in _fold_text(str(value)) for value in values if value is not None)


def _fold_text(text: str) -> str:
    """Remove the differences in letter case, Unicode form and line wrapping."""
    return re.sub(r"\s+", " ", unicodedata.normalize("NFC", text.casefold()))


def _iter_fields(tx: Tx, fact_id: str) -> Iterator[object]:
    """Yield a fact's values, without the labels and hashes that Cortex adds."""
    query = "SELECT type, tags, meta, key, content, source, thread FROM revision WHERE fact_id = ?"
    rows: list[Any] = tx.execute(query, (fact_id,)).fetchall()
    for kind, tags, meta, key, *texts in rows:
        is_own = kind == turns.TYPE or kept_sessions.is_saved_session(kind, key)
        yield from (key, *texts)
        if kind not in KNOWN_TYPES:
            yield kind
        yield from (tag for tag in msgspec.json.decode(tags) if not spellings.is_reserved_tag(tag))
        yield from _iter_json(msgspec.json.decode(meta or "null"), is_own=is_own)
    for (reason,) in tx.execute("SELECT reason FROM vote_reason WHERE fact = ?", (fact_id,)).fetchall():
        yield reason


def _iter_json(value: object, *, is_own: bool) -> Iterator[object]:
    """Yield the keys and values of `meta`. Of Cortex's own records, yield only texts such as quotes and paths."""
    if isinstance(value, dict):
        for key, item in value.items():
            is_own_key = is_own or key.startswith(_OWN_KEY_PREFIX) or key in _OWN_KEYS
            if not is_own_key:
                yield key
            yield from _iter_json(item, is_own=is_own_key)
    elif isinstance(value, list):
        for item in value:
            yield from _iter_json(item, is_own=is_own)
    elif isinstance(value, str):
        if not (is_own and GENERATED().fullmatch(value)):
            yield value
    elif not (is_own or isinstance(value, bool)):
        yield value
