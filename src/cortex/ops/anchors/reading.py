"""Giving the facts of an answer the state of their anchors. This follows any cache, so no cache holds a state."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, TypeVar

from cortex.memory.anchors import stored
from cortex.memory.model import Fact
from cortex.ops.context import Context

if TYPE_CHECKING:
    from cortex.ops.anchors.code_jobs import AnchorJobs

F = TypeVar("F", bound=Fact)


def load_code_jobs(ctx: Context) -> "AnchorJobs":
    """The way from the memory's operations to code memory."""
    from cortex.ops.anchors.code_jobs import AnchorJobs  # a memory without anchors imports no code memory

    return AnchorJobs(ctx)


async def check_facts(ctx: Context, facts: Iterable[Fact], *, wait: bool = False) -> stored.AnchorStates:
    """The states of these facts' anchors in the caller's tree."""
    records = stored.collect_records(facts)
    return (await load_code_jobs(ctx).check(records, wait=wait)).by_record if records else {}


async def attach_to_all(ctx: Context, facts: Sequence[F], *, wait: bool = False) -> list[F]:
    """The facts with their anchors."""
    states = await check_facts(ctx, facts, wait=wait)
    return [stored.attach_states(fact, states) for fact in facts] if states else list(facts)


async def attach_anchors(ctx: Context, fact: F) -> F:
    """The fact with its anchors."""
    return stored.attach_states(fact, await check_facts(ctx, [fact])) if fact.meta else fact
