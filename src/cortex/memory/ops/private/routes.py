"""Routes that choose a database by the request's fact or project, or that add up the responses of both."""

from typing import TYPE_CHECKING

from msgspec import Struct, structs

from cortex.base.request_base import Request, get_fact_id
from cortex.errors import CortexError, Invalid
from cortex.memory.ops.facts.retract_many import RetractedFacts, RetractFacts
from cortex.memory.ops.facts.selection import SelectedFacts, check_digest, combine_previews, split_selection
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.projects import private_record

if TYPE_CHECKING:
    from cortex.ledger.findings import Verification
    from cortex.sessions.ops.activity.model import LookUpToldFacts, ToldFacts
    from cortex.sessions.ops.episodes.messages import RecordedEpisode, RecordEpisode
    from cortex.trust.ops.ledger.ledger import VerifyLedger
    from cortex.trust.ops.votes.ballots import CastVotes, CountedVotes


async def route_by_id[R: Struct](both: BothFiles, request: Request[R]) -> R:
    name = get_fact_id(request)
    if name and await both.resolve_private(name):
        return await both.private(request)
    return await both.shared(request)


async def route_by_project[R: Struct](both: BothFiles, request: Request[R]) -> R:
    if both.is_only_private(request):
        return await both.private(request)
    return await both.shared(request)


async def record_episode(both: BothFiles, request: RecordEpisode) -> RecordedEpisode:
    """Keep an episode from a server. With a local database, `store_episode` decides, also for work sessions."""
    if both.is_remote and await both.ctx.database.read(private_record.keeps_episodes):
        return await both.private(request)
    return await route_by_project(both, request)


async def route_vote[R: Struct](both: BothFiles, request: Request[R]) -> R:
    await _refuse_private_vote(both, get_fact_id(request))
    return await both.shared(request)


async def route_votes(both: BothFiles, request: CastVotes) -> CountedVotes:
    for vote in request.votes:
        await _refuse_private_vote(both, vote.id)
    return await both.shared(request)


async def _refuse_private_vote(both: BothFiles, name: str | None) -> None:
    if name and await both.resolve_private(name):
        raise Invalid(f"cannot vote on fact {name}: it is private", "revise or retract it instead")


async def look_up_shown_facts(both: BothFiles, request: LookUpToldFacts) -> ToldFacts:
    """Ask the private database first, so that a server never learns private ids."""
    private = await both.private(request)
    rest = [revision for revision, fact in zip(request.revisions, private.facts, strict=True) if fact is None]
    shared = iter((await both.shared(structs.replace(request, revisions=rest))).facts)
    return structs.replace(private, facts=[fact or next(shared) for fact in private.facts])


async def verify(both: BothFiles, request: VerifyLedger) -> Verification:
    shared = await both.shared(request)
    private = await both.private(request)
    summed = ("logs", "findings", "more_findings", "entries", "revisions", "erased", "unchecked")
    sums = {name: getattr(shared, name) + getattr(private, name) for name in summed}
    return structs.replace(shared, ok=shared.ok and private.ok, **sums)


async def run_on_both[R: Struct](both: BothFiles, request: Request[R]) -> R:
    """Run a request on each database, and add up the counts and notes in the responses."""
    shared = await both.shared(request)
    try:
        private = structs.asdict(await both.private(request))
    except CortexError as error:
        error.message = f"the private database: {error.message}"
        raise
    sums = {name: getattr(shared, name) + count for name, count in private.items() if type(count) in {int, list}}
    return structs.replace(shared, **sums)


async def retract_many(both: BothFiles, request: RetractFacts) -> RetractedFacts:
    """Preview or retract a selection in both databases. The shared one comes first, so a refusal changes nothing."""
    shared_ids, private_ids = await split_selection(both.ctx, both.shared, request)
    parts = []
    for run, ids in ((both.shared, shared_ids), (both.private, private_ids)):
        if ids is not None:
            parts.append((run, ids, await run(structs.replace(request, ids=ids, yes=False, if_digest=None))))
    total = combine_previews(SelectedFacts(preview.facts, preview.digest, preview.newest) for _, _, preview in parts)
    check_digest(request.if_digest, total.digest)
    for run, ids, preview in parts:
        if request.yes and preview.facts:
            await run(structs.replace(request, ids=ids, if_digest=preview.digest))
    return RetractedFacts(
        state="retracted" if request.yes else "preview",
        facts=total.facts,
        digest=total.digest,
        newest=total.newest,
        note=" ".join(preview.note for _, _, preview in parts if preview.note),
    )
