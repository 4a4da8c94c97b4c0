"""Background verification in a long-running process. It also sends checkpoints to witnesses.

Several processes may have the same database open. The first one verifies, and the others see its recorded run.
"""

import asyncio
import json
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cortex.base import limits, times
from cortex.base.system import file_lock, private_files
from cortex.db.connect import Tx
from cortex.errors import CortexError, Unavailable
from cortex.ledger import chain, verified_state
from cortex.ledger.findings import UNFORESEEN, Verification
from cortex.ledger.verified_state import VerifiedLog
from cortex.ops.context import Context
from cortex.trust.ops.verification import run, run_history, witnesses
from cortex.trust.ops.verification.facts_log import VerificationTask
from cortex.trust.ops.verification.votes_log import VoteTask
from cortex.trust.ops.verification.witnesses import LogName, StoredCheckpoint
from cortex.trust.votes import log as logs
from cortex.trust.witnesses.client import WitnessTarget

# The interval between checks for due work, and the time to wait for the scheduler thread at shutdown.
WATCH_LOOK_SECONDS = 60
WATCH_STOP_SECONDS = 1
WATCH_PAUSE_SECONDS_MAX = 3_600


logger = logging.getLogger("cortex.ledger")

_LOGS: tuple[LogName, ...] = ("transactions", "votes")

# The errors that a tampered database, or an unavailable process or folder, can cause.
_EXPECTED_ERRORS = (*UNFORESEEN, OSError)


@dataclass(frozen=True, slots=True)
class DueVerification:
    log: LogName
    incremental: bool


@dataclass(slots=True)
class _Backoff:
    """Exponential backoff for each log or witness that failed."""

    most_seconds: float
    _until: dict[object, tuple[float, float]] = field(default_factory=dict)

    def is_ready(self, what: object) -> bool:
        return time.monotonic() >= self._until.get(what, (0.0, 0.0))[0]

    def record_failure(self, what: object) -> None:
        pause = min(self.most_seconds, 2 * self._until.get(what, (0.0, WATCH_LOOK_SECONDS / 2))[1])
        self._until[what] = (time.monotonic() + pause, pause)

    def record_success(self, what: object) -> None:
        self._until.pop(what, None)


class VerificationScheduler:
    """The scheduler that `open_app` starts in a long-running process. Its thread never blocks the process's exit."""

    def __init__(self, context: Context, look_seconds: float = WATCH_LOOK_SECONDS) -> None:
        self._context = context
        self._look_seconds = look_seconds
        self._ending = threading.Event()
        self._backoff = _Backoff(WATCH_PAUSE_SECONDS_MAX)
        self._runner_loop: asyncio.AbstractEventLoop | None = None
        self._running: asyncio.Task[None] | None = None
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Start the periodic checks if the settings enable any. The first check runs after one interval."""
        settings = self._context.settings
        if settings.verify_every_seconds or settings.verify_full_seconds or settings.witnesses:
            self._thread = threading.Thread(target=self._run_loop, name="cortex-watch", daemon=True)
            self._thread.start()

    def close(self) -> None:
        """Cancel the current work, and wait for it for at most WATCH_STOP_SECONDS."""
        self._ending.set()
        loop = self._runner_loop
        if loop is not None:
            with suppress(RuntimeError):  # the loop is already closed
                loop.call_soon_threadsafe(self._cancel)
        if self._thread is not None:
            self._thread.join(WATCH_STOP_SECONDS)

    def _cancel(self) -> None:
        if self._running is not None:
            self._running.cancel()

    def _run_loop(self) -> None:
        with asyncio.Runner() as runner:
            self._runner_loop = runner.get_loop()
            while not self._ending.wait(self._look_seconds):
                try:
                    self.run_due(runner)
                except Exception as error:  # noqa: BLE001  # logged; the next check tries again
                    self._log_error(error)

    def run_due(self, runner: asyncio.Runner) -> None:
        if not self._context.database.writable:
            return
        try:
            with suppress(asyncio.CancelledError):
                runner.run(self._verify_due())
        finally:
            # Submit to the witnesses even if verification failed, so that they see the current logs.
            for target in witnesses.list_witnesses(self._context.settings):
                if not self._ending.is_set() and self._backoff.is_ready(target):
                    self._update_witness(runner, target)

    async def _verify_due(self) -> None:
        self._running = asyncio.current_task()
        try:
            for due in await self._list_due():
                if self._backoff.is_ready(due.log):
                    await self._verify(due)
        finally:
            self._running = None

    async def _list_due(self) -> list[DueVerification]:
        ctx = self._context
        try:
            verified: verified_state.VerifiedState | None = verified_state.load(ctx.settings.home, ctx.database.path)
        except CortexError:
            verified = None  # the verification will report the damaged file
        try:
            return await ctx.database.read(lambda tx: find_due(tx, ctx, verified))
        except _EXPECTED_ERRORS as error:
            if _is_transient(error):
                raise
            return [due for log in _LOGS for due in _schedule_immediately(ctx, log)]

    async def _verify(self, due: DueVerification) -> None:
        lock_path = verified_state.get_state_path(self._context.settings.home, self._context.database.path).with_suffix(
            ".watch"
        )
        try:
            retry_reason = None
            with claim(lock_path) as is_claimed:
                # Another process may have just finished this verification.
                if is_claimed and due in await self._list_due():
                    retry_reason = await self._run(due)
            # A run whose result was not saved, or that could not read some evidence, remains due.
            (self._backoff.record_success if retry_reason is None else self._backoff.record_failure)(due.log)
        except _EXPECTED_ERRORS as error:
            self._backoff.record_failure(due.log)
            self._log_error(error)
            if not _is_transient(error) and not self._ending.is_set():
                await run.record_unfinished(self._context, due.log, _describe_error(error), incremental=due.incremental)

    async def _run(self, due: DueVerification) -> str | None:
        """Run a verification. Return the reason to retry it, or None if everything was compared and saved."""
        ctx = self._context
        nice = limits.WATCH_NICENESS
        report: Verification | run.VotesReport
        if due.log == "votes":
            report = await run.verify_votes(ctx, run.build_task(ctx, VoteTask, incremental=due.incremental, nice=nice))
        else:
            task = run.build_task(ctx, VerificationTask, incremental=due.incremental, nice=nice)
            report = await run.verify_transactions(ctx, task)
        return report.not_remembered or "; ".join(report.unchecked) or None

    def _update_witness(self, runner: asyncio.Runner, target: WitnessTarget) -> None:
        database = self._context.database

        def read[T](run: Callable[[Tx], T], /) -> T:
            return runner.run(database.read(run))

        def write[T](run: Callable[[Tx], T], /) -> T:
            return runner.run(database.write(run))

        try:
            missing = [each for each in read(witnesses.list_last_checkpoints) if witnesses.is_missing_at(target, each)]
            outcomes = [self._submit(target, each, read, write) for each in missing]
            succeeded = all(outcomes)
        except _EXPECTED_ERRORS as error:
            succeeded = False
            self._log_error(error)
        (self._backoff.record_success if succeeded else self._backoff.record_failure)(target)

    def _log_error(self, error: Exception) -> None:
        if not self._ending.is_set():
            logger.warning(json.dumps({"event": "watch", "why": _describe_error(error)}))

    def _submit(self, target: WitnessTarget, stored: StoredCheckpoint, read: Any, write: Any) -> bool:
        outcome = witnesses.submit_checkpoint(target, stored, read, write)
        if outcome.code is not None:
            self._context.alerts.report_findings("witness", stored.log, stored.note.partition("\n")[0], [outcome.code])
        elif outcome.outcome == "failed":
            logger.warning(json.dumps({"event": "witness", "log": stored.log, "why": outcome.told}))
        return outcome.outcome in {"cosigned", "kept"}


def _describe_error(error: Exception) -> str:
    return error.message if isinstance(error, CortexError) else f"{type(error).__name__}: {error}"


def _is_transient(error: Exception) -> bool:
    """Check whether an error is transient, such as a locked database, and so does not indicate damage."""
    return isinstance(error, Unavailable) and error.retry_after_ms is not None


def find_due(tx: Tx, ctx: Context, verified: verified_state.VerifiedState | None) -> list[DueVerification]:
    """Return the verifications that are due, based on the recorded runs and the verified state.

    `verified` is None if the verified state cannot be read.
    """
    return [due for log in _LOGS for due in _find_due_for_log(tx, ctx, verified, log)]


def _find_due_for_log(
    tx: Tx, ctx: Context, verified: verified_state.VerifiedState | None, log: LogName
) -> list[DueVerification]:
    if verified is None:
        return _schedule_immediately(ctx, log)
    try:
        return _schedule_by_interval(tx, ctx, verified, log)
    except UNFORESEEN:
        # Data that fails here was not written by Cortex. Run a verification, which reports what is wrong.
        return _schedule_immediately(ctx, log)


def _schedule_immediately(ctx: Context, log: LogName) -> list[DueVerification]:
    """Schedule a full verification now, unless scheduling is off or an alarm was raised within the last interval."""
    intervals = [each for each in (ctx.settings.verify_every_seconds, ctx.settings.verify_full_seconds) if each]
    alarmed = _load_alarms(ctx, log).whole_at
    return (
        [DueVerification(log, incremental=False)]
        if intervals and _has_elapsed(alarmed, times.now(), min(intervals))
        else []
    )


def _schedule_by_interval(
    tx: Tx, ctx: Context, verified: verified_state.VerifiedState, log: LogName
) -> list[DueVerification]:
    settings = ctx.settings
    verified_logs: list[VerifiedLog] = (
        [*verified.logs] if log == "transactions" else [verified.votes] if verified.votes is not None else []
    )
    # The verified state still lists a log that was completely removed from the database.
    if not verified_logs and not (chain.list_logs(tx) if log == "transactions" else logs.read_state(tx)):
        return []
    alarms = _load_alarms(ctx, log)
    every = settings.verify_every_seconds
    full = settings.verify_full_seconds
    full_times = _RunTimes(good=min((each.whole_at for each in verified_logs), default=""), alarmed=alarms.whole_at)
    any_times = _RunTimes(good=min((each.verified_at for each in verified_logs), default=""), alarmed=alarms.some_at)
    # The next incremental run retries unreadable evidence. If incremental runs are off, a full run does.
    if _is_due(tx, ctx, log, full, full_times, full=True, unread=bool(every)):
        return [DueVerification(log, incremental=False)]
    if _is_due(tx, ctx, log, every, any_times, full=False, unread=False):
        return [DueVerification(log, incremental=True)]
    return []


def _load_alarms(ctx: Context, log: LogName) -> run_history.AlarmsGiven:
    return run_history.load_alarm_times(ctx.settings.home, ctx.database.path, log)


@dataclass(frozen=True, slots=True)
class _RunTimes:
    """The times of the last valid run and of the last alarm, as saved outside the database."""

    good: str
    alarmed: str


def _is_due(tx: Tx, ctx: Context, log: LogName, seconds: int, runs: _RunTimes, *, full: bool, unread: bool) -> bool:
    """Check whether the last run is at least `seconds` old. With `full`, consider only full runs.

    Runs that skipped passes do not count. Runs that could not read some evidence count only if `unread` is true.
    """
    # The saved times use this machine's clock. Do not repeat a recent alarm, whatever the database says.
    if not seconds or not _has_elapsed(runs.alarmed, times.now(), seconds):
        return False
    last = next(
        (run for run in run_history.iter_complete_runs(tx, log, full=full) if unread or not run.unchecked), None
    )
    if last is None or not last.ok or _has_elapsed(last.at, ctx.now(), seconds):
        return True
    # A run in the database can be forged. Every real valid run also saved its time outside the database.
    return _has_elapsed(runs.good, times.now(), seconds)


def _has_elapsed(at: str, now: str, seconds: int) -> bool:
    """Check whether `at` is at least `seconds` ago. Also true if it is invalid or in the future (clock set back)."""
    return not times.is_stored(at) or not 0 <= times.to_micros(now) - times.to_micros(at) < seconds * 1_000_000


@contextmanager
def claim(path: Path) -> Iterator[bool]:
    """Try to lock `path` without waiting, and yield whether that worked. It unlocks when the block or process ends."""
    try:
        private_files.make_folder(path.parent)
        handle = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError, CortexError:
        # If locking is impossible, verifying twice is better than not verifying.
        yield True
        return
    try:
        with file_lock.try_lock(handle) as is_claimed:
            yield is_claimed
    finally:
        os.close(handle)
