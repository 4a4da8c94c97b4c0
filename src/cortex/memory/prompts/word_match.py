"""Facts that share more words with a prompt than chance explains.

BM25 ranks, but its scores depend on the size of the memory and of the query, so no threshold fits them. The score here
estimates how many facts would share these words with the prompt by chance, as a negative logarithm: 0 is one fact.
"""

import heapq
import math
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import pairwise
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.db.connect import Bindings, Tx, integer, value
from cortex.memory import kept_sessions, lookup, pins, projects, replacements
from cortex.memory.lookup import Filters
from cortex.memory.model import Fact
from cortex.memory.prompts import outcomes
from cortex.memory.prompts.outcomes import OutcomeTurn
from cortex.memory.prompts.terms import MatchTerm, TermGroup, TermReader
from cortex.memory.time_view import TimeView
from cortex.memory.updates import reading

# Bounds on the work: rows read for one term and for all, rows checked against the filters, facts and characters
# compared closely, rows of a project that are counted one by one.
TERM_ROWS_MAX = 1_000
RARE_TERM_ROWS_MAX = 30
PROMPT_ROWS_MAX = 4_000
RANKED_ROWS_MAX = 400
CANDIDATES_MAX = 16
PASSING_CANDIDATES_MAX = 4
OUTCOME_CANDIDATES_MAX = 6
CANDIDATE_CHARS_MAX = 20_000
COUNTED_ROWS_MAX = 10_000
# Up to this many revisions, old revisions, repeats and status are left out of the counts, which they would distort.
EXACT_COUNT_ROWS_MAX = 2_000
PASSAGE_CHARS = 400

# Tuned on half of tests/memory/labelled_prompts.json.
SCORE_MIN = -0.8
# About one word that few facts have.
LOOSE_SCORE_MIN = -3.0
# Tuned on two stories of the month suite. The lower one holds if a memory has more sessions than facts.
OUTCOME_SCORE_MIN = -1.5
SOLE_OUTCOME_SCORE_MIN = -3.25
# For a turn that has the words only in its prose, not in its commit subject or in the prompt that it answered.
_OFF_TOPIC_PENALTY = 1.5
# Added to the size of the memory: a word in one of three facts is not a word of every third fact.
_PRIOR_FACTS = 300
# The share of facts that are taken to have an everyday word, and a word with more than TERM_ROWS_MAX rows.
_EVERYDAY_SHARE = 0.3
_FREQUENT_SHARE = 0.05
# Words of one subject come together, so each after the rarest counts less; overlapping pairs are mostly one word.
_FURTHER_WORD = 0.7
_OVERLAPPING_PAIR = 0.2
_ADJACENT_BONUS = 1.0
_IDENTIFIER_BONUS = 2.5
_USUAL_FACT_TERMS = 12

# Of a revision aliased `r`: whether it is an episode, and an id that it shares with its repeats.
_EPISODE = f"(r.type = '{kept_sessions.TYPE}' AND r.thread IS NULL)"
_STATEMENT = "ifnull((SELECT group_id FROM fact_repeat WHERE fact_id = r.fact_id), r.fact_id)"
_IS_REPLACED = (
    "r.retired_at IS NULL AND r.valid_until <= :as_of"
    f""" AND typeof(r.meta ->> '$."{replacements.REPLACED_BY}"') = 'text' AND NOT {_EPISODE}"""
)
_NEWEST_ROW = "SELECT id FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT 1"


class PromptMatch(Struct, frozen=True):
    """A fact, the part of its text that fits the prompt, and how well."""

    fact: Fact
    passage: str
    score: float


class _Candidates(Struct, frozen=True):
    """Facts to compare closely, the weight of each term, and the number of facts that they were chosen from."""

    facts: list[Fact]
    weights: dict[str, float]
    size: int


class WordMatcher:
    """Matches one prompt against the facts, and then against the outcomes of sessions, of the named projects."""

    def __init__(self, tx: Tx, prompt: str, filters: Filters, view: TimeView) -> None:
        self._tx, self._filters, self._view = tx, filters, view
        visible, bindings = view.condition()
        self._matchable = f"({visible} OR {_IS_REPLACED})", bindings
        self._reader = TermReader(tx, prompt)
        self._sentences = [each for each in self._reader.read_prompt() if not all(t.everyday for t in each.terms)]
        self._numbers = projects.find_numbers(tx, filters.projects, filters.reach) if self._sentences else ()
        self._size = sum(_count_rows(tx, number, exactly=filters.reach.limited) for number in self._numbers or ())
        self._rows = _read_index(tx, self._sentences, self._numbers) if self._numbers else {}
        self._fact_count = 0

    def match_facts(self, score_min: float) -> list[PromptMatch]:
        """The facts that reach `score_min`, the best first."""
        candidates = self._find_candidates(f"NOT {_EPISODE}")
        matches = []
        for fact in candidates.facts:
            score, passage = max((self._score(text, candidates), text) for text in split_passages(fact.content))
            matches.append(PromptMatch(fact, passage, score))
        self._fact_count = candidates.size
        best = sorted((match for match in matches if match.score >= score_min), key=lambda match: -match.score)
        current: dict[str, PromptMatch] = {}
        for match in filter(None, map(self._follow_replacement, best)):
            current.setdefault(match.fact.id, match)
        return list(current.values())

    def match_outcomes(self, most: int) -> list[PromptMatch]:
        """The best episodes that reach the threshold, each with the turn that matches. Call `match_facts` first."""
        candidates = self._find_candidates(_EPISODE, OUTCOME_CANDIDATES_MAX)
        asked = {term.key for sentence in self._sentences for term in sentence.terms if not term.everyday}

        def score_turn(turn: OutcomeTurn) -> float:
            is_on_topic = not asked.isdisjoint(outcomes.read_keys(self._reader, f"{turn.commits} {turn.asked}"))
            return self._score(" ".join(turn), candidates) - (0 if is_on_topic else _OFF_TOPIC_PENALTY)

        least = SOLE_OUTCOME_SCORE_MIN if candidates.size > self._fact_count else OUTCOME_SCORE_MIN
        scored = [(*max((score_turn(turn), turn) for turn in outcomes.split_turns(f)), f) for f in candidates.facts]
        best = heapq.nlargest(most, (each for each in scored if each[0] >= least), key=lambda each: each[0])
        return [PromptMatch(fact, outcomes.format_turn(turn, self._reader, asked), score) for score, turn, fact in best]

    def _follow_replacement(self, match: PromptMatch) -> PromptMatch | None:
        """A replaced fact stands for its successor, which may name the subject in other words or not at all."""
        if replacements.read_link(match.fact) is None or str(match.fact.valid_until) > str(self._view.as_of):
            return match
        chain = replacements.read_later(self._tx, match.fact, self._filters.reach)
        rows = [integer(self._tx, _NEWEST_ROW, (later.id,)) for later in chain[-1:]]
        successor = next(iter(read_facts(self._tx, rows, self._filters, self._view)), None)
        if successor is None:
            return None
        return PromptMatch(successor, next(split_passages(successor.content)), match.score)

    def _score(self, text: str, candidates: _Candidates) -> float:
        chances = math.log(candidates.size + _PRIOR_FACTS)
        return _score_passage(self._sentences, self._reader.read_fact(text), candidates.weights) - chances

    def _find_candidates(self, kind: str, most: int = CANDIDATES_MAX) -> _Candidates:
        """The facts of a kind that share most terms with the prompt."""
        rows, size = self._rows, self._size
        if not any(rows.values()):
            return _Candidates([], {}, 0)
        counts = {key: len(found) for key, found in rows.items()}
        if size <= EXACT_COUNT_ROWS_MAX:
            statements = self._read_statements(kind)
            rows = {key: [row for row in found if row in statements] for key, found in rows.items()}
            counts = {key: len({statements[row] for row in found} - {None}) for key, found in rows.items()}
            size = len(set(statements.values()) - {None})
        weights = {key: _weigh_term(count, size) for key, count in counts.items()}
        ranked = _rank_rows(self._sentences, rows, weights)
        facts = []
        room = CANDIDATE_CHARS_MAX
        for fact in read_facts(self._tx, _choose_rows(self._tx, ranked, self._filters, self._matchable, kind, most)):
            if len(fact.content) <= max(room, PASSAGE_CHARS):
                facts.append(fact)
                room -= len(fact.content)
        return _Candidates(facts, weights, size)

    def _read_statements(self, kind: str) -> dict[int, str | None]:
        """The current rows of a kind, each with an id that its repeats share; None for status and boilerplate."""
        visible, bindings = self._matchable
        within = f"r.project_id IN ({', '.join(map(str, self._numbers or ()))})"
        rows: Any = self._tx.execute(
            f"SELECT r.id, iif({reading.LASTING}, {_STATEMENT}, NULL) FROM revision AS r"
            f" WHERE {within} AND {kind} AND {visible}",
            bindings,
        )
        return dict(rows)


def match_words(tx: Tx, prompt: str, filters: Filters, view: TimeView) -> list[PromptMatch]:
    """The facts of the named projects that reach the threshold, the best first."""
    return WordMatcher(tx, prompt, filters, view).match_facts(SCORE_MIN)


def split_passages(text: str, start: int = 0) -> Iterator[str]:
    """A short text whole; a long one in parts that end with a line or a sentence, with an ellipsis at each cut."""
    while len(text) - start > PASSAGE_CHARS:
        ends = (text.rfind(mark, start + PASSAGE_CHARS // 4, start + PASSAGE_CHARS) for mark in ("\n", ". ", "。", " "))
        end = next((place + 1 for place in ends if place >= 0), start + PASSAGE_CHARS)
        yield f"{'…' * (start > 0)}{text[start:end]}…"
        start = end
    yield f"{'…' * (start > 0)}{text[start:]}"


def _count_rows(tx: Tx, project: int, *, exactly: bool) -> int:
    """How many revisions a project has. The estimate for a large one depends on the row numbers of other projects."""
    source = f"FROM revision WHERE project_id = {project}"
    reached = None if exactly else value(tx, f"SELECT id {source} ORDER BY id LIMIT 1 OFFSET {COUNTED_ROWS_MAX}")
    if not isinstance(reached, int):
        return integer(tx, f"SELECT count(*) {source}")
    first, last = integer(tx, f"SELECT min(id) {source}"), integer(tx, f"SELECT max(id) {source}")
    return COUNTED_ROWS_MAX * (last - first) // (reached - first)


def _read_index(tx: Tx, sentences: list[TermGroup], numbers: tuple[int, ...]) -> dict[str, list[int]]:
    """The rows of the projects that have each term: of all rare terms, and of others until PROMPT_ROWS_MAX are read."""
    within = " OR ".join(f"p{number}" for number in numbers)
    sql = "SELECT rowid AS id FROM revision_fts WHERE revision_fts MATCH ? LIMIT ?"
    rows: dict[str, list[int]] = {}
    room = PROMPT_ROWS_MAX
    for sentence in sorted(sentences, key=lambda each: each.rivals):
        for term in sorted(sentence.terms, key=lambda term: -len(term.key)):
            if not term.everyday and term.key not in rows:
                most = TERM_ROWS_MAX if room > 0 else RARE_TERM_ROWS_MAX
                found = _read_ids(tx, sql, (f"{term.phrase} AND project : ({within})", most))
                if room > 0 or len(found) < most:
                    rows[term.key] = found
                room -= len(found)
    return rows


def _read_ids(tx: Tx, sql: str, bindings: Bindings) -> list[int]:
    return msgspec.json.decode(str(value(tx, f"SELECT json_group_array(id) FROM ({sql})", bindings)), type=list[int])


def _weigh_term(count: int, size: int) -> float:
    share = max(1, count) / (size + _PRIOR_FACTS)
    return -math.log(max(share, _FREQUENT_SHARE) if count >= TERM_ROWS_MAX else share)


def _rank_rows(sentences: list[TermGroup], rows: dict[str, list[int]], weights: dict[str, float]) -> list[int]:
    """The rows with most weight in common with one sentence; of equal ones the newest first."""
    best: list[tuple[float, int]] = []
    for sentence in sentences:
        sums: dict[int, float] = {}
        start = -math.log(sentence.rivals)
        for term in sentence.terms:
            if 0 < len(rows.get(term.key, ())) < TERM_ROWS_MAX:
                weight = weights[term.key] + _IDENTIFIER_BONUS * term.identifier
                for row in rows[term.key]:
                    sums[row] = sums.get(row, start) + weight
        best += zip(sums.values(), sums, strict=True)
    return list(dict.fromkeys(row for _, row in heapq.nlargest(RANKED_ROWS_MAX, reversed(best))))


def _choose_rows(
    tx: Tx, rows: list[int], filters: Filters, condition: tuple[str, dict[str, Any]], kind: str, most: int
) -> list[int]:
    """The first `most` lasting statements among these rows that pass the filters, and a few other rows."""
    narrow, given = filters.condition()
    visible, bindings = condition
    found: Any = tx.execute(
        f"SELECT r.id, {_STATEMENT}, {reading.LASTING} OR {pins.IS_PINNED} FROM json_each(:rows) AS ranked"
        " CROSS JOIN revision AS r ON r.id = ranked.value CROSS JOIN project AS p ON p.id = r.project_id"
        f" WHERE {kind} AND {narrow} AND {visible}",
        {**given, **bindings, "rows": msgspec.json.encode(rows).decode()},
    )
    lasting: dict[str, int] = {}
    passing = []
    with closing(found):
        for row, statement, is_lasting in found:
            if not is_lasting:
                passing.append(row)
            elif lasting.setdefault(statement, row) and len(lasting) == most:
                break
    return [*lasting.values(), *heapq.nlargest(PASSING_CANDIDATES_MAX, passing)]


def read_facts(tx: Tx, rows: list[int], filters: Filters | None = None, view: TimeView | None = None) -> list[Fact]:
    """The facts of these rows, long texts cut. With `filters` and `view`, the first CANDIDATES_MAX that pass them."""
    if filters is not None and view is not None:
        rows = _choose_rows(tx, rows, filters, view.condition(), "1", CANDIDATES_MAX)[:CANDIDATES_MAX]
    found: Any = tx.execute(
        f"SELECT {lookup.columns(limits.RECALL_FACT_CHARS)} FROM json_each(?) AS ranked"
        " CROSS JOIN revision AS r ON r.id = ranked.value CROSS JOIN project AS p ON p.id = r.project_id",
        (msgspec.json.encode(rows).decode(),),
    )
    return [lookup.fact_of_row(row) for row in found]


def _score_passage(sentences: list[TermGroup], passage: list[MatchTerm], weights: dict[str, float]) -> float:
    keys = {term.key for term in passage}
    adjacent = set(pairwise(term.key for term in passage))
    # A long text has more chances to contain any word.
    length = math.log(max(1, _count_words(set(passage)) / _USUAL_FACT_TERMS))
    return max(
        _score_sentence(each.terms, keys, adjacent, weights, length) - math.log(each.rivals) for each in sentences
    )


def _score_sentence(
    terms: list[MatchTerm], keys: set[str], adjacent: set[tuple[str, str]], weights: dict[str, float], length: float
) -> float:
    shared: list[float] = []
    support = 0.0
    for before, term in pairwise([terms[0], *terms]):
        if term.key not in keys:
            continue
        follows = before is not term and (before.key, term.key) in adjacent
        weight = max(0, weights.get(term.key, -math.log(_EVERYDAY_SHARE)) - length)
        if term.pair and (term.everyday or (follows and not before.everyday and before.key[-1] == term.key[0])):
            support += _OVERLAPPING_PAIR * weight
            continue
        support += _ADJACENT_BONUS * (follows and not term.pair) + _IDENTIFIER_BONUS * term.identifier
        if term.everyday:
            support += _FURTHER_WORD * weight
        else:
            shared.append(weight)
    if not shared:
        return -math.inf
    # A long sentence has more ways to share so many words.
    ways = math.comb(max(len(shared), _count_words(term for term in terms if not term.everyday)), len(shared))
    return max(shared) + _FURTHER_WORD * (sum(shared) - max(shared)) + support - math.log(ways)


def _count_words(terms: Iterable[MatchTerm]) -> int:
    return math.ceil(sum(0.4 if term.pair else 1 for term in terms))
