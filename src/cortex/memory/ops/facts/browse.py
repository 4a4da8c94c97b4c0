"""The reads behind the dashboard's overview and its lists of facts.

They are variants of `fact.list`, so `invoke` gives them its permissions, validation and checks of followed files and
the repository. They are not in the catalog, so no other interface offers them.
"""

import heapq
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from operator import attrgetter
from typing import Annotated, Any, Literal, get_args, get_type_hints

from msgspec import Meta, Struct, structs

from cortex.base import limits, times
from cortex.base.ids import shorten_id
from cortex.base.letter_case import fold_case
from cortex.base.request_base import LastInstant, Run
from cortex.errors import Invalid
from cortex.memory.gate import browsing, validity
from cortex.memory.gate.browsing import (
    DESCENDING,
    CountedRows,
    FacetCounts,
    FactOrigin,
    FactSelection,
    Position,
    Sharing,
    Sort,
    SortedRow,
    find_file,
)
from cortex.memory.gate.sources import FactSource, hide_user
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text
from cortex.memory.model import Fact
from cortex.memory.ops.anchor_states import attach_to_all
from cortex.memory.ops.facts.projects import Projects, ProjectSummary, add_summaries
from cortex.memory.ops.facts.read import FactPage, ListFacts, list_facts
from cortex.memory.ops.facts.server_facts import fetch_facts
from cortex.memory.ops.facts.stale import find_stale
from cortex.memory.ops.sources import open_sources
from cortex.memory.projects import projects
from cortex.memory.search.snippets import Matcher
from cortex.ops import fields, spelling
from cortex.ops.context import Context
from cortex.ops.operation import Instant, Operation, Private

# In a connected project, the Facts page searches, sorts and counts this many of the most recently changed facts.
BROWSED_FACTS_MAX = 5_000

# The dashboard's overview counts recent changes in this many of the newest revisions of each database.
CHARTED_REVISIONS_MAX = 10_000


class BrowseFacts(ListFacts, frozen=True, kw_only=True):
    """List facts that contain some words, in a chosen order.

    `use` keeps or omits the `received` facts. Without `counts_facets`, the result's counts are empty.
    """

    query_field = "words"

    words: str | None = None
    author: fields.ByAgent | None = None
    sharing: Sharing | None = None
    file: str | None = None
    imported: bool = False
    edited: bool = False
    changed_since: Instant | None = None
    added_since: Instant | None = None
    added_until: LastInstant | None = None
    use: Literal["received", "never"] | None = None
    received: list[str] = []
    counts_facets: bool = True
    sort: Sort = "newest"
    after: tuple[Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)] | str, str] | None = None

    def check(self) -> None:
        super().check()
        fields.check_name("author", self.author)
        fields.check_bytes("the query", self.words or "", limits.QUERY_BYTES_MAX)
        fields.check_bytes("the file's name", self.file or "", limits.QUERY_BYTES_MAX)

    @property
    def has_only_projects(self) -> bool:
        """Whether the list has all the current facts of its projects."""
        neutral = ("project", "all_projects", "project_prefix", "sort", "after", "limit")
        return self == BrowseFacts(**{name: getattr(self, name) for name in neutral})


class BrowsedFacts(FactPage, frozen=True, kw_only=True):
    """A page, and the counts of all pages. `matches` has the words to highlight in each fact."""

    counts: FacetCounts
    next_position: Position | None = None
    matches: dict[str, list[str]] = {}
    # Whether the page stopped searching before it was full.
    is_scan_cut: bool = False


def declare_listing(run: Callable[[Context, Any], Awaitable[Struct]]) -> Operation:
    hints = get_type_hints(run)
    private = Private(reads_sources=True)
    return structs.replace(list_facts, request=hints["request"], response=hints["return"], run=run, private=private)


@declare_listing
async def browse_facts(ctx: Context, request: BrowseFacts) -> BrowsedFacts:
    def read(selections: list[FactSelection], unchecked: int) -> BrowsedFacts:
        windows = [browsing.choose_counted_rows(one, browsing.COUNTED_REVISIONS_MAX) for one in selections]
        listed = list(map(browsing.choose_listed_rows, selections, windows, strict=True))
        scanned, scan_end = browsing.limit_scan(listed, request.sort, request.after, request.limit)
        rows = list(merge_sorted(scanned, request.sort, after=request.after, limit=request.limit + 1))
        next_position = rows[-2].position if len(rows) > request.limit else scan_end
        facts = [read_labelled(ctx, row) for row in rows[: request.limit]]
        counts = browsing.count_facets(listed, windows) if request.counts_facets else FacetCounts()
        if request.after is None and next_position is None:
            counts.total = len(facts)
        elif counts.is_partial and request.has_only_projects:
            counts.total = sum(
                count.current for selection in selections for count in browsing.count_by_project(selection)
            )
        notes = []
        if facts and request.sort == "file" and not any(selection.has_file_order for selection in selections):
            notes.append("These facts are in the order of their last change, which may differ from the file's.")
        return BrowsedFacts(
            facts=facts,
            notes=notes,
            next=None,
            unchecked=unchecked,
            counts=counts,
            next_position=next_position,
            is_scan_cut=next_position is not None and len(facts) < request.limit,
            matches=_find_matches(selections[0], facts, request.words or ""),
        )

    page = await read_selections(ctx, request, read)
    return structs.replace(page, facts=await attach_to_all(ctx, page.facts))


def read_labelled(ctx: Context, row: SortedRow) -> Fact:
    return validity.add_caveat(row.selection.tx, row.read_fact(), TimeView(row.selection.now), ctx.reach)


async def read_selections[T](ctx: Context, request: BrowseFacts, read: Callable[[list[FactSelection], int], T]) -> T:
    """Call `read` with the matching facts of each database, and the number that could not be checked for staleness."""
    sources = await open_sources(ctx)
    if request.types and not sources.is_single:
        request = await spelling.respell_filters(sources.contexts[-1], request)
    names = fields.list_projects(ctx, request.project, every=request.all_projects)
    filters = fields.narrow_filters(fields.filters(ctx, "maintenance", names, request.types, request.tags), request)
    filters = structs.replace(filters, pinned=request.pinned, agent=request.agent)
    filters = filters.with_dates(request.since, request.until)
    if ctx.hides_user:  # The private database is missing, so `sources` cannot tell.
        filters = await ctx.database.read(lambda tx: hide_user(tx, filters))

    def make_view(now: str) -> TimeView:
        return TimeView(as_of=None if request.every else now)

    stale = [await find_stale(one, filters, make_view(ctx.now())) for one in sources.contexts if request.stale]

    def select(opened: list[FactSource], now: str) -> T:
        selections = []
        for place, (tx, visible) in enumerate(opened):
            narrowed = stale[place].narrow(visible) if stale else visible
            is_private = sources.contexts[place] is sources.private
            view = None if request.retracted else make_view(now)
            selection = browsing.select_facts(tx, narrowed, view, now, is_private=is_private)
            if stale:
                selection = replace(selection, accepts=stale[place].includes)
            selections.append(_apply_filters(selection, request))
        return read(selections, sum(one.unchecked for one in stale))

    return await sources.read(filters, select)


def _apply_filters(selection: FactSelection, request: BrowseFacts) -> FactSelection:
    if request.agent:
        selection = browsing.skip_other_agents(selection, request.agent, "agent")
    if request.author:
        selection = browsing.match_author(selection, request.author)
    if request.sharing:
        selection = browsing.match_sharing(selection, request.sharing)
    if request.words:
        selection = browsing.match_words(selection, request.words)
    if request.file:
        selection = browsing.match_file(selection, request.file)
    if request.imported:
        selection = browsing.match_imported(selection)
    if request.edited:
        selection = browsing.match_edited(selection)
    if request.changed_since:
        selection = browsing.match_changed_since(selection, str(request.changed_since))
    if request.added_since or request.added_until:
        selection = browsing.match_added(selection, request.added_since or "", request.added_until or times.LAST)
    if request.use == "received":
        selection = browsing.match_ids(selection, request.received)
    elif request.use == "never":
        selection = browsing.match_unused(selection, request.received)
    return selection


def merge_sorted(
    selections: list[FactSelection], sort: Sort, *, after: Position | None = None, limit: int | None = None
) -> Iterator[SortedRow]:
    runs = [browsing.iter_sorted(selection, sort, after=after, limit=limit) for selection in selections]
    return islice(heapq.merge(*runs, key=attrgetter("position"), reverse=sort in browsing.DESCENDING), limit)


def _find_matches(selection: FactSelection, facts: list[Fact], words: str) -> dict[str, list[str]]:
    query = full_text.parse(words, None)
    if query is None:
        return {}
    matcher = Matcher(selection.tx, structs.replace(query, prefixes=browsing.list_prefixes(query)))
    return {fact.id: matcher.list_matches(fact.content) for fact in facts}


async def read_sharing(ctx: Context, facts: Sequence[Fact]) -> dict[str, Sharing]:
    """Find the private and team facts among facts that the caller has already read."""
    sources = await open_sources(ctx)

    def read(opened: list[FactSource], _now: str) -> dict[str, Sharing]:
        sharing: dict[str, Sharing] = {}
        if ctx.settings.has_connections:  # A server's facts are in neither database.
            sharing = {fact.id: "team" for fact in facts if browsing.has_team_file(fact)}
        for one, source in zip(sources.contexts, opened, strict=True):
            sharing |= browsing.read_sharing(source.tx, facts, is_private=one is sources.private)
        return sharing

    return await sources.read(fields.filters(ctx, "maintenance", ()), read)


async def list_project_names(ctx: Context, limit: int) -> list[str]:
    """Return the first accessible projects by name. Unlike `project.list`, this does not read their facts."""

    def read(opened: list[FactSource], _now: str) -> list[str]:
        names: set[str] = set()
        for tx, filters in opened:
            within, bindings = filters.to_project_sql()
            query = f"SELECT p.name FROM project AS p WHERE {within} AND {projects.IN_USE} ORDER BY 1 LIMIT {limit:d}"
            names.update(str(name) for (name,) in tx.execute(query, bindings))
        return sorted(names)[:limit]

    sources = await open_sources(ctx)
    return await sources.read(fields.filters(ctx, "maintenance", None), read)


# The dashboard's lists in a connected project. A server offers only `fact.list`, so its facts are sorted here.


async def browse_fetched(ctx: Context, call: Run, request: BrowseFacts) -> BrowsedFacts:
    if request.edited or request.use:
        raise Invalid("this filter is not available for a server's facts", "use it in the server's own dashboard")
    filters = {name: value for name, value in structs.asdict(request).items() if name in ListFacts.__struct_fields__}
    fetched = await fetch_facts(call, ListFacts(**filters), BROWSED_FACTS_MAX)
    sharing = await read_sharing(ctx, fetched.facts)
    words = fold_case(request.words or "").split()
    facts = [
        fact
        for fact in fetched.facts
        if request.sharing in (None, sharing.get(fact.id, "ordinary"))
        and request.file in (None, find_file(fact))
        and (request.author is None or fold_case(request.author) == fold_case(_name_author(fact)))
        and (fact.retired_at or fact.recorded_at) >= str(request.changed_since or "")
        and (request.added_since or "") <= fact.recorded_at <= (request.added_until or times.LAST)
        and _has_words(fact, words)
    ]
    counts = FacetCounts(
        projects=Counter(fact.project for fact in facts),
        types=Counter(fact.type for fact in facts),
        tags=Counter(tag for fact in facts for tag in fact.tags),
        authors=Counter(map(_name_author, facts)),
        sharing=Counter(sharing.get(fact.id, "ordinary") for fact in facts),
        files=Counter((fact.project, name) for fact in facts if (name := find_file(fact))),
        is_partial=fetched.next is not None,
    )
    by_position = {_compute_position(fact, request.sort): fact for fact in facts}
    after = request.after and (str(request.after[0]), request.after[1])
    positions = sorted({*by_position, *filter(None, [after])}, reverse=request.sort in DESCENDING)
    if after:
        positions = positions[positions.index(after) + 1 :]
    page = [by_position[position] for position in positions[: request.limit]]
    notes = list(fetched.notes)
    if counts.is_partial:
        notes.append(f"Only the newest {BROWSED_FACTS_MAX:,} facts were read. Add a filter, or use the Search page.")
    return BrowsedFacts(
        facts=page,
        next=None,
        unchecked=fetched.unchecked,
        incomplete=fetched.incomplete,
        notes=notes,
        counts=counts,
        next_position=positions[request.limit - 1] if len(positions) > request.limit else None,
        matches={fact.id: words for fact in page},
    )


def _name_author(fact: Fact) -> str:
    return fact.actor.partition("@")[0]


def _has_words(fact: Fact, words: list[str]) -> bool:
    text = fold_case(" ".join([fact.content, *fact.tags]))
    return all(word in text or word in (fact.id, shorten_id(fact.id)) for word in words)


def _compute_position(fact: Fact, sort: Sort) -> tuple[str, str]:
    values = {"date": fact.valid_from, "longest": f"{len(fact.content):09}", "type": fact.type, "project": fact.project}
    line = (fact.meta or {}).get("line")
    values["file"] = f"{line if isinstance(line, int) else fact.seq or 0:019}"
    return values.get(sort, ""), f"{fact.recorded_at} {fact.id}"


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


@declare_listing
async def count_projects(ctx: Context, request: BrowseFacts) -> Projects:
    """Count the facts of each project. Unlike `project.list`, this does not read every fact."""

    def read(selections: list[FactSelection], _unchecked: int) -> Projects:
        projects: dict[str, ProjectSummary] = {}
        for selection in selections:
            for name, facts, current, changed_at in browsing.count_by_project(selection):
                summary = ProjectSummary(name=name, facts=facts, current_facts=current, changed_at=changed_at)
                projects[name] = add_summaries(projects[name], summary) if name in projects else summary
        return Projects(projects=[projects[name] for name in sorted(projects)], current=None)

    return await read_selections(ctx, request, read)


@declare_listing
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

    changes = await read_selections(ctx, everything, read)
    retracted = await read_selections(ctx, structs.replace(request, since=None, retracted=True), count)
    return structs.replace(changes, retracted=retracted)


@declare_listing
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
        rows = merge_sorted(listed, "oldest", limit=request.limit)
        return [read_labelled(ctx, row) for row in rows], windows

    return await read_selections(ctx, request, read)
