"""Verifications as they are run: here or in a worker, held against outside memory, written down, told where need be."""

import asyncio
import shlex
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Annotated, Any, TypeVar

from msgspec import Meta, Struct, structs

from cortex.base import limits, metrics, times
from cortex.base.plurals import counted
from cortex.base.progress import Progress
from cortex.db.connect import Tx, integer
from cortex.errors import CortexError
from cortex.ledger import chain
from cortex.ledger.findings import Finding, Findings, Verification, unforeseen
from cortex.ledger.verified_state import ReceiptsMark
from cortex.ledger.witnesses.compare import WitnessNote
from cortex.ops.context import Context
from cortex.ops.verification import facts_log, receipts, run_history, runner, votes_log, witness_notes
from cortex.ops.verification.facts_log import VerificationTask
from cortex.ops.verification.receipts import ReceiptsHeld
from cortex.ops.verification.run_history import VerificationRun
from cortex.ops.verification.runner import LedgerTask
from cortex.ops.verification.votes_log import PassTimer, VotesExamined, VoteTask, VoteVerification
from cortex.ops.verification.witness_notes import WitnessNotes
from cortex.votes import log as logs
from cortex.votes.receipts.comparison import OutsideEvidence, ReceiptsChecked
from cortex.votes.receipts.receipt import AgentReceipt
from cortex.votes.receipts.receipt_file import put_aside

# How many of the transactions logs of a file are held against witnesses, the newest first.
WITNESSED_LOGS_MAX = 100

Task = TypeVar("Task", bound=LedgerTask)
Result = TypeVar("Result", bound=Struct)


class VotesReport(VoteVerification, frozen=True, kw_only=True):
    """The report of a verification of the votes log."""

    outside: Annotated[list[str], Meta(description="What others keep of the log, and how it compares.")]
    unchecked: Annotated[list[str], Meta(description="What others keep of the log that could not be read.")]

    @property
    def exit_code(self) -> int:
        """0 valid, 1 tampered, 3 where there was no log to check, or something to compare with could not be read."""
        if not self.ok:
            return 1
        return 3 if self.origin is None or self.unchecked else 0


def build_task(ctx: Context, task_type: type[Task], **options: Any) -> Task:
    """Return a task for the context's database. `options` are the other fields of `task_type`."""
    return task_type(
        database=str(ctx.database.path),
        home=str(ctx.settings.home),
        key=str(ctx.node_key.path),
        busy_timeout_ms=ctx.settings.busy_timeout_ms,
        **options,
    )


async def _run_task(
    ctx: Context, task: Task, size: int, verify: Callable[[Tx, Task, Progress], Result], result_type: type[Result]
) -> Result:
    """Verify a log of `size` entries, in a worker process if it would otherwise delay other callers."""
    would_delay_others = bool(task.nice) or (not ctx.caller.alone and size > limits.VERIFY_INLINE_LEAVES)
    # An edge device has no memory for a second process.
    if not would_delay_others or ctx.settings.edge_mode == "on":
        return await ctx.database.read(lambda tx: verify(tx, task, ctx.progress))
    background_task = structs.replace(task, nice=limits.WATCH_NICENESS)
    # The module that defines a task runs it when it is started as a program.
    return await runner.in_worker(type(task).__module__, background_task, result_type, ctx.progress)


async def verify_transactions(ctx: Context, task: VerificationTask) -> Verification:
    """Verify the transactions logs, also against what witnesses hold of them."""
    started_at = ctx.now()
    size, notes = await _before(ctx, task)
    task = structs.replace(task, notes=notes.held)
    report = await _run_task(ctx, task, size, facts_log.verify, Verification)
    unread = _storable(notes.unread)
    report = structs.replace(report, outside=[*_storable(notes.told), *unread], unchecked=unread)
    run = _build_run(ctx, chain.LOG, task, report, started_at, size=sum(log.size for log in report.logs))
    unwritten = await _finish(ctx, run, report.logs[-1].origin if report.logs else None, report.unchecked)
    return structs.replace(report, not_remembered=_all(report.not_remembered, unwritten))


async def _before(ctx: Context, task: VerificationTask) -> tuple[int, WitnessNotes]:
    """How many entries there are to verify, and what witnesses hold of their logs, which is read before the logs are.

    No more is read here: what else stands there is for the passes to read, which tell what is wrong with it.
    """
    try:
        size, origins = await ctx.database.read(_logs)
    except CortexError:
        # The table is not as Cortex made it. To find that takes no time.
        return 0, WitnessNotes()
    named = origins[:WITNESSED_LOGS_MAX]

    def read() -> WitnessNotes:
        return witness_notes.read(ctx.settings, named, "cortex ledger checkpoint")

    # A task that stands back has a loop of its own, in a thread that nothing waits for at the end of the process.
    notes = read() if task.nice else await asyncio.to_thread(read)
    if len(origins) > len(named) and (notes.held or notes.told):
        notes.unread.append(f"witnesses: only the newest {len(named)} of {len(origins)} logs are compared")
    return size, notes


def _logs(tx: Tx) -> tuple[int, list[str]]:
    """How many entries the transactions logs say that they have, and their names, the newest first."""
    size = integer(tx, "SELECT CAST(total(size) AS INTEGER) FROM ledger_log")
    # Other nodes compare their logs with their own witnesses. An origin ends with 16 digits of incarnation.
    rows = tx.execute(
        "SELECT CAST(origin AS BLOB) FROM ledger_log WHERE (SELECT seen FROM member) IS NULL OR origin GLOB"
        " (SELECT substr(origin, 1, length(origin) - 16) || '*' FROM ledger_log WHERE active = 1) ORDER BY id DESC"
    )
    names = [row[0] for row in rows]
    return size, [name for name in map(_name, names) if name]


def _name(origin: object) -> str | None:
    """The name of a log; None for what is no text, of which no witness knows."""
    try:
        return bytes(origin).decode() if isinstance(origin, bytes) else None
    except UnicodeDecodeError:
        return None


def _storable(lines: Iterable[str]) -> list[str]:
    return [runner.storable(line) for line in lines]


async def verify_votes(
    ctx: Context, task: VoteTask, given: list[Path] | None = None, *, set_aside: bool = False
) -> VotesReport:
    """Verify the votes log, also against the receipts `given` (else those of the agents here) and witnesses.

    With `set_aside` own receipts that do not fit are put aside, if all else is valid: the file is taken as it is.
    """
    started_at = ctx.now()
    size = await ctx.database.read(lambda tx: integer(tx, "SELECT coalesce(max(id), 0) FROM vote_ledger"))
    examined = await _run_task(ctx, task, size, votes_log.verify, VotesExamined)
    report, remember = VotesReport(**structs.asdict(examined.report), outside=[], unchecked=[]), examined.remember
    if report.origin is not None:
        known = remember.receipts if remember is not None and (task.incremental or report.reused) else []
        timer = PassTimer()
        report, held = await _held_against(ctx, task, report, given, known, set_aside=set_aside)
        timer.finish("outside")
        report = structs.replace(report, pass_ms=report.pass_ms | timer.ms)
        if remember is not None and held.marks is not None:
            remember = structs.replace(remember, receipts=held.marks)
    unsaved = None
    if report.ok and remember is not None:
        unsaved = await receipts.in_thread(task, partial(votes_log.remember, task, remember))
    run = _build_run(ctx, logs.LOG, task, report, started_at, size=report.size, votes=report.votes)
    unwritten = await _finish(ctx, run, report.origin, report.unchecked)
    return structs.replace(report, not_remembered=_all(report.not_remembered, unsaved, unwritten))


def _build_run(
    ctx: Context,
    log: str,
    task: LedgerTask,
    report: Verification | VotesReport,
    started_at: str,
    *,
    size: int,
    votes: int = 0,
) -> VerificationRun:
    return VerificationRun(
        log=log,
        started_at=started_at,
        finished_at=ctx.now(),
        incremental=task.incremental,
        size=size,
        votes=votes,
        ok=report.ok,
        passes=report.passes,
        findings=report.findings,
    )


def _all(*told: str | None) -> str | None:
    return "; ".join(each for each in told if each) or None


async def _finish(ctx: Context, run: VerificationRun, origin: str | None, unchecked: Iterable[str] = ()) -> str | None:
    """Count a run, tell what it found and could not read, and write it down. Returns why that could not be."""
    unread = [Finding(code=run_history.UNCHECKED, origin=origin, entry=None, what=what) for what in unchecked]
    valid = run.ok and origin is not None and not unread
    result = "valid" if valid else "unchecked" if run.ok or not run.passes else "tampered"
    metrics.VERIFICATION_RUNS.labels(run.log, result).inc()
    metrics.LAST_VERIFICATION.labels(run.log).set(times.micros(run.finished_at) / 1e6)
    run = structs.replace(run, findings=[*run.findings, *unread])
    ctx.alerts.report_findings("verification", run.log, origin, (finding.code for finding in run.findings))
    if origin is None and run.ok:
        return None
    unmarked = None
    if not run.ok and run_history.is_whole(run.log, run.passes):
        unmarked = await asyncio.to_thread(run_history.remember_alarm, ctx.settings.home, ctx.database.path, run)
    try:
        await ctx.database.write(lambda tx: run_history.record_run(tx, run))
    except CortexError as error:
        # What was found is told all the same: a file that may only be read, or that is not as it was, is verified too.
        return _all(unmarked, f"the run is not written down: {error.message}")
    return unmarked


async def record_unfinished(ctx: Context, log: str, why: str, *, incremental: bool) -> None:
    """Write down and tell that a verification ended without a result: what is in a file may have brought that about."""
    at, what = ctx.now(), runner.storable(why)
    said = Finding(code="UNFINISHED", origin=None, entry=None, what=what)
    run = VerificationRun(
        log=log, started_at=at, finished_at=at, incremental=incremental, size=0, votes=0, ok=False, passes=[],
        findings=[said],
    )  # fmt: skip
    await _finish(ctx, run, None)


async def _held_against(
    ctx: Context,
    task: VoteTask,
    report: VotesReport,
    given: list[Path] | None,
    known: list[ReceiptsMark],
    *,
    set_aside: bool,
) -> tuple[VotesReport, ReceiptsHeld]:
    """The report with what others keep of the log, and what came of the receipts that go on from the `known` marks.

    All of that is read before the log is.
    """
    origin = report.origin
    assert origin is not None, "what has no origin is held against nothing"
    command = "cortex vote-ledger checkpoint"
    notes = await receipts.in_thread(task, lambda: witness_notes.read(ctx.settings, [origin], command))
    seen, told, unread = Findings(), notes.told, notes.unread
    await ctx.database.read(lambda tx: _compare(tx, seen, notes.held))
    held = await receipts.compare(ctx, task, report, given, known, wanted=set_aside)
    told += held.summary
    unread += held.unread
    found, more = [*report.findings, *seen.list], report.more_findings + seen.more
    if set_aside and not found:
        told += await receipts.in_thread(task, lambda: _put_aside(held.checked.unfit))
    else:
        unfit = set_aside and bool(held.checked.unfit)
        found, more = [*found, *held.findings.list], more + held.findings.more
        told += ["receipts: none was put aside, since the rest is not valid"] if unfit else []
    unread = _storable(unread)
    report = structs.replace(
        report, ok=not found, findings=found, more_findings=more, outside=[*_storable(told), *unread], unchecked=unread
    )
    return report, held


def _compare(tx: Tx, seen: Findings, notes: list[WitnessNote]) -> None:
    log = logs.state(tx)
    if log is not None:  # else it went just now, which the next run says
        with unforeseen(seen, "what witnesses hold", origin=log.origin):
            OutsideEvidence(seen, set(), ReceiptsChecked()).notes(tx, log, notes)


def _put_aside(unfit: dict[Path, dict[str, AgentReceipt]]) -> list[str]:
    """Take receipts out of their files, so that what they say is no longer expected. They can still be handed in."""
    told = []
    stamp = "".join(char for char in times.now() if char.isdigit())
    for path, doubtful in sorted(unfit.items()):
        aside = path.with_name(f"{path.name}.before-{stamp}")
        count = put_aside(path, aside, doubtful)
        if count:
            told.append(
                f"receipts: {counted(count, 'vote')} of {path.name} put aside as {aside}, which this log does not hold:"
                f" `cortex vote-ledger resubmit --receipts {shlex.quote(str(aside))}` still hands them in again"
            )
    return told
