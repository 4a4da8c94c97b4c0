"""Merges local hits with those of a server that sent no raw scores: an older one, or any in the deep mode."""

import heapq

from cortex.db.connect import Tx
from cortex.memory.index import full_text
from cortex.memory.search import period_ranking, snippets
from cortex.memory.search.query import Hit, SearchQuery, ServerMatches

# The score bonus for matching all query words. It is added to the cosine similarity.
_WORDS_WEIGHT = 0.35


def merge_hits(tx: Tx, wanted: SearchQuery, local: list[Hit], server: ServerMatches, *, close: bool) -> list[Hit]:
    """Interleave both lists by cosine and matched words, and preserve the order of each. `close` describes `local`."""
    parsed = full_text.parse(wanted.words, None)
    if parsed is None or not local:
        return [*server.hits, *local][: wanted.top_k]
    matcher = snippets.Matcher(tx, parsed)
    has_cosines = any(map(_get_cosine, local)) and any(map(_get_cosine, server.hits))

    def count_words(hit: Hit) -> int:
        return len(set(map(str.lower, matcher.list_matches(hit.fact.content))))

    def score_hit(hit: Hit) -> tuple[float, str]:
        fit = has_cosines * _get_cosine(hit) + _WORDS_WEIGHT * min(1.0, count_words(hit) / len(parsed.terms))
        if wanted.phrase is None:
            return fit, ""
        # Without a subject, all facts of the period score the same, and the latest come first.
        return period_ranking.weigh_unscored(wanted.phrase, hit.fact, fit), hit.fact.valid_from

    # If only one side has close hits, keep the other side's hits only if they share a word with the query.
    remote = [hit for hit in server.hits if server.close or not close or count_words(hit)]
    own = [hit for hit in local if close or not server.close or count_words(hit)]
    return list(heapq.merge(remote, own, key=score_hit, reverse=True))


def _get_cosine(hit: Hit) -> float:
    return max((one.score for one in hit.explain if one.list == "vector"), default=0.0)
