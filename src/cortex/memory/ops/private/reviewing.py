"""Review for a client of a remote server. It merges the server's queue with the private database's queue."""

from collections import Counter
from contextlib import suppress
from dataclasses import replace

from msgspec import Struct, structs

from cortex.base.request_base import Request
from cortex.errors import CortexError, NotFound
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.ops.review.deciding import describe_failure
from cortex.memory.ops.review.files import open_files
from cortex.memory.ops.review.listing import find_named_cases, make_groups, parse_item_id
from cortex.memory.ops.review.model import (
    DecideReview,
    GoneNames,
    ListReview,
    ProposeReview,
    ReviewItem,
    ReviewOutcome,
    ReviewQueue,
    UndoReview,
    join_outcomes,
)
from cortex.memory.review.cases import KINDS
from cortex.ops.context import Context

# A cursor has one part for the server and one for the private database. An empty part means no older facts.
_SEPARATOR = "|"


async def route_review(
    both: BothFiles, request: ListReview | DecideReview | ProposeReview | UndoReview
) -> ReviewQueue | ReviewOutcome:
    both = _link_to_server(both)
    if isinstance(request, ListReview):
        return await _list_queue(both, request)
    return await (_undo(both, request) if isinstance(request, UndoReview) else _decide(both, request))


def _link_to_server(both: BothFiles) -> BothFiles:
    """Let the private queue reach the server. It lists the server's facts that a model doubts, and can share a fact."""

    async def route_part(_ctx: Context, part: Request[Struct], **_options: bool) -> Struct:
        return await both.routed(part)

    return replace(both, ctx=replace(both.ctx, server=both.shared, invoke_request=route_part))


async def _list_queue(both: BothFiles, request: ListReview) -> ReviewQueue:
    """Merge both queues. Within each kind of item, the server's items come first."""
    cursors = (None, None) if request.before is None else request.before.partition(_SEPARATOR)[::2]
    gone = await _omit_private(both, request.gone)
    requests = [
        (both.shared, structs.replace(request, before=cursors[0], gone=gone)),
        (both.private, structs.replace(request, before=cursors[1])),
    ]
    summaries: list[ReviewQueue | None] = [
        None if one.before == "" else await run(structs.replace(one, offset=0, limit=1)) for run, one in requests
    ]
    parts = sorted(
        (KINDS.index(group.kind), side, group) for side, one in enumerate(summaries) if one for group in one.groups
    )
    items: list[ReviewItem] = []
    skip = request.offset
    totals = Counter[str]()
    pending = Counter[str]()
    for _, side, group in parts:
        totals[group.kind] += group.count
        pending[group.kind] += group.pending
        if request.kinds and group.kind not in request.kinds:
            continue
        if skip < group.count and len(items) < request.limit:
            run, one = requests[side]
            page = structs.replace(one, kinds=[group.kind], offset=skip, limit=request.limit - len(items))
            items += (await run(page)).items
        skip = max(0, skip - group.count)
    queues = [one for one in summaries if one]
    older = [(one and one.older) or "" for one in summaries]
    return ReviewQueue(
        items=items,
        waiting=totals.total(),
        pending=pending.total(),
        groups=make_groups(totals, pending),
        older=_SEPARATOR.join(older) if any(older) else None,
        may_decide=all(one.may_decide for one in queues),
        latest_decision=max(filter(None, (one.latest_decision for one in queues)), default=None),
        notes=[note for one in queues for note in one.notes],
        incomplete=any(one.incomplete for one in queues),
    )


async def _decide(both: BothFiles, request: DecideReview | ProposeReview) -> ReviewOutcome:
    """Send each item to its fact's database. The server goes first, so nothing changes if it refuses."""
    own = [one for one in request.items if await both.find_private(parse_item_id(one)[1], forgotten=True)]
    if len(own) < len(request.items):  # A model's assessment on a server's fact is private too.
        cases = await find_named_cases(await open_files(both.ctx), request.items, {})
        own = [one for one in request.items if one in own or one.strip() in cases]
    others = [one for one in request.items if one not in own]
    parts = [
        (both.shared, structs.replace(request, items=others, gone=await _omit_private(both, request.gone))),
        (both.private, structs.replace(request, items=own)),
    ]
    return join_outcomes([await run(part) for run, part in parts if part.items])


async def _omit_private(both: BothFiles, gone: GoneNames | None) -> GoneNames | None:
    """Leave out the names from private facts, which must not reach the server."""
    shared = {one: names for one, names in (gone or {}).items() if not await both.find_private(one, forgotten=True)}
    return shared or None


async def _undo(both: BothFiles, request: UndoReview) -> ReviewOutcome:
    names = request.decisions or [*filter(None, [(await _list_queue(both, ListReview(limit=1))).latest_decision])]
    results = []
    for name in names:
        try:
            results.append(await _undo_one(both, UndoReview(decisions=[name])))
        except CortexError as error:
            if len(names) == 1:
                raise
            results.append(ReviewOutcome(ok=False, outcomes=[describe_failure(name, error)]))
    return join_outcomes(results or [await both.private(request)])


async def _undo_one(both: BothFiles, request: UndoReview) -> ReviewOutcome:
    with suppress(NotFound):
        return await both.private(request)
    return await both.shared(request)
