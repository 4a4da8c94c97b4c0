"""Query cache helpers for search and recall."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
from msgspec import Struct, structs

from cortex.base import times
from cortex.memory.facts import change_versions
from cortex.memory.gate.sources import FactSource, has_private_user_project
from cortex.memory.ops.search.fact_query import OpenQuery
from cortex.memory.ops.search.search_plan import SearchPlan, speakers_changed
from cortex.memory.runtime.answer_cache import CachedResult, Renew, compute_expiry, copy_lists
from cortex.memory.search.time_phrases import find_expiry
from cortex.ops.context import Context
from cortex.ops.operation import encode_custom
from cortex.sessions.learned import opening


class CacheSlot:
    """The place of one request's result in the query cache.

    A result from both databases goes into the private database's cache, which never uses Redis. The versions of the
    shared database are then part of its key. A result with a server's facts is not cached.
    """

    def __init__(self, ctx: Context, query: OpenQuery, request: Struct, embedder_problem: str | None) -> None:
        self._ctx = ctx
        self._request = structs.replace(request, consistency="local", project=None)
        self._projects = query.filters.projects
        *others, owner = query.sources.contexts
        self._answers = owner.answers
        versions: list[object] = []
        keeps_user: bool | None = False
        if others:
            versions += [other.answers.read_versions(self._projects) for other in others]
            keeps_user = owner.database.try_read_now(has_private_user_project)
            versions.append(owner.database.try_read_now(opening.read_version))
        self._is_usable = ctx.server is None and None not in versions and keeps_user is not None
        # The key has everything that a result depends on, other than the cache's own database and the time.
        reader = query.filters.reader
        folder = reader.viewpoint and reader.viewpoint.folder
        asked = (type(request).__name__, self._request, query.phrase, folder)
        reach = ctx.caller.grant.reach.patterns, ctx.reach.hidden, ctx.caller.grant.reach.hides_app_users
        visible = (self._projects, query.filters.without_tag if others else None, reach, keeps_user)
        person = reader.person if reader.is_personal else None
        environment = (ctx.semantic_index.embedder.name, embedder_problem, ctx.settings.search_fusion)
        self._key = msgspec.msgpack.encode((asked, visible, person, versions, environment), enc_hook=encode_custom)
        self._computed: CachedResult[Any] | None = None

    async def find[R: Struct](self, kind: type[R], renew: Renew[R]) -> R | None:
        if not self._is_usable:
            return None
        cached: R | None = self._answers.get(self._key, self._projects, self._ctx.now())
        cached = cached or await self._answers.revalidate(self._key, self._projects, self._ctx.now, renew)
        return cached or await self._answers.get_shared(self._key, self._projects, self._ctx.now(), kind)

    async def compute_once[R: Struct](self, compute: Callable[[], Awaitable[R]]) -> R:
        """Run `compute`, or wait for an equal request on this event loop and take the result that it passes to `put`.

        Requests are equal only if they saw the same versions, so the result has every write that this caller may know
        of. If the other request fails, is cancelled or has no result for the cache, this one runs `compute` itself.
        """
        answers = self._answers
        versions = answers.read_versions(self._projects) if self._is_usable and answers.most else None
        if versions is None:
            return await compute()
        # Another thread's loop may be blocked, even by this caller, so do not wait for it.
        loop = asyncio.get_running_loop()
        place = loop, self._key, versions
        if place in answers.running:
            waiter: asyncio.Future[CachedResult[R] | None] = loop.create_future()
            answers.running[place].append(waiter)
            shared = await waiter
            if shared is not None and shared.since <= self._ctx.now() < shared.until:
                return shared.answer
            return await compute()
        answers.running[place] = []
        try:
            return await compute()
        finally:
            for waiter in answers.running.pop(place):
                if not waiter.cancelled():
                    waiter.set_result(self._copy_computed())

    def _copy_computed(self) -> CachedResult[Any] | None:
        result = self._computed
        return None if result is None else structs.replace(result, answer=copy_lists(result.answer))

    def put(self, result: CachedResult[Any]) -> None:
        if self._is_usable:
            self._computed = result
            self._answers.put(self._key, self._projects, result, self._make_warmup_request())

    def _make_warmup_request(self) -> Struct | None:
        """Return the request in a form that a server can run to warm its cache, or None if the caller is restricted."""
        if self._ctx.reach.limited:
            return None
        return self._request if self._projects is None else structs.replace(self._request, project=self._projects[0])


def stamp_result[R: Struct](
    answer: R, files: Sequence[FactSource], query: OpenQuery, plan: SearchPlan, now: str
) -> CachedResult[R]:
    """Add the versions of the snapshot that a result was read from, and the time at which it may change by itself."""
    request = query.request
    projects = query.filters.projects
    wall = min(now, query.sources.contexts[0].now())
    ends = [compute_expiry(file.tx, projects, now, wall) for file in files]
    if speakers_changed(files, plan):
        ends.append(wall)
    if plan.phrase is not None:
        ends.append(find_expiry(plan.phrase, wall))
    elif request.as_of or request.known_at or request.since or request.until:
        ends.append(times.find_next_midnight(wall))  # The date may have been typed as "today".
    return CachedResult(answer, change_versions.read_versions(files[-1].tx, projects), wall, min(ends))
