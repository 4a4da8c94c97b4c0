"""A client's own rename of a project, which its aliases and its connection follow."""

import asyncio
from contextlib import closing, suppress
from functools import partial

from msgspec import structs

from cortex.db.connect import connect_reader
from cortex.dispatch.pipeline import run_pipeline
from cortex.documents.renames import follow_server_renames
from cortex.documents.watchlist import sources
from cortex.errors import Conflict, CortexError, Invalid
from cortex.memory.facts import spellings
from cortex.memory.ops.facts.projects import ListProjects, RenamedProject, RenameProject
from cortex.memory.projects import private_record
from cortex.ops.calls import Backend
from cortex.ops.operation import Operation
from cortex.settings import Settings, connections, holds_projects
from cortex.settings.connections import Connection
from cortex.settings.project_detection import check_name


async def rename_project(backend: Backend, operation: Operation, request: RenameProject) -> RenamedProject:
    """Rename a project on the server. The old name stays bound, for other clones and the hidden local copies."""
    settings = backend.settings
    new = check_name(request.new)
    needs_binding = not holds_projects(settings, new)
    if needs_binding:
        await asyncio.to_thread(_refuse_personal_name, settings, new)
        # Bind first. After a crash, the private facts could otherwise be in a project that is not connected.
        await asyncio.to_thread(connections.update_connections, settings, partial(_bind, old=request.old, new=new))
    try:
        summary = await run_pipeline(backend, operation, request)
    except CortexError:
        if needs_binding:
            await asyncio.to_thread(connections.update_connections, settings, partial(_unbind, name=new))
        raise
    with suppress(CortexError):  # the next read asks again
        listed = (await backend.send(ListProjects(renamed=True))).renames
        await follow_server_renames(settings, await backend.open_private() if backend.has_private() else None, listed)
    return summary


def _refuse_personal_name(settings: Settings, name: str) -> None:
    """Raise if binding this name would connect another project of this machine."""
    if "*" in name:
        raise Invalid(f"cannot rename a connected project to the pattern {name!r}", "choose a name without `*`")
    followed = sources.list_sources(connections.ignore_connections(settings))
    is_taken = any(source.project.lower() == name.lower() for source in followed)
    for path in filter(private_record.has_content, (settings.db, settings.private_db)):
        with closing(connect_reader(path, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            is_taken |= bool(spellings.list_projects(tx, name))
    if is_taken:
        raise Conflict(
            f"cannot rename the project: {name!r} is a project on this machine that is not connected",
            "choose another name, or rename or connect that project first",
        )


def _bind(listed: list[Connection], old: str, new: str) -> list[Connection]:
    return [structs.replace(each, projects=(*each.projects, new)) if each.binds(old) else each for each in listed]


def _unbind(listed: list[Connection], name: str) -> list[Connection]:
    return [structs.replace(each, projects=tuple(kept for kept in each.projects if kept != name)) for each in listed]
