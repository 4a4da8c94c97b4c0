"""Workspace commands and their results. Commands come only from the workspace database, never a repository."""

import os
import shlex
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import astuple, replace

from cortex.base import times
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.system.git_program import read_neutral_environment
from cortex.code.commands.isolation import isolate_command
from cortex.code.commands.model import CommandRun, WorkspaceCommand
from cortex.code.commands.scratch import make_scratch_folder
from cortex.code.commands.shell import ShellResult, run_shell
from cortex.code.context import JobContext
from cortex.code.jobs import JobCaller
from cortex.code.model import WorkspaceRecord
from cortex.code.storage import transaction
from cortex.code.workspaces.access import use_workspace
from cortex.db.connect import Tx
from cortex.errors import Forbidden, NotFound, TooLarge, Unavailable

COMMANDS_MAX = 100
KEPT_RUNS_MAX = 100
RUNNING_COMMANDS_MAX = 8

_running = threading.BoundedSemaphore(RUNNING_COMMANDS_MAX)


class RunPlace(NamedTuple):
    """The folder that a command runs in, and the tree and revision that it holds."""

    folder: Path
    tree: str
    revision: str
    left_out: Sequence[str] = ()
    # Worktrees other than the main one. The command must not run their code instead of the code in `folder`.
    originals: Sequence[Path] = ()
    notes: Sequence[str] = ()


def list_commands(db: Tx) -> list[WorkspaceCommand]:
    rows = db.execute("SELECT * FROM command ORDER BY name")
    return [WorkspaceCommand(name, text, seconds, bool(remote), path) for name, text, seconds, remote, path in rows]


def save_command(db: Tx, command: WorkspaceCommand) -> None:
    with transaction(db) as tx:
        tx.execute("INSERT OR REPLACE INTO command VALUES (?, ?, ?, ?, ?)", astuple(command))
        if tx.execute("SELECT count(*) FROM command").get > COMMANDS_MAX:
            raise TooLarge(f"too many commands: a workspace can have at most {COMMANDS_MAX}", "remove one")


def delete_command(db: Tx, name: str) -> None:
    """Remove a command, but keep its results."""
    if not db.execute("DELETE FROM command WHERE name = ? RETURNING 1", (name,)).get:
        raise NotFound(f"the workspace has no command {name}", "`cortex command list` shows them")


def get_command(db: Tx, caller: JobCaller, name: str) -> WorkspaceCommand:
    """Return a command if the caller may run it. Raises NotFound and Forbidden."""
    command = next((command for command in list_commands(db) if command.name == name), None)
    if command is None:
        hint = f"set it with `cortex command set {name} COMMAND`"
        if " " in name:
            hint = f"name it with `cortex command set NAME {shlex.quote(name)}`, then pass that name"
        raise NotFound(f"the workspace has no command {name}", hint)
    # Tests and build scripts are files in the tree. A caller who can edit them and run the command can run any code.
    if caller.folder is None and not (caller.may_register or command.allow_remote):
        raise Forbidden(f"only an admin may run {name} over the network", "an admin can set it with --allow-remote")
    return command


def run_command(
    ctx: JobContext,
    record: WorkspaceRecord,
    command: WorkspaceCommand,
    place: RunPlace,
    variables: Mapping[str, str] | None = None,
) -> CommandRun:
    """Run a command and store its result. Call this without the workspace lock, so that other jobs can continue."""
    environ = {
        name: value for name, value in read_neutral_environment(os.environ).items() if not name.startswith("CORTEX_")
    }
    environ |= {"PATH": command.search_path, "WORKSPACE_ROOT": record.root, "WORKSPACE_TREE": place.tree}
    environ.update(variables or {})
    ctx.progress(0, 0, f"running {command.name}")
    if not _running.acquire(blocking=False):
        raise Unavailable(f"{RUNNING_COMMANDS_MAX} commands are already running", "try again", retry_after_ms=5_000)
    started_at = times.now()
    started = time.monotonic()
    try:
        result = _run_isolated(ctx, Path(record.root), command, place, environ)
    finally:
        _running.release()
    run = CommandRun(
        name=command.name,
        tree=place.tree,
        revision=place.revision,
        agent=ctx.caller.actor,
        started_at=started_at,
        seconds=round(time.monotonic() - started, 3),
        outcome=result.outcome,
        exit_code=result.exit_code,
        output=redact(result.output, credentials.find(result.output)),
        left_out=list(place.left_out),
        notes=list(place.notes),
    )
    with use_workspace(ctx, record) as workspace, transaction(workspace.work_db) as tx:
        number = tx.execute("INSERT INTO command_run (run) VALUES (?) RETURNING id", (msgspec.json.encode(run),)).get
        tx.execute("DELETE FROM command_run WHERE id <= ?", (number - KEPT_RUNS_MAX,))
    return replace(run, id=number)


def _run_isolated(
    ctx: JobContext, main: Path, command: WorkspaceCommand, place: RunPlace, environ: dict[str, str]
) -> ShellResult:
    line = command.command
    with ExitStack() as stack:
        if place.folder != main:
            temp_dir = stack.enter_context(make_scratch_folder())
            line, environ = isolate_command(line, environ, place.folder, [main, *place.originals], temp_dir)
        try:
            return run_shell(line, place.folder, environ, command.timeout_seconds, ctx.check_cancelled)
        except OSError as error:
            raise Unavailable(f"cannot start {command.name} in {place.folder}: {error.strerror}") from None


def list_runs(db: Tx) -> list[CommandRun]:
    rows = db.execute("SELECT id, run FROM command_run ORDER BY id DESC")
    return [replace(msgspec.json.decode(run, type=CommandRun), id=number) for number, run in rows]
