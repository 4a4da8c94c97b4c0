"""The first page: new facts, the review queue, the connected clients and the next briefing."""

import logging
from collections.abc import Awaitable
from typing import TypeVar

from msgspec import structs
from starlette.responses import Response

from cortex.errors import CortexError, Internal
from cortex.ops.activity.model import ListActivity
from cortex.ops.facts.projects import ListProjects, ProjectSummary
from cortex.ops.facts.read import ListFacts
from cortex.ops.node.health import ReadHealth
from cortex.ops.operation import Request
from cortex.ops.review.files import open_files
from cortex.ops.review.model import ListReview, ReviewQueue
from cortex.server.dashboard import rendering
from cortex.server.dashboard.next_briefing import preview_briefing
from cortex.server.dashboard.request import PageRequest
from cortex.settings.project_detection import USER

logger = logging.getLogger("cortex.dashboard")

RECENT_FACTS = 6

T = TypeVar("T")


async def show(request: PageRequest) -> Response:
    """Show an overview of all projects that the caller may access, and the briefing for one of them."""
    version = await _read_version(request)
    listed = await request.kept.answer(request.context.caller, ListProjects(), request.call, version)
    projects = [project for project in listed.projects if project.facts]
    project = request.get_query_value("project") or _choose_project(projects, request.context.caller.project)
    health = await request.call(ReadHealth())
    return rendering.page(
        "overview.html",
        request=request,
        # A missing embedder is not an alarm, since search still works. The server page reports it.
        alarms=[check for check in health.checks if check.status != "ok" and check.name != "embeddings"],
        projects=projects,
        project=project,
        recent=(await request.call(ListFacts(all_projects=True, limit=RECENT_FACTS))).facts,
        briefing=await _read_panel(preview_briefing(request, project)) if projects else None,
        queue=await _read_panel(_count_waiting(request, version)) if projects else None,
        activity=await _read_panel(request.lately(ListActivity(limit=1))),
    )


def _choose_project(projects: list[ProjectSummary], current: str) -> str:
    """Return the working directory's project if it has facts, and otherwise the most recently changed one."""
    if not projects or any(project.name == current for project in projects):
        return current
    return max(projects, key=lambda project: (project.name != USER, project.changed_at or "")).name


async def _read_version(request: PageRequest) -> list[int | None] | None:
    """Return a value that changes with every commit to the caller's databases, or None if it is unknown."""
    versions = [ctx.database.version() for ctx in (await open_files(request.context)).contexts]
    return None if None in versions else versions


async def _count_waiting(request: PageRequest, version: object) -> ReviewQueue:
    """Read the review queue without its items, so that the cache holds no text."""

    async def read(query: Request[ReviewQueue]) -> ReviewQueue:
        return structs.replace(await request.call(query), items=[])

    return await request.kept.answer(request.context.caller, ListReview(all_projects=True, limit=1), read, version)


async def _read_panel(reading: Awaitable[T]) -> T | CortexError:
    """Return a panel's content or its error, so that the other panels still load if the database is damaged."""
    try:
        return await reading
    except CortexError as error:
        return error
    except Exception:  # logged and shown in the panel, so that the rest of the page still loads
        logger.exception("a panel of the overview failed")
        return Internal("this part of the page failed", "the server's log has the details")
