"""Settle the revisions of an imported fact that comes from another Cortex memory."""

from collections.abc import Callable

from msgspec import structs

from cortex.errors import CortexError
from cortex.importers.items import Item
from cortex.memory.changes.restored_facts import RestoredFact
from cortex.memory.model import RevisionContent
from cortex.ops.context import Context


def decide_history(
    ctx: Context, item: Item, decide: Callable[[Item], RevisionContent], skip: Callable[[str, str], None]
) -> RevisionContent:
    """The fact of an item, with its history if it has an origin.

    An earlier revision that `decide` refuses, such as one with a secret, goes to `skip` and does not keep the fact out.
    """
    last = decide(item)
    if item.origin is None:
        return last
    earlier = []
    for revision in item.origin.earlier:
        try:
            earlier.append(decide(revision))
        except CortexError as error:
            skip(revision.where, f"an earlier revision: {error.message}")
    return RestoredFact(
        **structs.asdict(last),
        origin_id=item.origin.id,
        earlier=tuple(earlier),
        retracted=item.origin.retracted,
        nested=item.origin.nested,
        keep_ending=not ctx.reach.limited,
    )
