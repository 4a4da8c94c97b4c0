"""Text output for flushes, commands and locks."""

from collections.abc import Iterator

from cortex.base.plurals import format_count
from cortex.base.quoting import flatten, format_label
from cortex.code.commands.model import CommandRun, CommandRuns, WorkspaceCommands
from cortex.code.flush.model import FlushConflict, FlushReport, ResolvedFlush
from cortex.code.locks.jobs import LockList, ReleasedLocks, TakenLock
from cortex.code.merge.resolution import format_auto_resolved
from cortex.code.trees.model import name_some, quote_path

_FILES_MAX = 200
_OUTPUT_LINES_MAX = 100
_OUTCOMES = {
    "passed": "passed",
    "failed": "failed",
    "timeout": "timed out",
    "too_much_output": "produced too much output",
}


def format_flush(report: FlushReport) -> Iterator[str]:
    target = quote_path(report.folder or f"the branch {report.branch}")
    verb = "Flushed" if report.flushed else "Would flush" if report.ok else "Cannot flush"
    yield (
        f"{verb} {format_label(report.tree)} to {target}: {format_count(len(report.files), 'file')}, plan {report.plan}"
    )
    if report.blocked:
        yield f"Blocked: {flatten(report.blocked)}"
    remarks = {
        "Untracked secrets files are left out": report.secrets,
        "The commits of submodules are left out": report.submodules,
        "Removals from git's index are left out": report.untracked,
        "Includes uncommitted work that the tree began with": report.uncommitted,
        "Uncommitted files that the tree did not change are left out": report.left_out,
    }
    yield from (f"{remark}: {name_some(paths)}" for remark, paths in remarks.items() if paths)
    if report.snapshot:
        yield f"To get the replaced files back: cortex vfs restore --source {report.snapshot} --folder NEW_FOLDER"
    if report.commit and report.files:
        yield f"Commit {report.commit} with work by {', '.join(map(format_label, report.authors))}"
    yield from _format_conflicts(report.conflicts)
    for file in report.files[:_FILES_MAX]:
        yield f"  {file.change:<8}  {quote_path(file.path)}"
    if len(report.files) > _FILES_MAX:
        yield f"  and {len(report.files) - _FILES_MAX:,} more"
    yield from format_auto_resolved(report.auto_resolved)
    for check in report.checks:
        yield from [_summarize_run(check), *map(flatten, check.notes)] if check.ok else format_run(check)


def format_resolved(result: ResolvedFlush) -> Iterator[str]:
    yield f"Resolved {name_some(result.resolved)}; {format_count(len(result.conflicts), 'conflict')} left."
    yield from format_auto_resolved(result.auto_resolved)
    yield from _format_conflicts(result.conflicts)


def format_commands(listed: WorkspaceCommands) -> Iterator[str]:
    for command in listed.commands:
        remote = ", also for remote writers" if command.allow_remote else ""
        yield f"{command.name} (at most {command.timeout_seconds:,} s{remote}): {flatten(command.command)}"
    if not listed.commands:
        yield "No commands. Set one with `cortex command set NAME COMMAND`."


def format_run(run: CommandRun) -> Iterator[str]:
    yield _summarize_run(run)
    yield from map(flatten, run.notes)
    if run.left_out:
        yield f"Too large to be copied: {name_some(run.left_out)}"
    lines = run.output.splitlines()
    if len(lines) > _OUTPUT_LINES_MAX:
        yield f"The last {_OUTPUT_LINES_MAX} of {len(lines):,} lines; the JSON result has all:"
    for line in lines[-_OUTPUT_LINES_MAX:]:
        yield "  | " + "".join(filter(str.isprintable, line.expandtabs()))


def format_runs(listed: CommandRuns) -> Iterator[str]:
    if not listed.runs:
        yield "No results."
    yield from format_run(listed.runs[0]) if len(listed.runs) == 1 else map(_summarize_run, listed.runs)


def format_taken(lock: TakenLock) -> Iterator[str]:
    verb = "Renewed" if lock.renewed else "Took"
    yield f"{verb} the {lock.mode} lock on {quote_path(lock.target)} for {lock.seconds_left:,} s: token {lock.token}"


def format_locks(listed: LockList) -> Iterator[str]:
    for lock in listed.locks:
        yield f"{lock.token}  {lock.describe()}, {lock.seconds_left:,} s left"
    if not listed.locks:
        yield "No locks."


def format_released(result: ReleasedLocks) -> Iterator[str]:
    yield f"Released {name_some([lock.target for lock in result.released]) or 'no lock'}"


def _format_conflicts(conflicts: list[FlushConflict]) -> Iterator[str]:
    return (f"  conflict  {quote_path(conflict.path)}: {flatten(conflict.reason)}" for conflict in conflicts)


def _summarize_run(run: CommandRun) -> str:
    outcome = _OUTCOMES[run.outcome] + (f" with exit code {run.exit_code}" if run.exit_code else "")
    place = f"{format_label(run.tree)} at revision {run.revision[:8]}"
    return f"Run {run.id}: {run.name} {outcome} after {run.seconds:.1f} s in {place} ({run.started_at[:19]}Z)"
