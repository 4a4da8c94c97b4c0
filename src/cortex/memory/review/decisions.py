"""Storage of review decisions and proposals as marks in the ledger.

A mark's subject consists of its kind, the last 12 digits of the fact's id, and 12 digits for the topic.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from cortex.base.ids import add_dashes
from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import DECISION, UNDO_STEP
from cortex.ledger.mark_entries import ENDING_DIGITS as ENDING_DIGITS  # noqa: PLC0414 - importers need these too
from cortex.ledger.mark_entries import KEPT_REPEAT as KEPT_REPEAT  # noqa: PLC0414
from cortex.ledger.mark_entries import REVIEWED as REVIEWED  # noqa: PLC0414
from cortex.ledger.mark_entries import stamp_revision as stamp_revision  # noqa: PLC0414
from cortex.memory.facts import marks

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

_STATE = slice(24, 32)
_OF_FACTS = (
    "SELECT j.key, m.subject, max(m.digest), m.actor FROM json_each(?) AS j CROSS JOIN transactions AS m"
    f" ON m.subject > j.value AND m.subject < j.value || '.' WHERE {marks.COUNTS} GROUP BY j.key, m.subject"
)
# A decision writes its marks and then its undo steps in one transaction, so a step's mark comes just before it.
_WRITTEN_WITH_STEP = (
    "SELECT m.digest FROM (SELECT log, idx FROM transactions WHERE subject = :step ORDER BY digest LIMIT 1) AS s"
    " CROSS JOIN transactions AS m INDEXED BY transactions_subject"
    " WHERE m.subject = :mark AND m.log = s.log AND m.idx < s.idx ORDER BY m.idx DESC LIMIT 1"
)
_EARLIER_STATE = (
    "SELECT max(m.digest) FROM transactions AS m"
    f" WHERE m.subject = :mark AND {marks.COUNTS} AND m.digest < ({_WRITTEN_WITH_STEP})"
)


class TopicMark(NamedTuple):
    """The value of a mark, and the agent that set it."""

    state: int
    actor: str


def make_subject(kind: str, fact_id: str, topic: str = "") -> str:
    """Return a mark's ledger subject. Without a topic, return the prefix of all the fact's marks of this kind."""
    return add_dashes(f"{kind}{fact_id[-ENDING_DIGITS:]}{topic[-ENDING_DIGITS:]}")


def read_marks(tx: Tx, kind: str, fact_ids: Iterable[str]) -> dict[str, dict[str, TopicMark]]:
    by_fact: dict[str, dict[str, TopicMark]] = defaultdict(dict)
    if not marks.is_in_use(tx, kind):
        return by_fact
    ids = list(fact_ids)
    prefixes = msgspec.json.encode([make_subject(kind, fact_id) for fact_id in ids]).decode()
    rows: Any = tx.execute(_OF_FACTS, (prefixes,))
    for position, subject, digest, actor in rows:
        if state := read_state(digest):
            by_fact[ids[position]][subject[-ENDING_DIGITS:]] = TopicMark(state, actor)
    return by_fact


def read_state(digest: object) -> int:
    return int.from_bytes(digest[_STATE]) if isinstance(digest, bytes) else 0


def write_topic(tx: Tx, log: LogAppender, kind: str, fact: tuple[str, str], topic: str, state: int) -> None:
    """Set a mark on `fact`, which is an (id, project) pair. A state of 0 removes the mark."""
    marks.write_subject(tx, log, make_subject(kind, fact[0], topic), *fact, state)


def read_earlier_state(tx: Tx, fact_id: str, topic: str, step_name: str) -> int:
    """Return the value that a decision's mark had before the step `step_name` changed it."""
    subjects = {"mark": make_subject(DECISION, fact_id, topic), "step": add_dashes(UNDO_STEP + step_name)}
    return read_state(query_value(tx, _EARLIER_STATE, subjects))


def build_is_dismissed_sql(earlier: str, later: str) -> str:
    """Return SQL that tests whether a person dismissed a link. The arguments are SQL expressions for the fact ids."""
    parts = (f"substr({later}, {start}, 4)" for start in (25, 29, 33))
    subject = " || '-' || ".join((f"'{DECISION}'", *parts, f"substr({earlier}, 25)"))
    latest = f"SELECT max(m.digest) FROM transactions AS m WHERE m.subject = {subject} AND {marks.COUNTS}"
    return f"ifnull(substr(({latest}), 25) > zeroblob(8), 0)"
