"""Compares the vote ledger with receipt files. It reads them in chunks and can resume from the last run."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.errors import CortexError, NotFound, TooLarge
from cortex.ledger.findings import Findings, report_unexpected_errors
from cortex.ledger.verified_state import ReceiptsPosition
from cortex.ops.context import Context
from cortex.trust.ops.verification.votes_log import VoteTask, VoteVerification
from cortex.trust.votes import log as logs
from cortex.trust.votes.receipts import comparison
from cortex.trust.votes.receipts.comparison import OutsideEvidence, ReceiptPlace, ReceiptsChecked, SuspectReceipts
from cortex.trust.votes.receipts.receipt import AgentReceipt
from cortex.trust.votes.receipts.receipt_file import PlacedReceipt, ReceiptsReading


@dataclass(slots=True)
class ReceiptsOutcome:
    """The result of comparing receipts. `unread` describes the files that could not be read.

    `positions` records how far each local receipt file was compared. It is None if the caller named the files.
    """

    checked: ReceiptsChecked
    findings: Findings = field(default_factory=Findings)
    own: set[Path] = field(default_factory=set)
    files: int = 0
    resumed: int = 0
    unread: list[str] = field(default_factory=list)
    positions: list[ReceiptsPosition] | None = None

    @property
    def summary(self) -> list[str]:
        checked = self.checked
        if not self.files:
            return ["receipts: none"]
        before = "; earlier ones were compared by a previous run" if self.resumed else ""
        lines = [f"receipts: {checked.compared:,} compared{before}"]
        if checked.others:
            lines.append(f"receipts: {checked.others:,} belong to other logs")
        if checked.ahead:
            missing = "are for future entries, or are not signed by any key of the log"
            lines.append(f"receipts: {checked.ahead:,} {missing}")
        return lines


class _UnreadError(Exception):
    """A local receipt file cannot be read. This is reported, and verification continues."""


async def run_blocking[T](task: VoteTask, run: Callable[[], T]) -> T:
    """Run a slow function without blocking a shared event loop.

    A background task (`nice`) calls the function directly, because it has its own loop in a daemon thread. A pool
    thread would delay the exit of the process.
    """
    return run() if task.nice else await asyncio.to_thread(run)


async def compare(
    ctx: Context,
    task: VoteTask,
    report: VoteVerification,
    paths: list[Path] | None,
    saved_positions: Iterable[ReceiptsPosition],
    *,
    wanted: bool,
) -> ReceiptsOutcome:
    """Compare the log with the receipt files in `paths`. By default, use the local files and resume from saved offsets.

    An unreadable local file is only reported, but an unreadable file in `paths` is an error. With `wanted`, the result
    includes the receipts that do not match the log.
    """
    outcome = ReceiptsOutcome(ReceiptsChecked(wanted=wanted))
    origin = report.origin
    assert origin is not None, "only a log with an origin can be compared"
    verified = _VerifiedExtent(origin, report.size)
    try:
        outcome.own = set(await run_blocking(task, lambda: comparison.list_local_files(ctx.settings.home, origin)))
    except CortexError as error:
        outcome.unread.append(f"receipts: {error.message}")
    if paths is not None:
        for path in paths:
            await _ReceiptFile(ctx, task, path, outcome, verified, is_explicit=True).compare(None)
        return outcome
    positions = {position.name: position for position in saved_positions}
    outcome.positions = []
    for path in sorted(outcome.own):
        try:
            position = await _ReceiptFile(ctx, task, path, outcome, verified, is_explicit=False).compare(
                positions.get(path.name)
            )
        except _UnreadError as error:
            outcome.unread.append(f"receipts {path.name}: cannot be read ({error})")
            continue
        outcome.positions += [] if position is None else [position]
    return outcome


@dataclass(frozen=True, slots=True)
class _VerifiedExtent:
    """The verified part of the log. Entries that were appended later are not covered by any saved root."""

    origin: str
    size: int

    def covers(self, receipt: AgentReceipt) -> bool:
        return receipt.idx < self.size or receipt.ballot.get("log") != self.origin


class _ReceiptFile:
    """The comparison of one receipt file with the log."""

    def __init__(
        self,
        ctx: Context,
        task: VoteTask,
        path: Path,
        outcome: ReceiptsOutcome,
        verified: _VerifiedExtent,
        *,
        is_explicit: bool,
    ) -> None:
        self._ctx = ctx
        self._task = task
        self._path = path
        self._outcome = outcome
        self._is_explicit = is_explicit
        self._verified = verified
        self._evidence = OutsideEvidence(outcome.findings, outcome.own, outcome.checked)
        # Offsets from which receipts must be compared again in the next run.
        self._recheck_offsets: list[int] = []

    async def compare(self, position: ReceiptsPosition | None) -> ReceiptsPosition | None:
        reading = ReceiptsReading(self._path, position, lenient=not self._is_explicit)
        try:
            if not await self._read(reading.open):
                self._raise_if_explicit()
                return None
            self._outcome.files += 1
            self._outcome.resumed += reading.start > 0
            offsets = await self._find_suspect_offsets(reading)
            if await self._recheck(reading, offsets):
                # The log has not reached this receipt's entry yet. Check it again once the log has grown.
                self._recheck_offsets.append(offsets[0])
            if reading.odd:
                raise _UnreadError(reading.odd[0].message)
            return await self._read(lambda: reading.make_position(min(self._recheck_offsets, default=None)))
        finally:
            reading.close()

    async def _read[T](self, run: Callable[[], T]) -> T:
        try:
            return await run_blocking(self._task, run)
        except CortexError as error:
            if self._is_explicit:
                raise
            raise _UnreadError(error.message) from None

    def _raise_if_explicit(self) -> None:
        """Raise NotFound if the caller named this missing file. A local file that has just vanished is ignored."""
        if self._is_explicit:
            raise NotFound(f"{self._path} does not exist", "pass the file in which the agent stores its receipts")

    async def _find_suspect_offsets(self, reading: ReceiptsReading) -> list[int]:
        offsets_by_ballot: dict[str, list[int]] = {}
        count = 0
        while part := await self._read(reading.read_chunk):
            doubts = await self._ctx.database.read(partial(self._flag_suspects, part))
            for placed, doubted in zip(part, doubts, strict=True):
                receipt = placed.receipt
                if not self._recheck_offsets and not self._verified.covers(receipt):
                    self._recheck_offsets.append(placed.place)
                if doubted:
                    offsets_by_ballot.setdefault(receipt.key, []).append(placed.place)
                    count += 1
                elif offsets_by_ballot and receipt.is_of_its_leaf:
                    # The ballot was resubmitted, so its entry is at a different index than its earlier receipts say.
                    count -= len(offsets_by_ballot.pop(receipt.key, ()))
            await self._read(partial(self._check_count, count))
            self._ctx.progress(part[-1].place, reading.end, "bytes of receipts")
        return sorted(place for places in offsets_by_ballot.values() for place in places)

    def _check_count(self, count: int) -> None:
        if count > limits.RECEIPTS_MAX:
            message = f"{self._path} has more than {limits.RECEIPTS_MAX} receipts that do not match the log"
            raise TooLarge(f"{message} (RECEIPTS_MAX)", "move the file elsewhere, and keep it as evidence")

    def _flag_suspects(self, part: list[PlacedReceipt], tx: Tx) -> list[bool]:
        log = logs.read_state(tx)
        if log is not None:  # otherwise the log has just vanished, which the next run reports
            with report_unexpected_errors(self._outcome.findings, "the receipts", origin=log.origin):
                return self._evidence.flag_suspects(tx, log, (placed.receipt for placed in part))
        return [False] * len(part)

    async def _recheck(self, reading: ReceiptsReading, offsets: list[int]) -> int:
        """Compare all receipts of the suspect ballots. Return how many refer to entries beyond the end of the log."""
        before = self._outcome.checked.ahead
        suspects = SuspectReceipts(self._path)
        reading.reread_at(offsets)
        while part := await self._read(reading.read_chunk):
            await self._ctx.database.read(partial(self._collect_claims, part, suspects))
        claimed = list(suspects.claims)
        for start in range(0, len(claimed), limits.RECEIPTS_PART):
            chunk = claimed[start : start + limits.RECEIPTS_PART]
            await self._ctx.database.read(partial(self._compare, suspects, chunk))
        return self._outcome.checked.ahead - before

    def _collect_claims(self, part: list[PlacedReceipt], doubtful: SuspectReceipts, tx: Tx) -> None:
        log = logs.read_state(tx)
        if log is not None:
            self._evidence.collect_claims(tx, log, (placed.receipt for placed in part), doubtful)

    def _compare(self, doubtful: SuspectReceipts, places: list[ReceiptPlace], tx: Tx) -> None:
        log = logs.read_state(tx)
        if log is not None:
            self._evidence.compare_claims(tx, log, doubtful, places)
