"""Hits for a path in a query. A fact that is anchored there need not share any word with the query."""

from collections.abc import Sequence
from itertools import islice

from msgspec import structs

from cortex.memory.anchors import stored
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.search import snippets
from cortex.memory.search.search import Hit, Ranking, SearchQuery


def add_anchored_hits(
    sources: Sequence[FactSource],
    wanted: SearchQuery,
    view: TimeView,
    paths: Sequence[str],
    hits: list[Hit],
    ranking: Ranking,
) -> tuple[list[Hit], Ranking]:
    """Put the facts that are anchored at `paths` first, but leave half of the places to close hits.

    If the query also has other words, their best hit stays first. The inserted hits get the best score.
    """
    remote = wanted.server.hits if wanted.server else []
    anchored = [hit for hit in (*hits, *remote) if stored.cites_path(hit.fact, paths)]
    for tx, filters in sources:
        for fact in islice(stored.find_citing(tx, filters, view, paths), wanted.top_k):
            text, marks = snippets.make_plain_snippet(fact)
            anchored.append(Hit(fact=fact, score=0.0, snippet=text, highlights=marks, context=[], explain=[]))
    if not anchored:
        return hits, ranking
    leading = anchored
    if ranking.close:
        has_other_words = len(wanted.query.split()) > len(paths)
        best = hits[:1] if has_other_words else []
        leading = best + _drop_repeats(anchored)[: (wanted.top_k + 1) // 2]
    scores = [hit.score for hit in hits] or [1.0]
    first = [structs.replace(hit, score=scores[0]) for hit in leading]
    last = [structs.replace(hit, score=scores[-1]) for hit in anchored]
    return _drop_repeats([*first, *hits, *last])[: wanted.top_k], Ranking({}, [], [], close=True)


def _drop_repeats(hits: list[Hit]) -> list[Hit]:
    distinct: dict[str, Hit] = {}
    for hit in hits:
        distinct.setdefault(hit.fact.id, hit)
    return list(distinct.values())
