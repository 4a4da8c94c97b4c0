"""The operations behind `cortex flush`, `cortex command` and `cortex lock`."""

import os

from msgspec.structs import replace

from cortex.code.commands.model import WorkspaceCommands
from cortex.code.flush import jobs
from cortex.code.locks.jobs import ListLocks, ReleaseLock, TakeLock
from cortex.code.ops import flush_output as output
from cortex.code.ops.running import declare, run_job
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Output, Tool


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
        output=Output(output.format_flush),
    ),
    declare(
        "flush.run",
        jobs.RunFlush,
        cli=(Cli("flush run [TREE]", rename={"checks": "check"}, also=("tree",)),),
        http="POST /v1/flush",
        mcp=Tool("all", "Flush a tree", destructive=True, idempotent=True),
        output=Output(output.format_flush),
        example={"tree": "draft", "branch": "retry-payments", "message": "Retry failed payments"},
    ),
    declare(
        "flush.resolve",
        jobs.ResolveFlush,
        cli=(Cli("flush resolve [TREE] [PATH]", also=("tree", "path")),),
        http="POST /v1/flush/resolve",
        mcp=Tool("all", "Resolve conflicts of a flush"),
        output=Output(output.format_resolved),
        example={"tree": "draft", "path": "src/pay.py", "use": "merge"},
    ),
    # This is not an MCP tool. It would let a model run shell commands even if its client forbids that.
    replace(
        declare(
            "command.set",
            jobs.SetCommand,
            cli=(Cli("command set NAME COMMAND", rename={"timeout_seconds": "timeout"}),),
            http="POST /v1/commands",
            output=Output(output.format_commands),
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
        output=Output(output.format_commands),
        scope="admin",
    ),
    declare(
        "command.list",
        jobs.ListCommands,
        cli="command list",
        http="GET /v1/commands",
        mcp=Tool("all", "List the commands of a workspace"),
        output=Output(output.format_commands),
    ),
    declare(
        "command.run",
        jobs.RunCommand,
        cli="command run NAME",
        http="POST /v1/command-runs",
        mcp=Tool("all", "Run a command of the workspace", destructive=True),
        output=Output(output.format_run),
        example={"name": "test", "tree": "draft"},
    ),
    declare(
        "command.results",
        jobs.ListCommandRuns,
        cli="command results [NAME]",
        http="GET /v1/command-runs",
        mcp=Tool("all", "Results of commands"),
        output=Output(output.format_runs),
    ),
    declare(
        "lock.take",
        TakeLock,
        cli=(Cli("lock take TARGET", rename={"ttl_seconds": "ttl", "wait_seconds": "wait"}),),
        http="POST /v1/locks",
        mcp=Tool("all", "Take or renew a lock"),
        output=Output(output.format_taken),
        example={"target": "src/pay.py:charge", "reason": "adding retries"},
    ),
    declare(
        "lock.release",
        ReleaseLock,
        cli="lock release [TARGET]",
        http="POST /v1/locks/release",
        mcp=Tool("all", "Release a lock", hidden=("force",)),
        output=Output(output.format_released),
        example={"target": "src/pay.py:charge"},
    ),
    declare(
        "lock.list",
        ListLocks,
        cli="lock list [TARGET]",
        http="GET /v1/locks",
        mcp=Tool("all", "List locks"),
        output=Output(output.format_locks),
    ),
)
