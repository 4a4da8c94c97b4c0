"""Requests that a client may send again, not knowing what came of the first: made once, answered the same each time.

The claim to a name is written in the transaction of the request's first change: there is never one without the other.
"""

import asyncio
import hashlib
import hmac
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, ClassVar, TypeVar, cast

import msgspec
from msgspec import Struct

from cortex.base import times
from cortex.base.request_base import encode_as_typed
from cortex.db.connect import Tx, value
from cortex.errors import Conflict, CortexError, Invalid, KeyReused
from cortex.ledger.chain import LogAppender
from cortex.ops.context import Context
from cortex.ops.facts.commands import FactsStored
from cortex.ops.facts.keyed_store import KeyedFactsStored
from cortex.ops.invoke import invoke, permit
from cortex.ops.journal import Command, Journal, Proposal
from cortex.ops.operation import Operation, Order, Request
from cortex.ops.votes.keyed_vote_ids import add_vote_ids
from cortex.votes.apply import Applied

# Requests that clients may send again: for how long and how many of them are known, and how long an answer is kept.
REPEAT_SECONDS = 86_400
REPEATS_MAX = 100_000
REPEAT_ANSWER_BYTES_MAX = 64 << 10
REPEAT_KEY_CHARS_MAX = 255

R = TypeVar("R")

# In place of an answer that is not to be kept, or may quote a fact that was forgotten; null is one still to come.
_UNKEPT = b""


@dataclass(frozen=True)
class RequestKey:
    """A request by who sent it, where and under which name; and what tells it from others."""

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
    def id_seed(self) -> str:
        """What every member of a cluster makes the ids of this request's facts and votes from."""
        return f"{self.api_key} {self.route} {self.name.hex()}"


class _Made(Exception):
    """The change was made by another attempt."""


class IdempotentRequests:
    """Runs requests that have a name. To be used on one event loop."""

    def __init__(self) -> None:
        self._running: dict[tuple[str, str, bytes], asyncio.Event] = {}

    async def call(self, ctx: Context, operation: Operation, request: Request[Any], route: str, name: str) -> Struct:
        """The answer to `request`, which is made unless it was made before.

        Raises KeyReused where the name stands for another request, Conflict where the answer is not kept.
        """
        permit(ctx.caller.grant, operation)
        if not 1 <= len(name) <= REPEAT_KEY_CHARS_MAX:
            raise Invalid(f"the Idempotency-Key has {len(name)} characters", f"give 1 to {REPEAT_KEY_CHARS_MAX}")
        claim = _claim(ctx, request, route, name)
        while (running := self._running.get(claim.place)) is not None:
            await running.wait()
        self._running[claim.place] = finished = asyncio.Event()
        try:
            known = await ctx.database.read(lambda tx: _known(tx, claim))
            return known.answer(operation) if known is not None else await self._made(ctx, operation, request, claim)
        finally:
            del self._running[claim.place]
            finished.set()

    async def _made(self, ctx: Context, operation: Operation, request: Request[Any], claim: RequestKey) -> Struct:
        if ctx.cluster is not None:
            request = await add_vote_ids(ctx.database, request, claim.id_seed, _oldest(claim))
        kept = not operation.secret
        recorded: object = None

        def claimed(tx: Tx, result: object) -> None:
            nonlocal recorded
            # Most operations answer with what their change gives: then the answer is there as soon as the change is.
            only = result[0] if isinstance(result, list) and len(result) == 1 else result
            settled = _write(tx, claim, _encoded(only) if kept and type(only) is operation.response else None)
            recorded = only if settled else None

        journal = _Claiming(ctx.journal, claimed, None if ctx.cluster is None else claim)
        try:
            answer = await invoke(replace(ctx, journal=journal), operation, request)
        except _Made:
            known = await ctx.database.read(lambda tx: _known(tx, claim))
            assert known is not None, "another attempt left its claim"
            return known.answer(operation)
        except Exception:
            # What was refused may be right the next time.
            with suppress(CortexError):
                await ctx.database.write(lambda tx: _drop(tx, claim))
            raise
        if recorded is None:
            await ctx.database.write(lambda tx: _finish(tx, claim, _encoded(answer) if kept else _UNKEPT))
        elif recorded != answer:
            # A store adds the nearest facts after its commit. If this write fails, a repeat is answered without them.
            with suppress(CortexError):
                await ctx.database.write(lambda tx: _finish(tx, claim, _encoded(answer) if kept else _UNKEPT))
        return answer


class _Claiming:
    """A journal that tells `claimed` of each change within its transaction. New facts get ids from `ids_from`."""

    def __init__(self, own: Journal, claimed: Callable[[Tx, object], None], ids_from: RequestKey | None) -> None:
        self._own = own
        self._ids_from = ids_from
        self._claimed = claimed

    async def commit(self, command: Command[R]) -> R:
        inner: Command[Any] = command
        if (claim := self._ids_from) is not None and isinstance(inner, FactsStored):
            inner = KeyedFactsStored(
                actor=inner.actor, at=inner.at, store=inner, key=claim.id_seed, expired_at=_oldest(claim)
            )
        claimed = _Claimed(actor=command.actor, at=command.at, inner=inner, told=self._claimed)
        return cast("R", await self._own.commit(claimed))

    async def commit_events(self, decide: Callable[[Tx], Proposal[R]]) -> R:
        def decided(tx: Tx) -> Proposal[R]:
            proposal = decide(tx)

            def answer(tx: Tx, applied: list[Applied]) -> R:
                result = proposal.answer(tx, applied)
                self._claimed(tx, result)
                return result

            return replace(proposal, answer=answer)

        return await self._own.commit_events(decided)

    async def catch_up(self, seconds: float | None = None) -> None:
        await self._own.catch_up(seconds)

    async def await_members(self) -> dict[str, bool]:
        return await self._own.await_members()


class _Claimed(Command[Any], frozen=True, kw_only=True):
    """A command, and who is told of what it gave."""

    order: ClassVar[Order] = "local"

    inner: Command[Any]
    told: Callable[[Tx, object], None]

    def apply(self, tx: Tx, log: LogAppender) -> Any:
        result = self.inner.apply(tx, log)
        self.told(tx, result)
        return result


@dataclass(frozen=True)
class _Known:
    """A request that was made, and the answer that is kept of it."""

    kept: bytes | None

    def answer(self, operation: Operation) -> Struct:
        if not self.kept:
            raise Conflict(
                "this request was made before, and its answer is not kept", "look at what came of it, or use a new key"
            )
        return msgspec.json.decode(self.kept, type=operation.response)


def _claim(ctx: Context, request: Request[Any], route: str, name: str) -> RequestKey:
    asked = msgspec.json.encode(
        (ctx.caller.actor, ctx.caller.project, request), enc_hook=encode_as_typed, order="deterministic"
    )
    return RequestKey(
        api_key=ctx.caller.grant.key or "",
        route=route,
        name=hashlib.sha256(name.encode()).digest(),
        # With the name as the key, which is kept nowhere: a bare digest would confirm a guess at what was forgotten.
        request=hmac.digest(name.encode(), asked, "sha256"),
        attempt=os.urandom(16),
        at=ctx.now(),
    )


def _encoded(answer: object) -> bytes:
    body = msgspec.json.encode(answer)
    return body if len(body) <= REPEAT_ANSWER_BYTES_MAX else _UNKEPT


_PLACE = "api_key = ? AND route = ? AND name = ?"
_FIND = f"SELECT request, attempt, answer, at FROM repeat WHERE {_PLACE}"


def _known(tx: Tx, claim: RequestKey) -> _Known | None:
    """What is known of a request; None where it is new. Raises KeyReused where its name stands for another."""
    row: Any = tx.execute(_FIND, claim.place).fetchone()
    if row is None or row[3] <= _oldest(claim):
        return None
    if row[0] != claim.request:
        raise KeyReused("this Idempotency-Key was used for another request", "use a new one for each request")
    return _Known(row[2])


def _oldest(claim: RequestKey) -> str:
    return times.canonical(times.parse(claim.at) - timedelta(seconds=REPEAT_SECONDS))


def _write(tx: Tx, claim: RequestKey, answer: bytes | None) -> bool:
    """Put the claim beside the request's change. Returns whether the answer is there too.

    Raises _Made where another attempt put its claim there, which undoes the change.
    """
    row: Any = tx.execute(_FIND, claim.place).fetchone()
    if row is not None and row[1] == claim.attempt:
        return row[2] is not None
    if row is not None and row[3] > _oldest(claim):
        raise _Made
    newest = _make_room(tx, claim)
    tx.execute(
        "INSERT INTO repeat (id, api_key, route, name, request, attempt, at, answer) VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
        (newest + 1, *claim.place, claim.request, claim.attempt, claim.at, answer),
    )
    return answer is not None


def _make_room(tx: Tx, claim: RequestKey) -> int:
    """Let go of the oldest claims that are over, two for each new one. Returns the newest one's number."""
    found = value(tx, "SELECT max(id) FROM repeat")
    newest = found if isinstance(found, int) else 0
    oldest: list[Any] = tx.execute("SELECT id, at FROM repeat ORDER BY id LIMIT 2").fetchall()
    over = [number for number, at in oldest if at <= _oldest(claim) or number <= newest - REPEATS_MAX]
    # One row at a time: for a statement of several SQLite makes a savepoint, at which FTS5 flushes its memory.
    for number in over:
        tx.execute("DELETE FROM repeat WHERE id = ?", (number,))
    tx.execute(f"DELETE FROM repeat WHERE {_PLACE}", claim.place)
    return newest


def _finish(tx: Tx, claim: RequestKey, answer: bytes) -> None:
    """Keep the answer of a request that was made. Of one that went past the journal there is no claim yet."""
    row: Any = tx.execute(_FIND, claim.place).fetchone()
    if row is None or row[1] != claim.attempt:
        with suppress(_Made):
            _write(tx, claim, answer)
    elif row[2] is None or _UNKEPT not in {row[2], answer}:
        tx.execute(f"UPDATE repeat SET answer = ? WHERE {_PLACE}", (answer, *claim.place))


def _drop(tx: Tx, claim: RequestKey) -> None:
    tx.execute(f"DELETE FROM repeat WHERE {_PLACE} AND attempt = ?", (*claim.place, claim.attempt))
