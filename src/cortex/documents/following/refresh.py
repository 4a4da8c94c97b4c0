"""Importing changed sources again, one process at a time."""

import asyncio
import logging
import math
import os
import pkgutil
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from cortex.base.system import file_lock
from cortex.documents.following import sharing
from cortex.documents.following.source_run import RETRY_SECONDS, SourceRun
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import Stamps
from cortex.errors import CortexError, Forbidden, Unauthenticated, Unavailable
from cortex.ops.consistency import suspend_following, sync_after_restore
from cortex.ops.context import Context
from cortex.ops.permissions import EVERYTHING
from cortex.settings import Settings, holds_projects
from cortex.settings.document_naming import escape_name

_POLL_SECONDS = 0.02

# The functions that import each kind of source. They are listed by name, so that each is loaded only when needed.
_IMPORTERS = {
    "file": "cortex.documents.following.files:import_path",
    "folder": "cortex.documents.following.files:import_path",
    "rules": "cortex.documents.following.files:import_rules",
    "project": "cortex.documents.following.project_documents:import_documents",
    "team": "cortex.documents.following.team:import_team_memory",
}

_log = logging.getLogger(__name__)


async def refresh_sources(
    access: MemoryAccess,
    due: Sequence[FollowedSource],
    seconds: float = math.inf,
    *,
    is_for_hook: bool = False,
    may_sync: bool = True,
    replaces: bool = False,
) -> list[FollowedSource]:
    """Import sources again. Return those that stay due, because time ran out or the memory could not be written."""
    deadline = time.monotonic() + seconds
    if due and access.local is not None:
        try:
            await sync_after_restore(access.local)
        except Unavailable:
            return list(due)
    published = [source for source in due if await sharing.is_published(access, source)]
    is_synced = bool(published) and may_sync and await sharing.sync_device(access)
    left = []
    for source in due:
        try:
            is_complete = await _refresh_source(
                access, source, deadline, is_for_hook=is_for_hook, is_synced=is_synced, replaces=replaces
            )
        except Forbidden, Unauthenticated:
            is_complete = source.kind == "team"  # the teammates who may write keep a server's team memory current
        except Unavailable, OSError:
            is_complete = False
        if not is_complete:
            left.append(source)
    if is_synced:  # text that waited here could arrive after a newer clone's
        await sharing.sync_device(access)
    return left


async def _refresh_source(
    access: MemoryAccess, source: FollowedSource, deadline: float, *, is_for_hook: bool, is_synced: bool, replaces: bool
) -> bool:
    settings = access.settings
    async with lock_source(settings, source, deadline) as is_locked:
        if not is_locked:
            return False
        # While this process waited, another may have imported the source or stopped following it.
        latest = next((each for each in sources.list_sources(settings) if each.id == source.id), None)
        if latest is None or check.is_current(settings, latest) or check.explain_pause(latest):
            return True
        if not holds_projects(settings, latest.project):
            return True
        with begin_run(access, latest, deadline, is_for_hook=is_for_hook) as run:
            run.is_published = await sharing.is_published(access, latest)
            run.is_synced = is_synced
            run.replaces = replaces
            try:
                await pkgutil.resolve_name(_IMPORTERS[latest.kind])(run)
            except Forbidden, Unauthenticated, Unavailable:
                raise
            except Exception as error:  # noqa: BLE001  # one source must not stop every search; `doctor` reports it
                if not isinstance(error, CortexError):
                    _log.exception("cannot import a followed source")
                run.state.problems[escape_name(run.source.path)] = str(error) or type(error).__name__
        if run.has_ended:
            sources.remove_source(settings, run.source)
        elif latest.kind == "project" and run.is_complete:
            await _update_stamp(access, latest)
        return run.is_complete


async def _update_stamp(access: MemoryAccess, source: FollowedSource) -> None:
    """Record the server's stamp after the run's own imports, which are no reason to look again."""
    from cortex.documents.following.import_counts import ReadFollowed  # only a server's client needs it

    current = sources.find_source(access.settings, source)
    if current is not None and "has_imported" in current.options:
        with suspend_following():
            record = await access.call(ReadFollowed(detail="stamp", project=source.project))
        sources.record_stamp(access.settings, source, record.stamp)


@asynccontextmanager
async def lock_source(settings: Settings, source: FollowedSource, deadline: float) -> AsyncIterator[bool]:
    """Hold a source's lock. Yield False if another import still holds it at `deadline`."""
    with ExitStack() as stack:
        handle = os.open(sources.locate_record(settings, source, "lock"), os.O_RDWR | os.O_CREAT, 0o600)
        stack.callback(os.close, handle)
        while True:
            with file_lock.try_lock(handle) as is_locked:
                if is_locked or time.monotonic() > deadline:
                    yield is_locked
                    return
            await asyncio.sleep(_POLL_SECONDS)


@contextmanager
def begin_run(
    access: MemoryAccess, source: FollowedSource, deadline: float = math.inf, *, is_for_hook: bool = False
) -> Iterator[SourceRun]:
    """Yield a run for a source whose lock is held. Record its result afterwards, unless the block raises."""
    settings = access.settings
    if access.local is not None:
        access = build_local_access(access.local, source)
    state = structs.replace(sources.read_state(settings, source), problems={}, skips={}, outdated=[], notes=[])
    run = SourceRun(access, source, state, Stamps(only_rules=source.kind == "rules"), deadline)
    run.postpones_blame = is_for_hook
    seen = _describe_shared(state)
    # A hook does not wait behind a run with this marker. If the run is killed, the next one removes it.
    marker = sources.locate_record(settings, source, "blame")
    if not is_for_hook and source.kind != "team" and check.locate_repository(source):
        marker.touch(0o600)
    try:
        with suspend_following():
            yield run
    finally:
        marker.unlink(missing_ok=True)
    state.outdated += [one for name in _list_failed(run) for one in run.outdated_facts.get(name, [name])]
    state.awaits_hub = run.is_published and not run.is_synced
    if not run.is_published:
        state.remote = ""
        state.is_screened = False
    run.save_state()
    if run.is_published and _describe_shared(state) != seen:
        sources.doubt_stamp(settings, source.project)
    # The files of a commit never change, so only a failure of a team memory as a whole is worth retrying.
    if state.problems and (source.kind != "team" or escape_name(source.path) in state.problems):
        run.stamps.expire_after(RETRY_SECONDS)
    if run.is_complete:
        check.mark_current(settings, source, run.stamps)


def _describe_shared(state: SourceState) -> object:
    """Return a value that changes when a run has changed the shared memory, or has seen a change of it."""
    return state.version, dict(state.entries), {name: file.imports for name, file in state.files.items()}


def _list_failed(run: SourceRun) -> list[str]:
    """List the known documents that a run could not bring up to date."""
    state = run.state
    if escape_name(run.source.path) in state.problems:
        return [TEAM_FOLDER] if run.source.kind == "team" else list(state.files)
    if not (failed := set(map(Path, state.problems))):
        return []
    return [name for name, file in state.files.items() if failed & {Path(file.path), *Path(file.path).parents}]


def build_local_access(ctx: Context, source: FollowedSource) -> MemoryAccess:
    """Act as the user who followed the source, even if another caller's search caused the import."""
    # Without `alone`, the import does not embed. `follow_source`, a search or a session's start does that later.
    caller = replace(
        ctx.caller, actor=source.actor, project=source.project, grant=EVERYTHING, claimed=False, alone=False
    )
    owner = replace(ctx, caller=caller, emit=None)
    return MemoryAccess(ctx.settings, owner.call, owner)
