"""Passes a statement's history, marks and open review question on to its next version."""

from typing import Any

from cortex.db.connect import Tx
from cortex.documents.entries.rule import Action
from cortex.documents.stored import file_parts
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import DECISION, ENDING_DIGITS, OVERRULED_BY_KEY, OVERRULES_KEY, is_of_kind_sql
from cortex.memory.facts import lookup, marks
from cortex.memory.model import Fact
from cortex.memory.review import decisions
from cortex.memory.versions import histories

_REVISIONS = "SELECT salt, valid_until, content FROM revision WHERE fact_id = ? ORDER BY number"
_LINKS_TO = (
    f"SELECT max(m.digest), m.project FROM transactions AS m WHERE {is_of_kind_sql(DECISION)}"
    f" AND substr(m.subject, -{ENDING_DIGITS}) = ? AND {marks.COUNTS} GROUP BY m.subject"
)


def continue_statement(tx: Tx, log: LogAppender, earlier_id: str, later_id: str, project: str) -> None:
    """Record that a stored fact continues an earlier one. Call it in the transaction that ends the earlier one."""
    histories.join(tx, log, earlier_id, later_id, project)
    marks.pass_pin(tx, log, earlier_id, later_id, project)
    file_parts.pass_restated(tx, log, earlier_id, later_id, project)
    if marks.is_in_use(tx, DECISION) and marks.can_mark(tx, log.actor):
        _pass_review_decisions(tx, log, earlier_id, later_id, project)


def find_correction(tx: Tx, fact: Fact, action: Action) -> Fact | None:
    """Return the revision with a person's text that the review must offer after this action on a fact.

    The question passes to each later version of the entry until it is answered.
    """
    if action == "overrule":
        return fact
    if OVERRULES_KEY not in (fact.meta or ()) or _is_reviewed(tx, fact.id):
        return None
    return file_parts.find_overruled(tx, fact.id)


def build_next_meta(tx: Tx, fact: Fact, action: Action) -> dict[str, Any]:
    """Return the `meta` for a revision that gives a fact the changed text of its entry."""
    meta = {name: value for name, value in (fact.meta or {}).items() if name not in {OVERRULES_KEY, OVERRULED_BY_KEY}}
    if correction := find_correction(tx, fact, action):
        meta |= {OVERRULES_KEY: correction.revision, OVERRULED_BY_KEY: fact.revision + 1}
    return meta


def _is_reviewed(tx: Tx, fact_id: str) -> bool:
    """Check whether a person has reviewed a fact's latest text, even if the fact has ended since."""
    mark = decisions.read_marks(tx, DECISION, [fact_id])[fact_id].get(decisions.REVIEWED)
    if mark is None:
        return False
    rows: list[Any] = tx.execute(_REVISIONS, (fact_id,)).fetchall()
    return any(decisions.stamp_revision(salt, until) == mark.state for salt, until, text in rows if text == rows[-1][2])


def _pass_review_decisions(tx: Tx, log: LogAppender, earlier_id: str, later_id: str, project: str) -> None:
    own = decisions.read_marks(tx, DECISION, [earlier_id])[earlier_id]
    topics = {topic: mark.state for topic, mark in own.items() if topic != decisions.REVIEWED}
    if own and _is_reviewed(tx, earlier_id) and OVERRULES_KEY not in (lookup.get_current(tx, later_id).meta or ()):
        rows: list[Any] = tx.execute(_REVISIONS, (later_id,)).fetchall()
        topics[decisions.REVIEWED] = decisions.stamp_revision(*rows[-1][:2])
    # A dismissed link is marked on the later of its two facts, and the new version may be either of them.
    links: list[Any] = tx.execute(_LINKS_TO, (earlier_id[-ENDING_DIGITS:],)).fetchall()
    for digest, other_project in links:
        if decisions.read_state(digest):
            other_id = marks.read_fact_id(digest)
            topics[other_id] = 1
            if other_project == project:
                decisions.write_topic(tx, log, DECISION, (other_id, project), later_id, 1)
    for topic, state in topics.items():
        decisions.write_topic(tx, log, DECISION, (later_id, project), topic, state)
