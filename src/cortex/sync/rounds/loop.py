"""The scheduler for sync rounds. They run after commits, at intervals, after failures, and on demand."""

import asyncio
import json
import logging
import random
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from msgspec import Struct, structs

from cortex.base import ids, metrics
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.circuit_breaker import compute_backoff
from cortex.base.system.loop_thread import LoopThread
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError, Forgotten, Internal, NotFound, RevisionConflict, Unavailable
from cortex.ledger import chain
from cortex.ops.context import Context
from cortex.ops.operation import Operation, Request
from cortex.sync.exchange.messages import SyncMessage
from cortex.sync.ops.hub import round_log
from cortex.sync.rounds.peer import Peer, PeerConnection
from cortex.sync.rounds.round import SyncRound, send_message
from cortex.sync.sync_handle import Confirmations, PeerState, RoundResult

POLL_SECONDS = 0.05
PEER_LIST_SECONDS = 1
BACKOFF_SECONDS_MIN = 1
# How long an operation waits for peers, and how long a closing process waits to send its last changes.
PULL_SECONDS = 2
CONFIRM_SECONDS = 5
FLUSH_SECONDS = 1

_POSITION = (
    "SELECT (SELECT head FROM ledger_log WHERE log = 'transactions' AND active = 1),"
    " ifnull((SELECT max(id) FROM vote_ledger), 0),"
    " EXISTS (SELECT 1 FROM vote_ledger WHERE id > ? AND (reason_digest IS NOT NULL OR kind = 'resolve'))"
)

logger = logging.getLogger("cortex.sync")

Outcome = RoundResult | CortexError

_FULL_ID = re.compile(r"[0-9a-f]{32}")

# A write waits this long for its copy. It then succeeds without one, so that stores continue during a partition.
COPY_SECONDS = 2


@dataclass
class _Link:
    """The sync state of one peer. Only one round runs at a time. Requests made during a round share the next one."""

    connection: PeerConnection
    state: PeerState
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    next_round: asyncio.Task[Outcome] | None = None
    progress: Progress = ignore_progress
    # For each origin, the number of entries that both the peer and this node are known to have.
    shared: dict[str, int] = field(default_factory=dict)
    due: bool = True
    failures: int = 0
    retry_at: float = 0


class SyncLoop:
    """A loop that syncs a database with its peers on a separate thread. Before `start`, it syncs only on request."""

    # The limit is short, because members usually come back soon and must then converge quickly.
    backoff_seconds_max = 8

    def __init__(self, ctx: Context, node: str, peers: Callable[[], Sequence[Peer]]) -> None:
        self._ctx = ctx
        self._node = node
        self._peers = peers
        self._thread = LoopThread("cortex-sync", self._finish, _make_stopped_error)
        self._links: dict[str, _Link] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._started = False
        self._votes_seen: int | None = None
        self._reasons_seen = 0
        self._position_at_start: object = None

    def start(self) -> None:
        self._started = True
        self._position_at_start = self._ctx.database.try_read_now(self._read_position)
        self._thread.submit(self._watch())

    def close(self) -> None:
        """Wait briefly for the last changes to be sent, then cancel the running rounds."""
        self._thread.close()

    def wake(self, name: str | None = None) -> None:
        """Request a round with all peers, or with the named one. Naming a peer also ends its backoff."""
        for link in list(self._links.values()):
            if name == link.state.name:
                link.retry_at = 0
            if name in {None, link.state.name}:
                link.due = True

    def list_peer_states(self) -> list[PeerState]:
        return [link.state for link in list(self._links.values())]

    async def run_operation(self, ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
        """Run an operation. If a revision or a fact (named by its full id) is missing, sync once and retry."""
        try:
            return await self._run_once(ctx, operation, request)
        except (NotFound, RevisionConflict) as error:
            is_missing = _build_missing_check(ctx, request, error)
            if is_missing is None:
                raise
        await self._thread.run(self._pull(is_missing))
        return await self._run_once(ctx, operation, request)

    async def sync_now(self, progress: Progress = ignore_progress) -> dict[str, Outcome]:
        return await self._thread.run(self._sync_all(None, progress))

    async def ask_peers(self, message: SyncMessage) -> dict[str, SyncMessage | CortexError]:
        """Send a message to every peer and return each reply or error, without storing anything."""
        return await self._ask_all(lambda connection: send_message(connection, message))

    async def _ask_all[R: Struct](self, ask: Callable[[PeerConnection], Awaitable[R]]) -> dict[str, R | CortexError]:
        async def call(link: _Link) -> tuple[str, R | CortexError]:
            try:
                return link.state.name, await ask(link.connection)
            except CortexError as error:
                return link.state.name, error

        async def call_all() -> dict[str, R | CortexError]:
            return dict(await asyncio.gather(*map(call, self._update_links())))

        return await self._thread.run(call_all())

    async def confirm_changes(self) -> Confirmations:
        """Send this node's changes now, wait a few seconds at most, and report which peers have them."""
        own = await self._ctx.database.read(chain.find_active_log)
        try:
            await self._thread.run(self._sync_all(CONFIRM_SECONDS))
        except CortexError as error:  # The local change has already succeeded.
            return Confirmations(unconfirmed=[f"any peer ({error.message})"])
        links = dict(self._links)
        lacking = {name for name, link in links.items() if own and link.shared.get(own.origin, 0) < own.size}
        return Confirmations(confirmed=sorted(links.keys() - lacking), unconfirmed=sorted(lacking))

    async def _run_once(self, ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
        return await operation.run(ctx, request)

    async def _exchange(self, round_: SyncRound) -> None:
        await round_.run()
        round_.check_refusals()

    def _is_worth_logging(self, result: RoundResult) -> bool:
        return bool(result.received or result.sent)

    def _read_position(self, tx: Tx) -> object:
        """Return a value that changes when this node writes an entry, or applies a vote whose reason must be synced.

        Entries received from a member do not trigger a round, because that member sends them to the others itself.
        """
        row: Any = tx.execute(_POSITION, (self._votes_seen,)).fetchone()
        own_head, self._votes_seen, has_reason = row
        self._reasons_seen += has_reason
        return own_head, self._reasons_seen

    async def _watch(self) -> None:
        """Poll the database for changes, which detects the commits of every process."""
        position = None
        list_at = 0.0
        interval_at = time.monotonic() + self._ctx.settings.sync_seconds
        while self._started:
            now = time.monotonic()
            if now >= list_at:
                list_at = now + PEER_LIST_SECONDS
                try:
                    self._update_links()
                except CortexError as error:
                    list_at = now + self.backoff_seconds_max
                    logger.warning(json.dumps({"event": "sync_failed", "why": error.message}))
            if (current := self._ctx.database.try_read_now(self._read_position)) not in (None, position):
                position = current
                self.wake()
            links = list(self._links.values())
            if now >= interval_at and (healthy := [link for link in links if not link.failures]):
                interval_at = now + self._ctx.settings.sync_seconds
                random.choice(healthy).due = True  # noqa: S311 - spreads load
            for link in links:
                if link.due and now >= link.retry_at and not link.lock.locked():
                    self._request_round(link)
            await asyncio.sleep(POLL_SECONDS)

    def _update_links(self) -> list[_Link]:
        peers = {peer.name: peer for peer in self._peers()}
        for name, link in list(self._links.items()):
            if peers.get(name) != link.connection.peer:
                del self._links[name]
                self._track(asyncio.create_task(_close_link(link)))
        for name in peers.keys() - self._links.keys():
            self._links[name] = _Link(PeerConnection(peers[name]), PeerState(name=name))
        return list(self._links.values())

    def _track(self, task: asyncio.Task[Any]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _request_round(self, link: _Link) -> asyncio.Task[Outcome]:
        if link.next_round is None:
            link.next_round = asyncio.create_task(self._run_round(link))
            self._track(link.next_round)
        return link.next_round

    async def _sync_all(self, seconds: float | None, progress: Progress = ignore_progress) -> dict[str, Outcome]:
        """Run a round with every peer, and return the outcomes of those that finish in time. The rest continue."""
        rounds = {}
        for link in self._update_links():
            if progress is not ignore_progress:
                link.progress = progress
            rounds[link.state.name] = self._request_round(link)
        if rounds:
            await asyncio.wait(rounds.values(), timeout=seconds)
        return {name: task.result() for name, task in rounds.items() if task.done()}

    async def _pull(self, is_missing: Callable[[Tx], bool]) -> None:
        deadline = time.monotonic() + PULL_SECONDS
        if not await self._ctx.database.read(is_missing):
            return
        rounds = {self._request_round(link) for link in self._update_links()}
        while rounds and (remaining := deadline - time.monotonic()) > 0 and await self._ctx.database.read(is_missing):
            _, rounds = await asyncio.wait(rounds, timeout=remaining, return_when=asyncio.FIRST_COMPLETED)

    async def _run_round(self, link: _Link) -> Outcome:
        async with link.lock:
            round_ = SyncRound(self._ctx, self._node, link.connection, link.shared, link.progress)
            link.next_round = None
            link.due = False
            link.progress = ignore_progress
            started = time.monotonic()
            failure = None
            try:
                await self._exchange(round_)
            except CortexError as error:
                failure = error
            except Exception as error:  # Report it in the log and the status, and keep the loop running.
                logger.exception("a round with %s failed", link.state.name)
                failure = Internal(f"the sync round failed ({type(error).__name__})", "see the log for details")
            round_.result.ms = round((time.monotonic() - started) * 1_000)
            await self._record_outcome(link, round_, failure)
            return failure or round_.result

    async def _record_outcome(self, link: _Link, round_: SyncRound, failure: CortexError | None) -> None:
        name = link.state.name
        error = str(failure) if failure else None
        before = link.state
        link.state = structs.replace(before, error=error, synced_at=before.synced_at if failure else self._ctx.now())
        if round_.lag is not None:
            link.state = structs.replace(link.state, to_send=round_.lag.to_send, to_receive=round_.lag.to_receive)
        metrics.SYNC_ROUNDS.labels(name, failure.kind if failure else "ok").inc()
        metrics.SYNC_SECONDS.labels().observe(round_.result.ms / 1_000)
        if failure is None:
            link.failures = 0
            link.retry_at = 0
            metrics.LAST_SYNC.labels(name).set(time.time())
        else:
            link.failures = link.failures + 1
            link.due = True
            link.retry_at = time.monotonic() + choose_backoff_seconds(link.failures, self.backoff_seconds_max)
            if error != before.error:
                logger.warning(json.dumps({"event": "sync_failed", "peer": name, "why": failure.message}))
        if error != before.error or self._is_worth_logging(round_.result):
            await round_log.record_round(self._ctx, name, round_.result, error)

    async def _finish(self) -> None:
        started = self._started
        self._started = False
        changed = started and self._ctx.database.try_read_now(self._read_position) != self._position_at_start
        with suppress(CortexError):  # The next process sends any remaining changes.
            if changed and (rounds := [self._request_round(one) for one in self._update_links() if not one.failures]):
                await asyncio.wait(rounds, timeout=FLUSH_SECONDS)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for link in list(self._links.values()):
            await link.connection.close()


def choose_backoff_seconds(failures: int, seconds_max: float) -> float:
    """Return the delay after consecutive failures. It doubles up to `seconds_max`, with 50% jitter."""
    return compute_backoff(BACKOFF_SECONDS_MIN, failures - 1, seconds_max) * random.uniform(0.5, 1.5)  # noqa: S311


async def _close_link(link: _Link) -> None:
    try:
        async with link.lock:
            metrics.LAST_SYNC.series.pop((link.state.name,), None)
    finally:
        await link.connection.close()


def _build_missing_check(ctx: Context, request: Struct, error: CortexError) -> Callable[[Tx], bool] | None:
    """Return a function that checks whether the requested data is still missing. Return None if sync cannot help."""
    items = getattr(request, "votes", None) or [request]
    if isinstance(error, RevisionConflict):
        # The voter may have read a newer revision on another node.
        return (lambda _: True) if hasattr(items[0], "vote") else None
    names = (getattr(item, "id", None) or getattr(item, "fact", None) for item in items)
    digits = {ids.to_hex(name.strip()) for name in names if isinstance(name, str)}
    fact_ids = [ids.add_dashes(one) for one in digits if _FULL_ID.fullmatch(one)]
    if not fact_ids or isinstance(error, Forgotten):
        return None

    def is_missing(tx: Tx) -> bool:
        # An inaccessible fact counts as missing. Otherwise the response time would reveal that it exists.
        query = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
        projects = (query_value(tx, query, (fact_id,)) for fact_id in fact_ids)
        return any(project is None or not ctx.reach.includes(str(project)) for project in projects)

    return is_missing


def _make_stopped_error() -> Unavailable:
    return Unavailable("syncing has stopped: the node is closing, or its hub was changed", "try again", 1_000)


# A cluster member's sync loop. It copies each change to a peer before the change is acknowledged.


class MemberLoop(SyncLoop):
    """A sync loop whose acknowledged writes survive the loss of this node's disk, as long as one peer responds."""

    def __init__(self, ctx: Context, node: str, peers: Callable[[], Sequence[Peer]]) -> None:
        super().__init__(ctx, node, peers)
        # The rounds that a write gave up on, by peer. Later writes do not wait for that peer until its round ends.
        self._overdue: dict[str, asyncio.Task[Outcome]] = {}
        # True if the last write got no copy.
        self.lacks_copy = False

    async def run_operation(self, ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
        result = await super().run_operation(ctx, operation, request)
        if operation.effect == "write" and operation.order == "gossip":
            with suppress(Unavailable):  # The write is committed, so it must not fail because the node is closing.
                await self._thread.run(self._copy_or_warn())
        return result

    async def _copy_or_warn(self) -> None:
        """Wait for a copy. Of consecutive writes that get none, only the first is logged."""
        if await self._wait_for_copy():
            self.lacks_copy = False
        elif self._links and not self.lacks_copy:
            self.lacks_copy = True
            logger.warning(json.dumps({"event": "write_not_copied", "peers": sorted(self._links)}))

    async def _wait_for_copy(self) -> bool:
        """Wait until one peer has all entries of this node. Return False if no responsive peer is left."""
        own = await self._ctx.database.read(chain.find_active_log)
        if not self._started:  # a command's loop has not listed its peers yet
            self._update_links()
        links = dict(self._links)

        def is_copied() -> bool:
            return own is None or any(link.shared.get(own.origin, 0) >= own.size for link in links.values())

        if is_copied():
            return True
        self._overdue = {name: task for name, task in self._overdue.items() if not task.done()}
        responsive = [name for name, link in links.items() if not link.failures and name not in self._overdue]
        rounds = {name: self._request_round(links[name]) for name in responsive}
        pending = set(rounds.values())
        deadline = time.monotonic() + COPY_SECONDS
        while pending and not is_copied():
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                self._overdue |= rounds
                return False
            _, pending = await asyncio.wait(pending, timeout=remaining, return_when=asyncio.FIRST_COMPLETED)
        return is_copied()
