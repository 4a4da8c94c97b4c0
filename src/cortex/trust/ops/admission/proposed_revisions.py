"""Revisions in a reviewed project. An edit of an admitted fact becomes a proposal that replaces it."""

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.errors import Forbidden, RevisionConflict
from cortex.memory.model import Fact, RevisionContent, WrittenFact, get_fact_fields
from cortex.memory.ops.anchor_states import attach_anchors
from cortex.memory.ops.facts.commands import FactsStored
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.trust.admission import policy, proposals


async def propose_revision(
    ctx: Context, before: Fact, after: RevisionContent, if_revision: int | None
) -> WrittenFact | None:
    """Store a revision as a new proposal, if the caller may not revise the fact itself. Otherwise return None."""
    person = None if ctx.caller.is_person else ctx.caller.describe_writer().person
    record = proposals.read_proposed(before.meta)
    is_own = record is not None and record.by == person
    if person is None or is_own:
        return None
    if not await ctx.database.read(lambda tx: policy.is_reviewed(tx, before.project)):
        if record is not None:  # it would keep its author, and reach that person's agents
            raise Forbidden(
                f"cannot revise {shorten_id(before.id)}: it is someone else's proposal", "store your own text"
            )
        return None
    if if_revision not in (None, before.revision):
        raise RevisionConflict(
            f"fact {before.id} is at revision {before.revision}, not {if_revision}", "read it again, then retry"
        )
    now = ctx.now()
    if get_fact_fields(after) == tuple(fields.as_stored(before).values()):
        return None  # Nothing changes, unless it replaces another fact, which the journal then refuses.
    if (after.valid_until or "~") <= now:
        raise Forbidden(
            f"cannot end fact {shorten_id(before.id)}: the project {before.project} is reviewed",
            "vote against it with a reason; a maintainer then decides",
        )
    is_redated = after.valid_from != before.valid_from
    new = structs.replace(
        after,
        id=ctx.new_id(),
        key=after.key or (record and record.key),
        valid_from=after.valid_from if is_redated else now,
        dated=is_redated,
        replaces=(before.id, *after.replaces, *(record.replaces if record else ())),
    )
    [stored] = await ctx.journal.commit(FactsStored(actor=ctx.caller.actor, at=now, facts=(new,), proposer=person))
    written = WrittenFact(**{name: getattr(stored, name) for name in WrittenFact.__struct_fields__})
    note = f"Your change to {shorten_id(before.id)} is stored as the new fact {shorten_id(stored.id)}."
    return await attach_anchors(ctx, structs.replace(written, notes=[note, *written.notes]))
