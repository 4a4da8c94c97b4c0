"""Adds anchor states to the facts in a response. This runs after the cache lookup, so the states are never cached."""

from collections.abc import Callable, Iterable, Sequence

from cortex.base.anchors import Anchor, AnchorRecord, CheckedAnchor, CheckedAnchors, make_unchecked_anchor
from cortex.memory.anchors import stored
from cortex.memory.model import Fact
from cortex.ops.context import Context
from cortex.parts import PartSlot, make_missing_error


class AnchorJobs:
    """The jobs that fact operations send to code memory. These methods respond if it is not installed."""

    async def cite_units(self, names: list[str]) -> list[AnchorRecord]:
        raise make_missing_error("anchor a fact")

    async def cite_mentions(self, names: list[str], *, wait: bool = False) -> list[AnchorRecord]:
        return []

    async def check(self, records: list[AnchorRecord], *, wait: bool = False, renew: bool = False) -> CheckedAnchors:
        return mark_unchecked(records, "code memory is not installed")

    async def select_nearby(self, records: list[AnchorRecord]) -> dict[AnchorRecord, Anchor]:
        return {}

    async def list_touched(self, since: str | None) -> list[str]:
        raise make_missing_error("list the changed symbols")


ANCHOR_JOBS = PartSlot[Callable[[Context], AnchorJobs]]("anchors")


def load_code_jobs(ctx: Context) -> AnchorJobs:
    make_jobs = ANCHOR_JOBS.find()
    return make_jobs(ctx) if make_jobs else AnchorJobs()


def mark_unchecked(records: list[AnchorRecord], reason: str) -> CheckedAnchors:
    return CheckedAnchors([CheckedAnchor(record, make_unchecked_anchor(record, reason)) for record in records])


async def check_facts(ctx: Context, facts: Iterable[Fact], *, wait: bool = False) -> stored.AnchorStates:
    if ctx.caller.grant.is_user_view:
        return {}
    records = stored.collect_records(facts)
    return (await load_code_jobs(ctx).check(records, wait=wait)).by_record if records else {}


async def attach_to_all[F: Fact](ctx: Context, facts: Sequence[F], *, wait: bool = False) -> list[F]:
    states = await check_facts(ctx, facts, wait=wait)
    return [stored.attach_states(fact, states) for fact in facts] if states else list(facts)


async def attach_anchors[F: Fact](ctx: Context, fact: F) -> F:
    return stored.attach_states(fact, await check_facts(ctx, [fact])) if fact.meta else fact
