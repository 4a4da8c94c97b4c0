"""The briefing of a user's view, for the system prompt of a chat application. `chat_packing` has its rules.

It has dates instead of ids, authors and tool hints. Nothing fades from it, because the rules that recognize an agent's
status reports would also hide "I am currently looking for a flat".
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from cortex.base import limits
from cortex.memory import lookup
from cortex.memory.application_data import MESSAGE_TYPE
from cortex.memory.learned.messages import fold_repeats
from cortex.memory.meta_filter import MetaFilter
from cortex.memory.model import Fact
from cortex.memory.recall import briefings, chat_packing, essentials
from cortex.memory.recall.line_writer import RECALL_LINE_TOKENS
from cortex.memory.search import search
from cortex.memory.sources import FactSource, narrow_sources
from cortex.memory.time_view import TimeView


def brief_for_chat(
    sources: Sequence[FactSource], wanted: search.SearchQuery | None, view: TimeView, *, max_tokens: int
) -> briefings.Briefing:
    (source,) = sources
    types = {kind for _, kind in lookup.list_types(*source)}
    profile_types = tuple(sorted(types - {MESSAGE_TYPE}))
    pinned = essentials.find_pinned(sources, view)
    profile = _list_latest(sources, view, profile_types, max_tokens // RECALL_LINE_TOKENS)
    latest = _list_latest(sources, view, tuple(types & {MESSAGE_TYPE}), briefings.estimate_capacity(max_tokens))
    matches = []
    cosines = []
    if wanted is not None:
        hits, _, ranking = search.search(sources, wanted, view, chars=limits.RECALL_FACT_CHARS)
        matches = [hit.fact for hit in hits]
        if any(map(chat_packing.is_long_reply, matches)):
            matches = chat_packing.merge_user_matches(matches, _search_user_messages(source, wanted, view))
        cosines = [cosine for _, cosine in ranking.lists.get("vector", ())]
        standing = [*pinned, *profile]
        if profile and not chat_packing.fits_profile(standing, briefings.find_unvouched(sources, standing), max_tokens):
            profile = _rank_profile(narrow_sources(sources, types=profile_types), wanted, view) + profile
    chosen: dict[str, str] = {}
    pinned, profile, matches = (fold_repeats(facts, chosen) for facts in (pinned, profile, matches))
    candidates = chat_packing.ChatCandidates(
        query=wanted.query if wanted else "",
        pinned=pinned,
        profile=profile,
        matches=matches,
        cosines=cosines,
        floor=wanted.floor if wanted else None,
        latest=sorted(latest, key=chat_packing.locate_in_time, reverse=True),
        unvouched=briefings.find_unvouched(sources, [*pinned, *profile, *matches, *latest]),
        find_passage=partial(search.find_passage, sources, wanted) if wanted else None,
    )
    return chat_packing.pack_briefing(candidates, max_tokens)


def _list_latest(sources: Sequence[FactSource], view: TimeView, types: tuple[str, ...], limit: int) -> list[Fact]:
    if not types:
        return []
    ((tx, filters),) = narrow_sources(sources, types=types)
    return lookup.list_ranked_facts(
        tx, filters, view, ranks={"preference": 0}, other=1, limit=limit, chars=limits.RECALL_FACT_CHARS
    )


def _search_user_messages(source: FactSource, wanted: search.SearchQuery, view: TimeView) -> list[Fact]:
    meta = source.filters.meta or MetaFilter("1", ())
    own = narrow_sources([source], meta=MetaFilter(f"({meta.sql}) AND r.meta ->> '$.role' = 'user'", meta.bindings))
    return [hit.fact for hit in search.search(own, wanted, view, chars=limits.RECALL_FACT_CHARS)[0]]


def _rank_profile(sources: Sequence[FactSource], wanted: search.SearchQuery, view: TimeView) -> list[Fact]:
    """Rank the facts however far they are from the query. Its "tonight" says nothing about when they were stored."""
    plain = replace(wanted, query=wanted.words, floor=None, keeps_far=True, phrase=None, windows=False, speakers=None)
    return [hit.fact for hit in search.search(sources, plain, view, chars=limits.RECALL_FACT_CHARS)[0]]
