"""Stores the facts that hooks capture. `ctx` is always the context of the private database."""

from collections.abc import Sequence
from functools import partial

from msgspec import structs

from cortex.memory import captured
from cortex.ops.context import Context
from cortex.ops.facts.commands import FactsStored
from cortex.ops.facts.write import NewFact, decide


async def store_once(ctx: Context, fact_id: str, fact: NewFact) -> bool:
    """Store a fact under this id, unless the id was ever used. Retracted and forgotten facts must not return."""
    assert ctx.settings.is_private_file, "captured facts are private"
    if await ctx.database.read(partial(captured.is_used, fact_id=fact_id)):
        return False
    fact.check()
    now = ctx.now()
    new = structs.replace(decide(ctx, fact, now), id=fact_id)
    await ctx.journal.commit(FactsStored(actor=ctx.caller.actor, at=now, facts=(new,)))
    return True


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
