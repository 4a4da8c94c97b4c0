"""How search and recall use the cache of answers."""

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
    ctx: Context, question: bytes, narrow: lookup.Filters, kind: type[R], renew: Renew[R]
) -> R | None:
    """The answer that is kept for a question, here or by another process, if it is what a search would find."""
    known: R | None = ctx.answers.get(question, narrow.projects, ctx.now())
    known = known or await ctx.answers.renewed(question, narrow.projects, ctx.now, renew)
    return known or await ctx.answers.ask(question, narrow.projects, ctx.now(), kind)


def make_cache_key(
    ctx: Context, request: Struct, narrow: lookup.Filters, lacking: str | None, phrase: TimePhrase | None = None
) -> bytes:
    """What the answer depends on besides the file and the time; requests with equal keys share a cached answer."""
    alike = structs.replace(request, project=None, consistency="local")
    by = (ctx.reach.patterns, ctx.semantic_index.embedder.name, lacking, ctx.settings.search_fusion, phrase)
    return msgspec.msgpack.encode(
        (type(request).__name__, alike, narrow.projects, narrow.without_tag, by), enc_hook=encode_custom
    )


def find_calendar_expiry(phrase: TimePhrase | None, now: str, *given: str | None) -> str:
    """When the same request may mean other times. Those `given` may have been typed as "today"."""
    if phrase is not None:
        return find_expiry(phrase, now)
    return times.next_midnight(now) if any(given) else times.LAST


def make_warmup_request(ctx: Context, request: Struct, narrow: lookup.Filters) -> Struct | None:
    """The request as a node can ask it by itself; None where the caller does not see every project."""
    if ctx.reach.limited:
        return None
    request = structs.replace(request, consistency="local")
    return request if narrow.projects is None else structs.replace(request, project=narrow.projects[0])
