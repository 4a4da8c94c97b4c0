"""Operations that pin a fact to the top of the briefing, and unpin it."""

from typing import Annotated, ClassVar

import msgspec
from msgspec import Meta, structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden
from cortex.ledger.chain import LogAppender
from cortex.memory.facts import lookup, marks
from cortex.memory.gate import audience, unvouched
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.model import PROPOSAL_KEY, ChangedFact, Fact, is_resolved_false
from cortex.memory.ops.anchor_states import attach_anchors
from cortex.memory.ops.facts import replacing, write_guard
from cortex.memory.ops.facts.write import choose_version
from cortex.memory.versions import slots
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Cli, Order, Private, Request, Tool, operation
from cortex.trust.admission import proposals


class PinResult(ChangedFact, frozen=True, kw_only=True):
    """A fact that was just pinned or unpinned."""

    changed: Annotated[bool, Meta(description="False if the fact was already in the requested state.")]


class PinChanged(Command[PinResult], frozen=True, kw_only=True, tag="pin_changed"):
    """The command that pins or unpins a fact."""

    order: ClassVar[Order] = "gossip"

    fact_id: str
    pinned: bool
    # The caller, if it can only propose in reviewed projects.
    proposer: str | None = None

    def apply(self, tx: Tx, log: LogAppender) -> PinResult:
        # Resolve the id again, because another process may have forgotten the fact.
        fact = lookup.get_current(tx, lookup.resolve(tx, self.fact_id, EVERYWHERE))
        if not marks.can_mark(tx, log.actor):
            raise Forbidden(
                f"cannot pin or unpin as {log.actor!r}: that agent is not trusted",
                "ask an admin to trust it with `cortex agent trust`",
            )
        if self.pinned and fact.retired_at is not None:
            raise Conflict(
                f"cannot pin fact {shorten_id(fact.id)}: it was retracted", "`cortex retract ID --undo` brings it back"
            )
        record = proposals.read_proposed(fact.meta)
        if record and record.by == self.proposer and fact.type == audience.PREFERENCE and fact.retired_at is None:
            return _request_pin(tx, log, fact, record, wants_pin=self.pinned)
        if self.pinned and has_state(fact, "proposed"):
            raise Conflict(
                f"cannot pin fact {shorten_id(fact.id)}: it is a proposal", "a maintainer accepts it in `cortex review`"
            )
        changed = marks.set_pinned(tx, log, fact.id, fact.project, pinned=self.pinned)
        holder = slots.find_current_id(tx, fact.project, fact.key, log.ts)
        reason = explain_absence(tx, fact, holder, log.ts) if self.pinned else None
        return PinResult(
            **structs.asdict(structs.replace(fact, pinned=self.pinned)),
            changed=changed,
            slot_before=holder,
            slot_now=holder,
            notes=[f"It is not in briefings: {reason}."] if reason else [],
        )


def _request_pin(tx: Tx, log: LogAppender, fact: Fact, record: proposals.Proposed, *, wants_pin: bool) -> PinResult:
    """Record whether a proposed preference is meant for the team, and so waits for a maintainer."""
    changed = record.wants_pin != wants_pin
    if changed:
        meta = {**(fact.meta or {}), PROPOSAL_KEY: msgspec.to_builtins(structs.replace(record, wants_pin=wants_pin))}
        fact = replacing.record_again(tx, log, structs.replace(fact, meta=meta))
    notes = ["This is a proposal, because the project is reviewed. It is pinned once a maintainer accepts it."]
    return PinResult(
        **structs.asdict(fact), changed=changed, slot_before=None, slot_now=None, notes=notes if wants_pin else []
    )


def explain_absence(tx: Tx, fact: Fact, key_holder: str | None, now: str) -> str | None:
    """Explain why briefings omit a fact. Return None if they include it."""
    from cortex.trust.admission import disputes  # keeps start-up fast

    if is_resolved_false(fact):
        return "a person resolved it as false"
    if disputes.is_disputed(tx, fact):
        return "it is disputed"
    if fact.valid_until is not None and fact.valid_until <= now:
        return f"it ended at {fact.valid_until}"
    if fact.valid_from > now:
        return f"it is valid only from {fact.valid_from}"
    if fact.key is not None and key_holder != fact.id:
        return "a newer fact has its key"
    if unvouched.find_unvouched_ids(tx, [fact]):
        return "its author is not trusted, so it is listed separately until it gets a trusted vote"
    return None


class PinFact(Request[PinResult], frozen=True, kw_only=True):
    """Pin a fact."""

    id: fields.FactId


@operation(
    "fact.pin",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="pin",
    cli=(Cli("pin ID", completes="id"),),
    mcp=Tool("all", title="Pin a fact", idempotent=True),
    http=("POST /v1/facts/{id}/pin",),
    access=Access(confined=True),
    private=Private(route="by_id", shared_ids="follow"),
)
async def pin(ctx: Context, request: PinFact) -> PinResult:
    """Pin a fact so that it comes first in its project's briefings.

    Its text, author, date and votes do not change. A fact that replaces it takes over the pin.
    """
    return await _change_pin(ctx, request.id, pinned=True)


class UnpinFact(Request[PinResult], frozen=True, kw_only=True):
    """Unpin a fact."""

    id: fields.FactId


@operation(
    "fact.unpin",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="unpin",
    cli=(Cli("unpin ID", completes="id"),),
    mcp=Tool("all", title="Unpin a fact", idempotent=True),
    http=("POST /v1/facts/{id}/unpin",),
    access=Access(confined=True),
    private=Private(route="by_id", shared_ids="follow"),
)
async def unpin(ctx: Context, request: UnpinFact) -> PinResult:
    """Remove a fact's pin."""
    return await _change_pin(ctx, request.id, pinned=False)


async def _change_pin(ctx: Context, name: str, *, pinned: bool) -> PinResult:
    named_id = await ctx.database.read(lambda tx: lookup.resolve(tx, name, ctx.reach))
    fact_id, notes = await choose_version(ctx, named_id)
    proposer = await write_guard.find_proposer(ctx)
    command = PinChanged(actor=ctx.caller.actor, at=ctx.now(), fact_id=fact_id, pinned=pinned, proposer=proposer)
    result = await write_guard.commit_with_warnings(ctx, command)
    return await attach_anchors(ctx, write_guard.add_notes(result, notes))
