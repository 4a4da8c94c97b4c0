"""How turns of dialogues are scored: how much their neighbours count, and what makes a turn likely to be an answer.

Halving or doubling any one of the constants moves recall@10 by about .01 on long conversations.
"""

import json
import math
import re
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from cortex.db.connect import Tx
from cortex.index.fuse import Fused
from cortex.memory.search.speakers import IS_TURN, SPEAKER, Speakers, name_pattern

# The length at which a turn and its window count the same. The shorter a turn, the more its neighbours explain it.
WINDOW_EVEN_CHARS = 150
# Or an "ok" would be judged by its neighbours alone, and come before them.
WINDOW_SHARE_MAX = 0.75

NAMED_SPEAKER = 0.35
ENDS_IN_QUESTION = -0.17
LENGTH = 0.10
USUAL_CHARS = 150
MENTIONS_SPEAKER = 0.17

# How much of a fact is searched for the name of a speaker.
_MENTION_CHARS = 4_000


class Turn(NamedTuple):
    """What is known of a turn apart from its words."""

    speaker: str
    chars: int
    asks: bool
    has_window: bool


def read_turns(tx: Tx, row_ids: Collection[int]) -> dict[int, Turn]:
    """Those of these revisions that are turns."""
    rows: Any = tx.execute(
        f"SELECT r.id, {SPEAKER}, length(content), substr(rtrim(content, char(10, 13, 32)), -1) IN ('?', '？'),"
        " EXISTS (SELECT 1 FROM turn_window AS w WHERE w.id = r.id)"
        f" FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value WHERE {IS_TURN}",
        (json.dumps(list(row_ids)),),
    )
    return {row_id: Turn(*turn) for row_id, *turn in rows}


def window_shares(turns: Mapping[int, Turn]) -> dict[int, float]:
    """For turns with a window: the part of their score that comes from it."""
    return {
        row_id: min(WINDOW_SHARE_MAX, WINDOW_EVEN_CHARS / (WINDOW_EVEN_CHARS + turn.chars))
        for row_id, turn in turns.items()
        if turn.has_window
    }


def add_priors(tx: Tx, fused: list[Fused], turns: Mapping[int, Turn], speakers: Speakers) -> list[Fused]:
    """The results in the order that they have with their priors. No score falls below 0."""
    priors = {row_id: _score_turn(turn, speakers) for row_id, turn in turns.items() if turn.speaker in speakers.known}
    others = [one.id for one in fused if one.id not in priors]
    priors |= dict.fromkeys(_find_mentions(tx, others, speakers.named), MENTIONS_SPEAKER)
    ordered = sorted((-round(one.score + priors.get(one.id, 0.0), 9), one.id) for one in fused)
    return [Fused(row_id, max(0.0, -score)) for score, row_id in ordered]


def _score_turn(turn: Turn, speakers: Speakers) -> float:
    length = max(-1.0, min(1.0, math.log(turn.chars / USUAL_CHARS)))
    return NAMED_SPEAKER * (turn.speaker in speakers.named) + ENDS_IN_QUESTION * turn.asks + LENGTH * length


def _find_mentions(tx: Tx, row_ids: list[int], names: frozenset[str]) -> list[int]:
    if not row_ids or not names:
        return []
    pattern = re.compile("|".join(map(name_pattern, sorted(names))))
    rows: Any = tx.execute(
        "SELECT id, substr(content, 1, ?) FROM revision WHERE id IN (SELECT value FROM json_each(?))",
        (_MENTION_CHARS, json.dumps(row_ids)),
    )
    return [row_id for row_id, text in rows if pattern.search(text)]
