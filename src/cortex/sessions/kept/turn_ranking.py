"""Ranking of kept turns by the rare words that they share with a text, and by meaning if it has a vector.

All sessions of a project resemble each other, and a paraphrase may share one word, so no absolute score marks a match.
A session counts if it leads the others. The weights were tuned on recorded sessions (docs/reference/accuracy.md).
"""

import math
from collections import defaultdict
from collections.abc import Iterator
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx
from cortex.memory.gate.gated import JOIN_PROJECT
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text
from cortex.memory.prompts import terms
from cortex.memory.prompts.terms import MatchTerm
from cortex.sessions.kept import turn_vectors, turns
from cortex.sessions.kept.turn_vectors import QueryVector

# Each term costs one query. They are taken from both ends of a text, since the middle is often pasted.
TERMS_MAX = 48
_TEXT_CHARS_MAX = 2_000
# A term in more turns than this says nothing, so its rows are not read.
_TERM_ROWS_MAX = 2_000
# This many turns are ranked exactly, after their lengths are read.
_RANKED_TURNS = 200

# Smoothing for a short history: it is taken to have this many more turns, and a word in up to three is rare.
_PRIOR_TURNS = 50
_RARE_TURNS = 3
# The same for a short text, which is taken to have this many more rare words.
_PRIOR_TERMS = 2
# A longer turn shares more words by chance.
_USUAL_TURN_BYTES = 1_000
# The weight of the words beside a cosine, which is also the scale of a score without one.
_WORDS_WEIGHT = 0.25
# This stands in for the cosine of a turn or a text that has no vector.
UNRELATED_COSINE = 0.2
# The session at this place gives the score of the crowd.
_CROWD_PLACE = 4


class RankedTurn(NamedTuple):
    """A turn's row and its score. `words` is the part of the score that its shared words give."""

    row: int
    thread: str
    score: float
    words: float


class TurnRanker:
    """Ranks one database's turns for a text. The source's filters apply, and the turns are admitted to them."""

    def __init__(self, source: FactSource, view: TimeView, text: str) -> None:
        self._tx, filters = source
        self._visible, self._bindings = filters.admit_turns().to_visible_sql(view)
        numbers = filters.find_project_numbers(self._tx)
        self._projects = _list_projects(self._tx) if numbers is None else numbers
        self._count = sum(turns.count_turns(self._tx, number) for number in self._projects)
        text = terms.shorten_prompt(text, _TEXT_CHARS_MAX)
        self._reader = terms.TermReader(text)
        self._weights: dict[MatchTerm, float] = {}
        self._words: dict[int, float] = defaultdict(float)
        if self._count:
            self._weigh_terms(_choose_terms(self._reader.read_fact(text)))

    def has_turns(self) -> bool:
        return self._count > 0

    def rank_turns(self, vector: QueryVector | None) -> list[RankedTurn]:
        """Return the best turns, best first."""
        cosines = turn_vectors.compute_cosines(self._tx, self._projects, vector) if vector and self._count else {}
        upper = dict(cosines)
        for row, words in self._words.items():
            upper[row] = cosines.get(row, UNRELATED_COSINE) + words
        ranked = []
        for row, thread, size in islice(self._read_visible(upper), _RANKED_TURNS):
            words = _discount_length(self._words.get(row, 0), size)
            ranked.append(RankedTurn(row, thread, cosines.get(row, UNRELATED_COSINE) + words, words))
        return sorted(ranked, key=lambda turn: (turn.score, turn.row), reverse=True)

    def find_words_max(self) -> float:
        """Return a bound on the `words` of any turn, which is much faster than ranking them."""
        return max(self._words.values(), default=0)

    def weigh_text(self, text: str) -> float:
        """Return the `words` that another text would have if it were a turn."""
        counts = terms.TermCounter(self._reader, self._weights).count_terms(text[: turns.PROMPT_CHARS_MAX])
        return _discount_length(sum(self._weights[term] for term in self._weights if counts[term.key]), len(text))

    def _weigh_terms(self, chosen: list[MatchTerm]) -> None:
        """Score each row by the rarity of its shared terms. A long text needs more of them, but not in proportion."""
        size = self._count + _PRIOR_TURNS
        holders = {term: rows for term in chosen if len(rows := self._find_rows(term)) < _TERM_ROWS_MAX}
        rarities = {
            term: terms.count_words([term]) * math.log(size / max(len(rows), _RARE_TURNS), size / _RARE_TURNS)
            for term, rows in holders.items()
        }
        scale = _WORDS_WEIGHT / math.sqrt(_PRIOR_TERMS + sum(rarities.values()))
        for term, rows in holders.items():
            weight = self._weights[term] = scale * rarities[term]
            for row in rows:
                self._words[row] += weight

    def _find_rows(self, term: MatchTerm) -> list[int]:
        rows = self._tx.execute(
            f"SELECT json_group_array(rowid) FROM (SELECT rowid FROM turn_fts(?) LIMIT {_TERM_ROWS_MAX})",
            (full_text.match_phrases([term.phrase], self._projects, full_text.TURNS),),
        ).get
        return msgspec.json.decode(rows, type=list[int])

    def _read_visible(self, scores: dict[int, float]) -> Iterator[tuple[int, str, int]]:
        """Yield the row, thread and size of the turns that pass the filters, best first."""
        rows = sorted(scores, key=scores.__getitem__, reverse=True)
        query = (
            "SELECT r.id, r.thread, octet_length(r.content) FROM json_each(:rows) AS j"
            f" CROSS JOIN revision AS r ON r.id = j.value {JOIN_PROJECT} AND {self._visible}"
        )
        for start in range(0, len(rows), _RANKED_TURNS):
            chunk = msgspec.json.encode(rows[start : start + _RANKED_TURNS]).decode()
            visible: list[Any] = self._tx.execute(query, self._bindings | {"rows": chunk}).fetchall()
            yield from visible


def choose_sessions(ranked: list[RankedTurn], lead_min: float) -> list[RankedTurn]:
    """Return the best turn of each session that leads the crowd of sessions by `lead_min`, best first."""
    best: dict[str, RankedTurn] = {}
    for turn in ranked:
        best.setdefault(turn.thread, turn)
    sessions = list(best.values())
    crowd = max([UNRELATED_COSINE, *(turn.score for turn in sessions[_CROWD_PLACE:])])
    return [turn for turn in sessions if turn.score - crowd >= lead_min]


def _discount_length(words: float, size: int) -> float:
    return words / math.sqrt(max(1, size / _USUAL_TURN_BYTES))


def _choose_terms(stated: list[MatchTerm]) -> list[MatchTerm]:
    chosen = list({term.key: term for term in stated if not (term.everyday or term.identifier)}.values())
    return chosen[: TERMS_MAX // 2] + chosen[TERMS_MAX // 2 :][-TERMS_MAX // 2 :]


def _list_projects(tx: Tx) -> tuple[int, ...]:
    rows: Any = tx.execute("SELECT id FROM project")
    return tuple(number for (number,) in rows)
