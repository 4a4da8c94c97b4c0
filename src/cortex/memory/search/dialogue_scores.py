"""Scoring of dialogue turns: the weight of their neighbours, and priors for turns that are likely answers.

On long human dialogues, halving or doubling any one prior changes recall@10 by about 0.01.
"""

import json
import math
import re
from collections.abc import Collection, Mapping
from functools import cache, lru_cache, partial
from typing import Any

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.memory.facts.application_data import MESSAGE_TYPE
from cortex.memory.index.fuse import Fused, order_scores, round_scores
from cortex.memory.search.speakers import (
    IS_TURN,
    SPEAKER,
    Role,
    Speakers,
    build_name_pattern,
    classify_speaker,
    read_role,
)

# The length at which a turn and its window have equal weight. A shorter turn depends more on its neighbours.
WINDOW_EVEN_CHARS = 150
# Without this cap, an "ok" would be scored by its neighbours alone and could outrank them.
WINDOW_SHARE_MAX = 0.75
# An assistant's long replies dominate the windows of a transcript, so those windows count less.
ROLE_WINDOW_FACTOR = 0.4

NAMED_SPEAKER = 0.35
ENDS_IN_QUESTION = -0.17
LENGTH = 0.10
USUAL_CHARS = 150
MENTIONS_SPEAKER = 0.17

# Score factors for conversations with an assistant, keyed by the role asked about and then by the turn's role. No
# factor exceeds 1, so turns are never boosted relative to ordinary facts.
ROLE_FACTORS: Mapping[Role | None, Mapping[Role, float]] = {
    "user": {"user": 1.0, "assistant": 0.5, "program": 0.5},
    "assistant": {"user": 0.7, "assistant": 1.0, "program": 0.7},
    None: {"user": 1.0, "assistant": 0.8, "program": 0.8},
}

# Read this many opening turns to find out whether a thread has a user or an assistant.
_OPENING_TURNS = 4
_LABEL_CHARS = 48
# Only the start of a fact is searched for a speaker's name.
_MENTION_CHARS = 4_000

# SQL for the arguments of `read_role`.
_STATED_ROLE = "coalesce(json_extract(meta, '$.role'), json_extract(meta, '$.speaker'))"
_LABEL = f"substr(content, 1, {_LABEL_CHARS}), {_STATED_ROLE}"
# A chat message must have a role, even between two people. A query that names a speaker goes by the names instead.
_LABEL_BY_NAME = f"substr(content, 1, {_LABEL_CHARS}), iif(r.type = '{MESSAGE_TYPE}', NULL, {_STATED_ROLE})"


class Turn(Result, frozen=True):
    """The properties of a turn other than its words."""

    speaker: str
    chars: int
    asks: bool
    has_window: bool
    # The names of the project and the thread.
    thread: tuple[str, str]
    role: Role | None = None


def read_turns(tx: Tx, row_ids: Collection[int], speakers: Speakers | None = None) -> dict[int, Turn]:
    asks_by_name = speakers is not None and find_named_people(speakers) and speakers.asked_role is None
    label = _LABEL_BY_NAME if asks_by_name else _LABEL
    rows: Any = tx.execute(
        "SELECT r.id, project_id, (SELECT name FROM project WHERE id = project_id),"
        f" thread, {label}, {SPEAKER}, length(content),"
        " substr(rtrim(content, char(10, 13, 32)), -1) IN ('?', '？'),"
        " EXISTS (SELECT 1 FROM turn_window AS w WHERE w.id = r.id), r.type"
        f" FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value WHERE {IS_TURN}",
        (json.dumps(list(row_ids)),),
    ).fetchall()
    # If messages go by their names and no name is a role, a thread's opening turns cannot reveal one.
    has_only_people = asks_by_name and speakers is not None and not any(map(classify_speaker, speakers.known))
    infer_role = cache(partial(_infer_role, tx, label))
    return {
        row_id: Turn(
            speaker,
            chars,
            bool(asks),
            bool(has_window),
            (name, thread),
            read_role(start, stated)
            or (None if has_only_people and kind == MESSAGE_TYPE else infer_role(project, thread)),
        )
        for row_id, project, name, thread, start, stated, speaker, chars, asks, has_window, kind in rows
    }


def _infer_role(tx: Tx, label: str, project_id: int, thread: str) -> Role | None:
    """Infer the role of a thread's named speakers. If Ana talks to `assistant`, she is the user, and vice versa."""
    rows: Any = tx.execute(
        f"SELECT {label} FROM revision AS r WHERE project_id = ? AND thread = ? AND {IS_TURN} ORDER BY seq LIMIT ?",
        (project_id, thread, _OPENING_TURNS),
    )
    roles = {read_role(start, stated) for start, stated in rows}
    return "user" if "assistant" in roles else "assistant" if "user" in roles else None


def compute_window_shares(turns: Mapping[int, Turn]) -> dict[int, float]:
    """Return the fraction of each turn's score that comes from its window. Omit turns without a window."""
    return {
        row_id: min(WINDOW_SHARE_MAX, WINDOW_EVEN_CHARS / (WINDOW_EVEN_CHARS + turn.chars))
        * (ROLE_WINDOW_FACTOR if turn.role else 1.0)
        for row_id, turn in turns.items()
        if turn.has_window
    }


def add_priors(
    fused: list[Fused], turns: Mapping[int, Turn], speakers: Speakers, mentions: Collection[int]
) -> list[Fused]:
    """Apply the priors and sort the results again. No score falls below 0. `mentions` name a speaker of the query."""
    people = find_named_people(speakers)
    factors = {row_id: ROLE_FACTORS[speakers.asked_role][turn.role] for row_id, turn in turns.items() if turn.role}
    priors = {
        row_id: NAMED_SPEAKER * (turn.speaker in people)
        + (0.0 if turn.role else _score_form(turn.chars, asks=turn.asks))
        for row_id, turn in turns.items()
        if turn.role or turn.speaker in speakers.known
    }
    priors = dict.fromkeys(mentions, MENTIONS_SPEAKER) | priors
    scores = {one.id: one.score * factors.get(one.id, 1.0) + priors.get(one.id, 0.0) for one in fused}
    return [one if one.score > 0 else Fused(one.id, 0.0) for one in order_scores(round_scores(scores))]


def find_named_people(speakers: Speakers) -> frozenset[str]:
    return frozenset(name for name in speakers.named if classify_speaker(name) is None)


@lru_cache(maxsize=2_048)
def _score_form(chars: int, *, asks: bool) -> float:
    """Favour long statements. Use this only for human dialogues: a user's short prompts often hold the answer."""
    length = max(-1.0, min(1.0, math.log(chars / USUAL_CHARS)))
    return ENDS_IN_QUESTION * asks + LENGTH * length


def find_mentions(tx: Tx, results: Collection[int], turns: Mapping[int, Turn], speakers: Speakers) -> list[int]:
    """Return the results that are no speaker's turn, but name a person whom the query asks about."""
    names = find_named_people(speakers)
    spoken = {row_id for row_id, turn in turns.items() if turn.role or turn.speaker in speakers.known}
    row_ids = [row_id for row_id in results if row_id not in spoken]
    if not row_ids or not names:
        return []
    pattern = re.compile("|".join(map(build_name_pattern, sorted(names))))
    rows: Any = tx.execute(
        "SELECT id, substr(content, 1, ?) FROM revision WHERE id IN (SELECT value FROM json_each(?))",
        (_MENTION_CHARS, json.dumps(row_ids)),
    )
    return [row_id for row_id, text in rows if pattern.search(text)]
