"""The relay table, which other local processes use to send commands to the running member.

Those processes prepare and sign commands with their own keys and passphrase. The node only orders them.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any, Literal, cast

import msgspec
from msgspec import Struct

from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.db.database import Database
from cortex.errors import BY_KIND, CortexError, Invalid, Unavailable
from cortex.ops import clock_check, journal
from cortex.ops.context import Context
from cortex.ops.journal import ClusterOrder, EventsOrdered, OutcomeUnknown, Proposal
from cortex.sync.consensus import batches
from cortex.sync.consensus.apply import StaleDecision
from cortex.sync.consensus.position import is_member_running
from cortex.sync.consensus.proposals import PrepareCommand
from cortex.trust.votes.apply import Applied

IDLE_POLL_SECONDS = 0.1
BUSY_POLL_SECONDS = 0.003
BUSY_SECONDS = 0.5
# A process's timeout for the node is the node's timeout for etcd plus this margin.
GRACE_SECONDS = 1.0
ROW_SECONDS_MAX = 60


class _Request(Struct):
    action: Literal["order", "catch_up", "await_members"]
    seconds: float
    command: bytes = b""


class _Outcome(Struct):
    applied: list[Applied] = []
    members: dict[str, bool] = {}
    stale: bool = False
    unknown: str | None = None
    error: tuple[str, str, str, int | None] | None = None


class RelayClient:
    """A client that submits commands to the cluster through the node that is running on this database."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def commit_events[R](self, decide: Callable[[Tx], Proposal[R]]) -> R:
        def prepare(tx: Tx) -> tuple[Proposal[R], bytes]:
            proposal = decide(tx)
            return proposal, batches.encode_command(tx, proposal.command)

        deadline = time.monotonic() + journal.ORDER_SECONDS
        while (seconds := deadline - time.monotonic()) > 0:
            proposal, command = await self._database.read(prepare)
            outcome = await self._send_request(_Request("order", seconds, command))
            if not outcome.stale:
                return await self._database.write(partial(_read_answer, proposal, outcome.applied))
        raise StaleDecision

    async def catch_up(self, seconds: float | None = None) -> None:
        if (await self._send_request(_Request("catch_up", seconds or journal.ORDER_SECONDS))).stale:
            raise StaleDecision

    async def await_members(self) -> dict[str, bool]:
        return (await self._send_request(_Request("await_members", journal.ORDER_SECONDS))).members

    async def _send_request(self, request: _Request) -> _Outcome:
        deadline = time.monotonic() + request.seconds
        await self._wait_until_formed(deadline)
        row = (secrets.token_hex(16), times.now(), msgspec.json.encode(request))
        await self._database.write(partial(_execute, "INSERT INTO consensus_relay VALUES (?, ?, ?, NULL)", row))
        read = partial(query_value, sql="SELECT outcome FROM consensus_relay WHERE id = ?", bindings=row[:1])
        while not isinstance(stored := self._database.try_read_now(read), bytes):
            if time.monotonic() > deadline + GRACE_SECONDS:
                with suppress(CortexError):
                    await self._database.write(partial(_execute, "DELETE FROM consensus_relay WHERE id = ?", row[:1]))
                problem = f"the node that serves {self._database.path} did not respond"
                raise OutcomeUnknown(problem) if request.action == "order" else Unavailable(problem, "try again", 500)
            await asyncio.sleep(BUSY_POLL_SECONDS)
        outcome = msgspec.json.decode(stored, type=_Outcome)
        if outcome.unknown is not None:
            raise OutcomeUnknown(outcome.unknown)
        if outcome.error is not None:
            raise BY_KIND.get(outcome.error[0], Unavailable)(*outcome.error[1:])
        return outcome

    async def _wait_until_formed(self, deadline: float) -> None:
        path = self._database.path
        if not is_member_running(path):
            raise Unavailable(
                f"{path} belongs to a cluster member whose node is not running",
                f"start it with `cortex --db {path} serve`, or use another member with `cortex --url URL …`",
            )
        while await self._database.read(journal.read_ordering) == "forming":
            if time.monotonic() > deadline:
                problem = "voting cannot start until the cluster's founding members have joined and are running"
                raise Unavailable(problem, "run `cortex cluster status` to see which members are missing", 1_000)
            await asyncio.sleep(IDLE_POLL_SECONDS)


class RelayServer:
    """The running node's handler for requests in the relay table."""

    def __init__(
        self, ctx: Context, order: ClusterOrder, submit: Callable[[PrepareCommand, float], Awaitable[object]]
    ) -> None:
        self._ctx = ctx
        self._order = order
        self._submit = submit
        self._serving: set[str] = set()

    async def run(self) -> None:
        busy_until = 0.0
        async with asyncio.TaskGroup() as tasks:
            while True:
                for row_id in self._ctx.database.try_read_now(_list_pending_requests) or ():
                    if row_id not in self._serving:
                        self._serving.add(row_id)
                        tasks.create_task(self._serve(row_id))
                        busy_until = time.monotonic() + BUSY_SECONDS
                await asyncio.sleep(BUSY_POLL_SECONDS if time.monotonic() < busy_until else IDLE_POLL_SECONDS)

    async def _serve(self, row_id: str) -> None:
        database = self._ctx.database
        oldest = times.to_stored(times.parse(times.now()) - timedelta(seconds=ROW_SECONDS_MAX))
        # Ignore older requests. They come from processes that were killed while the node was down.
        find = "SELECT command FROM consensus_relay WHERE id = ? AND at >= ?"

        def finish(tx: Tx) -> None:
            tx.execute("DELETE FROM consensus_relay WHERE at < ?", (oldest,))
            tx.execute("UPDATE consensus_relay SET command = NULL, outcome = ? WHERE id = ?", (outcome, row_id))

        try:
            request = await database.read(lambda tx: query_value(tx, find, (row_id, oldest)))
            outcome = msgspec.json.encode(await self._run_request(request if isinstance(request, bytes) else b""))
            await database.write(finish)
        except CortexError:
            await asyncio.sleep(ROW_SECONDS_MAX)  # The database is not writable, so the caller gets "outcome unknown".
        finally:
            self._serving.discard(row_id)

    async def _run_request(self, encoded: bytes) -> _Outcome:
        try:
            return await self._dispatch(msgspec.json.decode(encoded, type=_Request))
        except msgspec.DecodeError:
            return _Outcome(error=(Invalid.kind, "the node cannot read this request", "upgrade the node", None))
        except StaleDecision:
            return _Outcome(stale=True)
        except OutcomeUnknown as error:
            return _Outcome(unknown=error.cause)
        except CortexError as error:
            return _Outcome(error=(error.kind, error.message, error.hint, error.retry_after_ms))

    async def _dispatch(self, request: _Request) -> _Outcome:
        if request.action == "await_members":
            return _Outcome(members=await self._order.await_members())
        if request.action == "catch_up":
            await self._order.catch_up(request.seconds)
            return _Outcome()
        command = batches.decode_command(request.command).command
        if isinstance(command, EventsOrdered):
            clock_check.check_ahead(command.at, self._ctx.now(), "change")
        applied = await self._submit(lambda tx: (request.command, lambda tx, applied: applied), request.seconds)
        return _Outcome(applied=cast("list[Applied]", applied))


def _read_answer[R](proposal: Proposal[R], applied: list[Applied], tx: Tx) -> R:
    return proposal.answer(tx, applied)


def _execute(sql: str, bindings: tuple[Any, ...], tx: Tx) -> None:
    tx.execute(sql, bindings)


def _list_pending_requests(tx: Tx) -> list[str]:
    return [str(row[0]) for row in tx.execute("SELECT id FROM consensus_relay WHERE outcome IS NULL")]
