"""Brings followed files up to date before a briefing, within the hook's time limit."""

import contextvars
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from cortex.base import limits
from cortex.base.system import invocation
from cortex.documents.following import outdated
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedSource
from cortex.errors import CortexError
from cortex.hooks import error_log, events, save_queue
from cortex.hooks.recall_from_file import HookFiles
from cortex.memory.projects.project_location import locate_project
from cortex.memory.prompts.hook_query import HookFacts, HookQuery
from cortex.settings import Settings
from cortex.settings.project_detection import USER

# The part of the hook's time that it may spend waiting. The rest is for the briefing.
_WAITING_SHARE = 0.7
_POLL_SECONDS = 0.01
# The time for embedding in the background after a session starts. Later turns and sessions continue the work.
_EMBED_MS = 120_000
_UNFINISHED = "Some followed files are still being checked for changes, so their facts below may be outdated."


def select_current(
    config: Settings, flags: dict[str, str], project: str, folder: Path, select: Callable[[], HookFacts]
) -> tuple[HookFacts, list[str]]:
    """Select a briefing's facts after importing the changed files. Also return the notes of that import."""
    run = events.RUN.get()
    notes = refresh_for_briefing(config, flags, project, folder, run.started)
    found = select()
    if run.followed_stamp is not None:
        from cortex.documents.following import adoption  # only a server's client needs it

        if adoption.notice_stamp(config, project, folder, run.followed_stamp):
            notes = refresh_for_briefing(config, flags, project, folder, run.started)
            if _UNFINISHED not in notes:  # otherwise the hook's time is nearly used up
                found = select()
    return found, notes


def refresh_for_briefing(
    config: Settings, flags: dict[str, str], project: str, folder: Path, started: float | None
) -> list[str]:
    """Import the project's changed files. Return notes for the briefing if that failed or has not finished."""
    notes = []
    needs_embedding = False
    for own, projects in _group_projects(config, project):
        left = check.list_changed_sources(own, projects)
        unfinished = []
        if (due := check.select_due(own, left, folder)) and _is_reachable(own, project):
            unfinished = _wait_for_import(own, flags, due, folder, started)
        needs_embedding = needs_embedding or _needs_embedding(own, is_importing=bool(unfinished))
        found = outdated.find_outdated(own, projects, left)
        notes += [*unfinished, *(note for note in found.notes if not (unfinished and note == outdated.UNFINISHED_NOTE))]
    if needs_embedding:
        from cortex.hooks import background  # most sessions start without a backlog

        background.start_command(folder, *_build_arguments(flags))
    return list(dict.fromkeys(notes))


def _needs_embedding(config: Settings, *, is_importing: bool) -> bool:
    """Check for facts that this import or an earlier read left unembedded. A prompt's hook has time for only a few."""
    if config.embedder_kind == "none":
        return False
    with closing(HookFiles(config)) as files:
        return (is_importing or files.has_backlog()) and _can_embed(config)


def _can_embed(config: Settings) -> bool:
    from cortex.memory.embed import choose  # most sessions start without a backlog
    from cortex.settings.embedder_consent import restrict_embedder

    return choose.explain_unavailable(restrict_embedder(config)) is None


def _build_arguments(flags: dict[str, str]) -> list[str]:
    """Return the arguments of the `cortex` command that runs `import_changed`."""
    return ["hook", "--waiting", save_queue.FOLLOWED, *(f"--{name}={value}" for name, value in flags.items())]


def find_outdated(config: Settings, project: str) -> outdated.OutdatedFiles:
    """Find the outdated files without importing any, which would delay a prompt."""
    first, *others = (
        outdated.find_outdated(own, projects, check.list_changed_sources(own, projects))
        for own, projects in _group_projects(config, project)
    )
    first.documents.update(*(other.documents for other in others))
    return first


def _group_projects(config: Settings, project: str) -> list[tuple[Settings, tuple[str, ...]]]:
    """Pair a briefing's projects with the settings that follow their files. `user` is never connected."""
    if not config.is_connection:
        return [(config, (project, USER))]
    from cortex.settings.connections import unbind_settings  # only a connected project needs it

    return [(config, (project,)), (unbind_settings(config), (USER,))]


def _is_reachable(config: Settings, project: str) -> bool:
    """Ask the server first. Waiting for an import that hangs would leave no time to brief from the private facts."""
    if config.url is None:
        return True
    from cortex.hooks import recall_from_node  # only a server's client needs it

    recall_from_node.select_shared_facts(config, HookQuery(project=project, max_tokens=limits.RECALL_TOKENS_MIN))
    return events.RUN.get().outage is None


def read_results(config: Settings, project: str, *, has_doubts: bool) -> outdated.OutdatedFiles:
    """Read what the last imports recorded. Look at the followed files again only if the refresh left doubts."""
    if has_doubts:
        return find_outdated(config, project)
    return outdated.find_outdated(config, (project,), [])


def _wait_for_import(
    config: Settings, flags: dict[str, str], due: list[FollowedSource], folder: Path, started: float | None
) -> list[str]:
    """Import in another process, or in a thread of the resident process, so that the import can outlive the hook."""
    deadline = (started or time.monotonic()) + _WAITING_SHARE * limits.HOOK_SECONDS
    has_changes = not all(check.is_current(config, source, may_be_expired=True) for source in due)
    is_behind_blame = any(sources.locate_record(config, source, "blame").exists() for source in due)
    if is_behind_blame or not has_changes:  # a retry, an upgrade or git's dates are not worth waiting for
        deadline = 0
    if invocation.CURRENT.get().is_forwarded:
        thread = threading.Thread(
            target=contextvars.copy_context().run, args=(_import, config, due, folder, has_changes), daemon=True
        )
        thread.start()
        thread.join(deadline - time.monotonic())
        return [_UNFINISHED] if thread.is_alive() and has_changes else []
    from cortex.base.system.child_process import start_process  # files rarely change
    from cortex.base.system.python_command import build_python_command

    arguments = _build_arguments(flags)
    if has_changes:
        arguments.append(save_queue.AWAITED)
    process = start_process(build_python_command("-m", "cortex", *arguments), cwd=folder)
    while process.poll() is None and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
    return [_UNFINISHED] if process.returncode is None and has_changes else []


def import_changed(flags: dict[str, str], *, is_awaited: bool = False) -> None:
    """Import the changed files of the current project, however long that takes. Embed them unless a hook waits."""
    from cortex.hooks import hanging_servers  # a briefing does not need it

    folder = invocation.get_current_folder()
    config = events.load_settings(flags, folder)
    # The local files come first, because a server may hang.
    for own, projects in reversed(_group_projects(config, locate_project(config, folder).name)):
        if (due := check.list_due_sources(own, projects, folder)) and not hanging_servers.is_hanging(own):
            _import(own, due, folder, is_awaited)
        if not is_awaited and _needs_embedding(own, is_importing=False):
            _embed(own)


def _embed(config: Settings) -> None:
    import asyncio  # an import that a hook waits for must not load these

    from cortex.hooks import save
    from cortex.memory.embed.choose import share_resident_model

    share_resident_model(may_start=False)
    asyncio.run(save.index_new_facts(config, for_ms=_EMBED_MS))


def _import(config: Settings, due: list[FollowedSource], folder: Path, is_awaited: bool) -> None:
    import asyncio  # the operations are too slow to import unless a file changed

    from cortex.client.following import open_access
    from cortex.documents.following import refresh
    from cortex.settings.embedder_consent import restrict_embedder

    async def refresh_all() -> None:
        async with open_access(restrict_embedder(config), folder, is_hook=True) as access:
            if await refresh.refresh_sources(access, due, is_for_hook=is_awaited):
                error_log.write_line(config.home, "some followed files were not imported; the next search tries again")

    try:
        asyncio.run(refresh_all())
    except CortexError as error:
        error_log.write_line(config.home, f"followed files were not imported: {error.message}")
