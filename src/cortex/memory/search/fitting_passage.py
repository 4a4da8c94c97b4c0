"""The part of a long fact that fits a question: what a briefing quotes of it, and what the reranker reads."""

from cortex.db.connect import Tx, value
from cortex.memory.search import passages, snippets
from cortex.retrieval.index.full_text import Query
from cortex.retrieval.index.vector_query import VectorHit

# The length of a passage that is found by words.
WORDS_PASSAGE_CHARS = 500


def read_passage(tx: Tx, row_id: int, parsed: Query | None, nearest: VectorHit | None) -> str:
    """The part of a revision that has the words of the question, or else the passage that is nearest in meaning."""
    content = str(value(tx, "SELECT content FROM revision WHERE id = ?", (row_id,)))
    if len(content) <= WORDS_PASSAGE_CHARS:
        return content
    start = snippets.Matcher(tx, parsed).find_start(content) if parsed is not None else None
    if start is not None:
        end = start + WORDS_PASSAGE_CHARS
    else:
        start, end = (nearest.start, nearest.end) if nearest is not None else (0, passages.PASSAGE_CHARS)
    return "…" * (start > 0) + content[start:end] + "…" * (end < len(content))
