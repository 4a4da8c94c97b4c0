"""The records of runs and of the turns that they have read, and the lock that keeps runs apart."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.system.file_lock import hold_lock
from cortex.errors import Conflict, Unavailable
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.projects.projects import ProjectRename
from cortex.memory.state_records import LEARN_RUNS, READ_TURNS, LearnRun
from cortex.sessions.learned import status
from cortex.sessions.learned.status import locate_run_lock
from cortex.sessions.learning.model import LearnReport
from cortex.sessions.learning.target import LearnTarget
from cortex.settings.embedder_consent import restrict_embedder


def make_run(target: LearnTarget) -> LearnRun:
    ctx = target.private
    return LearnRun(run=shorten_id(ctx.new_id()), project=target.project, started_at=ctx.now())


async def save_run(target: LearnTarget, run: LearnRun) -> None:
    await target.private.database.write(partial(LEARN_RUNS.write, key=run.run, value=run))


async def finish_run(target: LearnTarget, run: LearnRun, report: LearnReport) -> None:
    failure = report.problems[-1] if report.problems else None
    await save_run(target, structs.replace(run, ended_at=target.private.now(), failure=failure))
    if report.learned and restrict_embedder(target.settings).embedder_kind != "none":
        await target.private.semantic_index.try_embed_pending()  # Hooks find facts by meaning, but embed none.


async def list_runs(target: LearnTarget) -> list[LearnRun]:
    """List the project's runs, oldest first."""
    return await target.private.database.read(partial(status.list_project_runs, project=target.project))


async def list_rename_times(target: LearnTarget) -> set[str]:
    """Return when a project with this name was renamed. Earlier projects may have had the name too."""
    renames: list[ProjectRename] = []
    for call in (target.call, target.private.call):
        renames += (await call(ListProjects(renamed=True))).renames
    return {rename.at for rename in renames if rename.old == target.project}


@contextmanager
def lock_runs(target: LearnTarget) -> Iterator[None]:
    """Keep other processes from learning. The system releases the lock if this process is killed."""
    path = locate_run_lock(target.settings)
    try:
        handle = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise Unavailable(f"cannot open {path} ({error.strerror})", "make its folder writable") from None
    with ExitStack() as stack:
        stack.callback(os.close, handle)
        try:
            # `status` holds the lock for a moment, to tell a live run from a killed one.
            stack.enter_context(hold_lock(handle, path, seconds=1))
        except Unavailable:
            raise Conflict("another `cortex learn` is running", "try again when it has finished") from None
        yield


async def list_read_turns(target: LearnTarget, *, is_daily: bool) -> set[str]:
    turns = await target.private.database.read(READ_TURNS.read_all)
    return {turn_id for turn_id, turn in turns.items() if is_daily or turn.state == "read"}
