"""Idempotent requests run once and return the same response, however often a client retries them.

The claim on an Idempotency-Key is written in the same transaction as the request's first change, so neither exists
without the other.
"""

import asyncio
import hashlib
import hmac
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, ClassVar, cast

import msgspec
from msgspec import Struct, structs

from cortex.base import ids, times
from cortex.base.request_base import encode_as_typed
from cortex.base.system import server_state
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.dispatch.invoke import invoke, permit
from cortex.errors import Conflict, CortexError, Invalid, KeyReused
from cortex.ledger.chain import LogAppender
from cortex.memory.facts import lookup
from cortex.memory.model import RevisionContent, StoredFact
from cortex.memory.ops.facts.commands import FactsStored
from cortex.memory.ops.facts.write import StoreFact, StoreFacts
from cortex.memory.ops.users.requests import AddUserMessages
from cortex.ops.context import Caller, Context
from cortex.ops.journal import Command, Journal, Proposal
from cortex.ops.operation import Operation, Order, Request
from cortex.trust.ops.votes.ballots import CastVote, CastVotes, CountedVote
from cortex.trust.ops.votes.keyed_vote_ids import add_vote_ids
from cortex.trust.votes.apply import Applied

# Limits on remembered requests: their age, their number, and the sizes of a saved response and of a key.
REPEAT_SECONDS = 86_400
REPEATS_MAX = 100_000
REPEAT_ANSWER_BYTES_MAX = 64 << 10
REPEAT_KEY_CHARS_MAX = 255
# How often a retry checks whether another worker has finished the first attempt.
_POLL_SECONDS = 0.01


# The placeholder for a response that must not be saved or might quote a forgotten fact. NULL means that the response is
# still pending.
NOT_SAVED = b""
# The first byte of a response whose mask is in the private database.
_MASKED = b"\0"


class KeyedFactsStored(Command[list[StoredFact]], frozen=True, kw_only=True):
    """The command that stores facts in a cluster. Their ids derive from `key`, so any node creates the same facts.

    Uses of `key` before `expired_at` are ignored.
    """

    order: ClassVar[Order] = "gossip"

    store: FactsStored
    key: str
    expired_at: str

    def apply(self, tx: Tx, log: LogAppender) -> list[StoredFact]:
        resolved = [self._assign_id(tx, number, new) for number, new in enumerate(self.store.facts)]
        fresh = tuple(one for one in resolved if isinstance(one, RevisionContent))
        stored = iter(structs.replace(self.store, facts=fresh).apply(tx, log))
        return [one if isinstance(one, StoredFact) else next(stored) for one in resolved]

    def _assign_id(self, tx: Tx, number: int, new: RevisionContent) -> RevisionContent | StoredFact:
        """Return the new fact with its derived id. If that fact already exists, return its response instead."""
        fact_id = ids.uuid8(f"{self.key} {number}")
        while (row := tx.execute("SELECT erased_at FROM fact WHERE id = ?", (fact_id,)).fetchone()) is not None:
            since: Any = query_value(tx, "SELECT min(ts) FROM transactions WHERE subject = ?", (fact_id,))
            if since is not None and since <= self.expired_at:
                fact_id = ids.uuid8(f"{self.key} {fact_id}")
                continue
            if row[0] is not None:
                raise Conflict(
                    "this request was already processed, and its fact has since been forgotten",
                    "use a new Idempotency-Key",
                )
            same = [fact for fact in lookup.read_history(tx, fact_id) if fact.content == new.content]
            if not same or (is_user_project(new.project) and same[-1].project != new.project):
                raise KeyReused("this Idempotency-Key was used for another request", "use a new one for each request")
            return StoredFact(**structs.asdict(same[-1]), duplicate=True, audience=self.store.audience)
        return structs.replace(new, id=fact_id)


@dataclass(frozen=True)
class RequestKey:
    """A claim on an Idempotency-Key.

    The API key, route and hashed key (`name`) identify it. `request` is a digest of the arguments, and `attempt` is
    random for each try.
    """

    api_key: str
    route: str
    name: bytes
    request: bytes
    attempt: bytes
    at: str

    @property
    def place(self) -> tuple[str, str, bytes]:
        return self.api_key, self.route, self.name

    @property
    def for_mask(self) -> RequestKey:
        """The claim under which the private database holds the mask of this attempt's response."""
        return replace(self, name=self.attempt)

    @property
    def id_seed(self) -> str:
        """The seed from which every cluster member derives the ids of this request's facts and votes."""
        return f"{self.api_key} {self.route} {self.name.hex()}"

    def check_request(self, earlier: bytes) -> None:
        if earlier != self.request:
            raise KeyReused("this Idempotency-Key was used for another request", "use a new one for each request")


class _AlreadyApplied(Exception):
    """Another attempt has already applied the change."""


class IdempotentRequests:
    """Runs requests that have an Idempotency-Key. Use it on a single event loop."""

    def __init__(self) -> None:
        self._running: dict[tuple[str, str, bytes], asyncio.Event] = {}

    async def call(self, ctx: Context, operation: Operation, request: Request[Any], route: str, name: str) -> Struct:
        """Run `request`, or return its saved response if it has run before.

        Raises KeyReused if the key belongs to another request, and Conflict if the response was not saved.
        """
        permit(ctx.caller.grant, operation)
        if operation.access.for_user:  # in a cluster, one key would otherwise give the facts of two users the same id
            route = f"{route} {request.choose_default_project(ctx.caller.project)}"
        claim = build_claim(ctx.caller, request, route, name, ctx.now())
        while (running := self._running.get(claim.place)) is not None:
            await running.wait()
        self._running[claim.place] = finished = asyncio.Event()
        try:
            async with _exclude_other_workers(claim):
                known = await ctx.database.read(lambda tx: _find_earlier(tx, claim))
                if known is not None:
                    return await _read_response(ctx, operation, known)
                return await self._run_once(ctx, operation, request, claim)
        finally:
            del self._running[claim.place]
            finished.set()

    async def _run_once(self, ctx: Context, operation: Operation, request: Request[Any], claim: RequestKey) -> Struct:
        if ctx.cluster is not None:
            request = await add_vote_ids(ctx.database, request, claim.id_seed, compute_cutoff(claim.at))
        may_save = not operation.serving.secret
        recorded: object = None
        needs_claim = False

        def record_claim(tx: Tx, result: object) -> None:
            nonlocal recorded, needs_claim
            # Most operations return their command's result, so the response can be saved together with the change.
            only = result[0] if isinstance(result, list) and len(result) == 1 else result
            is_saved = _write_claim(
                tx, claim, encode_response(only) if may_save and type(only) is operation.response else None
            )
            recorded = only if is_saved else None
            needs_claim |= _would_apply_twice(request, result)

        journal = _ClaimingJournal(ctx.journal, record_claim, None if ctx.cluster is None else claim)
        try:
            answer = await invoke(replace(ctx, journal=journal), operation, request)
        except _AlreadyApplied:
            known = await ctx.database.read(lambda tx: _find_earlier(tx, claim))
            assert known is not None, "another attempt must have written its claim"
            return await _read_response(ctx, operation, known)
        except Exception:
            if needs_claim and ctx.cluster is None:
                raise  # Only the claim prevents a second copy. In a cluster, the derived ids do.
            # Release the claim, because a rejected request may succeed when retried.
            with suppress(CortexError):
                await ctx.database.write(lambda tx: _release_claim(tx, claim))
            raise
        if recorded == answer:
            return answer
        saved = await _mask_response(ctx, claim, encode_response(answer)) if may_save else NOT_SAVED
        try:
            await ctx.database.write(lambda tx: _save_response(tx, claim, saved))
        except CortexError:
            # `store` adds similar facts to its response after the commit. If saving them fails, a retry gets the
            # response without them.
            if recorded is None:
                raise
        return answer


@asynccontextmanager
async def _exclude_other_workers(claim: RequestKey) -> AsyncIterator[None]:
    while server_state.current.is_shared:
        with server_state.current.claim(claim.id_seed) as is_claimed:
            if is_claimed:
                yield
                return
        await asyncio.sleep(_POLL_SECONDS)
    yield


def _would_apply_twice(request: Request[Any], result: object) -> bool:
    """Check whether a commit has the request's facts or votes, and a retry would not recognize them by their ids."""
    if not (isinstance(result, list) and any(isinstance(item, StoredFact | CountedVote) for item in result)):
        return False  # a preparation, such as the creation of the vote ledger
    if isinstance(request, CastVote | CastVotes):
        votes = request.votes if isinstance(request, CastVotes) else [request]
        return any(vote.vote_id is None and vote.ballot is None for vote in votes)
    return isinstance(request, StoreFact | StoreFacts | AddUserMessages)


class _ClaimingJournal:
    """A journal that calls `claimed` inside the transaction of each change. New facts get ids from `ids_from`."""

    def __init__(self, own: Journal, claimed: Callable[[Tx, object], None], ids_from: RequestKey | None) -> None:
        self._own = own
        self._ids_from = ids_from
        self._claimed = claimed

    async def commit[R](self, command: Command[R]) -> R:
        inner: Command[Any] = command
        if (claim := self._ids_from) is not None and isinstance(inner, FactsStored):
            inner = KeyedFactsStored(
                actor=inner.actor, at=inner.at, store=inner, key=claim.id_seed, expired_at=compute_cutoff(claim.at)
            )
        claimed = _ClaimedCommand(actor=command.actor, at=command.at, inner=inner, on_result=self._claimed)
        return cast("R", await self._own.commit(claimed))

    async def commit_events[R](self, decide: Callable[[Tx], Proposal[R]]) -> R:
        def decide_and_claim(tx: Tx) -> Proposal[R]:
            proposal = decide(tx)

            def answer(tx: Tx, applied: list[Applied]) -> R:
                result = proposal.answer(tx, applied)
                self._claimed(tx, result)
                return result

            return replace(proposal, answer=answer)

        return await self._own.commit_events(decide_and_claim)

    async def catch_up(self, seconds: float | None = None) -> None:
        await self._own.catch_up(seconds)

    async def await_members(self) -> dict[str, bool]:
        return await self._own.await_members()


class _ClaimedCommand(Command[Any], frozen=True, kw_only=True):
    """A command that runs `inner` and passes its result to the callback `on_result`."""

    order: ClassVar[Order] = "local"

    inner: Command[Any]
    on_result: Callable[[Tx, object], None]

    def apply(self, tx: Tx, log: LogAppender) -> Any:
        result = self.inner.apply(tx, log)
        self.on_result(tx, result)
        return result


@dataclass(frozen=True)
class _EarlierRequest:
    """A request that has already run, with its saved response."""

    claim: RequestKey
    saved: bytes | None


async def _mask_response(ctx: Context, claim: RequestKey, body: bytes) -> bytes:
    """Mask a response that may quote private facts with random bytes, and save those in the private database.

    Neither database then holds text of the other, and an erasure in either one destroys the response.
    """
    if not body or ctx.caller.grant.key is not None or not ctx.private.exists():
        return body
    mask = os.urandom(len(body))
    try:
        private = await ctx.private.open()
        await private.database.write(lambda tx: _write_claim(tx, claim.for_mask, mask))
    except CortexError:
        return NOT_SAVED  # The request has succeeded, and a retry reports the missing response.
    return _MASKED + _apply_mask(body, mask)


async def _read_response(ctx: Context, operation: Operation, earlier: _EarlierRequest) -> Struct:
    body = earlier.saved
    if body and body.startswith(_MASKED):
        private = await ctx.private.open()
        mask = await private.database.read(lambda tx: _find_earlier(tx, earlier.claim.for_mask))
        body = _apply_mask(body.removeprefix(_MASKED), mask.saved) if mask and mask.saved else NOT_SAVED
    return decode_response(operation, body)


def decode_response(operation: Operation, body: bytes | None) -> Struct:
    if not body:
        raise Conflict(
            "this request has already been processed, and its response was not saved",
            "check its outcome, or use a new Idempotency-Key",
            reason="unsaved_response",
        )
    return msgspec.json.decode(body, type=operation.response)


def _apply_mask(body: bytes, mask: bytes) -> bytes:
    return (int.from_bytes(body) ^ int.from_bytes(mask)).to_bytes(len(body))


def build_claim(caller: Caller, request: Request[Any], route: str, name: str, at: str) -> RequestKey:
    if not 1 <= len(name) <= REPEAT_KEY_CHARS_MAX:
        raise Invalid(f"the Idempotency-Key has {len(name)} characters", f"use 1 to {REPEAT_KEY_CHARS_MAX} characters")
    encoded = msgspec.json.encode(
        (caller.actor, caller.project, request), enc_hook=encode_as_typed, order="deterministic"
    )
    return RequestKey(
        api_key=caller.grant.key or "",
        route=route,
        name=hashlib.sha256(name.encode()).digest(),
        # Use an HMAC with the Idempotency-Key, which is never stored. A plain digest could confirm a guess at a
        # forgotten text.
        request=hmac.digest(name.encode(), encoded, "sha256"),
        attempt=os.urandom(16),
        at=at,
    )


def encode_response(answer: object) -> bytes:
    body = msgspec.json.encode(answer)
    return body if len(body) <= REPEAT_ANSWER_BYTES_MAX else NOT_SAVED


_PLACE = "api_key = ? AND route = ? AND name = ?"
_FIND = f"SELECT request, attempt, answer, at FROM repeat WHERE {_PLACE}"


def _find_earlier(tx: Tx, claim: RequestKey) -> _EarlierRequest | None:
    """Find an earlier run of this request, if any. Raises KeyReused if its key belongs to another request."""
    row: Any = tx.execute(_FIND, claim.place).fetchone()
    if row is None or row[3] <= compute_cutoff(claim.at):
        return None
    claim.check_request(row[0])
    return _EarlierRequest(replace(claim, attempt=row[1]), row[2])


def compute_cutoff(now: str) -> str:
    return times.to_stored(times.parse(now) - timedelta(seconds=REPEAT_SECONDS))


def _write_claim(tx: Tx, claim: RequestKey, answer: bytes | None) -> bool:
    """Write the claim in the same transaction as the request's change. Return whether the response was saved too.

    Raises _AlreadyApplied if another attempt holds the claim. That rolls the change back.
    """
    row: Any = tx.execute(_FIND, claim.place).fetchone()
    if row is not None and row[1] == claim.attempt:
        return row[2] is not None
    if row is not None and row[3] > compute_cutoff(claim.at):
        raise _AlreadyApplied
    newest = _make_room(tx, claim)
    tx.execute(
        "INSERT INTO repeat (id, api_key, route, name, request, attempt, at, answer) VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
        (newest + 1, *claim.place, claim.request, claim.attempt, claim.at, answer),
    )
    return answer is not None


def _make_room(tx: Tx, claim: RequestKey) -> int:
    """Delete up to two expired claims for each new one. Return the highest claim id."""
    max_id = query_value(tx, "SELECT max(id) FROM repeat")
    newest = max_id if isinstance(max_id, int) else 0
    oldest: list[Any] = tx.execute("SELECT id, at FROM repeat ORDER BY id LIMIT 2").fetchall()
    expired = [number for number, at in oldest if at <= compute_cutoff(claim.at) or number <= newest - REPEATS_MAX]
    # Delete one row at a time. A multi-row statement creates a savepoint, which makes FTS5 flush its buffers.
    for number in expired:
        tx.execute("DELETE FROM repeat WHERE id = ?", (number,))
    tx.execute(f"DELETE FROM repeat WHERE {_PLACE}", claim.place)
    return newest


def _save_response(tx: Tx, claim: RequestKey, answer: bytes) -> None:
    """Save a completed request's response. If the request bypassed the journal, also write its claim."""
    row: Any = tx.execute(_FIND, claim.place).fetchone()
    if row is None or row[1] != claim.attempt:
        with suppress(_AlreadyApplied):
            _write_claim(tx, claim, answer)
    elif row[2] is None or NOT_SAVED not in {row[2], answer}:
        tx.execute(f"UPDATE repeat SET answer = ? WHERE {_PLACE}", (answer, *claim.place))


def _release_claim(tx: Tx, claim: RequestKey) -> None:
    tx.execute(f"DELETE FROM repeat WHERE {_PLACE} AND attempt = ?", (*claim.place, claim.attempt))
