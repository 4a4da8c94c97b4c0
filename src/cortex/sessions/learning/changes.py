"""Collects what one reply changes, and commits it in one transaction."""

from dataclasses import dataclass, field
from typing import ClassVar

from msgspec import Struct, structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.documents.team.model import ReadTeamMemory
from cortex.ledger.chain import LogAppender
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts.commands import FactsStored
from cortex.memory.ops.facts.read import ReadHistory
from cortex.memory.state_records import (
    ASSESSMENTS,
    FACT_ORIGINS,
    JUDGED_FACTS,
    LEARN_RUNS,
    READ_TURNS,
    USER_REPEATS,
    Assessment,
    AssessmentKind,
    FactOrigin,
    JudgedFact,
    LearnRun,
    ReadTurn,
    RequestLabels,
    UserRepeat,
)
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.kept import captured
from cortex.sessions.kept.turn_links import TurnLink, write_links
from cortex.sessions.learned import protection
from cortex.sessions.learned.records import SHOWN_CHARS_MAX
from cortex.sessions.learning.known_facts import SendableFacts
from cortex.sessions.learning.model import LearnReport, MarkedFact
from cortex.sessions.learning.replies import look_up_label
from cortex.sessions.learning.target import LearnTarget


class ReplyRecords(Struct):
    """The records that one reply adds, by their keys."""

    turns: dict[str, ReadTurn] = {}
    origins: dict[str, FactOrigin] = {}
    repeats: dict[tuple[str, str], UserRepeat] = {}
    judged: dict[str, JudgedFact] = {}
    assessments: dict[str, Assessment] = {}
    links: list[TurnLink] = []


class ReplyApplied(Command[None], frozen=True, kw_only=True, tag="reply_applied"):
    """The command that stores a reply's facts together with the run's progress, so that a crash doubles nothing."""

    order: ClassVar[Order] = "local"

    run: LearnRun
    facts: tuple[RevisionContent, ...]
    records: ReplyRecords

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for stored in FactsStored(actor=self.actor, at=self.at, facts=self.facts).apply(tx, log):
            # The model has just compared it with the nearest facts.
            JUDGED_FACTS.write(tx, stored.id, JudgedFact(run=self.run.run, recorded_at=stored.recorded_at))
        write_links(tx, log, self.records.links)
        READ_TURNS.write_all(tx, self.records.turns)
        FACT_ORIGINS.write_all(tx, self.records.origins)
        USER_REPEATS.write_all(tx, self.records.repeats)
        JUDGED_FACTS.write_all(tx, self.records.judged)
        ASSESSMENTS.write_all(tx, self.records.assessments)
        LEARN_RUNS.write(tx, self.run.run, self.run)


@dataclass
class ReplyChanges:
    """The checked changes of one reply. `known` was read after the reply arrived."""

    target: LearnTarget
    labels: RequestLabels
    known: SendableFacts
    report: LearnReport
    facts: list[RevisionContent] = field(default_factory=list)
    records: ReplyRecords = field(default_factory=ReplyRecords)

    def find_fact(self, label: object) -> Fact | None:
        """Return the fact with this label, or None if it has changed or ended since the request."""
        fact_id, recorded_at = look_up_label(self.labels.facts, label, "K")
        fact = self.known.current.get(fact_id) or self.known.waiting.get(fact_id)
        if fact is None or fact.recorded_at != recorded_at:
            self.report.notes.append(f"Left {shorten_id(fact_id)} as it is, because it changed after the request.")
            return None
        return fact

    async def assess_fact(
        self, fact: Fact, kind: AssessmentKind, other: str | None = None, kept: tuple[tuple[int, int], ...] = ()
    ) -> None:
        """Record an assessment, unless the fact has one or a model may not hide it."""
        earlier = self.known.assessments.get(fact.id)
        if fact.id in self.records.assessments or (earlier and earlier.kind == kind):
            return
        if reason := await self._explain_refusal(fact):
            self.report.notes.append(f"Did not mark {shorten_id(fact.id)} as {kind}: {reason}.")
            return
        run = self.report.run
        self.records.assessments[fact.id] = Assessment(
            run=run, kind=kind, recorded_at=fact.recorded_at, other=other, kept=kept
        )
        if fact.id in self.known.current:
            self.report.marked.append(MarkedFact(id=fact.id, content=fact.content, mark=kind))

    async def commit(self, run: LearnRun) -> LearnRun:
        """Store the changes, and return the run with its new counts."""
        run = structs.replace(
            run,
            sessions=run.sessions + self.report.sessions,
            facts=run.facts + len(self.facts),
            judged=run.judged + self.report.judged,
            marks=run.marks + len(self.report.marked),
        )
        ctx = self.target.private
        await ctx.journal.commit(
            ReplyApplied(actor=ctx.caller.actor, at=ctx.now(), run=run, facts=tuple(self.facts), records=self.records)
        )
        return run

    async def _explain_refusal(self, fact: Fact) -> str | None:
        if fact.project != self.target.project:
            return "it applies to all your projects"
        if len(fact.content) > SHOWN_CHARS_MAX:
            return "the model saw only its beginning"
        return await explain_protection(self.target, fact)


async def explain_protection(target: LearnTarget, fact: Fact) -> str | None:
    """Return why a model may not hide a fact, such as "it is pinned". Return None if it may."""
    database = target.private.database
    if target.shared is not None:
        return await database.read_with(
            target.shared.database, lambda private, shared: protection.find_protection([shared, private], fact)
        )
    reason = await database.read(lambda tx: protection.find_protection([tx], fact))
    is_private = await database.read(lambda tx: captured.is_used(tx, fact.id))
    if reason or is_private:
        return reason
    if fact.revision > 1 and protection.is_corrected((await target.call(ReadHistory(id=fact.id))).revisions):
        return protection.CORRECTED
    team = await target.call(ReadTeamMemory(project=fact.project))
    return protection.IN_TEAM_FILES if any(link.fact == fact.id for link in team.links) else None
