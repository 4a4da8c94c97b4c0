"""The reads behind the dashboard's overview. Like those in `browse`, they are variants of `fact.list`."""

from collections import Counter
from typing import get_args

from msgspec import Struct, structs

from cortex.memory.gate import browsing
from cortex.memory.gate.browsing import CountedRows, FactOrigin, FactSelection
from cortex.memory.model import Fact
from cortex.memory.ops.facts import browse
from cortex.memory.ops.facts.browse import BrowseFacts
from cortex.memory.ops.facts.projects import Projects, ProjectSummary, add_summaries
from cortex.ops.context import Context

# The dashboard's overview counts recent changes in this many of the newest revisions of each database.
CHARTED_REVISIONS_MAX = 10_000


class RecentChanges(Struct, frozen=True):
    """The new facts of each day and origin, and the numbers of changed facts. If `is_partial`, some are missing."""

    days: Counter[tuple[str, FactOrigin]]
    edited: int | None = None
    retracted: int | None = None
    is_partial: bool = False

    def sum_days(self, days: list[str]) -> list[int]:
        return [sum(self.days[day, origin] for origin in get_args(FactOrigin)) for day in days]


class UseExtremes(Struct, frozen=True):
    """The current facts that were received most, the oldest unused ones, and the numbers of both kinds.

    If `is_partial`, `unused` counts only the newest facts.
    """

    most: list[Fact]
    never: list[Fact]
    received: int
    unused: int
    is_partial: bool


@browse.declare_listing
async def count_projects(ctx: Context, request: BrowseFacts) -> Projects:
    """Count the facts of each project. Unlike `project.list`, this does not read every fact."""

    def read(selections: list[FactSelection], _unchecked: int) -> Projects:
        projects: dict[str, ProjectSummary] = {}
        for selection in selections:
            for name, facts, current, changed_at in browsing.count_by_project(selection):
                summary = ProjectSummary(name=name, facts=facts, current_facts=current, changed_at=changed_at)
                projects[name] = add_summaries(projects[name], summary) if name in projects else summary
        return Projects(projects=[projects[name] for name in sorted(projects)], current=None)

    return await browse.read_selections(ctx, request, read)


@browse.declare_listing
async def count_changes(ctx: Context, request: BrowseFacts) -> RecentChanges:
    """Count the facts that were added after `since`, and those edited or retracted after `changed_since`."""
    since = str(request.since)
    changed_since = str(request.changed_since)
    everything = structs.replace(request, since=None, changed_since=None)

    def read(selections: list[FactSelection], _unchecked: int) -> RecentChanges:
        days = Counter[tuple[str, FactOrigin]]()
        edited = 0
        windows = [browsing.choose_counted_rows(selection, CHARTED_REVISIONS_MAX) for selection in selections]
        for selection, _, _ in windows:
            days += browsing.count_by_day(browsing.match_added(selection, since))
            changed = browsing.match_changed_since(selection, changed_since)
            edited += len(browsing.list_ids(browsing.match_edited(changed)))
        return RecentChanges(days, edited, is_partial=any((window.cut_at or "") >= since for window in windows))

    def count(selections: list[FactSelection], _unchecked: int) -> int:
        return sum(len(browsing.list_ids(selection)) for selection in selections)

    changes = await browse.read_selections(ctx, everything, read)
    retracted = await browse.read_selections(ctx, structs.replace(request, since=None, retracted=True), count)
    return structs.replace(changes, retracted=retracted)


@browse.declare_listing
async def find_use_extremes(ctx: Context, request: BrowseFacts) -> UseExtremes:
    """Find `limit` facts at each extreme. The request's `received` has the most received fact first."""

    def read(selections: list[FactSelection], _unchecked: int) -> UseExtremes:
        current = set[str]()
        for selection in selections:
            current.update(browsing.list_ids(browsing.match_ids(selection, request.received)))
        top = [fact_id for fact_id in request.received if fact_id in current][: request.limit]
        most, _ = read_oldest([browsing.match_ids(selection, top) for selection in selections])
        never, windows = read_oldest([browsing.match_unused(selection, current) for selection in selections])
        return UseExtremes(
            most=sorted(most, key=lambda fact: top.index(fact.id)),
            never=never,
            received=len(current),
            unused=sum(len(browsing.list_ids(window.selection)) for window in windows),
            is_partial=any(window.cut_at for window in windows),
        )

    def read_oldest(selections: list[FactSelection]) -> tuple[list[Fact], list[CountedRows]]:
        windows = [browsing.choose_counted_rows(one, browsing.COUNTED_REVISIONS_MAX) for one in selections]
        listed = list(map(browsing.choose_listed_rows, selections, windows, strict=True))
        rows = browse.merge_sorted(listed, "oldest", limit=request.limit)
        return [browse.read_labelled(ctx, row) for row in rows], windows

    return await browse.read_selections(ctx, request, read)
