"""Adds anchor states to the facts in a response. This runs after the cache lookup, so the states are never cached."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, TypeVar

from cortex.memory.anchors import stored
from cortex.memory.model import Fact
from cortex.ops.context import Context

if TYPE_CHECKING:
    from cortex.ops.anchors.code_jobs import AnchorJobs

F = TypeVar("F", bound=Fact)


def load_code_jobs(ctx: Context) -> "AnchorJobs":
    """Load the adapter through which fact operations call code memory."""
    from cortex.ops.anchors.code_jobs import AnchorJobs  # imported late: needed only if a fact has anchors

    return AnchorJobs(ctx)


async def check_facts(ctx: Context, facts: Iterable[Fact], *, wait: bool = False) -> stored.AnchorStates:
    if ctx.caller.grant.is_user_view:
        return {}
    records = stored.collect_records(facts)
    return (await load_code_jobs(ctx).check(records, wait=wait)).by_record if records else {}


async def attach_to_all(ctx: Context, facts: Sequence[F], *, wait: bool = False) -> list[F]:
    states = await check_facts(ctx, facts, wait=wait)
    return [stored.attach_states(fact, states) for fact in facts] if states else list(facts)


async def attach_anchors(ctx: Context, fact: F) -> F:
    return stored.attach_states(fact, await check_facts(ctx, [fact])) if fact.meta else fact
