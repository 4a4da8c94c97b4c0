"""Journal commands used only by review: recording marks, and restoring an earlier revision."""

from typing import ClassVar, NamedTuple

from msgspec import structs

from cortex.db.connect import Tx
from cortex.errors import Forbidden
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import facts
from cortex.memory.facts import change_versions, lookup, marks
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.model import TEAM_META_KEY, Fact
from cortex.memory.ops.facts import replacing
from cortex.memory.ops.facts.copying import copy_revision
from cortex.memory.review import decisions, undo_log
from cortex.memory.review.undo_log import ReviewStep
from cortex.memory.updates.reading import REPLACED_SCORE
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.kept.captured import ORIGIN_KEY


class NewMark(NamedTuple):
    """A decision or proposal to write."""

    kind: str
    fact_id: str
    project: str
    topic: str
    state: int


class ReviewRecorded(Command[None], frozen=True, kw_only=True, tag="review_recorded"):
    """The command that writes review marks, and records the steps that a decision performed or undid."""

    order: ClassVar[Order] = "gossip"

    marks: tuple[NewMark, ...] = ()
    steps: tuple[ReviewStep, ...] = ()
    is_undo: bool = False

    def apply(self, tx: Tx, log: LogAppender) -> None:
        refuse_unvouched(tx, log.actor)
        for mark in self.marks:
            decisions.write_topic(tx, log, mark.kind, (mark.fact_id, mark.project), mark.topic, mark.state)
        for step in self.steps:
            undo_log.write_step(tx, log, step, is_undone=self.is_undo)
        # A dismissed link changes what searches and briefings show.
        change_versions.mark_changed(tx, {mark.project for mark in self.marks})


class RevisionRepeated(Command[Fact], frozen=True, kw_only=True, tag="revision_repeated"):
    """The command that restores an earlier revision. Reusing its salt restores its author and votes too."""

    order: ClassVar[Order] = "gossip"

    fact_id: str
    number: int
    if_revision: int

    def apply(self, tx: Tx, log: LogAppender) -> Fact:
        history = lookup.read_history(tx, lookup.resolve(tx, self.fact_id, EVERYWHERE))
        earlier = history[self.number - 1]
        for name in (TEAM_META_KEY, ORIGIN_KEY):  # a team's file or a client's note is not reverted with its fact
            if state := (history[-1].meta or {}).get(name):
                earlier = structs.replace(earlier, meta={**(earlier.meta or {}), name: state})
        facts.revise(tx, log, copy_revision(earlier, replacing.read_salt(tx, earlier)), self.if_revision)
        # The replacement scored this link as certain. Reset that score.
        tx.execute(f"UPDATE fact_link SET score = 0 WHERE earlier = ? AND score >= {REPLACED_SCORE}", (self.fact_id,))
        return lookup.get_current(tx, self.fact_id)


def refuse_unvouched(tx: Tx, actor: str) -> None:
    """Raise Forbidden for an untrusted agent, whose marks would not count."""
    if not marks.can_mark(tx, actor):
        raise Forbidden(
            f"cannot review as {actor!r}: that agent is not trusted",
            "ask an admin to trust it with `cortex agent trust`",
        )
