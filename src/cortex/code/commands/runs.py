"""Workspace commands and their results. Commands come only from the workspace database, never a repository."""

import json
import os
import re
import shlex
import shutil
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from string import Template
from typing import NamedTuple

import msgspec
from msgspec.structs import astuple, replace

from cortex.base import times
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.system.git_program import read_neutral_environment
from cortex.code.commands import environments, import_redirect, interpreters
from cortex.code.commands.environments import PathMap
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
from cortex.git.git_layout import real_path

COMMANDS_MAX = 100
KEPT_RUNS_MAX = 100
RUNNING_COMMANDS_MAX = 8

_running = threading.BoundedSemaphore(RUNNING_COMMANDS_MAX)

# Each of these would make a package manager install into an environment outside the folder.
_ENVIRONMENT_VARIABLES = ("VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT")
_REDIRECTION = re.compile(r"(>\s*\S+)")
# Matches the part of an absolute path before `/bin/`. The path may start with `~` or a variable.
_NAMED_ENVIRONMENT = re.compile(r"""(?<![\w.}/-])(?:~|\$\{?\w+\}?"?|/)[^\s'":;&|()]*?(?=/bin/)""")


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
            line, environ = _isolate_command(line, environ, place.folder, [main, *place.originals], temp_dir)
        try:
            return run_shell(line, place.folder, environ, command.timeout_seconds, ctx.check_cancelled)
        except OSError as error:
            raise Unavailable(f"cannot start {command.name} in {place.folder}: {error.strerror}") from None


def list_runs(db: Tx) -> list[CommandRun]:
    rows = db.execute("SELECT id, run FROM command_run ORDER BY id DESC")
    return [replace(msgspec.json.decode(run, type=CommandRun), id=number) for number, run in rows]


def _isolate_command(
    command: str, environ: Mapping[str, str], folder: Path, originals: Iterable[Path], temp_dir: Path
) -> tuple[str, dict[str, str]]:
    """Return the command and its environment variables, with paths in `originals` redirected to `folder`.

    `temp_dir` must be empty. Raises OSError and Unavailable.
    """
    originals = {*originals} - {folder}
    paths = PathMap({**dict.fromkeys(originals, folder), folder: folder})
    variables = {
        name: value if name in {"HOME", "WORKSPACE_ROOT", "WORKSPACE_TREE"} else paths.map_text(value, os.path.lexists)
        for name, value in environ.items()
        if name not in _ENVIRONMENT_VARIABLES
    }
    search_path = [
        str(new)
        for number, entry in enumerate(environ["PATH"].split(os.pathsep))
        for new in _replace_entry(Path(entry), paths, originals, temp_dir / str(number))
    ]
    redirect = _write_redirect(paths, temp_dir)
    variables["PATH"] = os.pathsep.join(search_path)
    variables["PATH"] = interpreters.guard_search_path(variables, folder, originals, redirect)
    variables["PYTHONPATH"] = os.pathsep.join(filter(None, [str(redirect), variables.get("PYTHONPATH")]))
    command = _replace_named_environments(command, environ, paths, originals, temp_dir)
    interpreters.require_redirectable(command, originals)
    # Paths that the folder lacks, such as ignored data, still point to the original. So do output redirections.
    parts = _REDIRECTION.split(command)
    parts[::2] = [paths.map_text(part, os.path.lexists) for part in parts[::2]]
    return interpreters.keep_redirect("".join(parts), redirect), variables


def _replace_named_environments(
    command: str, environ: Mapping[str, str], paths: PathMap, originals: set[Path], temp_dir: Path
) -> str:
    """Redirect the command to a private copy of each named virtual environment that has the project installed."""
    copies: dict[Path, Path] = {}

    def replace_match(match: re.Match[str]) -> str:
        named = Template(re.sub("^~", "${HOME}", match[0]).replace('"', "")).safe_substitute(environ)
        environment = real_path(Path(named))
        if not (Path(named).is_absolute() and (environment / "pyvenv.cfg").is_file()):
            return match[0]
        if not any(environments.loads_code_from(environment, one) for one in originals):
            return match[0]
        if environment not in copies:
            copies[environment] = paths.map_path(Path(named))
            if copies[environment] == Path(named) or not copies[environment].exists():
                copies[environment] = temp_dir / f"named-{len(copies)}"
                environments.copy_environment(environment, copies[environment], paths, environments.copy_file)
        return str(copies[environment]) + '"' * match[0].count('"')

    return _NAMED_ENVIRONMENT.sub(replace_match, command)


def _replace_entry(entry: Path, paths: PathMap, originals: set[Path], temp_dir: Path) -> Iterator[Path]:
    """Yield the folders that replace one entry of PATH. Include folders that the command may create later."""
    if not entry.is_absolute():
        yield entry
        return
    mapped = paths.map_path(entry)
    environment = real_path(entry.parent)
    if mapped != entry:
        yield mapped
    if (environment / "pyvenv.cfg").is_file():
        if mapped == entry and not any(environments.loads_code_from(environment, one) for one in originals):
            yield entry
        elif mapped == entry or not mapped.exists():
            environments.copy_environment(environment, temp_dir, paths, environments.copy_file)
            yield temp_dir / entry.name
    elif mapped == entry:
        yield from _shadow_links(entry, paths, temp_dir)
        yield entry


def _shadow_links(entry: Path, paths: PathMap, temp_dir: Path) -> list[Path]:
    """Shadow programs that link into an original checkout (as after `npm link`) with scripts that run the copy."""
    links: dict[str, Path] = {}
    with suppress(OSError), os.scandir(entry) as programs:  # PATH may name folders that do not exist
        links = {program.name: real_path(Path(program)) for program in programs if program.is_symlink()}
    for name, target in links.items():
        if any(target.is_relative_to(old) and old != new for old, new in paths.folders.items()):
            temp_dir.mkdir(exist_ok=True)
            # Use a script, because a shell would skip a dangling link and run the original.
            (temp_dir / name).write_text(f'#!/bin/sh\nexec {shlex.quote(str(paths.map_path(target)))} "$@"\n', "utf-8")
            (temp_dir / name).chmod(0o700)
    return [temp_dir] if temp_dir.exists() else []


def _write_redirect(paths: PathMap, temp_dir: Path) -> Path:
    """Install the import hook for interpreters outside a copied environment (Poetry, Hatch, conda, the system)."""
    folder = temp_dir / "python"
    folder.mkdir()
    shutil.copyfile(import_redirect.__file__, folder / "sitecustomize.py")
    (folder / "folders.json").write_text(json.dumps(list(paths.folders.items()), default=str), encoding="utf-8")
    return folder
