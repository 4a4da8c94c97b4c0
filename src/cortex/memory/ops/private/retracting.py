"""Bulk retraction across the shared and the private database."""

from msgspec import structs

from cortex.memory.ops.facts.retract_many import RetractedFacts, RetractFacts
from cortex.memory.ops.facts.selection import SelectedFacts, check_digest, combine_previews, split_selection
from cortex.memory.ops.private.files import BothFiles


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
