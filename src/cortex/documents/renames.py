"""Applies a rename from another machine to what only this one has: private facts, followed sources and sessions."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError, NotFound, Unavailable
from cortex.memory.projects import project_aliases, projects
from cortex.memory.projects.project_location import may_follow_files
from cortex.memory.projects.projects import ProjectRename
from cortex.ops.context import Context
from cortex.sessions.kept import recent_sessions
from cortex.settings import Settings, get_default_project, holds_projects
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.memory.ops.private.files import BothFiles

_FIRST_RECORDED = "SELECT min(recorded_at) FROM revision WHERE project_id = ?"
_FIRST_LOGGED = "SELECT min(ts) FROM transactions WHERE subject IN (SELECT id FROM fact WHERE project_id = ?)"
_HAS_ONLY_OTHERS = "SELECT min(name <> ?) FROM project WHERE name <> ?"
_FORGOTTEN_ELSEWHERE = (
    "SELECT 1 FROM forgotten_part JOIN fact AS f ON f.id = fact_id JOIN project AS p ON p.id = f.project_id"
    " WHERE p.name <> ? LIMIT 1"
)


async def follow_renames(settings: Settings, private: Context | None, renames: Sequence[ProjectRename]) -> None:
    """Move the private facts and the sources of renamed projects. It is safe to repeat."""
    for rename in renames:
        if not holds_projects(settings, rename.old, rename.new):
            continue
        since = ""
        if private is not None:
            since = await private.database.read(
                partial(_read_first_time, project=rename.old, is_client=settings.url is not None)
            )
        if since > rename.at and not rename.is_alias:
            continue  # a new project has the old name
        if private and since:
            await _rename_private(private, rename)
        if since or not rename.is_reused:
            await asyncio.to_thread(recent_sessions.rename_project, settings, rename.old, rename.new)
            if may_follow_files(settings):
                from cortex.documents.watchlist import sources  # most memories follow no files

                await asyncio.to_thread(sources.rename_project, settings, rename.old, rename.new)


async def follow_server_renames(settings: Settings, private: Context | None, renames: Sequence[ProjectRename]) -> None:
    """Follow a server's renames, and keep its aliases, through which the former names reach what has moved."""
    aliases = project_aliases.map_aliases(settings, renames)
    await asyncio.to_thread(project_aliases.save_server_aliases, settings, aliases)
    await follow_renames(settings, private, renames)


async def follow_local_renames(ctx: Context, known: Sequence[ProjectRename] | None = None) -> None:
    """Follow the renames in the shared database. Any that are not `known` just arrived, and count from now."""
    renames = await ctx.database.read(partial(project_aliases.read_renames, settings=ctx.settings))
    if known is not None:
        times = {(one.old, one.at) for one in known}
        for position, rename in enumerate(renames):
            if (rename.old, rename.at) not in times:
                # What this machine wrote under the old name before it knew of the rename is not a new project.
                is_reused = await ctx.database.read(partial(_has_foreign_facts, ctx=ctx, project=rename.old))
                renames[position] = structs.replace(rename, at=ctx.now(), is_reused=is_reused)
    if renames:
        with suppress(Unavailable):  # a read-only or full disk; the next call tries again
            await follow_renames(ctx.settings, await ctx.private.open(ctx) if ctx.private.exists() else None, renames)


async def follow_before_import(both: BothFiles, project: str, *, is_private: bool) -> None:
    """Follow a server's renames to `project`, so that private documents continue and forgotten lines stay out."""
    detected = await asyncio.to_thread(get_default_project, structs.replace(both.settings, project=None), None)
    is_new = await both.ctx.database.read(lambda tx: query_value(tx, _HAS_ONLY_OTHERS, (project, USER)))
    may_be_renamed = is_private and project != USER and (project != detected or is_new)
    if not may_be_renamed and not await both.ctx.database.read(
        lambda tx: query_value(tx, _FORGOTTEN_ELSEWHERE, (project,))
    ):
        return
    from cortex.memory.ops.facts.projects import ListProjects  # few imports need it

    try:
        renames = (await both.shared(ListProjects(renamed=True))).renames
    except CortexError:
        return  # A private import must work while the server is down.
    if any(rename.new == project for rename in renames):
        await follow_server_renames(both.settings, both.ctx, renames)


def _has_foreign_facts(tx: Tx, ctx: Context, project: str) -> bool:
    from cortex.memory.ops.facts.authors import list_own_logs  # projects are rarely renamed

    own = {log.id for log in list_own_logs(tx, ctx)}
    rows = tx.execute("SELECT DISTINCT log FROM revision WHERE project_id = ?", (projects.find_number(tx, project),))
    return not own.issuperset(log for (log,) in rows.fetchall())


def _read_first_time(tx: Tx, project: str, *, is_client: bool) -> str:
    """Return since when the private database has had facts under this name, or "" if it has none."""
    project_id = projects.find_number(tx, project)
    first = query_value(tx, _FIRST_RECORDED, (project_id,))
    if first is None and project_id is not None and is_client:
        # Erased facts must move too, so that their lines stay out. Only a local shared database can tell an import
        # the project's new name.
        first = query_value(tx, _FIRST_LOGGED, (project_id,))
    if first is None:
        return ""
    return max([str(first), *(one.at for one in projects.list_renames(tx) if one.new == project)])


async def _rename_private(private: Context, rename: ProjectRename) -> None:
    from cortex.memory.ops.facts.commands import ProjectRenamed  # projects are rarely renamed

    is_taken = await private.database.read(partial(projects.find_number, name=rename.new)) is not None
    command = ProjectRenamed(
        actor=private.caller.actor, at=private.now(), old=rename.old, new=rename.new, join=is_taken
    )
    with suppress(NotFound):  # another process was faster
        await private.journal.commit(command)
