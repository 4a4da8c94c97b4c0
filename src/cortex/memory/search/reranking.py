"""The deep mode: a cross-encoder reads the question together with each of the best results, and reorders them."""

from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

from cortex.db.connect import Tx, value
from cortex.retrieval.index.fuse import Fused

RERANKED = 12
# What one unit of the model's logit adds to a score.
LOGIT_WEIGHT = 0.10
# How much of the turn before is read with a turn.
TURN_BEFORE_CHARS = 80
# The time of the model grows with what it reads.
TEXT_CHARS = 320
FIRST_LINE_CHARS = 80

# The logit of each text as an answer to the question.
ScoreTexts: TypeAlias = Callable[[str, Sequence[str]], list[float]]


def reorder(tx: Tx, fused: list[Fused], texts: Mapping[int, str], question: str, score: ScoreTexts) -> list[Fused]:
    """`fused` with its first results, whose `texts` are given, in their new order."""
    best = fused[: len(texts)]
    if len(best) < 2:
        return fused
    logits = score(
        question,
        [_read_turn_before(tx, one.id) + _add_first_line(tx, one.id, texts[one.id])[:TEXT_CHARS] for one in best],
    )
    # Counted from the lowest, so that none falls behind the results that the model did not read.
    lowest = min(logits)
    scored = [
        Fused(one.id, one.score + LOGIT_WEIGHT * (logit - lowest)) for one, logit in zip(best, logits, strict=True)
    ]
    return [*sorted(scored, key=lambda one: (-one.score, one.id)), *fused[len(best) :]]


def _add_first_line(tx: Tx, row_id: int, passage: str) -> str:
    """A passage from the middle of a text, after the start of its first line: a heading, a speaker or a signature."""
    if not passage.startswith("…"):
        return passage
    start = str(value(tx, "SELECT substr(content, 1, ?) FROM revision WHERE id = ?", (FIRST_LINE_CHARS, row_id)))
    return start.partition("\n")[0] + passage


def _read_turn_before(tx: Tx, row_id: int) -> str:
    sql = "SELECT substr(b.content, -?) FROM turn_window AS w JOIN revision AS b ON b.id = w.before_id WHERE w.id = ?"
    before = value(tx, sql, (TURN_BEFORE_CHARS, row_id))
    return f"{before} " if isinstance(before, str) else ""
