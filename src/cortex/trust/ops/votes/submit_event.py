"""The operation that accepts events signed elsewhere, with an agent's key or the admin key."""

from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Forbidden, Invalid
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.ops import clock_check, fields, refuse_secrets
from cortex.ops.agent_names import qualify_agent
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.ops.operation import Access, Cli, Remote, Request, operation
from cortex.trust.admission.policy import has_reviewed
from cortex.trust.ops.agents import trust_level
from cortex.trust.ops.votes import policies
from cortex.trust.ops.votes.vote_checker import Reason, store_reason
from cortex.trust.votes import events, policy, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import AgentRegistered, FactResolved, KeyChanged, PolicySet, Signed
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.log import Log


class SubmittedEvent(Result, frozen=True, kw_only=True):
    """An event in the vote ledger. `repeated` is true if it was already there, so nothing changed."""

    kind: str
    event_id: str
    entry: int
    hash: str
    at: str
    origin: str
    repeated: bool


class SubmitEvent(Request[SubmittedEvent], frozen=True, kw_only=True):
    """Add an externally signed event to the vote ledger."""

    kind: Annotated[
        Literal["agent", "key", "trust", "admin", "policy", "resolve"], Meta(description="The kind of event.")
    ]
    event: Annotated[dict[str, Any], Meta(description="The event as it was signed (docs/reference/stored-formats.md).")]
    sigs: Annotated[
        list[fields.Signature],
        Meta(description="Signatures in hex, in the order that the kind requires.", min_length=1, max_length=2),
    ]
    reason: Reason | None = None
    salt: fields.Salt | None = None
    allow_secret: refuse_secrets.AllowSecret = False

    def check(self) -> None:
        if (self.reason is None) != (self.salt is None) or (self.reason is not None and self.kind != "resolve"):
            raise Invalid(
                "reason and salt must be passed together, and only with an event of kind resolve",
                "pass both, or neither",
            )
        fields.check_reason(self.reason)


# This is not an MCP tool, because a model has no key to sign with.
@operation(
    "event.submit",
    effect="write",
    runs_on="server",
    order="consensus",
    file="needed",
    method="submit_event",
    positional=(),
    cli=(Cli("agent submit KIND EVENT", rename={"sigs": "sig"}, stdin="event"),),
    http=("POST /v1/vote-ledger/events",),
    access=Access(allows_tokens=False),
    remote=Remote(on_device="refuse"),
)
async def submit(ctx: Context, request: SubmitEvent) -> SubmittedEvent:
    """Add an externally signed event to the vote ledger.

    The event must be signed with an agent's own key or the admin key. Submitting it again returns the existing entry.
    """
    refuse_secrets.check_reason(request.reason, allow_secret=request.allow_secret)
    signed = _decode_and_verify(request)
    event = signed.event
    by = event.agent if isinstance(event, AgentRegistered | KeyChanged) else "the admin"
    # An agent that registers itself signs with a new key. That does not prove that it may use the name.
    proven = not isinstance(event, AgentRegistered) or event.admin is not None or ctx.caller.grant.allows("admin")
    ctx.caller.grant.check_agent(by, signed=proven)
    if not proven:
        qualify_agent(ctx.caller.grant, by)  # refuses the name of a signed-in person's agent
    at = ctx.now()
    if isinstance(signed.event, FactResolved):
        _check_reason(request, signed.event)

    def decide(tx: Tx) -> Proposal[SubmittedEvent]:
        log = logs.require_log(tx)
        known = tx.execute("SELECT 1 FROM vote_ledger WHERE event_id = ?", (signed.event.id,)).fetchone()
        if known is None:
            if not proven and ctx.caller.grant.agent is None:
                _refuse_if_reviewed(tx, by)
            _check_external_event(tx, log, signed, at)
        return Proposal(
            EventsOrdered(at=at, events=(signed,)), lambda tx, applied: _build_response(tx, request, signed, applied[0])
        )

    return await ctx.journal.commit_events(decide)


def _refuse_if_reviewed(tx: Tx, agent: str) -> None:
    """Refuse a registration that could hide admitted facts. It makes everything written under that name unvouched."""
    if has_reviewed(tx):
        raise Forbidden(
            f"cannot register agent {agent} with its own key: this server has reviewed projects",
            "ask an admin to add it, or just vote, which registers it",
        )


def _decode_and_verify(request: SubmitEvent) -> Signed:
    """Decode the event and verify its signatures. The log decides later whether those keys may sign."""
    try:
        encoded = msgspec.json.encode(request.event, order="sorted")
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Invalid(
            f"the event is not valid JSON data ({error})", "pass its fields exactly as they were signed"
        ) from None
    event = events.decode(request.kind, encoded)
    signed = Signed(event, tuple(map(bytes.fromhex, request.sigs)))
    events.verify(signed, encoded)
    return signed


def _check_reason(request: SubmitEvent, event: FactResolved) -> None:
    if request.reason is None or request.salt is None:
        return
    if events.compute_reason_digest(bytes.fromhex(request.salt), request.reason).hex() != event.reason_digest:
        raise Invalid("the reason does not match the event's signed reason_digest", "pass the original reason and salt")


def _check_external_event(tx: Tx, log: Log, signed: Signed, at: str) -> None:
    """Run the node's own checks on an externally signed event. The other checks run when it is applied."""
    event = signed.event
    clock_check.check_ahead(event.at, at, "event")
    if isinstance(event, AgentRegistered | KeyChanged) and event.custody == "server":
        raise Invalid("an externally signed event cannot have custody server", "set custody to agent")
    match event:
        case AgentRegistered():
            agent_keys.check_name(event.agent)
            refuse_secrets.check_agent(event.agent)
        case KeyChanged() if event.log == log.origin:
            trust_level.check_key(tx, log, event)
        case PolicySet():
            policies.check_policy(event.policy)
            if event.policy != policy.decode(log.policy):
                policies.check_jump(log, at)
        case FactResolved() if event.log == log.origin:
            target = vote_target.find_target(tx, event.fact, EVERYWHERE)
            if event.fact_digest not in map(bytes.hex, vote_target.list_proposal_digests(tx, target)):
                vote_target.check_revision(target, None, event.fact_digest)
        case _:
            pass


def _build_response(tx: Tx, request: SubmitEvent, signed: Signed, entry: Applied) -> SubmittedEvent:
    event = signed.event
    # Do not store the reason of a repeated event, because the fact and its reasons may have been forgotten since.
    if (
        isinstance(event, FactResolved)
        and not entry.repeated
        and request.reason is not None
        and request.salt is not None
    ):
        store_reason(tx, event.id, event.fact, bytes.fromhex(request.salt), request.reason)
    return SubmittedEvent(
        kind=signed.kind,
        event_id=event.id,
        entry=entry.idx,
        hash=entry.hash.hex(),
        at=entry.ts,
        origin=event.log,
        repeated=entry.repeated,
    )
