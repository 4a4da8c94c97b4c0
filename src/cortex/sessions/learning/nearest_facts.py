"""Ranks a user's facts by their nearness to new messages, so that the model sees those that a message may change."""

import asyncio
import textwrap
from collections.abc import Sequence
from itertools import chain, zip_longest

from cortex.base import limits
from cortex.base.request_base import Run
from cortex.errors import Unavailable
from cortex.memory.model import Fact
from cortex.memory.ops.search.search import SearchFacts
from cortex.sessions.learned.messages import name_statement
from cortex.sessions.learning.known_facts import shorten_text
from cortex.sessions.learning.nearness import score_words

# An embedder reads only the start of a longer text.
_QUERY_CHARS = 600
_HITS_MIN = 10


async def rank_facts(call: Run, texts: Sequence[str], facts: list[Fact], wanted: int) -> list[Fact]:
    """Return all the facts, so that the nearest to each text are among the first `wanted`.

    "We moved to Porto" has no word of "Lives in Graz", so each text gets a semantic search. The rankings take turns,
    because a change is often less near to the old fact than an ordinary request is to many others.
    """
    queries = list(dict.fromkeys(part for text in texts for part in textwrap.wrap(text, _QUERY_CHARS)))
    # The rankings overlap, so each is longer than its share.
    top_k = min(limits.TOP_K_MAX, max(_HITS_MIN, 2 * wanted // max(1, len(queries))))
    rankings = await _search_by_meaning(call, queries, facts, top_k)
    rankings.append(await asyncio.to_thread(_rank_by_words, texts, facts))
    in_turns = filter(None, chain.from_iterable(zip_longest(*rankings)))
    return list({fact.id: fact for fact in in_turns}.values())


async def _search_by_meaning(call: Run, queries: list[str], facts: list[Fact], top_k: int) -> list[list[Fact]]:
    """Return the nearest facts for each query. There are none if embedding is off or the model is missing."""
    by_statement = {name_statement(fact): fact for fact in facts}
    types = list(dict.fromkeys(fact.type for fact in facts))[: limits.TAGS_MAX]
    rankings = []
    for query in queries:
        search = SearchFacts(query=query, mode="semantic", types=types, top_k=top_k, related=False, use_cache=False)
        try:
            hits = (await call(search)).hits
        except Unavailable as error:
            if error.reason == "no_embedder":
                return []
            raise  # a message is read only once, so it waits for the embedder
        statements = (name_statement(hit.fact) for hit in hits)
        rankings.append([by_statement[name] for name in statements if name in by_statement])
    return rankings


def _rank_by_words(texts: Sequence[str], facts: list[Fact]) -> list[Fact]:
    scores = score_words(texts, list(map(shorten_text, facts))).max(axis=0)
    return [facts[column] for column in (-scores).argsort(kind="stable")]
