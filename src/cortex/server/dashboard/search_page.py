"""Search: facts as they are, as they were, and as they were believed to be."""

import math
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from starlette.responses import Response

from cortex.base import times
from cortex.errors import CortexError
from cortex.memory.model import Fact
from cortex.ops.facts.day_counts import CountDays, DayCount
from cortex.ops.facts.projects import ListProjects
from cortex.ops.facts.read import ListFacts
from cortex.ops.operation import Instant
from cortex.ops.search.search import SearchFacts
from cortex.server.dashboard import rendering
from cortex.server.dashboard.charts import TimeScale
from cortex.server.dashboard.forms import split_words
from cortex.server.dashboard.request import PageRequest

_SHOWN = 20
_BARS = 72

# A time without an offset is meant in UTC, as all times are shown.
_NAIVE = re.compile(r"(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d)(:\d\d)?)?(?: UTC)?", re.ASCII)


@dataclass(frozen=True)
class Excerpt:
    """A fact in a list: its text in pieces, with whether each is highlighted."""

    fact: Fact
    pieces: list[tuple[bool, str]]
    later: Sequence[Fact] = ()


@dataclass(frozen=True)
class Listing:
    """What was found. `next` leads to more."""

    rows: list[Excerpt]
    notes: list[str]
    next: str | None = None


@dataclass(frozen=True)
class Slider:
    """The times to choose from, in seconds since 1970, and how many facts began to be true over them."""

    first: int
    last: int
    bars: list[tuple[float, float]]
    width: float

    def place(self, at: str | None) -> int:
        """Return the slider's position for a time. None means the present, which is the slider's end."""
        return self.last if at is None else min(self.last, max(self.first, times.micros(at) // 1_000_000))


async def show(request: PageRequest) -> Response:
    """What fits a query, or without one the facts that changed last, at the times on the sliders."""
    found, fault = Listing([], []), None
    at = {name: request.asked(name) for name in ("as_of", "known_at")}
    try:
        at = {name: None if given is None else instant(given) for name, given in at.items()}
        found = await _found(request, _asked(request, at))
    except CortexError as error:
        fault = error  # told beside the form, in which it is mended
        at = dict.fromkeys(at)
    every = request.asked("project") is None
    days = await request.lately(CountDays(project=request.asked("project"), all_projects=every))
    return rendering.page(
        "search.html",
        400 if fault else 200,
        request=request,
        projects=(await request.lately(ListProjects())).projects,
        slider=_slider(days.days, request.context.now()),
        at=at,
        found=found,
        fault=fault,
    )


def instant(given: str) -> str:
    """A time as people write it, in stored form. Raises Invalid."""
    if plain := _NAIVE.fullmatch(given):
        day, clock, seconds = plain.groups()
        given = f"{day}T{clock or '00:00'}{seconds or ':00'}Z"
    return Instant.resolve(given, times.now())


def _asked(request: PageRequest, at: dict[str, str | None]) -> dict[str, Any]:
    project = request.asked("project")
    return {
        "project": project,
        "all_projects": project is None,
        "types": split_words(request.asked("type")),
        "tags": split_words(request.asked("tag")),
        **{name: None if given is None else Instant(given) for name, given in at.items()},
    }


async def _found(request: PageRequest, asked: dict[str, Any]) -> Listing:
    query = request.asked("q")
    if query is None:
        page = await request.call(ListFacts(limit=_SHOWN, cursor=request.asked("cursor"), **asked))
        return Listing([Excerpt(fact, [(False, fact.content)]) for fact in page.facts], [], page.next)
    mode: Any = request.chosen("mode", "hybrid", "text", "semantic", "deep")
    result = await request.call(SearchFacts(query=query, mode=mode, top_k=_SHOWN, **asked))
    rows = [Excerpt(hit.fact, rendering.highlighted(hit.snippet, hit.highlights), hit.later) for hit in result.hits]
    return Listing(rows, [result.period.describe(), *result.notes] if result.period else result.notes)


def _slider(days: Iterable[DayCount], now: str) -> Slider | None:
    """None where there is nothing to choose from yet."""
    known = [(f"{found.day}T00:00:00.000000Z", found.facts) for found in days]
    past = [(day, facts) for day, facts in known if times.is_stored(day) and day < now]
    if not past:
        return None
    scale = TimeScale.over([past[0][0], now])
    heights = [0] * _BARS
    for day, facts in past:
        heights[min(_BARS - 1, int(scale.place(day) * _BARS / 100))] += facts
    # A logarithm, so that a day with few facts is seen beside one with many.
    most = math.log1p(max(heights))
    bars = [(100 * n / _BARS, 100 * math.log1p(count) / most) for n, count in enumerate(heights) if count]
    first = times.micros(past[0][0]) // 1_000_000
    return Slider(first, times.micros(now) // 1_000_000, bars, 100 / _BARS)
