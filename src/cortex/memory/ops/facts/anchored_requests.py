"""Resolves the anchors of new facts in advance, for a database that lacks the code or the replaced facts."""

from collections.abc import Sequence

import msgspec
from msgspec import structs

from cortex.memory.anchors import stored
from cortex.memory.model import Fact
from cortex.memory.ops.facts import anchoring, inheriting, write
from cortex.ops.context import Context


async def cite_new[N: write.NewFact](
    ctx: Context, facts: Sequence[N], olds: Sequence[Sequence[Fact]], *, allow_secret: bool
) -> tuple[list[N], list[list[str]]]:
    """Return the facts with anchor records in their `meta`, and the notes for each. Each succeeds its `olds`."""
    command = write.decide_all(ctx, list(facts), allow_secret)
    inherited = [inheriting.choose_anchors(new.project, old) for new, old in zip(command.facts, olds, strict=True)]
    command, notes = await anchoring.anchor_new(ctx, command, [fact.at for fact in facts], inherited)
    cited = list(facts)
    for number, new in enumerate(command.facts):
        records = stored.read_records(msgspec.json.decode(new.meta or "null"))
        if records or inherited[number]:
            meta = stored.write_records(facts[number].meta, records)
            cited[number] = structs.replace(facts[number], at=[], meta=meta)
    return cited, [[notes[number]] if number in notes else [] for number in range(len(facts))]
