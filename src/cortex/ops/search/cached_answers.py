"""Query cache helpers for search and recall."""

from typing import TypeVar

import msgspec
from msgspec import Struct, structs

from cortex.base import times
from cortex.memory import lookup
from cortex.memory.runtime.answer_cache import Renew
from cortex.memory.search.time_phrases import TimePhrase, find_expiry
from cortex.ops.context import Context
from cortex.ops.operation import encode_custom

R = TypeVar("R", bound=Struct)


async def find_cached(
    ctx: Context, cache_key: bytes, filters: lookup.Filters, kind: type[R], renew: Renew[R]
) -> R | None:
    cached: R | None = ctx.answers.get(cache_key, filters.projects, ctx.now())
    cached = cached or await ctx.answers.revalidate(cache_key, filters.projects, ctx.now, renew)
    return cached or await ctx.answers.get_shared(cache_key, filters.projects, ctx.now(), kind)


def make_cache_key(
    ctx: Context,
    request: Struct,
    filters: lookup.Filters,
    embedder_problem: str | None,
    phrase: TimePhrase | None = None,
) -> bytes:
    """Build the cache key from everything that a result depends on, other than the database and the time."""
    normalized = structs.replace(request, project=None, consistency="local")
    environment = (
        ctx.reach.patterns,
        ctx.semantic_index.embedder.name,
        embedder_problem,
        ctx.settings.search_fusion,
        phrase,
    )
    return msgspec.msgpack.encode(
        (type(request).__name__, normalized, filters.projects, filters.without_tag, environment), enc_hook=encode_custom
    )


def find_calendar_expiry(phrase: TimePhrase | None, now: str, *dates: str | None) -> str:
    """Return when the request's dates may change their meaning. Any of `dates` may have been typed as "today"."""
    if phrase is not None:
        return find_expiry(phrase, now)
    return times.find_next_midnight(now) if any(dates) else times.LAST


def make_warmup_request(ctx: Context, request: Struct, filters: lookup.Filters) -> Struct | None:
    """Return the request in a form that a server can run to warm its cache, or None if the caller is restricted."""
    if ctx.reach.limited:
        return None
    request = structs.replace(request, consistency="local")
    return request if filters.projects is None else structs.replace(request, project=filters.projects[0])
