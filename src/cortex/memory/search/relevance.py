"""The relevance floor, which decides whether any search result is close to the query.

Some fact is always the nearest, even to nonsense. Nonsense and difficult paraphrases get similar cosines, so there are
two thresholds. Below the lower one, nothing is returned. Below the higher one, results come with a warning. Full-text
matches are never dropped.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple

from cortex.db.connect import Tx, query_value
from cortex.memory.index.full_text import Query
from cortex.memory.index.fuse import ListName, Ranked
from cortex.memory.index.vector_query import PASSAGE
from cortex.memory.search import snippets

Relevance = Literal["close", "far", "none"]

FAR_NOTE = "nothing close; these are only the nearest facts"

# The number of top full-text results that are checked for the query's words.
_CHECKED_RESULTS = 3


class Floor(NamedTuple):
    """A model's cosine thresholds. The best result needs `found_from` to be returned and `close_from` to be close."""

    found_from: float
    close_from: float


def judge_relevance(
    tx: Tx, lists: Mapping[ListName, Ranked], parsed: Query | None, floor: Floor | None, *, understood: bool
) -> Relevance:
    """Judge how close a hybrid search's best results are. A cosine alone counts only if `understood` is true."""
    if floor is None or "vector" not in lists:
        return "close"
    shares_words = bool(lists["text"] or lists.get("text-window"))
    cosine = max((ranked[0][1] for name, ranked in lists.items() if ranked and name.startswith("vector")), default=0.0)
    if cosine >= floor.close_from and (understood or shares_words):
        return "close"
    if parsed is None or not shares_words:
        return "far" if cosine >= floor.found_from else "none"
    matcher = snippets.Matcher(tx, parsed)
    for row_id, _ in lists["text"][:_CHECKED_RESULTS]:
        text = query_value(tx, "SELECT labels || ' ' || content FROM revision_text WHERE id = ?", (row_id,))
        if matcher.has_most_words(str(text)) or _awaits_vector(tx, row_id):
            return "close"
    return "far"


def _awaits_vector(tx: Tx, row_id: int) -> bool:
    return query_value(tx, "SELECT 1 FROM pending WHERE task = ? AND revision_id = ?", (PASSAGE, row_id)) is not None
