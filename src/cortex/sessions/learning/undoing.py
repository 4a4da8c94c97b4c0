"""Undoes a run: erases its facts, removes its assessments and repeats, and makes its turns unread."""

from contextlib import suppress
from functools import partial
from typing import ClassVar

from msgspec import Struct, structs

from cortex.db.connect import Tx
from cortex.errors import NotFound
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import bulk_erase
from cortex.memory.facts import lookup
from cortex.memory.model import Fact
from cortex.memory.ops.erasure.received import scrub_erased
from cortex.memory.state_records import (
    ASSESSMENTS,
    FACT_ORIGINS,
    JUDGED_FACTS,
    LEARN_RUNS,
    READ_TURNS,
    USER_REPEATS,
    FactOrigin,
    LearnRun,
    ReadTurn,
)
from cortex.memory.versions import histories
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.learned import records
from cortex.sessions.learning import progress
from cortex.sessions.learning.changes import explain_protection
from cortex.sessions.learning.model import MAY_BE_ERASED
from cortex.sessions.learning.target import LearnTarget


class UndoneRun(Struct, frozen=True, kw_only=True):
    """The result of undoing a run. `kept` has the facts that were accepted, changed, pinned or shared since."""

    run: str
    erased: list[str]
    kept: list[str]
    marks: int


class RunUndone(Command[UndoneRun], frozen=True, kw_only=True, tag="run_undone"):
    """The command that undoes a run, except for the `protected` facts and any that have changed."""

    order: ClassVar[Order] = "local"

    run: LearnRun
    protected: frozenset[str]

    def apply(self, tx: Tx, log: LogAppender) -> UndoneRun:
        run_id = self.run.run
        erased = []
        kept = []
        for fact_id, origin in records.list_run_records(tx, FACT_ORIGINS, run_id).items():
            fact = _find_fact(tx, fact_id)
            if fact is not None and _is_as_learned(tx, fact) and not fact.pinned and fact_id not in self.protected:
                erased.append(fact_id)
                _release_turns(tx, fact_id, origin)
                continue
            # The user has decided about this fact, so it no longer belongs to the run.
            FACT_ORIGINS.write(tx, fact_id, structs.replace(origin, run=""))
            if kept_id := fact.id if fact else histories.find_shared_id(tx, fact_id):
                kept.append(kept_id)
        bulk_erase.erase_facts(tx, log, erased)
        marks = len(records.list_run_records(tx, ASSESSMENTS, run_id))
        records.revert_run(tx, self.run)
        return UndoneRun(run=run_id, erased=erased, kept=kept, marks=marks)


async def undo_run(target: LearnTarget, run_id: str | None = None) -> UndoneRun:
    """Undo a run. The default is the project's last run that read or changed something and is not undone."""
    ctx = target.private
    with progress.lock_runs(target):
        run = await _find_run(target, run_id)
        facts = await ctx.database.read(
            lambda tx: [_find_fact(tx, one) for one in records.list_run_records(tx, FACT_ORIGINS, run.run)]
        )
        protected = frozenset([fact.id for fact in facts if fact and await explain_protection(target, fact)])
        result = await ctx.journal.commit(RunUndone(actor=ctx.caller.actor, at=ctx.now(), run=run, protected=protected))
        await scrub_erased(ctx)
        return result


async def _find_run(target: LearnTarget, run_id: str | None) -> LearnRun:
    database = target.private.database
    if run_id is not None:
        run = await database.read(partial(LEARN_RUNS.read, key=run_id))
        if run is None or run.is_undone:
            raise NotFound(f"the run {run_id!r:.40} is unknown or already undone", "omit the id to undo the last run")
        return run
    judging = {one.run for one in (await database.read(JUDGED_FACTS.read_all)).values()}
    for run in reversed(await progress.list_runs(target)):
        if not run.is_undone and (run.sessions or run.marks or run.run in judging):
            return run
    raise NotFound(f"the project {target.project} has no run to undo", "`cortex status` shows the last run")


def _release_turns(tx: Tx, fact_id: str, origin: FactOrigin) -> None:
    """Make every turn that states a fact unread. A later run that read one stored no second fact for it."""
    turn_ids = [origin.turn]
    for _, turn_id in USER_REPEATS.read_group(tx, fact_id):
        USER_REPEATS.delete(tx, (fact_id, turn_id))
        turn_ids.append(turn_id)
    for turn_id in turn_ids:
        READ_TURNS.write(tx, turn_id, ReadTurn(run=origin.run, state="undone"))


def _is_as_learned(tx: Tx, fact: Fact) -> bool:
    """Check that a fact has no revision, other than its release after an erasure."""
    if fact.revision != 2:
        return fact.revision == 1
    first = lookup.read_history(tx, fact.id)[0]
    is_released = records.read_doubt(first) == MAY_BE_ERASED and fact.valid_until is None
    return is_released and (fact.content, fact.confidence) == (first.content, first.confidence)


def _find_fact(tx: Tx, fact_id: str) -> Fact | None:
    """Return a fact, unless it was retracted or erased."""
    with suppress(NotFound):
        fact = lookup.get_current(tx, fact_id)
        return None if fact.retired_at else fact
    return None
