"""Reranking for the deep mode: a cross-encoder scores each top result together with the query."""

from collections.abc import Callable, Sequence

from cortex.db.connect import Tx, query_value
from cortex.memory.index.fuse import Fused

RERANKED = 12
# The score added per unit of the model's logit.
LOGIT_WEIGHT = 0.10
# The reranker also reads this many characters of the previous turn.
TURN_BEFORE_CHARS = 80
# Texts are truncated, because the model's time grows with their length.
TEXT_CHARS = 320
FIRST_LINE_CHARS = 80

# Returns the logit of each text as an answer to the query.
type ScoreTexts = Callable[[str, Sequence[str]], list[float]]


def reorder(fused: list[Fused], texts: Sequence[str], question: str, score: ScoreTexts) -> list[Fused]:
    """Reorder the top results of `fused` by the model's scores. `texts` holds the texts of those results."""
    best = fused[: len(texts)]
    if len(best) < 2:
        return fused
    logits = score(question, texts)
    # Measure from the lowest logit, so that no result drops below those that the model did not read.
    lowest = min(logits)
    scored = [
        Fused(one.id, one.score + LOGIT_WEIGHT * (logit - lowest)) for one, logit in zip(best, logits, strict=True)
    ]
    return [*sorted(scored, key=lambda one: (-one.score, one.id)), *fused[len(best) :]]


def read_text(tx: Tx, row_id: int, passage: str) -> str:
    """Return the text that the model reads for a result's matching passage."""
    return _read_turn_before(tx, row_id) + _add_first_line(tx, row_id, passage)[:TEXT_CHARS]


def _add_first_line(tx: Tx, row_id: int, passage: str) -> str:
    """Prefix a passage with the start of the text's first line, which is often a heading, speaker or signature."""
    if not passage.startswith("…"):
        return passage
    start = str(query_value(tx, "SELECT substr(content, 1, ?) FROM revision WHERE id = ?", (FIRST_LINE_CHARS, row_id)))
    return start.partition("\n")[0] + passage


def _read_turn_before(tx: Tx, row_id: int) -> str:
    sql = "SELECT substr(b.content, -?) FROM turn_window AS w JOIN revision AS b ON b.id = w.before_id WHERE w.id = ?"
    before = query_value(tx, sql, (TURN_BEFORE_CHARS, row_id))
    return f"{before} " if isinstance(before, str) else ""
