"""The passage of a long fact that matches a query. Briefings quote it, and the reranker reads it."""

from cortex.db.connect import Tx, value
from cortex.memory.search import passages, snippets
from cortex.retrieval.index.full_text import Query
from cortex.retrieval.index.vector_query import VectorHit

# The length of a passage found by full-text matching.
WORDS_PASSAGE_CHARS = 500


def read_passage(tx: Tx, row_id: int, parsed: Query | None, nearest: VectorHit | None) -> str:
    """Return the part of a revision that contains the query's words, or else the semantically nearest passage."""
    content = str(value(tx, "SELECT content FROM revision WHERE id = ?", (row_id,)))
    if len(content) <= WORDS_PASSAGE_CHARS:
        return content
    start = snippets.Matcher(tx, parsed).find_start(content) if parsed is not None else None
    if start is not None:
        end = start + WORDS_PASSAGE_CHARS
    else:
        start, end = (nearest.start, nearest.end) if nearest is not None else (0, passages.PASSAGE_CHARS)
    return "…" * (start > 0) + content[start:end] + "…" * (end < len(content))
