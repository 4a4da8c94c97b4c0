"""The operation that declares a fact true or false with the admin key."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal

from msgspec import Meta, structs

from cortex.db.connect import Tx, query_integer
from cortex.errors import Forbidden
from cortex.ops import fields, refuse_secrets
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.ops.operation import Access, Cli, Private, Remote, Request, operation
from cortex.trust.admission import policy
from cortex.trust.ops.agents import key_rotation, registration_notes
from cortex.trust.ops.votes import policies
from cortex.trust.ops.votes.tally import NUMBERS, Tally, Truth, read_tally_fields
from cortex.trust.ops.votes.vote_checker import Reason, SigningKey, load_signing_keys, store_reason
from cortex.trust.votes import events, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import Ballot, FactResolved, Signed, compute_reason_digest
from cortex.trust.votes.keys.keyring import sign
from cortex.trust.votes.vote_target import VoteTarget

_REASON = "withdrawn by the server, because the same vote after the admission is scored instead"
_SCORED = "SELECT agent, vote FROM vote_current WHERE fact = ? AND digest = ? AND vote <> 0 AND NOT own"
_CUSTODY = "SELECT DISTINCT custody FROM vote_key WHERE agent = ? AND ended IS NULL"


class ResolveFact(Request["Resolution"], frozen=True, kw_only=True):
    """Declare a fact true or false."""

    id: fields.FactId
    truth: Annotated[Truth | bool, Meta(description="true, false, or open to let the votes decide again.")]
    reason: Reason | None = None
    revision: Annotated[int, Meta(description="Only if this is still the newest revision.", ge=1)] | None = None
    allow_secret: refuse_secrets.AllowSecret = False

    def check(self) -> None:
        fields.check_reason(self.reason)


class Resolution(Tally, frozen=True, kw_only=True):
    """A fact's tally after a resolution. `judged` is the number of agents whose reputation changed."""

    entry: int
    hash: str
    at: str
    judged: int
    truth: Truth
    notes: list[str]


_TRUTH = "SELECT ifnull((SELECT resolved FROM vote_tally WHERE fact = ? AND digest = ?), 0)"
_JUDGED = "SELECT agent FROM vote_judged WHERE fact = ? AND digest = ? AND amount_e6 > 0"
_SCORED_TWICE = "{} voted before and after the admission, and is scored for both: Cortex cannot sign for it"
_WORDS: dict[bool, Literal["true", "false"]] = {True: "true", False: "false"}


# This is not an MCP tool, because only a person with the admin key may declare what is true.
@operation(
    "vote.resolve",
    effect="write",
    runs_on="project",
    order="consensus",
    file="needed",
    method="resolve",
    cli=(Cli("resolve ID TRUTH", completes="id"),),
    http=("POST /v1/facts/{id}/resolve",),
    access=Access(scope="admin"),
    private=Private(route="vote"),
    remote=Remote(on_device="refuse"),
)
async def resolve(ctx: Context, request: ResolveFact) -> Resolution:
    """Declare a fact true or false, or reopen it for voting.

    This needs the admin key. The fact's voters gain or lose reputation at once.
    """
    refuse_secrets.check_reason(request.reason, allow_secret=request.allow_secret)
    async with registration_notes.ensure_votes_log(ctx) as first_use_notes:
        resolution = await _resolve(ctx, request)
    return structs.replace(resolution, notes=[*first_use_notes, *resolution.notes])


async def _resolve(ctx: Context, request: ResolveFact) -> Resolution:
    # Unlocking the key is slow by design, so do it outside the transaction.
    _, admin = await key_rotation.load_admin_key(ctx)
    keys = await _load_held_keys(ctx, request.id)
    at = ctx.now()
    event_id = ctx.new_id()
    salt = ctx.new_salt()
    withdrawal_salt = ctx.new_salt()
    truth = _WORDS[request.truth] if isinstance(request.truth, bool) else request.truth

    def decide(tx: Tx) -> Proposal[Resolution]:
        log = logs.require_log(tx)
        target = vote_target.find_target(tx, request.id, ctx.reach)
        vote_target.check_revision(target, request.revision, None)
        # A fact that is resolved as false leaves everyone's briefings.
        if not ctx.caller.is_person and policy.is_reviewed(tx, target.project):
            raise Forbidden(
                f"cannot resolve a fact: the project {target.project} is reviewed, and this needs a maintainer",
                "vote on it with a reason; a maintainer then decides",
            )
        event = FactResolved(
            at=at,
            fact=target.fact,
            fact_digest=target.digest.hex(),
            id=event_id,
            key=admin.public,
            log=log.origin,
            reason_digest=None if request.reason is None else events.compute_reason_digest(salt, request.reason).hex(),
            truth=NUMBERS[truth],
            v=events.VERSION,
        )
        # The votes that admitted a proposal are on the revision before the admission, and must be scored too.
        repeated = _list_repeated(tx, target)
        changed = [digest for digest in repeated if query_integer(tx, _TRUTH, (target.fact, digest)) != event.truth]
        signed = [sign(event, admin)]
        notes = policies.list_penalty_notes(tx)
        for digest in list(repeated)[1:]:
            earlier = structs.replace(event, id=ctx.new_id(), fact_digest=digest.hex(), reason_digest=None)
            agents = repeated[digest] if event.truth else []
            held = {agent: keys[agent] for agent in agents if agent in keys}
            if held and digest not in changed:  # Accepting the proposal has scored it, so take those points back.
                signed.append(sign(structs.replace(earlier, id=ctx.new_id(), truth=0), admin))
            if held or digest in changed:
                signed += _sign_withdrawals(ctx, earlier, target.author, held, withdrawal_salt)
                signed.append(sign(earlier, admin))
            notes += [_SCORED_TWICE.format(agent) for agent in agents if agent not in keys]

        def build_response(tx: Tx, applied: list[Applied]) -> Resolution:
            if request.reason is not None:
                store_reason(tx, event_id, target.fact, salt, request.reason)
            _store_reasons(tx, signed, withdrawal_salt)
            judged = {agent for digest in changed for (agent,) in tx.execute(_JUDGED, (target.fact, digest))}
            entry = applied[0]
            return Resolution(
                **read_tally_fields(tx, log, target),
                entry=entry.idx,
                hash=entry.hash.hex(),
                at=entry.ts,
                judged=len(judged),
                truth=truth,
                notes=notes,
            )

        return Proposal(EventsOrdered(at=at, events=tuple(signed)), build_response)

    return await ctx.journal.commit_events(decide)


# Votes that an agent cast on a proposal, and again after its admission. A resolution must score them only once.
# Verifiers score every current vote of a tally, so the earlier of the two ballots has to be withdrawn. The server does
# that only for an agent whose signing key it holds, since a ballot with an agent's own key must be the agent's request.


def _list_repeated(tx: Tx, target: VoteTarget) -> dict[bytes, list[str]]:
    """Return the agents that have repeated their vote in a later tally, by the digest of the earlier one."""
    later: set[Any] = set()
    repeated = {}
    for digest in (target.digest, *vote_target.list_proposal_digests(tx, target)):
        votes = set(tx.execute(_SCORED, (target.fact, digest)))
        repeated[digest] = sorted(str(agent) for agent, _ in votes & later)
        later |= votes
    return repeated


async def _load_held_keys(ctx: Context, fact_id: str) -> dict[str, SigningKey]:
    """Return the signing keys that the server holds for the agents that have repeated a vote on a fact."""

    def select(tx: Tx) -> list[str]:
        repeated = _list_repeated(tx, vote_target.find_target(tx, fact_id, ctx.reach))
        agents = {agent for agents in repeated.values() for agent in agents}
        return [agent for agent in agents if tx.execute(_CUSTODY, (agent,)).fetchall() == [("server",)]]

    return await load_signing_keys(ctx, await ctx.database.read(select), None)


def _sign_withdrawals(
    ctx: Context, resolution: FactResolved, author: str, keys: Mapping[str, SigningKey], salt: bytes
) -> list[Signed]:
    """Withdraw the agents' votes from the tally that is about to be resolved."""
    common: dict[str, Any] = {name: getattr(resolution, name) for name in ("at", "fact", "fact_digest", "log", "v")}
    common |= {"author": author, "reason_digest": compute_reason_digest(salt, _REASON).hex(), "vote": 0}
    return [
        sign(Ballot(agent=agent, id=ctx.new_id(), key=key.signer.public, **common), key.signer)
        for agent, key in keys.items()
    ]


def _store_reasons(tx: Tx, signed: Sequence[Signed], salt: bytes) -> None:
    for ballot in (each.event for each in signed if isinstance(each.event, Ballot)):
        store_reason(tx, ballot.id, ballot.fact, salt, _REASON)
