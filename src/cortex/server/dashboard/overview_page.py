"""The home page: new facts and their trend, the review queue, the connected clients and the next briefing."""

import logging
from collections import Counter
from collections.abc import Awaitable
from datetime import timedelta
from functools import partial
from typing import Any, TypeVar

from msgspec import structs
from starlette.responses import Response

from cortex.base import limits, times
from cortex.base.quoting import escape_tags
from cortex.errors import CortexError, Internal
from cortex.memory.anchors import stored
from cortex.memory.anchors.briefing import BriefingAnchors, choose_nearby
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall.arranging import Arrangement
from cortex.memory.recall.briefings import Briefing, build_briefing
from cortex.ops.activity.model import ListActivity
from cortex.ops.anchor_states import check_facts, load_code_jobs
from cortex.ops.facts.browse import BrowseFacts, count_by_day
from cortex.ops.facts.day_counts import CountDays
from cortex.ops.facts.projects import ListProjects, ProjectSummary
from cortex.ops.facts.read import ListFacts
from cortex.ops.node.health import ReadHealth
from cortex.ops.operation import Instant, Request
from cortex.ops.review.files import open_files
from cortex.ops.review.model import ListReview, ReviewQueue
from cortex.ops.search.hook_request import SelectHookFacts
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest
from cortex.settings.project_detection import USER

logger = logging.getLogger("cortex.dashboard")

RECENT_FACTS = 6
_TREND_DAYS = 30

T = TypeVar("T")


async def show(request: PageRequest) -> Response:
    version = await _read_version(request)
    if request.connection is None:
        listed = await request.kept.answer(request.context.caller, ListProjects(), request.call, version)
    else:
        listed = await request.call_for_display(ListProjects())
    projects = [project for project in listed.projects if project.facts]
    project = request.get_query_value("project") or _choose_project(projects, request.context.caller.project)
    # For an inaccessible project, the briefing's panel shows the error.
    selected = request.project if request.context.reach.includes(project) else None
    recent = await request.call_for_display(
        ListFacts(project=selected, all_projects=selected is None, limit=RECENT_FACTS)
    )
    health = await request.call(ReadHealth())
    return rendering.render_page(
        "overview.html",
        request=request,
        # A missing embedder is not an alarm, since search still works. The server page reports it.
        alarms=[check for check in health.checks if check.status != "ok" and check.name != "embeddings"],
        projects=projects,
        totals=Counter({project.name: count for project in projects if (count := _count_current(project))}),
        project=project,
        selected=selected,
        recent=recent.facts,
        sharing=await request.read_sharing(recent.facts),
        trend=await _read_panel(_read_trend(request, selected, version)) if projects else None,
        briefing=await _read_panel(preview_briefing(request, project)) if projects else None,
        queue=await _read_panel(_count_waiting(request, selected, version)) if projects else None,
        activity=await _read_panel(request.call_cached(ListActivity(limit=1))),
    )


def _count_current(project: ProjectSummary) -> int:
    """Count a project's current facts. An older server reports only the unretracted ones."""
    return project.facts if project.current_facts is None else project.current_facts


def _choose_project(projects: list[ProjectSummary], current: str) -> str:
    if not projects or any(project.name == current for project in projects):
        return current
    return max(projects, key=lambda project: (project.name != USER, project.changed_at or "")).name


async def _read_version(request: PageRequest) -> list[int | None] | None:
    """Return a value that changes with every commit to the caller's databases, or None if it is unknown."""
    if request.connections:
        return None
    versions = [ctx.database.version() for ctx in (await open_files(request.context)).contexts]
    return None if None in versions else versions


async def _read_trend(request: PageRequest, project: str | None, version: object) -> dict[str, int]:
    """Count the current facts that became valid on each of the last days, oldest first."""
    today = times.parse(request.context.now()).date()
    days = [str(today - timedelta(days=back)) for back in reversed(range(_TREND_DAYS))]
    if request.connection is not None:
        listed = await request.call_cached(CountDays(project=project, all_projects=project is None))
        totals = {count.day: count.facts for count in listed.days}
        return {day: totals.get(day, 0) for day in days}
    query = BrowseFacts(project=project, all_projects=project is None, since=Instant(f"{days[0]}T00:00:00Z"))
    count = partial(request.call_listing, count_by_day)
    counted: Any = await request.kept.answer(request.context.caller, query, count, version)
    return {day: counted.days[day] for day in days}


async def _count_waiting(request: PageRequest, project: str | None, version: object) -> ReviewQueue:
    """Read the review queue without its items, so that the cache holds no text."""

    async def read(query: Request[ReviewQueue]) -> ReviewQueue:
        return structs.replace(await request.call(query), items=[])

    query = ListReview(project=project, all_projects=project is None, limit=1)
    return await request.kept.answer(request.context.caller, query, read, version)


async def _read_panel(reading: Awaitable[T]) -> T | CortexError:
    """Return a panel's content or its error, so that the other panels still load if the database is damaged."""
    try:
        return await reading
    except CortexError as error:
        return error
    except Exception:  # logged and shown in the panel, so that the rest of the page still loads
        logger.exception("a panel of the overview failed")
        return Internal("this part of the page failed", "the server's log has the details")


async def preview_briefing(request: PageRequest, project: str) -> Briefing:
    """Build the briefing as the start hook does. Facts from a client's own files are not filtered out."""
    ctx = request.context
    budget = min(ctx.settings.recall_tokens, limits.HOOK_RECALL_TOKENS)
    await ctx.semantic_index.link_before_read(embeds=False)
    selected = await request.call(SelectHookFacts(project=project, max_tokens=budget))
    anchored = HookFacts(facts=[])
    anchors = BriefingAnchors()
    if ctx.code.has_workspaces(ctx.settings):
        anchored = await request.call(SelectHookFacts(project=project, anchored=True))
    if records := stored.collect_records(anchored.facts):
        anchors.nearby = choose_nearby(anchored.facts, await load_code_jobs(ctx).select_nearby(records))
    anchors.states = await check_facts(ctx, [*anchors.nearby, *selected.facts])
    briefing = build_briefing(
        anchors.attach_states(anchors.add_nearby(selected.facts, frozenset(selected.unvouched))),
        max_tokens=budget,
        now=ctx.now(),
        apart=selected.unvouched,
        notes=selected.notes + anchored.notes,
        links=Arrangement(
            facts=[*anchored.facts, *selected.facts], later=anchored.later | selected.later, repeats=selected.repeats
        ),
        unread=selected.unread,
    )
    return structs.replace(briefing, text=escape_tags(briefing.text))
