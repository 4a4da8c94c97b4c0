"""Stores the facts that hooks capture. `ctx` is always the context of the private database."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import REPEATED
from cortex.memory.facts import lookup, marks
from cortex.memory.model import StoredFact, WrittenFact
from cortex.memory.ops.facts.commands import FactRevised, FactsStored
from cortex.memory.ops.facts.replacing import read_salt
from cortex.memory.ops.facts.write import NewFact, ReviseFact, decide, decide_revision
from cortex.memory.versions import histories
from cortex.ops.context import Context
from cortex.sessions.kept import captured, turn_links


class FactCaptured(FactsStored, frozen=True, kw_only=True, tag="fact_captured"):
    """The command that stores a captured fact, and joins it to the history of the fact that it `continues`."""

    continues: str | None

    def apply(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        (stored,) = FactsStored.apply(self, tx, log)
        if self.continues is not None and not stored.duplicate:
            histories.join(tx, log, self.continues, stored.id, stored.project)
        return [stored]


async def store_once(ctx: Context, fact_id: str, fact: NewFact, *, continues: str | None = None) -> bool:
    """Store a fact under this id, unless the id was ever used. Retracted and forgotten facts must not return."""
    assert ctx.settings.is_private_file, "captured facts are private"
    if await ctx.database.read(partial(captured.is_used, fact_id=fact_id)):
        return False
    fact.check()
    now = ctx.now()
    new = structs.replace(decide(ctx, fact, now), id=fact_id)
    await ctx.journal.commit(FactCaptured(actor=ctx.caller.actor, at=now, facts=(new,), continues=continues))
    return True


class RuleRepeated(FactRevised, frozen=True, kw_only=True, tag="rule_repeated"):
    """The command that records a rule's last statement. The revision names its session, so that it finds its turn."""

    stated_at: str

    def apply(self, tx: Tx, log: LogAppender) -> WrittenFact:
        fact = FactRevised.apply(self, tx, log)
        marks.write_mark(tx, log, REPEATED, fact.id, fact.project, times.to_micros(self.stated_at))
        return fact


async def record_statement(ctx: Context, fact_id: str, stated_at: str, origin: dict[str, Any] | None) -> None:
    """Record that a rule or candidate was stated again. Reusing the salt keeps its author and its review."""
    history = await ctx.database.read(partial(lookup.read_history, fact_id=fact_id))
    if not history or stated_at <= max(await ctx.database.read(partial(turn_links.list_statements, history=history))):
        return  # this statement, or a later one, is already recorded
    rule = history[-1]
    meta = {**(rule.meta or {}), captured.STATED_IN_KEY: (origin or {}).get(captured.STATED_IN_KEY)}
    new = decide_revision(ctx, ReviseFact(id=rule.id, meta=meta), rule)
    new = structs.replace(new, salt=await ctx.database.read(partial(read_salt, fact=rule)))
    await ctx.journal.commit(
        RuleRepeated(actor=ctx.caller.actor, at=ctx.now(), new=new, if_revision=rule.revision, stated_at=stated_at)
    )


async def store_lessons(ctx: Context, lessons: Sequence[NewFact], limit: int) -> int:
    stored = 0
    for lesson in lessons:
        if stored >= limit:
            break
        fact_id = await ctx.database.read(
            partial(captured.choose_lesson_id, project=ctx.caller.project, text=lesson.content)
        )
        stored += await store_once(ctx, fact_id, lesson)
    return stored
