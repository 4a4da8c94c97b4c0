"""The search page, with sliders for valid time and recorded time."""

import math
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from starlette.responses import Response

from cortex.base import times
from cortex.base.request_base import ViewInstant
from cortex.errors import CortexError
from cortex.memory.gate.browsing import Position
from cortex.memory.model import Fact
from cortex.memory.ops.facts.browse import BrowseFacts, browse_facts
from cortex.memory.ops.facts.day_counts import CountDays, DayCount
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.server.dashboard import rendering
from cortex.server.dashboard.charts import TimeScale
from cortex.server.dashboard.fact_filters import read_position
from cortex.server.dashboard.forms import parse_meta, split_words
from cortex.server.dashboard.request import PageRequest

_SHOWN = 20
_BARS = 72

# A time without an offset is read as UTC, which is how all times are displayed.
_NAIVE = re.compile(r"(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d)(:\d\d)?)?(?: UTC)?", re.ASCII)


@dataclass(frozen=True)
class Excerpt:
    """A listed fact, with the words to highlight."""

    fact: Fact
    words: Sequence[str] = ()
    later: Sequence[Fact] = ()
    snippet: str = ""


@dataclass(frozen=True)
class Listing:
    """A page of results. The next page starts at the cursor `next`, or at `next_position`."""

    rows: list[Excerpt]
    notes: list[str]
    next: str | None = None
    next_position: Position | None = None


@dataclass(frozen=True)
class Slider:
    """A time slider's range in Unix seconds, with a histogram of the times at which facts became valid."""

    first: int
    last: int
    bars: list[tuple[float, float]]
    width: float

    def place(self, at: str | None) -> int:
        """Return the slider's position for a time. None means the present, which is the slider's end."""
        return self.last if at is None else min(self.last, max(self.first, times.to_micros(at) // 1_000_000))


async def show(request: PageRequest) -> Response:
    """Show search results as of the selected times. Without a query, show the most recently changed facts."""
    found = Listing([], [])
    fault = None
    at = {name: request.get_query_value(name) for name in ("as_of", "known_at")}
    try:
        at = {name: None if value is None else parse_time(value) for name, value in at.items()}
        found = await _find_facts(request, _build_filters(request, at))
    except CortexError as error:
        fault = error  # shown next to the form
        at = dict.fromkeys(at)
    every = request.get_query_value("project") is None
    slider = None
    if not request.outages:
        days = await request.call_cached(CountDays(project=request.get_query_value("project"), all_projects=every))
        slider = _build_slider(days.days, request.context.now())
    return rendering.render_page(
        "search.html",
        400 if fault else 200,
        request=request,
        sharing=await request.read_sharing([row.fact for row in found.rows]),
        slider=slider,
        at=at,
        found=found,
        fault=fault,
    )


def parse_time(text: str) -> str:
    if plain := _NAIVE.fullmatch(text):
        day, clock, seconds = plain.groups()
        text = f"{day}T{clock or '00:00'}{seconds or ':00'}Z"
    return ViewInstant.resolve(text, times.now())


def _build_filters(request: PageRequest, at: dict[str, str | None]) -> dict[str, Any]:
    project = request.get_query_value("project")
    return {
        "project": project,
        "all_projects": project is None,
        "project_prefix": request.get_query_value("project_prefix"),
        "meta": parse_meta(request.get_query_value("meta")),
        "types": split_words(request.get_query_value("type")),
        "tags": split_words(request.get_query_value("tag")),
        **{name: None if value is None else ViewInstant(value) for name, value in at.items()},
    }


async def _find_facts(request: PageRequest, filters: dict[str, Any]) -> Listing:
    query = request.get_query_value("q")
    if query is None:
        return await _list_facts(request, filters)
    mode: Any = request.get_choice("mode", "hybrid", "text", "semantic", "deep")
    result = await request.call_for_display(SearchFacts(query=query, mode=mode, top_k=_SHOWN, **filters))
    rows = [
        Excerpt(hit.fact, [hit.snippet[start:end] for start, end in hit.highlights], hit.later, hit.snippet)
        for hit in result.hits
    ]
    rows = [_hide_prompts(request, row) for row in rows]
    return Listing(rows, [result.period.describe(), *result.notes] if result.period else result.notes)


async def _list_facts(request: PageRequest, filters: dict[str, Any]) -> Listing:
    cursor = request.get_query_value("cursor")
    # A page of `browse_facts` searches only the newest facts. It would be empty at most positions of a slider.
    if cursor or filters["as_of"] or filters["known_at"] or request.connection is not None:
        page = await request.call_for_display(ListFacts(limit=_SHOWN, cursor=cursor, **filters))
        return Listing([_hide_prompts(request, Excerpt(fact)) for fact in page.facts], [], page.next)
    query = BrowseFacts(limit=_SHOWN, after=read_position(request), counts_facets=False, **filters)
    listed = await request.call_listing(browse_facts, query)
    rows = [_hide_prompts(request, Excerpt(fact)) for fact in listed.facts]
    notes = ["This page searched only a part of the memory. The next page searches further."]
    return Listing(rows, notes if listed.is_scan_cut else [], next_position=listed.next_position)


def _hide_prompts(request: PageRequest, row: Excerpt) -> Excerpt:
    fact = rendering.hide_prompts(request, row.fact)
    return row if fact is row.fact else Excerpt(fact, row.words, row.later)


def _build_slider(days: Iterable[DayCount], now: str) -> Slider | None:
    known = [(f"{found.day}T00:00:00.000000Z", found.facts) for found in days]
    past = [(day, facts) for day, facts in known if times.is_stored(day) and day < now]
    if not past:
        return None
    scale = TimeScale.from_times([past[0][0], now])
    heights = [0] * _BARS
    for day, facts in past:
        heights[min(_BARS - 1, int(scale.place(day) * _BARS / 100))] += facts
    # Use a logarithmic scale, so that days with few facts stay visible next to busy ones.
    tallest = math.log1p(max(heights))
    bars = [(100 * n / _BARS, 100 * math.log1p(count) / tallest) for n, count in enumerate(heights) if count]
    first = times.to_micros(past[0][0]) // 1_000_000
    return Slider(first, times.to_micros(now) // 1_000_000, bars, 100 / _BARS)
