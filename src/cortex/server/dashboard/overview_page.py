"""The home page: this week's changes, the review queue, the use of facts, health, clients and the next briefing."""

import asyncio
from collections import Counter
from datetime import timedelta
from functools import partial
from typing import Any, Literal, NamedTuple

from msgspec import structs
from starlette.responses import Response

from cortex.admin import backup_status, database_file
from cortex.admin.health import Health, ReadHealth
from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.quoting import escape_tags
from cortex.memory.anchors import stored
from cortex.memory.anchors.briefing import BriefingAnchors, choose_nearby
from cortex.memory.gate.browsing import Sharing
from cortex.memory.ops.anchor_states import check_facts, load_code_jobs
from cortex.memory.ops.facts import browse
from cortex.memory.ops.facts.browse import BrowseFacts, RecentChanges, UseExtremes
from cortex.memory.ops.facts.day_counts import CountDays
from cortex.memory.ops.facts.projects import ListProjects, ProjectSummary
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.review.files import open_files
from cortex.memory.ops.review.model import ListReview, ReviewQueue
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall.arranging import Arrangement
from cortex.memory.recall.briefings import Briefing, build_briefing
from cortex.memory.recall.rule_files import fit_rule_files
from cortex.ops.operation import Instant, Operation, Request
from cortex.server.dashboard import activity_page, fact_use, rendering
from cortex.server.dashboard.rendering import format_age
from cortex.server.dashboard.request import PageRequest, read_panel
from cortex.sessions.ops.activity.model import Activity, ListActivity
from cortex.sessions.ops.activity.usage import FactUse
from cortex.settings.project_detection import USER
from cortex.trust.ops.people.api_keys import ReadKeyInfo
from cortex.trust.ops.verification import run_history

RECENT_FACTS = 6
_RANKED_FACTS = 5
_TREND_DAYS = 30
_WEEK_DAYS = 7


class UsePanel(NamedTuple):
    """The use of the selected facts, and the number of agent sessions in this week."""

    use: FactUse
    extremes: UseExtremes
    sharing: dict[str, Sharing]
    sessions: int


class ReadClients(Request[Activity], frozen=True, kw_only=True):
    """The cache key of the list of clients. Only admins see other people's, so `viewer` names the API key."""

    viewer: str | None


async def show(request: PageRequest) -> Response:
    version = await _read_version(request)
    if request.connection is None:
        listed = await _count_cached(request, browse.count_projects, BrowseFacts(all_projects=True), version)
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
    today = times.parse(request.context.now()).date()
    days = [str(today - timedelta(days=back)) for back in reversed(range(_TREND_DAYS))]
    has_use = projects and request.connection is None
    return rendering.render_page(
        "overview.html",
        request=request,
        # A missing embedder is not an alarm, since search still works. The server page reports it.
        alarms=[check for check in health.checks if check.status != "ok" and check.name != "embeddings"],
        projects=projects,
        totals=Counter({project.name: project.current_facts for project in projects if project.current_facts}),
        project=project,
        selected=selected,
        recent=rendering.hide_all_prompts(request, recent.facts),
        sharing=await request.read_sharing(recent.facts),
        days=days,
        week=days[-_WEEK_DAYS:],
        changes=await read_panel(_count_changes(request, selected, days, version)) if projects else None,
        usage=await read_panel(_read_usage(request, selected, days[-_WEEK_DAYS])) if has_use else None,
        health=await read_panel(_list_health(request, health)),
        briefing=await read_panel(preview_briefing(request, project)) if projects else None,
        queue=await read_panel(_count_waiting(request, selected, version)) if projects else None,
        activity=await read_panel(_read_clients(request)),
    )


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


async def _count_cached(request: PageRequest, operation: Operation, query: BrowseFacts, version: object) -> Any:
    return await request.kept.answer(request.context.caller, query, partial(request.call_listing, operation), version)


async def _count_changes(request: PageRequest, project: str | None, days: list[str], version: object) -> RecentChanges:
    """Count the current facts that were added on each day, and this week's other changes."""
    if request.connection is not None:
        listed = await request.call_cached(CountDays(project=project, all_projects=project is None, added=True))
        return RecentChanges(Counter({(count.day, "stored"): count.facts for count in listed.days}))
    query = BrowseFacts(
        project=project,
        all_projects=project is None,
        since=Instant(f"{days[0]}T00:00:00Z"),
        changed_since=Instant(f"{days[-_WEEK_DAYS]}T00:00:00Z"),
    )
    changes: RecentChanges = await _count_cached(request, browse.count_changes, query, version)
    return changes


async def _read_usage(request: PageRequest, project: str | None, week_start: str) -> UsePanel:
    use = await fact_use.read_use(request)
    ranked = [fact_id for fact_id, _ in use.recipients.most_common()]
    query = BrowseFacts(project=project, all_projects=project is None, received=ranked, limit=_RANKED_FACTS)
    extremes = await request.call_listing(browse.find_use_extremes, query)
    most = rendering.hide_all_prompts(request, extremes.most)
    never = rendering.hide_all_prompts(request, extremes.never)
    sharing = await request.read_sharing([*most, *never])
    sessions = sum(project in (None, name) and last_at >= week_start for name, last_at in use.sessions)
    return UsePanel(use, structs.replace(extremes, most=most, never=never), sharing, sessions)


async def _read_clients(request: PageRequest) -> Activity:
    """Read the activity without its sessions, so that the cache holds only the clients."""

    async def read(_query: Request[Activity]) -> Activity:
        listed = await activity_page.list_sessions(request, ListActivity(limit=1))
        return structs.replace(listed.activity, sessions=[])

    return await request.kept.answer(request.context.caller, ReadClients(viewer=request.grant.key), read)


async def _count_waiting(request: PageRequest, project: str | None, version: object) -> ReviewQueue:
    """Read the review queue without its items, so that the cache holds no text."""

    async def read(query: Request[ReviewQueue]) -> ReviewQueue:
        return structs.replace(await request.call(query), items=[])

    query = ListReview(project=project, all_projects=project is None, limit=1)
    return await request.kept.answer(request.context.caller, query, read, version)


async def preview_briefing(request: PageRequest, project: str) -> Briefing:
    """Build the briefing as the start hook does. Facts from a client's own files are not filtered out."""
    ctx = request.context
    budget = min(ctx.settings.recall_tokens, limits.HOOK_RECALL_TOKENS)
    await ctx.semantic_index.link_before_read(embeds=False)
    selected = fit_rule_files(await request.call(SelectHookFacts(project=project, max_tokens=budget)), budget)
    anchored = HookFacts(facts=[])
    anchors = BriefingAnchors()
    if ctx.code.has_workspaces(ctx.settings):
        anchored = await request.call(SelectHookFacts(project=project, anchored=True))
    if records := stored.collect_records(anchored.facts):
        anchors.nearby = choose_nearby(anchored.facts, await load_code_jobs(ctx).select_nearby(records))
    anchors.states = await check_facts(ctx, [*anchors.nearby, *selected.facts])
    briefing = build_briefing(
        anchors.attach_states(
            rendering.hide_all_prompts(request, anchors.add_nearby(selected.facts, frozenset(selected.unvouched)))
        ),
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


class HealthLine(NamedTuple):
    """The state of one thing. `unknown` means that it was never checked or is not in use."""

    name: str
    state: Literal["ok", "degraded", "failed", "unknown"]
    summary: str
    detail: str


async def _list_health(request: PageRequest, health: Health) -> list[HealthLine]:
    lines = [await _check_ledger(request, health)]
    # Backups hold all projects, so they are only for callers who may read the database's status.
    if request.may(database_file.status):
        lines.append(await _check_backups(request))
    return [*lines, await _check_subscriptions(request)]


async def _check_ledger(request: PageRequest, health: Health) -> HealthLine:
    check = next(check for check in health.checks if check.name == "ledger")
    if check.status != "ok":
        return HealthLine("Ledger", "failed", "needs attention", f"{check.found.capitalize()}.")
    # A verification of only the votes, or without the texts, says too little about the facts.
    run = await request.context.database.read(
        lambda tx: next(run_history.iter_complete_runs(tx, "transactions", full=False), None)
    )
    if run is None:
        return HealthLine("Ledger", "unknown", "not verified yet", "`cortex ledger verify` checks the whole history.")
    last = f"The last complete verification, {format_age(run.at, request.context.now())},"
    if not run.ok:
        return HealthLine("Ledger", "failed", "needs attention", f"{last} found something wrong.")
    return HealthLine("Ledger", "ok", "verified", f"{last} found nothing wrong.")


async def _check_backups(request: PageRequest) -> HealthLine:
    settings = request.context.settings
    status = await asyncio.to_thread(backup_status.read_backup_status, settings)
    if status is None:
        return HealthLine("Backups", "unknown", "none recorded", "`cortex backup FOLDER` makes one and records it.")
    last = f"Last success: {format_age(status.succeeded_at, request.context.now())}."
    if status.error:
        return HealthLine("Backups", "failed", "failed", f"{last} The last attempt failed: {status.error}")
    if backup_status.advise_on_backups(settings, status):
        return HealthLine("Backups", "degraded", "overdue", f"{last} Run `cortex backup`.")
    if status.succeeded_at is None:
        return HealthLine("Backups", "unknown", "running", "The first backup has not finished yet.")
    return HealthLine("Backups", "ok", "succeeded", last)


async def _check_subscriptions(request: PageRequest) -> HealthLine:
    states = (await request.call_cached(ReadKeyInfo())).subscriptions
    if not states:
        return HealthLine(
            "Subscriptions", "unknown", "none", "`cortex project subscribe` copies another team's project."
        )
    if failing := [f"{state.name}: {state.error}" for state in states if state.error]:
        return HealthLine("Subscriptions", "failed", "failing", "; ".join(failing))
    if old := [state.name for state in states if state.is_old(request.context.now())]:
        return HealthLine("Subscriptions", "degraded", "out of date", f"Not refreshed for a day: {', '.join(old)}.")
    return HealthLine(
        "Subscriptions", "ok", "up to date", f"{format_count(len(states), 'project')} refreshed within a day."
    )
