"""Review decisions about items of this machine and of a server, which a queue of all projects lists together."""

from collections.abc import Sequence

from msgspec import Struct, structs

from cortex.base.system.invocation import require_own_process
from cortex.client.connected.destinations import LocatedFact, choose_destination
from cortex.errors import CortexError, Invalid
from cortex.memory.ops.review.deciding import describe_failure
from cortex.memory.ops.review.model import DecideReview, ProposeReview, ReviewOutcome, join_outcomes
from cortex.ops.context import Context
from cortex.settings.connections import Connection


async def decide_in_parts(
    ctx: Context, connections: Sequence[Connection], request: Struct, located: dict[str, LocatedFact]
) -> ReviewOutcome | None:
    """Decide each destination's items separately. Do nothing and return None if they all have the same one."""
    assert isinstance(request, DecideReview | ProposeReview), "the operation declares a review decision"
    parts: dict[Connection | None, list[str]] = {}
    for item in request.items:
        single = structs.replace(request, items=[item])
        own = {name: located[name] for name in single.list_fact_ids() if name in located}
        parts.setdefault(choose_destination(connections, single, own, ctx.caller.project).connection, []).append(item)
    if len(parts) == 1:
        return None
    if request.action in ("replace", "share"):  # A part with one item would evade their limits on bulk decisions.
        raise Invalid(f"cannot {request.action} items of several memories at once", "review one project at a time")
    require_own_process()  # The command then starts again, so nothing may have changed yet.
    outcomes: list[ReviewOutcome] = []
    for items in parts.values():
        try:
            outcomes.append(await ctx.call(structs.replace(request, items=items, gone=None)))
        except CortexError as error:
            if not outcomes:
                raise
            outcomes.append(ReviewOutcome(ok=False, outcomes=[describe_failure(item, error) for item in items]))
    return join_outcomes(outcomes)
