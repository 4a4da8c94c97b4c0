"""Applies a rename from another machine to what only this one has: private facts and followed sources."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.errors import NotFound, Unavailable
from cortex.memory import projects
from cortex.memory.project_location import may_follow_files
from cortex.memory.projects import ProjectRename
from cortex.ops.context import Context
from cortex.settings import Settings

_FIRST_RECORDED = "SELECT min(recorded_at) FROM revision WHERE project_id = ?"


async def follow_renames(settings: Settings, private: Context | None, renames: Sequence[ProjectRename]) -> None:
    """Move the private facts and the sources of renamed projects. It is safe to repeat."""
    for rename in renames:
        since = ""
        if private is not None:
            since = await private.database.read(partial(_read_first_time, project=rename.old))
        if since and since > rename.at:
            continue  # a new project has the old name
        if private and since:
            await _rename_private(private, rename)
        if (since or not rename.is_reused) and may_follow_files(settings):
            await asyncio.to_thread(_rename_sources, settings, rename)


async def follow_local_renames(ctx: Context, known: Sequence[ProjectRename] | None = None) -> None:
    """Follow the renames in the shared database. Any that are not `known` just arrived, and count from now."""
    renames = await ctx.database.read(projects.list_renames)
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


def _has_foreign_facts(tx: Tx, ctx: Context, project: str) -> bool:
    from cortex.ops.facts.authors import list_own_logs  # projects are rarely renamed

    own = {log.id for log in list_own_logs(tx, ctx)}
    rows = tx.execute("SELECT DISTINCT log FROM revision WHERE project_id = ?", (projects.find_number(tx, project),))
    return not own.issuperset(log for (log,) in rows.fetchall())


def _read_first_time(tx: Tx, project: str) -> str:
    """Return since when the private database has had facts under this name, or "" if it has none."""
    first = query_value(tx, _FIRST_RECORDED, (projects.find_number(tx, project),))
    if first is None:
        return ""
    return max([str(first), *(one.at for one in projects.list_renames(tx) if one.new == project)])


async def _rename_private(private: Context, rename: ProjectRename) -> None:
    from cortex.ops.facts.commands import ProjectRenamed  # projects are rarely renamed

    is_taken = await private.database.read(partial(projects.find_number, name=rename.new)) is not None
    command = ProjectRenamed(
        actor=private.caller.actor, at=private.now(), old=rename.old, new=rename.new, join=is_taken
    )
    with suppress(NotFound):  # another process was faster
        await private.journal.commit(command)


def _rename_sources(settings: Settings, rename: ProjectRename) -> None:
    from cortex.importers.following import sources  # most memories follow no files

    sources.change_sources(
        settings, lambda each: structs.replace(each, project=rename.new) if each.project == rename.old else each
    )
