"""The findings of an audit that come from changed code."""

from collections.abc import Sequence

from cortex.memory.anchors import stored
from cortex.memory.checks.audit_rules import AuditedText, AuditFinding
from cortex.memory.lookup import Filters
from cortex.memory.time_view import TimeView
from cortex.ops.anchors.reading import attach_to_all
from cortex.ops.context import Context


async def add_outdated(
    ctx: Context, found: list[AuditFinding], statements: Sequence[AuditedText], now: str
) -> list[AuditFinding]:
    """The findings, after one for each statement whose code changed or is gone. That replaces one about its age."""
    holding = {statement.id: statement for statement in statements if statement.holds}
    filters = Filters(projects=tuple({statement.project for statement in holding.values()}), reach=ctx.reach)
    facts = await ctx.database.read(lambda tx: stored.find_anchored(tx, filters, TimeView(now)))
    outdated = {}
    for fact in await attach_to_all(ctx, [fact for fact in facts if fact.id in holding], wait=True):
        if changes := "; ".join(anchor.describe() for anchor in fact.anchors if anchor.is_outdated):
            about = (holding[fact.id],)
            outdated[fact.id] = AuditFinding(
                kind="stale", why=f"its code changed: {changes}", about=about, may_go=about, all_go=False, by_code=True
            )
    return [*outdated.values(), *(one for one in found if one.kind != "stale" or one.about[0].id not in outdated)]
