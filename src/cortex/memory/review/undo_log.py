"""The undo log, which records the steps of each review decision so that any process can undo it.

Each step is a mark in its fact's database. The mark's subject encodes the decision's time, the item number and the step
number.
"""

from collections.abc import Iterator
from enum import IntEnum
from typing import TYPE_CHECKING, Any, NamedTuple

from cortex.base.ids import add_dashes, to_hex
from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import UNDO_STEP, is_of_kind_sql
from cortex.memory.facts import marks
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.review.decisions import read_state

if TYPE_CHECKING:
    from cortex.ledger.chain import LogAppender

# A decision's name is its time in milliseconds plus four random digits. Items and steps each append four digits.
TIME_DIGITS = 12
DECISION_DIGITS = 16
ITEM_DIGITS = 20

_ARGUMENT_BITS = 56
_STEPS = (
    "SELECT m.subject, max(m.digest), m.actor, m.project FROM transactions AS m"
    " WHERE m.subject >= ?1 AND m.subject < ?1 || 'g'"
    f" AND {marks.COUNTS} GROUP BY m.subject ORDER BY m.subject DESC"
)
_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"


class StepKind(IntEnum):
    """The kind of change that a decision made to a fact. The values are stored, so they must not change."""

    MARKED = 1  # the argument is the topic
    REVISED = 2  # the argument is the earlier revision's number and the last 32 bits of the new one's stamp
    RETRACTED = 3
    PINNED = 4
    VOTED = 5  # the argument is the earlier vote plus 1, and 32 bits that identify the text
    RESOLVED = 6  # the argument is the earlier truth plus 1, plus 3 if it was resolved as true
    SCORED = 7  # the argument is 1 if the proposal was accepted


class ReviewStep(NamedTuple):
    """One change to one fact. `name` starts with the name of its decision."""

    name: str
    kind: StepKind
    fact_id: str
    project: str
    argument: int = 0


def write_step(tx: Tx, log: LogAppender, step: ReviewStep, *, is_undone: bool = False) -> None:
    state = 0 if is_undone else step.kind << _ARGUMENT_BITS | step.argument
    marks.write_subject(tx, log, add_dashes(UNDO_STEP + step.name), step.fact_id, step.project, state)


def read_steps(tx: Tx, reach: ProjectAccess, name: str = "", actor: str | None = None) -> Iterator[ReviewStep]:
    """Yield the steps whose name starts with `name`, latest first. Skip steps that were undone."""
    rows: Any = tx.execute(_STEPS, (add_dashes(UNDO_STEP + name),))
    for subject, digest, by, marked_in in rows:
        kind, argument = divmod(read_state(digest), 1 << _ARGUMENT_BITS)
        if kind not in list(StepKind) or actor not in (None, by):
            continue
        fact_id = marks.read_fact_id(digest)
        # The private database also holds marks for links to shared facts. Those facts have no row in it.
        project = query_value(tx, _PROJECT, (fact_id,)) or marked_in
        if isinstance(project, str) and reach.includes(project):
            yield ReviewStep(to_hex(subject)[len(UNDO_STEP) :], StepKind(kind), fact_id, project, argument)


def read_last_time_ms(tx: Tx) -> int:
    last = query_value(tx, f"SELECT max(m.subject) FROM transactions AS m WHERE {is_of_kind_sql(UNDO_STEP)}")
    return int(to_hex(last)[len(UNDO_STEP) :][:TIME_DIGITS], 16) if isinstance(last, str) else 0
