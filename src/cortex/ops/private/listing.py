"""Listings of facts and projects that merge the shared and the private database."""

import heapq
from collections import Counter
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.memory import captured
from cortex.memory.model import Fact
from cortex.ops.facts.projects import ListProjects, Projects, add_summaries
from cortex.ops.facts.read import FactPage, ListFacts
from cortex.ops.private.files import BothFiles

if TYPE_CHECKING:
    from cortex.ops.episodes.messages import DrawPatterns, EpisodeList, ListEpisodes, ListPatterns, PatternList

# A cursor has one part per database. `_DONE` marks a database with no more pages.
_SEPARATOR = "~"
_DONE = "-"


async def list_facts(both: BothFiles, request: ListFacts) -> FactPage:
    if both.is_only_private(request):
        return await both.private(request)
    runs = (both.shared, both.private)
    cursors = list((request.cursor or "").partition(_SEPARATOR)[::2])

    async def read(side: int, limit: int) -> FactPage:
        if cursors[side] == _DONE:
            return FactPage(facts=[], next=None)
        return await runs[side](structs.replace(request, cursor=cursors[side] or None, limit=limit))

    shown: list[Fact] = []
    unchecked = 0
    while len(shown) < request.limit and cursors != [_DONE, _DONE]:
        room = request.limit - len(shown)
        pages = [await read(side, room) for side in (0, 1)]
        unchecked = max(unchecked, sum(page.unchecked for page in pages))
        sides = ([(side, fact) for fact in page.facts] for side, page in enumerate(pages))
        taken = list(heapq.merge(*sides, key=lambda one: one[1].recorded_at, reverse=True))[:room]
        counts = Counter(side for side, _ in taken)
        for side, page in enumerate(pages):
            if counts[side] == len(page.facts):
                cursors[side] = page.next or _DONE
            elif counts[side]:
                cursors[side] = (await read(side, counts[side])).next or _DONE
        shown += [fact for side, fact in taken if side or not both.is_hidden(fact.project)]
    cursor = None if cursors == [_DONE, _DONE] else _SEPARATOR.join(cursors)
    return FactPage(facts=shown, next=cursor, unchecked=unchecked)


async def list_projects(both: BothFiles, request: ListProjects) -> Projects:
    shared = await both.shared(request)
    if request.renamed:
        return shared
    by_name = {project.name: project for project in shared.projects if not both.is_hidden(project.name)}
    candidates = await both.ctx.database.read(captured.count_candidates)
    for project in (await both.private(request)).projects:
        if project.facts == candidates.get(project.name):
            continue
        own = structs.replace(project, facts=project.facts - candidates.get(project.name, 0))
        by_name[own.name] = add_summaries(by_name[own.name], own) if own.name in by_name else own
    return structs.replace(shared, projects=[by_name[name] for name in sorted(by_name)])


async def list_episodes(both: BothFiles, request: "ListEpisodes") -> "EpisodeList":
    private = await both.private(request)
    if both.is_only_private(request):
        return private
    by_id = {one.id: one for one in (*(await both.shared(request)).episodes, *private.episodes)}
    episodes = sorted(by_id.values(), key=lambda one: one.happened_at, reverse=True)
    return structs.replace(private, episodes=episodes[: request.limit])


async def list_patterns(both: BothFiles, request: "ListPatterns | DrawPatterns") -> "PatternList":
    """List or draw patterns. Each database draws its own, so a shared pattern never quotes a private episode."""
    private = await both.private(request)
    if both.is_only_private(request):
        return private
    by_id = {one.id: one for one in (*(await both.shared(request)).patterns, *private.patterns)}
    patterns = sorted(by_id.values(), key=lambda one: -one.rank)
    return structs.replace(private, patterns=patterns[: getattr(request, "limit", None)])
