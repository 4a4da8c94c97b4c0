"""Marks (`marks.py`) on a fact from a file: it was also stored by hand, or it has outlived its entry."""

from typing import TYPE_CHECKING

from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.ledger.mark_entries import OVERRULED_BY_KEY, OVERRULES_KEY, RESTATED
from cortex.memory.facts import lookup, marks

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender
    from cortex.memory.model import Fact


def list_marked(tx: Tx, mark: str) -> set[str]:
    return {str(fact_id) for (fact_id,) in tx.execute(marks.select_marked_sql(mark))}


def is_marked(tx: Tx, mark: str, fact_id: str) -> bool:
    if not marks.was_marked(tx, mark, fact_id):  # a much cheaper query
        return False
    query = f"SELECT {marks.build_is_marked_sql(mark)} FROM (SELECT ? AS fact_id) AS r"
    return tx.execute(query, (fact_id,)).fetchall() == [(1,)]


def set_mark(tx: Tx, log: LogAppender, mark: str, fact_id: str, project: str, *, is_set: bool = True) -> None:
    if bool(marks.read_mark(tx, log, mark, fact_id)) != is_set and marks.can_mark(tx, log.actor):
        marks.write_mark(tx, log, mark, fact_id, project, int(is_set))


def note_restated(tx: Tx, log: LogAppender, fact: Fact) -> None:
    """Record that a caller stored a duplicate of this fact. If it is from a file, it no longer ends with its entry."""
    is_section = file_parts.FilePart(fact.content, fact.key, fact.source, None, None, None).is_section
    if is_section or not {file_parts.META_KEY, "cortex.team", "memory_note"}.isdisjoint(fact.meta or ()):
        set_mark(tx, log, RESTATED, fact.id, fact.project)


def pass_restated(tx: Tx, log: LogAppender, earlier_id: str, later_id: str, project: str) -> None:
    if marks.read_mark(tx, log, RESTATED, earlier_id):
        set_mark(tx, log, RESTATED, later_id, project)


def find_overruled(tx: Tx, fact_id: str) -> Fact | None:
    """Return the revision with a person's correction, if the fact's latest text came from a file that overruled it."""
    history = lookup.read_history(tx, fact_id)
    meta = (history[-1].meta or {}) if history else {}
    number = meta.get(OVERRULES_KEY)
    if not isinstance(number, int) or not 0 < number < len(history):
        return None
    from_file = meta.get(OVERRULED_BY_KEY, number + 1)
    is_open = any(one.revision == from_file and one.content == history[-1].content for one in history)
    return history[number - 1] if is_open else None
