"""The operations behind `cortex flush`, `cortex command` and `cortex lock`."""

import os
from collections.abc import Iterator

from msgspec.structs import replace

from cortex.base.plurals import format_count
from cortex.base.quoting import flatten, format_label
from cortex.code.commands.model import CommandRun, CommandRuns, WorkspaceCommands
from cortex.code.flush import jobs
from cortex.code.flush.model import FlushConflict, FlushReport, ResolvedFlush
from cortex.code.locks.jobs import ListLocks, LockList, ReleasedLocks, ReleaseLock, TakeLock, TakenLock
from cortex.code.merge.resolution import format_auto_resolved
from cortex.code.ops.running import declare, run_job
from cortex.code.trees.model import name_some, quote_path
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Output, Tool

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
        yield from [_summarize_run(check), *map(flatten, check.notes)] if check.ok else _format_run(check)


def _format_resolved(result: ResolvedFlush) -> Iterator[str]:
    yield f"Resolved {name_some(result.resolved)}; {format_count(len(result.conflicts), 'conflict')} left."
    yield from format_auto_resolved(result.auto_resolved)
    yield from _format_conflicts(result.conflicts)


def _format_commands(listed: WorkspaceCommands) -> Iterator[str]:
    for command in listed.commands:
        remote = ", also for remote writers" if command.allow_remote else ""
        yield f"{command.name} (at most {command.timeout_seconds:,} s{remote}): {flatten(command.command)}"
    if not listed.commands:
        yield "No commands. Set one with `cortex command set NAME COMMAND`."


def _format_run(run: CommandRun) -> Iterator[str]:
    yield _summarize_run(run)
    yield from map(flatten, run.notes)
    if run.left_out:
        yield f"Too large to be copied: {name_some(run.left_out)}"
    lines = run.output.splitlines()
    if len(lines) > _OUTPUT_LINES_MAX:
        yield f"The last {_OUTPUT_LINES_MAX} of {len(lines):,} lines; the JSON result has all:"
    for line in lines[-_OUTPUT_LINES_MAX:]:
        yield "  | " + "".join(filter(str.isprintable, line.expandtabs()))


def _format_runs(listed: CommandRuns) -> Iterator[str]:
    if not listed.runs:
        yield "No results."
    yield from _format_run(listed.runs[0]) if len(listed.runs) == 1 else map(_summarize_run, listed.runs)


def _format_taken(lock: TakenLock) -> Iterator[str]:
    verb = "Renewed" if lock.renewed else "Took"
    yield f"{verb} the {lock.mode} lock on {quote_path(lock.target)} for {lock.seconds_left:,} s: token {lock.token}"


def _format_locks(listed: LockList) -> Iterator[str]:
    for lock in listed.locks:
        yield f"{lock.token}  {lock.describe()}, {lock.seconds_left:,} s left"
    if not listed.locks:
        yield "No locks."


def _format_released(result: ReleasedLocks) -> Iterator[str]:
    yield f"Released {name_some([lock.target for lock in result.released]) or 'no lock'}"


def _format_conflicts(conflicts: list[FlushConflict]) -> Iterator[str]:
    return (f"  conflict  {quote_path(conflict.path)}: {flatten(conflict.reason)}" for conflict in conflicts)


def _summarize_run(run: CommandRun) -> str:
    outcome = _OUTCOMES[run.outcome] + (f" with exit code {run.exit_code}" if run.exit_code else "")
    place = f"{format_label(run.tree)} at revision {run.revision[:8]}"
    return f"Run {run.id}: {run.name} {outcome} after {run.seconds:.1f} s in {place} ({run.started_at[:19]}Z)"


async def _set_command(ctx: Context, request: jobs.SetCommand) -> WorkspaceCommands:
    # Read PATH here, because the worker inherited its PATH from whichever program started it.
    return await run_job(ctx, replace(request, search_path=request.search_path or os.environ.get("PATH") or None))


_set_command.__doc__ = jobs.SetCommand.__doc__

OPERATIONS = (
    declare(
        "flush.preview",
        jobs.PreviewFlush,
        cli=(Cli("flush preview [TREE]", also=("tree",)),),
        http="GET /v1/flush/preview",
        mcp=Tool("all", "Preview a flush"),
        output=Output(format_flush),
    ),
    declare(
        "flush.run",
        jobs.RunFlush,
        cli=(Cli("flush run [TREE]", rename={"checks": "check"}, also=("tree",)),),
        http="POST /v1/flush",
        mcp=Tool("all", "Flush a tree", destructive=True, idempotent=True),
        output=Output(format_flush),
        example={"tree": "draft", "branch": "retry-payments", "message": "Retry failed payments"},
    ),
    declare(
        "flush.resolve",
        jobs.ResolveFlush,
        cli=(Cli("flush resolve [TREE] [PATH]", also=("tree", "path")),),
        http="POST /v1/flush/resolve",
        mcp=Tool("all", "Resolve conflicts of a flush"),
        output=Output(_format_resolved),
        example={"tree": "draft", "path": "src/pay.py", "use": "merge"},
    ),
    # This is not an MCP tool. It would let a model run shell commands even if its client forbids that.
    replace(
        declare(
            "command.set",
            jobs.SetCommand,
            cli=(Cli("command set NAME COMMAND", rename={"timeout_seconds": "timeout"}),),
            http="POST /v1/commands",
            output=Output(_format_commands),
            example={"name": "test", "command": "pytest -q"},
            scope="admin",
            allows_tokens=False,
        ),
        run=_set_command,
    ),
    declare(
        "command.unset",
        jobs.UnsetCommand,
        cli="command unset NAME",
        http="DELETE /v1/commands/{name}",
        output=Output(_format_commands),
        scope="admin",
    ),
    declare(
        "command.list",
        jobs.ListCommands,
        cli="command list",
        http="GET /v1/commands",
        mcp=Tool("all", "List the commands of a workspace"),
        output=Output(_format_commands),
    ),
    declare(
        "command.run",
        jobs.RunCommand,
        cli="command run NAME",
        http="POST /v1/command-runs",
        mcp=Tool("all", "Run a command of the workspace", destructive=True),
        output=Output(_format_run),
        example={"name": "test", "tree": "draft"},
    ),
    declare(
        "command.results",
        jobs.ListCommandRuns,
        cli="command results [NAME]",
        http="GET /v1/command-runs",
        mcp=Tool("all", "Results of commands"),
        output=Output(_format_runs),
    ),
    declare(
        "lock.take",
        TakeLock,
        cli=(Cli("lock take TARGET", rename={"ttl_seconds": "ttl", "wait_seconds": "wait"}),),
        http="POST /v1/locks",
        mcp=Tool("all", "Take or renew a lock"),
        output=Output(_format_taken),
        example={"target": "src/pay.py:charge", "reason": "adding retries"},
    ),
    declare(
        "lock.release",
        ReleaseLock,
        cli="lock release [TARGET]",
        http="POST /v1/locks/release",
        mcp=Tool("all", "Release a lock", hidden=("force",)),
        output=Output(_format_released),
        example={"target": "src/pay.py:charge"},
    ),
    declare(
        "lock.list",
        ListLocks,
        cli="lock list [TARGET]",
        http="GET /v1/locks",
        mcp=Tool("all", "List locks"),
        output=Output(_format_locks),
    ),
)
