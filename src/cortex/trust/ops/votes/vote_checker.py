"""Checks on votes inside a transaction: the target revision, the signing key, and permissions."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct

from cortex.base.project_patterns import match_globs
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, CortexError, Forbidden, IdConflict, Invalid, NotFound
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops import clock_check, consistency, fields, refuse_secrets
from cortex.ops.context import Context
from cortex.trust.ops.agents import key_rotation, signing
from cortex.trust.votes import events, verdicts, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import Ballot, Signed
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.keyring import EventSigner, make_signer, sign
from cortex.trust.votes.log import Log
from cortex.trust.votes.vote_target import VoteTarget

_UUID_SHOWN = "0198f3a2-6c1e-7b44-9d0e-5f2a7c81b936"

VoteId = Annotated[
    str,
    fields.pattern(
        fields.UUID,
        f"a lowercase UUID, such as {_UUID_SHOWN}",
        "UUID of this vote; a retry with the same id counts once.",
    ),
]
Reason = Annotated[str, Meta(description="Your reason and evidence.", min_length=1)]
AgentName = Annotated[str, fields.pattern(fields.AGENT, fields.AGENT_FORM, "Agent.")]


class NewVote(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A vote to cast. Cortex signs it, unless it comes with a signed `ballot` and its signature `sig`."""

    id: fields.FactId
    vote: Annotated[Literal[1, -1, 0], Meta(description="1: it is true, -1: it is not, 0: withdraw your vote.")]
    reason: Reason | None = None
    vote_id: VoteId | None = None
    agent: Annotated[AgentName, Meta(description="The voting agent (default: the configured agent).")] | None = None
    revision: Annotated[int, Meta(description="Only if this is still the newest revision.", ge=1)] | None = None
    ballot: (
        Annotated[
            dict[str, Any], Meta(description="A ballot that its agent signed (docs/reference/stored-formats.md).")
        ]
        | None
    ) = None
    sig: Annotated[fields.Signature, Meta(description="The ballot's signature in hex.")] | None = None
    salt: fields.Salt | None = None
    allow_secret: refuse_secrets.AllowSecret = False

    def check(self) -> None:
        fields.check_reason(self.reason)
        if (self.ballot is None) != (self.sig is None):
            raise Invalid("ballot and sig must be passed together", "pass both, or neither to let Cortex sign")
        if self.ballot is not None and (self.agent is not None or self.vote_id is not None):
            raise Invalid("agent and vote_id cannot be used with a ballot", "omit them, since the ballot contains both")
        if (self.salt is not None) != (self.ballot is not None and self.reason is not None):
            raise Invalid(
                "a salt is required with a ballot and a reason, and not allowed otherwise",
                "pass the salt that was used for reason_digest",
            )


class name_item_in_errors:  # noqa: N801  # named like a function, as context managers usually are
    """A context manager that prefixes errors with the index of the vote in a batch."""

    def __init__(self, number: int, total: int) -> None:
        self._prefix = f"votes[{number}]: " if total > 1 else ""

    def __enter__(self) -> None:
        pass  # all the work happens on exit

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, CortexError) and self._prefix and not error.message.startswith(self._prefix):
            error.message = self._prefix + error.message


@dataclass(frozen=True, slots=True)
class DecidedVote:
    """A checked and signed vote, with its target revision and the reason to store."""

    on: VoteTarget
    signed: Signed
    custody: str
    salt: bytes | None
    reason: str | None
    # The local key that signed the vote, or None if the ballot arrived signed.
    signer: EventSigner | None


@dataclass(frozen=True, slots=True)
class SigningKey:
    """An agent's local signing key. For a new agent, `register` is the id of its registration event."""

    signer: EventSigner
    register: str | None


def load_key_file(key_file: str, agent: str | None) -> EventSigner:
    path = fields.parse_path(key_file)
    return make_signer(agent_keys.import_key(path, agent), "agent", path)


def decode_ballot(vote: NewVote) -> Signed | None:
    """Decode a signed ballot and verify its signature. The log decides later whether its key may sign."""
    if vote.ballot is None or vote.sig is None:
        return None
    try:
        encoded = msgspec.json.encode(dict(sorted(vote.ballot.items())))
    except (TypeError, ValueError, UnicodeEncodeError) as error:
        raise Invalid(
            f"the ballot is not valid JSON data ({error})", "pass its fields exactly as they were signed"
        ) from None
    event = events.decode("vote", encoded)
    assert isinstance(event, Ballot)
    signed = Signed(event, (bytes.fromhex(vote.sig),))
    events.verify(signed, encoded)
    return signed


class VoteChecker:
    """Checks the votes of one transaction: their target revision, their signing key, and permissions."""

    def __init__(self, tx: Tx, log: Log, at: str, signing_keys: Mapping[str, SigningKey], reach: ProjectAccess) -> None:
        self._tx = tx
        self._log = log
        self._at = at
        self._signing_keys = signing_keys
        self._reach = reach
        self.registered: list[Signed] = []
        self._new: dict[str, EventSigner] = {}

    def prepare_vote(self, vote: NewVote, name: str, ballot: Signed | None, vote_id: str, salt: bytes) -> DecidedVote:
        """Check a vote by the agent `name`, and sign it unless it arrived signed."""
        if ballot is not None:
            return self._accept_signed_ballot(vote, ballot)
        previous = self._find_previous_vote(vote, name)
        if previous is not None:
            return previous
        target = vote_target.find_target(self._tx, vote.id, self._reach)
        vote_target.check_revision(target, vote.revision, None)
        key = self._get_signer(name)
        self._check_key(key.public, name, target)
        digest = None if vote.reason is None else events.compute_reason_digest(salt, vote.reason).hex()
        event = Ballot(
            agent=name,
            at=self._at,
            author=target.author,
            fact=target.fact,
            fact_digest=target.digest.hex(),
            id=vote_id,
            key=key.public,
            log=self._log.origin,
            reason_digest=digest,
            v=events.VERSION,
            vote=vote.vote,
        )
        return DecidedVote(target, sign(event, key), key.custody, salt if digest else None, vote.reason, key)

    def _accept_signed_ballot(self, vote: NewVote, signed: Signed) -> DecidedVote:
        ballot = signed.event
        assert isinstance(ballot, Ballot)
        if ballot.vote != vote.vote:
            raise Invalid(
                f"the ballot votes {ballot.vote}, but the request votes {vote.vote}", "pass the same vote in both"
            )
        repeated = is_in_log(self._tx, ballot.id)
        target = vote_target.find_target(self._tx, vote.id, self._reach, retracted=repeated)
        if ballot.fact != target.fact:
            raise Invalid(
                f"the ballot is for fact {ballot.fact}, but the request is for {target.fact}",
                "pass the same fact in both",
            )
        salt = None if vote.salt is None else bytes.fromhex(vote.salt)
        if not repeated:
            self._check_ballot(ballot, target, vote.revision)
        reason_digest = (
            None if vote.reason is None or salt is None else events.compute_reason_digest(salt, vote.reason).hex()
        )
        if reason_digest not in {None, ballot.reason_digest}:
            raise Invalid(
                "the reason does not match the ballot's signed reason_digest", "pass the original reason and salt"
            )
        return DecidedVote(target, signed, self._read_custody(ballot.key), salt, vote.reason, None)

    def _check_ballot(self, ballot: Ballot, target: VoteTarget, revision: int | None) -> None:
        vote_target.check_revision(target, revision, ballot.fact_digest)
        if ballot.author != target.author:
            raise Invalid(
                f"the ballot names the wrong author: {ballot.author[:64]!r}", f"the fact's author is {target.author!r}"
            )
        check_ballot_order(self._tx, ballot)
        clock_check.check_ahead(ballot.at, self._at, "ballot")
        self._check_key(ballot.key, ballot.agent, target)

    def _find_previous_vote(self, vote: NewVote, name: str) -> DecidedVote | None:
        if vote.vote_id is None:
            return None
        row: Any = self._tx.execute(
            "SELECT id, kind, fact_id, agent_id, vote, key, author, fact_digest, reason_digest, at, signature"
            " FROM vote_ledger WHERE event_id = ?",
            (vote.vote_id,),
        ).fetchone()
        if row is None:
            return None
        number, kind, fact, agent, cast, key, author, digest, reason, at, signature = row
        target = vote_target.find_target(self._tx, vote.id, self._reach, retracted=True)
        same = (kind, fact, agent, cast) == ("vote", target.fact, name, vote.vote)
        stored_reason = read_reason(self._tx, vote.vote_id)[1]
        if not same or not _is_same_reason(vote.reason, stored_reason, recorded=reason is not None):
            raise IdConflict(
                f"the vote_id {vote.vote_id} is already used by another event (entry {number - 1})", "use a new id"
            )
        hexed = None if reason is None else reason.hex()
        event = Ballot(agent, at, author, fact, digest.hex(), vote.vote_id, key.hex(), self._log.origin, hexed, 1, cast)
        signing_key = self._signing_keys.get(name)
        own = signing_key.signer if signing_key is not None and signing_key.signer.custody == "agent" else None
        return DecidedVote(target, Signed(event, (signature,)), self._read_custody(event.key), None, None, own)

    def _get_signer(self, name: str) -> EventSigner:
        """Return the key to sign with. An agent's first vote also registers the agent as untrusted."""
        key = self._signing_keys.get(name)
        if key is None:
            raise Forbidden(
                f"no key of agent {name} is on this machine",
                "pass its file with --key, sign the ballot on the machine that has the key, or vote as another agent",
            )
        if name not in self._new and key.register is not None and not _is_agent(self._tx, name):
            self.registered.append(signing.sign_registration(key.signer, key.register, self._log.origin, self._at))
        self._new[name] = key.signer
        return key.signer

    def _read_custody(self, public: str) -> str:
        return str(
            query_value(self._tx, "SELECT custody FROM vote_key WHERE public = ?", (bytes.fromhex(public),)) or "agent"
        )

    def _check_key(self, public: str, name: str, target: VoteTarget) -> None:
        """Raise Forbidden unless the key may vote in the fact's project. The log checks whether it may sign at all."""
        row: Any = self._tx.execute(
            "SELECT projects, ended FROM vote_key WHERE public = ?", (bytes.fromhex(public),)
        ).fetchone()
        if row is None or row[0] is None or row[1] is not None:
            return  # New keys, the admin key and ended keys are checked when the event is applied.
        globs = row[0].split("\n")
        if not match_globs(globs, target.project):
            raise Forbidden(
                f"this key of agent {name} may vote only in {', '.join(globs)}, but fact {target.fact} is in another "
                "project",
                "sign with a key for that project",
            )


def is_in_log(tx: Tx, event_id: str) -> bool:
    return tx.execute("SELECT 1 FROM vote_ledger WHERE event_id = ?", (event_id,)).fetchone() is not None


def check_ballot_order(tx: Tx, ballot: Ballot) -> None:
    later = query_value(
        tx,
        "SELECT l.at FROM vote_current AS c JOIN vote_ledger AS l ON l.id = c.leaf + 1"
        " WHERE c.fact = ? AND c.digest = ? AND c.agent = ?",
        (ballot.fact, bytes.fromhex(ballot.fact_digest), ballot.agent),
    )
    if isinstance(later, str) and later > ballot.at:
        raise Conflict(
            f"the ballot was signed at {ballot.at}, before agent {ballot.agent} last voted on this revision at {later}",
            "sign a new ballot; an older one cannot replace a newer one",
        )


def _is_same_reason(reason: str | None, stored: str | None, *, recorded: bool) -> bool:
    """Check whether a reason matches the original. Assume so if the original text is not stored here."""
    if reason is None or not recorded:
        return (reason is not None) == recorded
    return stored in {None, reason}


async def load_signing_keys(
    ctx: Context, names: Sequence[str], explicit_key: EventSigner | None
) -> dict[str, SigningKey]:
    """Return the local signing key of each agent. An unregistered agent gets a new key, which the server holds.

    Keys are loaded and created before the transaction, which may run twice and must not wait. An agent whose key is on
    another machine is omitted.
    """
    if explicit_key is not None:
        return {explicit_key.name: SigningKey(explicit_key, None)}
    keys = await _collect_keys(ctx, names)
    own = next((name for name, key in keys.items() if key.signer.custody == "agent"), None)
    if ctx.caller.claimed and own is not None:
        # Otherwise any client could claim an agent's name and vote with that agent's key.
        server_hint = "set the agent of this server: CORTEX_AGENT, or agent in config.toml"
        raise Forbidden(
            f"cannot vote as agent {own}: it has its own key here, and the client's claim to that name is unverified",
            server_hint
            if ctx.caller.grant.key is None
            else f"use an API key of that agent: `cortex key create --name {own} --agent {own}`",
        )
    return keys


async def _collect_keys(ctx: Context, names: Sequence[str]) -> dict[str, SigningKey]:
    ring = ctx.keyring
    cached = {name: ring.get_cached_key(name) for name in names}
    keys = {name: SigningKey(key, None) for name, key in cached.items() if key is not None}
    uncached = [name for name in cached if name not in keys]
    if uncached:
        log = await ctx.database.read(logs.require_log)
        ring.origin = log.origin
        registered = await _select_registered(ctx, uncached)
        ring.registered |= registered
        for name in uncached:
            if name in registered:
                await key_rotation.restore_derived_key(ctx, log.origin, name)
            own = await asyncio.to_thread(ring.find_key, log.origin, name)
            if name in registered and own is not None:
                keys[name] = SigningKey(own, None)
            elif name not in registered:
                refuse_secrets.check_agent(name)
                same = await ctx.database.read(partial(verdicts.find_agent_like, name=name))
                if same not in {None, name}:
                    raise NotFound(
                        f"unknown agent {name}; the existing agent is spelled {same}", f"vote with `--agent {same}`"
                    )
                new_key = own if own is not None else await asyncio.to_thread(ring.ensure_server_key, log.origin, name)
                keys[name] = SigningKey(new_key, ctx.new_id())
    return keys


async def _select_registered(ctx: Context, names: list[str]) -> set[str]:
    def select(tx: Tx) -> set[str]:
        return {name for name in names if _is_agent(tx, name)}

    registered = await ctx.database.read(select)
    # Another member may have just registered one of these agents.
    if len(registered) < len(names) and await consistency.refresh_view(ctx):
        return await ctx.database.read(select)
    return registered


def _is_agent(tx: Tx, name: str) -> bool:
    return tx.execute("SELECT 1 FROM vote_agent WHERE name = ?", (name,)).fetchone() is not None


def store_reason(tx: Tx, event_id: str, fact: str, salt: bytes, reason: str) -> None:
    """Store the text of a reason. The log itself has only a salted digest of it.

    In a cluster, the fact may have been forgotten since the vote was checked, or a peer may have sent the reason.
    """
    tx.execute(
        "INSERT OR IGNORE INTO vote_reason (event_id, fact, salt, reason) SELECT ?1, ?2, ?3, ?4"
        " WHERE NOT EXISTS (SELECT 1 FROM fact WHERE id = ?2 AND erased_at IS NOT NULL)",
        (event_id, fact, salt, reason),
    )


def read_reason(tx: Tx, event_id: str) -> tuple[bytes, str] | tuple[None, None]:
    row: Any = tx.execute("SELECT salt, reason FROM vote_reason WHERE event_id = ?", (event_id,)).fetchone()
    return (None, None) if row is None else row
