"""The briefing of a user's view, for the prompt of a chat application. `chat_packing` writes its lines.

The profile and the standing requests come first, because "Suggest a dinner" does not match "Allergic to peanuts", but
needs it. The best matches fill the rest: the user's words, then their pasted code, then the assistant's other replies.

The text has dates instead of ids, authors and tool hints. Nothing fades from it, because the rules that recognize an
agent's status reports would also hide "I am currently looking for a flat".
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import count

from cortex.base import limits
from cortex.memory.facts.application_data import MESSAGE_TYPE
from cortex.memory.gate import gated
from cortex.memory.gate.meta_filter import MetaFilter
from cortex.memory.gate.sources import FactSource, narrow_sources
from cortex.memory.gate.time_view import TimeView
from cortex.memory.messages.rules import locate_in_time, split_speaker
from cortex.memory.model import Fact
from cortex.memory.recall import briefings, chat_packing, essentials, standing_requests
from cortex.memory.recall.chat_packing import ChatPage, get_role
from cortex.memory.search import search, speakers
from cortex.memory.search.dialogue_roles import find_asked_role
from cortex.sessions.learned.messages import fold_repeats

# The profile and the requests may take these fractions of the budget.
_PROFILE_PART = 2
_REQUESTS_PART = 4
_REQUESTS_TOKENS_MIN = 64
# A longer fact is a document, which competes with the messages unless it is pinned or a preference.
_PROFILE_FACT_BYTES = 800
# The search returns one match for so many tokens of the budget. Its cost grows with their number.
_TOKENS_PER_MATCH = 25
_MATCHES_MIN = 20
_BEST_MATCHES = 2
_LEADING_HITS = 3  # later hits lose their code, and later replies, which are mostly courtesies and tips, go last
# Even a cut reply costs as much as several messages of the user, so the rank of a long text counts this many times.
_LONG_RANK_FACTOR = 4
# Only strong matches come before the rest of a larger profile. Their cosine is this far above the model's threshold
# for a close result. At least one match for so many tokens of the budget counts as strong.
_STRONG_MARGIN = 0.1
_TOKENS_PER_STRONG_MATCH = 300
_DATED_MATCHES = 10


def brief_for_chat(
    sources: Sequence[FactSource], wanted: search.SearchQuery | None, view: TimeView, *, max_tokens: int
) -> briefings.Briefing:
    """Choose the profile, the standing requests, the matches, then the latest texts. Without any, the text is empty."""
    (source,) = sources
    profile_source = _narrow_to_profile(source)
    pinned = essentials.find_pinned(sources, view)
    profile = _list_latest(profile_source, view, max_tokens)
    requests = standing_requests.find_requests(source, view)
    hits, strong_count = _find_hits(source, wanted, view, max_tokens) if wanted else ([], 0)
    fold = partial(fold_repeats, chosen={})
    pinned, profile, hits = map(fold, (pinned, profile, hits))
    matches = _choose_early_matches(hits, wanted.query) if wanted else []
    strong = matches[:strong_count]

    page = ChatPage(max_tokens, partial(search.find_passage, sources, wanted) if wanted else None)
    page.best = {fact.id for fact in pinned}
    if wanted is not None and find_asked_role(wanted.query) != "user":
        page.best |= {fact.id for fact in matches[:_BEST_MATCHES]}
    page.with_code = page.best | {fact.id for fact in hits[:_LEADING_HITS]}
    page.unvouched |= briefings.find_unvouched(sources, [*pinned, *profile, *hits, *(fact for fact, _ in requests)])
    share = max_tokens // _PROFILE_PART
    if profile_source and page.measure({fact.id: fact for fact in (*pinned, *profile)}.values()) > share:
        preferences = [fact for fact in profile if fact.type == "preference"]
        if wanted is not None:
            profile = fold(_rank_profile(profile_source, wanted, view, matches)) + profile
            page.unvouched |= briefings.find_unvouched(sources, profile)
        # A date takes a third of a typical fact's line, and the embedder often ranks the needed fact low.
        page.undated = {fact.id for fact in profile} - {fact.id for fact in strong[:_DATED_MATCHES]}
        before = page.room
        page.fill([*pinned, *preferences], max_tokens // briefings.LASTING_PART)
        share -= before - page.room
    page.fill([*pinned, *profile], share)
    page.add_requests(requests, max(_REQUESTS_TOKENS_MIN, max_tokens // _REQUESTS_PART))
    page.fill([*strong, *profile, *matches[strong_count:]])
    page.restore_code()
    page.fill(hits)

    # Reading the latest texts even without room shows whether anything was omitted.
    latest = sorted(fold(_list_latest(source, view, page.room, len(page.lines))), key=locate_in_time, reverse=True)
    page.unvouched |= briefings.find_unvouched(sources, latest)
    page.fill(sorted(latest, key=chat_packing.is_long))
    page.complete_lines()
    return page.write()


def _narrow_to_profile(source: FactSource) -> FactSource | None:
    """Restrict a source to the short facts that are not messages. Return None if it has only messages."""
    types = {kind for _, kind in gated.list_types(*source)} - {MESSAGE_TYPE}
    if not types:
        return None
    meta = source.filters.meta or MetaFilter("1", ())
    is_short = f"({meta.sql}) AND (octet_length(r.content) <= {_PROFILE_FACT_BYTES} OR r.type = 'preference')"
    return narrow_sources([source], types=tuple(sorted(types)), meta=MetaFilter(is_short, meta.bindings))[0]


def _list_latest(source: FactSource | None, view: TimeView, tokens: int, shown: int = 0) -> list[Fact]:
    if source is None:
        return []
    limit = tokens // chat_packing.LINE_TOKENS_MIN + shown + 1
    return gated.list_ranked_facts(
        *source, view, ranks={"preference": 0}, other=1, limit=limit, chars=limits.RECALL_FACT_CHARS
    )


def _find_hits(
    source: FactSource, wanted: search.SearchQuery, view: TimeView, max_tokens: int
) -> tuple[list[Fact], int]:
    """Return the matches in the order of the search, and the number of strong ones."""
    wanted = replace(wanted, top_k=min(wanted.top_k, max(_MATCHES_MIN, max_tokens // _TOKENS_PER_MATCH)))
    hits, _, ranking = search.search([source], wanted, view, chars=limits.RECALL_FACT_CHARS)
    matches = [hit.fact for hit in hits]
    cosines = [cosine for _, cosine in ranking.lists.get("vector", ())]
    if wanted.floor is None or not cosines:
        return matches, len(matches)
    close = sum(cosine >= wanted.floor.close_from + _STRONG_MARGIN for cosine in cosines)
    return matches, max(1, max_tokens // _TOKENS_PER_STRONG_MATCH, close)


def _choose_early_matches(hits: list[Fact], query: str) -> list[Fact]:
    """Return the hits without the replies that go last, in the order in which they get room."""
    if find_asked_role(query) == "assistant":
        return hits
    # A second person has the assistant's role too, but then both sides of the thread have names.
    threads = {fact.thread for fact in hits if split_speaker(fact)[0] == get_role(fact)}
    turns = [(fact, split_speaker(fact)[0]) for fact in hits if get_role(fact) == "assistant"]
    assistants = frozenset(speaker for fact, speaker in turns if fact.thread in threads)
    assistants -= speakers.find_speakers(assistants, query).named
    replies = [fact.id for fact, speaker in turns if speaker in assistants]
    late = set(replies[_LEADING_HITS:])
    return _defer_long_texts([fact for fact in hits if fact.id not in late])


def _defer_long_texts(matches: Sequence[Fact]) -> list[Fact]:
    """Order the short texts by their rank among themselves, and the long ones by a multiple of their rank among all."""
    short_ranks = count(1)
    places = {
        fact.id: rank * _LONG_RANK_FACTOR if chat_packing.is_long(fact) else next(short_ranks)
        for rank, fact in enumerate(matches, 1)
    }
    return sorted(matches, key=lambda fact: places[fact.id])


def _rank_profile(
    source: FactSource, wanted: search.SearchQuery, view: TimeView, matches: Sequence[Fact]
) -> list[Fact]:
    """Rank the facts however far they are from the query. Its "tonight" says nothing about when they were stored."""
    plain = replace(wanted, query=wanted.words, floor=None, keeps_far=True, phrase=None, windows=False, speakers=None)
    if wanted.near and wanted.understood:  # the matches have the facts with the query's words, and BM25 is slow
        plain = replace(plain, mode="semantic", rerank=None)
    ranked = [hit.fact for hit in search.search([source], plain, view, chars=limits.RECALL_FACT_CHARS)[0]]
    ids = {fact.id for fact in ranked}
    return [fact for fact in matches if fact.id in ids] + ranked
