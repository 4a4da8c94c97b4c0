"""The journal of a running member. It commits facts locally and orders all other changes through etcd."""

import asyncio
import json
import logging
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Literal, cast

from msgspec import Struct

from cortex.base import metrics
from cortex.db.connect import Tx
from cortex.errors import CortexError, Unavailable
from cortex.ops import journal
from cortex.ops.context import Context
from cortex.ops.journal import Command, LocalJournal, NeedsClusterOrder, Proposal
from cortex.sync.consensus import batches, lifecycle, reports
from cortex.sync.consensus.apply import AnswerReader, StaleDecision
from cortex.sync.consensus.batches import OrderHalted
from cortex.sync.consensus.etcd_log import EtcdLog
from cortex.sync.consensus.follower import FetchSnapshot, ListMembers, OrderFollower
from cortex.sync.consensus.housekeeping import Housekeeper, wait_for_event
from cortex.sync.consensus.position import lock_member_file
from cortex.sync.consensus.proposals import PrepareCommand, ProposalQueue
from cortex.sync.consensus.relay import RelayServer
from cortex.sync.etcd.client import EtcdClient, EtcdError

POLL_SECONDS = 0.1
RETRY_SECONDS = 0.05
HALTED_RETRY_SECONDS = 2.0
# An API key change waits up to CONFIRM_SECONDS for each member seen within the last PRESENT_SECONDS.
CONFIRM_SECONDS = 2.0
PRESENT_SECONDS = 10.0
# A node that is more than this many batches behind counts as catching up.
LAG_BATCHES_USUAL = 200

ConsensusState = Literal["waiting", "ordering", "unreachable", "catching_up", "halted"]

logger = logging.getLogger("cortex.cluster")

_SEE_STATUS = "run `cortex cluster status` to check the members; you can still store facts"


class MemberProgress(Struct, frozen=True, kw_only=True):
    """A member's last reported progress, counted in batches."""

    applied: int
    lag: int
    at: str
    clock_agrees: bool


class ConsensusStatus(Struct, frozen=True, kw_only=True):
    """A node's ordering state. If the node cannot order votes, `problem` gives the reason and the fix."""

    state: ConsensusState
    problem: str | None
    applied: int = 0
    lag: int = 0
    members: dict[str, MemberProgress] = {}


class ClusterJournal:
    """A journal that holds the database's member lock from construction until `stop`. Use it on one event loop.

    `waiting_for` is the error message for callers until this member first reaches its cluster in etcd.
    """

    def __init__(self, ctx: Context, cluster: str, node: str) -> None:
        assert isinstance(ctx.journal, LocalJournal), "a cluster journal must wrap a local journal"
        self._ctx = ctx
        self._local = ctx.journal
        self._cluster = cluster
        self._node = node
        self._lock = ExitStack()
        self._lock.enter_context(lock_member_file(ctx.database.path, "use that node, or stop it first"))
        self._queue = ProposalQueue(ctx.database, node)
        self._wake = asyncio.Event()
        self._retrying = asyncio.Lock()
        self._follower: OrderFollower | None = None
        self._housekeeper: Housekeeper | None = None
        self._failure: CortexError | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._stopped = False
        self.waiting_for = "voting cannot start until a majority of the cluster's members is running"
        metrics.CONSENSUS_AVAILABLE.labels().follow(lambda: float(self._diagnose()[0] == "ordering"))
        metrics.CONSENSUS_HALTED.labels().follow(lambda: float(self._diagnose()[0] == "halted"))
        metrics.CONSENSUS_CLOCK_OK.labels().follow(lambda: float(self._is_clock_confirmed()))
        metrics.CONSENSUS_APPLIED.labels().follow(lambda: self.status().applied)
        metrics.CONSENSUS_LAG.labels().follow(lambda: self.status().lag)

    def start(self, etcd: EtcdClient, *, members: ListMembers, fetch_snapshot: FetchSnapshot, compact: bool) -> None:
        """Start following etcd, retrying while it is unreachable. Set `compact` only if nothing else uses that etcd."""
        log = EtcdLog(etcd, self._cluster, self._node)
        follower = self._follower = OrderFollower(self._ctx, log, self._node, members, fetch_snapshot)
        follower.jumped = lambda: self._queue.give_up_sent(Unavailable("this node had to catch up", "try again", 100))
        housekeeper = self._housekeeper = Housekeeper(self._ctx, follower, compact=compact)
        relay = RelayServer(self._ctx, self, self._submit)
        work = (self._run(follower, housekeeper), housekeeper.run(), relay.run(), self._share_api_keys(follower))
        self._tasks = [asyncio.create_task(one) for one in work]

    async def stop(self) -> None:
        """Stop ordering and release the lock. If the database left its cluster, later commits are ordered locally."""
        self._stopped = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._queue.give_up_all(Unavailable("this node is stopping", "use another member", 100))
        self._lock.close()

    def status(self) -> ConsensusStatus:
        state, cause = self._diagnose()
        problem = None if cause is None else str(cause)
        follower = self._follower
        now = self._ctx.now()
        if follower is None:
            return ConsensusStatus(state=state, problem=problem)
        size = max(follower.size, follower.position.applied)
        own = reports.MemberReport(now, follower.position)
        members = {
            node: MemberProgress(
                applied=report.position.applied,
                lag=max(0, size - report.position.applied),
                at=report.at,
                clock_agrees=report.agrees_with(now),
            )
            for node, report in {**follower.reports, self._node: own}.items()
        }
        applied = follower.position.applied
        return ConsensusStatus(state=state, problem=problem, applied=applied, lag=size - applied, members=members)

    async def commit[R](self, command: Command[R]) -> R:
        """Commit a change of facts to the local database."""
        return await self._local.commit(command)

    async def commit_events[R](self, decide: Callable[[Tx], Proposal[R]]) -> R:
        """Prepare a command from local state and order it through etcd. Return its result once this node applies it."""
        if self._stopped:
            return await self._local.commit_events(decide)
        if not self._is_formed():
            with suppress(NeedsClusterOrder):
                return await self._local.commit_locally(decide)
        started = time.monotonic()
        result = "refused"
        try:
            answer = await self._submit_until_fresh(partial(self._prepare, decide), journal.ORDER_SECONDS)
            result = "ok"
            return cast("R", answer)
        except Unavailable:
            result = "unavailable"
            raise
        finally:
            metrics.CONSENSUS_COMMANDS.labels(result).inc()
            metrics.CONSENSUS_SECONDS.labels().observe(time.monotonic() - started)

    async def catch_up(self, seconds: float | None = None) -> None:
        """Wait until this database has every change that any member acknowledged before this call."""
        if self._stopped:
            await self._local.catch_up(seconds)
        elif self._is_formed() or await self._ctx.database.read(journal.read_ordering) != "local":
            await self._submit_until_fresh(None, seconds or journal.ORDER_SECONDS)

    async def await_members(self) -> dict[str, bool]:
        """Wait briefly for the other members to apply this member's admin changes. Report which members did."""
        follower = self._follower
        if self._stopped or follower is None or not self._is_formed():
            return await self._ctx.database.read(journal.list_unformed_members)
        changes = follower.position.changes
        deadline = time.monotonic() + CONFIRM_SECONDS
        while True:
            now = self._ctx.now()
            member_reports = follower.reports
            confirmed = {
                node: node == self._node
                or (node in member_reports and member_reports[node].position.changes >= changes)
                for node in sorted(follower.members())
            }
            absent = {node for node, report in member_reports.items() if report.age_seconds(now) > PRESENT_SECONDS}
            if all(done or node in absent for node, done in confirmed.items()) or time.monotonic() > deadline:
                return confirmed
            await asyncio.sleep(POLL_SECONDS / 10)

    def _prepare[R](self, decide: Callable[[Tx], Proposal[R]], tx: Tx) -> tuple[bytes, AnswerReader]:
        proposal = decide(tx)
        return batches.encode_command(tx, proposal.command), proposal.answer

    async def _submit_until_fresh(self, prepare: PrepareCommand | None, seconds: float) -> object:
        deadline = time.monotonic() + seconds
        for _ in range(2):
            with suppress(StaleDecision):
                return await self._submit(prepare, deadline - time.monotonic())
        # Only the first admin change in a batch can succeed, so further retries run one at a time.
        async with self._retrying:
            while time.monotonic() < deadline:
                with suppress(StaleDecision):
                    return await self._submit(prepare, deadline - time.monotonic())
        raise StaleDecision

    async def _submit(self, prepare: PrepareCommand | None, seconds: float) -> object:
        if isinstance(self._failure, OrderHalted):
            raise Unavailable(self._failure.message, self._failure.hint)
        caller = self._queue.add(prepare)
        self._wake.set()

        def expire() -> None:
            caller.give_up(self._diagnose()[1] or Unavailable("timed out waiting for the cluster", _SEE_STATUS, 500))

        timer = asyncio.get_running_loop().call_later(seconds, expire)
        try:
            return await caller.future
        finally:
            timer.cancel()

    async def _run(self, follower: OrderFollower, housekeeper: Housekeeper) -> None:
        while True:
            follower.is_current = False
            try:
                await follower.load_position()
                while True:
                    await self._step(follower, housekeeper)
            except Exception as error:  # noqa: BLE001  # report it to callers, status and log, then retry
                await asyncio.sleep(self._record_failure(error))

    async def _step(self, follower: OrderFollower, housekeeper: Housekeeper) -> None:
        """Make one round trip to etcd, and apply the batches that it returns."""
        before = follower.position
        batch = None
        if follower.is_current:
            self._wake.clear()
            batch = await self._queue.choose_batch(before, self._is_clock_confirmed)
            if batch is None and (
                await wait_for_event(self._wake, POLL_SECONDS)
                or await follower.log.read_revision() == follower.revision
            ):
                return
        page = await (follower.read() if batch is None else follower.append(batch))
        outcomes = await follower.advance(page, self._queue.readers)
        self._queue.complete_callers(follower.position, outcomes)
        if follower.is_current or follower.position != before:
            self._failure = None
        if batch is not None:
            housekeeper.failure = None
        if (follower.position.changes, follower.position.epoch) != (before.changes, before.epoch):
            housekeeper.report_now.set()

    def _record_failure(self, error: Exception) -> float:
        """Record why a step failed, and return the seconds to wait before the next step."""
        was_halted = isinstance(self._failure, OrderHalted)
        if isinstance(error, EtcdError):
            self._failure = self._failure if was_halted else error
            return RETRY_SECONDS
        failure = error if isinstance(error, Unavailable) else _to_halt_error(error)
        if str(failure) != str(self._failure) and (self._is_formed() or isinstance(failure, OrderHalted)):
            event = json.dumps({"event": "ordering_stopped", "problem": str(failure)})
            logger.warning(event, exc_info=None if isinstance(error, CortexError) else error)
        self._failure = failure
        if isinstance(failure, OrderHalted):
            self._queue.give_up_all(failure)
            if not was_halted:
                self._ctx.alerts.report_findings("ordering_halted", "votes", None, [failure.code])
        return HALTED_RETRY_SECONDS if failure.retry_after_ms is None else failure.retry_after_ms / 1000

    async def _share_api_keys(self, follower: OrderFollower) -> None:
        while True:
            if follower.is_current:
                with suppress(Unavailable):  # The cluster status reports an outage.
                    return await lifecycle.share_api_keys(self._ctx.database, self)
            await asyncio.sleep(RETRY_SECONDS)

    def _is_formed(self) -> bool:
        return self._follower is not None and self._follower.position.epoch is not None

    def _is_clock_confirmed(self) -> bool:
        follower = self._follower
        return follower is not None and reports.is_clock_confirmed(
            follower.reports, follower.members(), self._node, self._ctx.now()
        )

    def _diagnose(self) -> tuple[ConsensusState, CortexError | None]:
        follower = self._follower
        failure = self._failure
        if isinstance(failure, OrderHalted):
            return "halted", failure
        if failure is not None and not isinstance(failure, EtcdError):
            return "catching_up" if self._is_formed() else "waiting", failure
        if follower is None or self._housekeeper is None or not self._is_formed():
            reason = "" if failure is None else f" ({failure.message})"
            return "waiting", Unavailable(self.waiting_for + reason, _SEE_STATUS, 1_000)
        if (failure := failure or self._housekeeper.failure) is not None:
            return "unreachable", Unavailable(
                f"cannot reach a majority of the members ({failure.message})", _SEE_STATUS, 500
            )
        if (lag := follower.size - follower.position.applied) > LAG_BATCHES_USUAL:
            return "catching_up", Unavailable(f"this node is {lag} batches behind", "use another member", 1_000)
        if not self._is_clock_confirmed():
            problem = f"this node's clock ({self._ctx.now()}) is not within two minutes of a majority of the members"
            return "waiting", Unavailable(problem, "synchronize the clocks, or start the other members", 1_000)
        return "ordering", None


def _to_halt_error(error: Exception) -> OrderHalted:
    problem = f"this node cannot apply the cluster's changes ({type(error).__name__}: {error})"
    return OrderHalted("APPLY_FAILED", problem, "run `cortex doctor` on its database, or replace the member")
