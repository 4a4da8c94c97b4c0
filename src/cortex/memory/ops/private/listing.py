"""Listings of facts and projects that merge the shared and the private database."""

import heapq
from collections import Counter
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base.request_base import Run
from cortex.memory.model import Fact
from cortex.memory.ops.facts.projects import ListProjects, Projects, add_summaries
from cortex.memory.ops.facts.read import FactPage, ListFacts
from cortex.memory.ops.private.files import BothFiles
from cortex.sessions.kept import captured
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.sessions.ops.episodes.messages import DrawPatterns, EpisodeList, ListEpisodes, ListPatterns, PatternList

# A cursor has one part per database. `DONE` marks a database with no more pages.
SEPARATOR = "~"
DONE = "-"


async def list_facts(both: BothFiles, request: ListFacts) -> FactPage:
    if both.is_only_private(request):
        return await both.private(request)
    return await merge_pages((both.shared, both.private), request, hidden=USER if both.keeps_user else None)


async def merge_pages(runs: tuple[Run, Run], request: ListFacts, hidden: str | None = None) -> FactPage:
    """Interleave two listings by date, without the first one's project `hidden`. The second may be merged itself."""
    cursors = list((request.cursor or "").partition(SEPARATOR)[::2])

    async def read(side: int, limit: int) -> FactPage:
        if cursors[side] == DONE:
            return FactPage(facts=[], next=None)
        return await runs[side](structs.replace(request, cursor=cursors[side] or None, limit=limit))

    shown: list[Fact] = []
    unchecked = 0
    notes: dict[str, None] = {}
    incomplete = False
    while len(shown) < request.limit and cursors != [DONE, DONE]:
        room = request.limit - len(shown)
        pages = [await read(side, room) for side in (0, 1)]
        unchecked = max(unchecked, sum(page.unchecked for page in pages))
        notes |= dict.fromkeys(note for page in pages for note in page.notes)
        incomplete |= any(page.incomplete for page in pages)
        sides = ([(side, fact) for fact in page.facts] for side, page in enumerate(pages))
        taken = list(heapq.merge(*sides, key=lambda one: one[1].recorded_at, reverse=True))[:room]
        counts = Counter(side for side, _ in taken)
        for side, page in enumerate(pages):
            if counts[side] == len(page.facts):
                cursors[side] = page.next or DONE
            elif counts[side]:
                cursors[side] = (await read(side, counts[side])).next or DONE
        shown += [fact for side, fact in taken if side or fact.project != hidden]
    cursor = None if cursors == [DONE, DONE] else SEPARATOR.join(cursors)
    return FactPage(facts=shown, next=cursor, unchecked=unchecked, notes=list(notes), incomplete=incomplete)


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


async def list_episodes(both: BothFiles, request: ListEpisodes) -> EpisodeList:
    private = await both.private(request)
    if both.is_only_private(request):
        return private
    return merge_episodes(await both.shared(request), private, request.limit)


def merge_episodes(first: EpisodeList, second: EpisodeList, limit: int) -> EpisodeList:
    by_id = {one.id: one for one in (*first.episodes, *second.episodes)}
    episodes = sorted(by_id.values(), key=lambda one: one.changed_at, reverse=True)
    return structs.replace(second, episodes=episodes[:limit])


async def list_patterns(both: BothFiles, request: ListPatterns | DrawPatterns) -> PatternList:
    """List or draw patterns. Each database draws its own, so a shared pattern never quotes a private episode."""
    private = await both.private(request)
    if both.is_only_private(request):
        return private
    return merge_patterns(await both.shared(request), private, getattr(request, "limit", None))


def merge_patterns(first: PatternList, second: PatternList, limit: int | None) -> PatternList:
    by_id = {one.id: one for one in (*first.patterns, *second.patterns)}
    patterns = sorted(by_id.values(), key=lambda one: -one.rank)
    return structs.replace(second, patterns=patterns[:limit])
