"""Verification runs: execute the passes, compare with witnesses and receipts, record the run and raise alerts."""

import asyncio
import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, Struct, structs

from cortex.base import limits, metrics, times
from cortex.base.plurals import format_count
from cortex.base.progress import Progress
from cortex.db.connect import Tx, query_integer
from cortex.errors import CortexError
from cortex.ledger import chain
from cortex.ledger.findings import CloneReport, Finding, Findings, Verification, report_unexpected_errors
from cortex.ledger.verified_state import ReceiptsPosition
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.trust.ops.verification import facts_log, receipts, run_history, runner, votes_log, witnesses
from cortex.trust.ops.verification.facts_log import VerificationTask
from cortex.trust.ops.verification.receipts import ReceiptsOutcome
from cortex.trust.ops.verification.run_history import VerificationRun
from cortex.trust.ops.verification.runner import LedgerTask
from cortex.trust.ops.verification.votes_log import PassTimer, VotesExamined, VoteTask, VoteVerification
from cortex.trust.votes import log as logs
from cortex.trust.votes.receipts.comparison import OutsideEvidence, ReceiptsChecked
from cortex.trust.votes.receipts.receipt import AgentReceipt
from cortex.trust.votes.receipts.receipt_file import put_aside
from cortex.trust.witnesses import client
from cortex.trust.witnesses.client import WitnessNote, WitnessTarget

# The number of transactions logs that are compared with witnesses, newest first.
WITNESSED_LOGS_MAX = 100

# The optional passes over the vote ledger, with their names in a report.
_OPTIONAL_PASSES = {"signatures": "signatures", "policy": "weights", "text": "texts"}


class VotesReport(VoteVerification, frozen=True, kw_only=True):
    """The report of a verification of the vote ledger."""

    outside: Annotated[list[str], Meta(description="The witnesses and receipts, and how they compare with the log.")]
    unchecked: Annotated[list[str], Meta(description="The witnesses and receipts that could not be read.")]
    clone: CloneReport | None = None

    @property
    def exit_code(self) -> int:
        """0 if valid, 1 if tampered with, 3 if there was no log or a witness or receipt could not be read."""
        if not self.ok:
            return 1
        return 3 if self.origin is None or self.unchecked else 0


def build_task[Task: LedgerTask](ctx: Context, task_type: type[Task], **options: Any) -> Task:
    return task_type(
        database=str(ctx.database.path),
        home=str(ctx.settings.home),
        key=str(ctx.node_key.path),
        busy_timeout_ms=ctx.settings.busy_timeout_ms,
        **options,
    )


async def _run_task[Task: LedgerTask, Result: Struct](
    ctx: Context, task: Task, size: int, verify: Callable[[Tx, Task, Progress], Result], result_type: type[Result]
) -> Result:
    """Verify a log of `size` entries, in a worker process if it would otherwise delay other callers."""
    would_delay_others = bool(task.nice) or (not ctx.caller.alone and size > limits.VERIFY_INLINE_LEAVES)
    # An edge device does not have enough RAM for a second process.
    if not would_delay_others or ctx.settings.edge_mode == "on":
        return await ctx.database.read(lambda tx: verify(tx, task, ctx.progress))
    background_task = structs.replace(task, nice=limits.WATCH_NICENESS)
    # The module that defines the task is also the worker's main program.
    return await runner.run_in_worker(type(task).__module__, background_task, result_type, ctx.progress)


async def verify_transactions(ctx: Context, task: VerificationTask) -> Verification:
    started_at = ctx.now()
    size, notes = await _read_size_and_notes(ctx, task)
    task = structs.replace(task, notes=notes.held)
    report = await _run_task(ctx, task, size, facts_log.verify, Verification)
    unread = _sanitize_lines(notes.unread)
    report = structs.replace(report, outside=[*_sanitize_lines(notes.told), *unread], unchecked=unread)
    run = _build_run(ctx, chain.LOG, task, report, started_at, size=sum(log.size for log in report.logs))
    record_error = await _record_and_alert(ctx, run, report.logs[-1].origin if report.logs else None, report.unchecked)
    return structs.replace(report, not_remembered=_join_messages(report.not_remembered, record_error))


async def _read_size_and_notes(ctx: Context, task: VerificationTask) -> tuple[int, WitnessNotes]:
    """Return the number of entries to verify, and the witnesses' notes. The notes must be read before the logs.

    Read as little as possible here. Only the passes can report damaged data properly.
    """
    try:
        size, origins = await ctx.database.read(_read_size_and_origins)
    except CortexError:
        # The table was altered. The schema pass reports that quickly, so no worker is needed.
        return 0, WitnessNotes()
    compared = origins[:WITNESSED_LOGS_MAX]

    def read() -> WitnessNotes:
        return _read_witness_notes(ctx.settings, compared, "cortex ledger checkpoint")

    # A background task has its own loop in a daemon thread. A pool thread would delay the exit of the process.
    notes = read() if task.nice else await asyncio.to_thread(read)
    if len(origins) > len(compared) and (notes.held or notes.told):
        notes.unread.append(f"witnesses: only the newest {len(compared)} of {len(origins)} logs are compared")
    return size, notes


def _read_size_and_origins(tx: Tx) -> tuple[int, list[str]]:
    """Return the total size that the transactions logs claim, and their origins, newest first."""
    size = query_integer(tx, "SELECT CAST(total(size) AS INTEGER) FROM ledger_log")
    # Skip other nodes' logs: they have their own witnesses. An origin ends with a random 16-digit suffix.
    rows = tx.execute(
        "SELECT CAST(origin AS BLOB) FROM ledger_log WHERE (SELECT seen FROM member) IS NULL OR origin GLOB"
        " (SELECT substr(origin, 1, length(origin) - 16) || '*' FROM ledger_log WHERE active = 1) ORDER BY id DESC"
    )
    names = [row[0] for row in rows]
    return size, [name for name in map(_decode_origin, names) if name]


def _decode_origin(origin: object) -> str | None:
    """Decode an origin, or return None if it is not valid text. No witness can know such a log."""
    try:
        return bytes(origin).decode() if isinstance(origin, bytes) else None
    except UnicodeDecodeError:
        return None


def _sanitize_lines(lines: Iterable[str]) -> list[str]:
    return [runner.escape_surrogates(line) for line in lines]


async def verify_votes(
    ctx: Context, task: VoteTask, paths: list[Path] | None = None, *, set_aside: bool = False
) -> VotesReport:
    """Verify the vote ledger, and compare it with witnesses and with the receipts in `paths` (default: local ones).

    With `set_aside`, local receipts that do not match are moved away if everything else is valid. This accepts the
    database as it is.
    """
    started_at = ctx.now()
    size = await ctx.database.read(lambda tx: query_integer(tx, "SELECT coalesce(max(id), 0) FROM vote_ledger"))
    examined = await _run_task(ctx, task, size, votes_log.verify, VotesExamined)
    report = VotesReport(**structs.asdict(examined.report), outside=[], unchecked=[])
    to_save = examined.remember
    if report.origin is not None:
        saved_positions = to_save.receipts if to_save is not None and (task.incremental or report.reused) else []
        timer = PassTimer()
        report, outcome = await _compare_with_evidence(ctx, task, report, paths, saved_positions, set_aside=set_aside)
        timer.finish("outside")
        report = structs.replace(report, pass_ms=report.pass_ms | timer.ms)
        if to_save is not None and outcome.positions is not None:
            to_save = structs.replace(to_save, receipts=outcome.positions)
    save_error = None
    if report.ok and to_save is not None:
        save_error = await receipts.run_blocking(task, partial(votes_log.save_verified, task, to_save))
    run = _build_run(ctx, logs.LOG, task, report, started_at, size=report.size, votes=report.votes)
    record_error = await _record_and_alert(ctx, run, report.origin, report.unchecked)
    return structs.replace(report, not_remembered=_join_messages(report.not_remembered, save_error, record_error))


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


def _join_messages(*messages: str | None) -> str | None:
    return "; ".join(each for each in messages if each) or None


async def _record_and_alert(
    ctx: Context, run: VerificationRun, origin: str | None, unchecked: Iterable[str] = ()
) -> str | None:
    """Update the metrics, raise alerts and record the run. Return the reason if it could not be recorded."""
    unread = [Finding(code=run_history.UNCHECKED, origin=origin, entry=None, what=what) for what in unchecked]
    valid = run.ok and origin is not None and not unread
    result = "valid" if valid else "unchecked" if run.ok or not run.passes else "tampered"
    metrics.VERIFICATION_RUNS.labels(run.log, result).inc()
    metrics.LAST_VERIFICATION.labels(run.log).set(times.to_micros(run.finished_at) / 1e6)
    run = structs.replace(run, findings=[*run.findings, *unread])
    ctx.alerts.report_findings("verification", run.log, origin, (finding.code for finding in run.findings))
    if origin is None and run.ok:
        return None
    alarm_error = None
    if not run.ok and run_history.is_complete(run.log, run.passes):
        alarm_error = await asyncio.to_thread(run_history.remember_alarm, ctx.settings.home, ctx.database.path, run)
    try:
        await ctx.database.write(lambda tx: run_history.record_run(tx, run))
    except CortexError as error:
        # Report the findings anyway. A read-only or altered database must be verifiable too.
        return _join_messages(alarm_error, f"cannot record the run: {error.message}")
    return alarm_error


async def record_unfinished(ctx: Context, log: str, why: str, *, incremental: bool) -> None:
    """Record and report a verification that ended without a result. Tampering may be the cause."""
    at = ctx.now()
    what = runner.escape_surrogates(why)
    finding = Finding(code="UNFINISHED", origin=None, entry=None, what=what)
    run = VerificationRun(
        log=log, started_at=at, finished_at=at, incremental=incremental, size=0, votes=0, ok=False, passes=[],
        findings=[finding],
    )  # fmt: skip
    await _record_and_alert(ctx, run, None)


async def _compare_with_evidence(
    ctx: Context,
    task: VoteTask,
    report: VotesReport,
    paths: list[Path] | None,
    saved_positions: list[ReceiptsPosition],
    *,
    set_aside: bool,
) -> tuple[VotesReport, ReceiptsOutcome]:
    """Compare the log with witnesses and receipts. Return the updated report and the outcome for the receipts.

    The witnesses and receipts are read before the log.
    """
    origin = report.origin
    assert origin is not None, "only a log with an origin can be compared"
    command = "cortex vote-ledger checkpoint"
    notes = await receipts.run_blocking(task, lambda: _read_witness_notes(ctx.settings, [origin], command))
    witness_findings = Findings()
    lines = notes.told
    unread = notes.unread
    await ctx.database.read(lambda tx: _compare_witness_notes(tx, witness_findings, notes.held))
    outcome = await receipts.compare(ctx, task, report, paths, saved_positions, wanted=set_aside)
    lines += outcome.summary
    unread += outcome.unread
    findings = [*report.findings, *witness_findings.list]
    more = report.more_findings + witness_findings.more
    if set_aside and not findings:
        lines += await receipts.run_blocking(task, lambda: _set_receipts_aside(outcome.checked.unfit))
    else:
        has_mismatches = set_aside and bool(outcome.checked.unfit)
        findings = [*findings, *outcome.findings.list]
        more = more + outcome.findings.more
        lines += ["receipts: none were set aside, because the log has other findings"] if has_mismatches else []
    unread = _sanitize_lines(unread)
    report = structs.replace(
        report,
        ok=not findings,
        findings=findings,
        more_findings=more,
        outside=[*_sanitize_lines(lines), *unread],
        unchecked=unread,
    )
    return report, outcome


def _compare_witness_notes(tx: Tx, findings: Findings, notes: list[WitnessNote]) -> None:
    log = logs.read_state(tx)
    if log is not None:  # otherwise the log has just vanished, which the next run reports
        with report_unexpected_errors(findings, "the witnesses' checkpoints", origin=log.origin):
            OutsideEvidence(findings, set(), ReceiptsChecked()).compare_notes(tx, log, notes)


def _set_receipts_aside(unfit: dict[Path, dict[str, AgentReceipt]]) -> list[str]:
    """Move receipts to separate files, so that verification no longer expects them. They can still be resubmitted."""
    lines = []
    stamp = "".join(char for char in times.now() if char.isdigit())
    for path, suspects in sorted(unfit.items()):
        aside = path.with_name(f"{path.name}.before-{stamp}")
        count = put_aside(path, aside, suspects)
        if count:
            lines.append(
                f"receipts: moved {format_count(count, 'vote')} that this log lacks from {path.name} to {aside}; "
                "submit "
                f"them again with `cortex vote-ledger resubmit --receipts {shlex.quote(str(aside))}`"
            )
    return lines


@dataclass(slots=True)
class WitnessNotes:
    """The witnesses' notes (`held`), a report line for each witness (`told`), and read errors (`unread`)."""

    held: list[WitnessNote] = field(default_factory=list)
    told: list[str] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)


def _read_witness_notes(settings: Settings, origins: Sequence[str], command: str) -> WitnessNotes:
    """Read the configured witnesses' notes. For HTTP witnesses, suggest `command`, which contacts them."""
    result = WitnessNotes()
    for target in witnesses.list_witnesses(settings) if origins else ():
        if target.kind == "http":
            result.told.append(f"witness {target.place}: not contacted; run `{command}` to compare with it")
            continue
        try:
            notes = _read_notes(target, origins)
        except CortexError as error:
            result.unread.append(f"witness {target}: cannot be read ({error.message})")
            continue
        result.told.append(f"witness {target}: {_describe_coverage(len(notes), len(origins))}")
        result.held += notes
    return result


def _read_notes(target: WitnessTarget, origins: Sequence[str]) -> list[WitnessNote]:
    notes = ((origin, client.read_last_note(target, origin)) for origin in origins)
    witness = runner.escape_surrogates(str(target))
    return [WitnessNote(witness, origin, note) for origin, note in notes if note is not None]


def _describe_coverage(note_count: int, log_count: int) -> str:
    if not note_count:
        return f"has no checkpoint of {'this log' if log_count == 1 else f'these {log_count} logs'}"
    return (
        "compared"
        if note_count == log_count
        else f"compared with {note_count} of {log_count} logs; has no checkpoint of the others"
    )


# The text of a verification report, shared by the command line and MCP. `escape` makes text from the database or from a
# witness safe for the reader.


def format_entry_count(count: int) -> str:
    return format_count(count, "entry", "entries")


def describe_extent(size: int, checked_from: int) -> str:
    return format_entry_count(size) + (f", from entry {checked_from:,} on" if checked_from else "")


def describe_failure(report: Verification | VotesReport) -> str:
    return f"NOT valid: {format_count(len(report.findings) + report.more_findings, 'finding')}"


def describe_unchecked(report: Verification | VotesReport, totals: str, escape: Callable[[str], str]) -> str:
    missing = "; ".join(map(escape, report.unchecked))
    return f"could not check everything: no problems in what was read ({totals}), but {missing}"


def describe_votes_outcome(report: VotesReport, escape: Callable[[str], str]) -> str:
    if not report.ok:
        return describe_failure(report)
    if report.origin is None:
        return "nothing was checked: this database has no vote ledger yet"
    skipped = ", ".join(word for name, word in _OPTIONAL_PASSES.items() if name not in report.passes)
    rest = f"; not checked: {skipped}" if skipped else ""
    roots = f", {format_count(report.merkle_roots, 'Merkle root')}" if report.merkle_roots else ""
    totals = f"{format_count(report.votes, 'vote')}{roots}{rest}"
    if report.unchecked:
        return describe_unchecked(report, totals, escape)
    if report.checked_from:
        new_entries = format_entry_count(report.size - report.checked_from)
        return f"no problems in the new entries ({new_entries} of {report.size:,}{rest})"
    return f"chain valid ({totals})"


def list_outside_notes(report: Verification | VotesReport, escape: Callable[[str], str]) -> Iterator[str]:
    yield from map(escape, report.outside)
    if report.not_remembered is not None:
        yield f"result not saved: {escape(report.not_remembered)}"


def list_clone_checks(report: Verification | VotesReport, escape: Callable[[str], str]) -> Iterator[str]:
    if (clone := report.clone) is not None:
        yield from map(escape, clone.done)
        yield from (f"checked by this clone: {escape(line)}" for line in clone.checked)
        yield f"taken from the server {escape(clone.url)}: {clone.taken}"


def list_findings(report: Verification | VotesReport, escape: Callable[[str], str]) -> Iterator[str]:
    for finding in report.findings:
        where = "" if finding.entry is None else f" id={finding.entry}"
        yield f"FAIL {finding.code}{where} {escape(finding.what)}"
    if report.more_findings:
        yield f"and {format_count(report.more_findings, 'more finding')}"
