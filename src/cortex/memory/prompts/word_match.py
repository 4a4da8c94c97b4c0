"""Matching of facts that share more words with a prompt than chance explains.

BM25 scores depend on the size of the database and the query, so no fixed threshold works for them. The score here is
the negative logarithm of the number of facts expected to share these words by chance. A score of 0 means one fact.
"""

import heapq
import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import pairwise
from typing import Any

import msgspec
from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.rule_scopes import (
    APPLIES,
    BELOW,
    COLUMNS,
    ELSEWHERE,
    EVERYWHERE,
    FIXTURE,
    NAMED,
    Viewpoint,
    decode_scopes,
    measure_row,
)
from cortex.db.connect import Bindings, Tx, query_integer, query_value
from cortex.memory.facts import marks
from cortex.memory.gate import audience, gated, scopes
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.prompts.hook_query import TermCounts
from cortex.memory.prompts.terms import MatchTerm, TermGroup, TermReader, count_words
from cortex.memory.recall import ranks
from cortex.memory.updates import reading
from cortex.memory.versions import replacements
from cortex.sessions.kept import kept_sessions, turns

# Work limits. They cap the rows read per term and per prompt, the rows checked against the filters, the facts and
# characters compared in detail, and the project rows counted exactly.
TERM_ROWS_MAX = 1_000
RARE_TERM_ROWS_MAX = 30
PROMPT_ROWS_MAX = 4_000
RANKED_ROWS_MAX = 400
CANDIDATES_MAX = 16
PASSING_CANDIDATES_MAX = 4
CANDIDATE_CHARS_MAX = 20_000
COUNTED_ROWS_MAX = 10_000
# Up to this many revisions, term counts are exact. They exclude old revisions, repeats and status facts.
EXACT_COUNT_ROWS_MAX = 2_000
PASSAGE_CHARS = 400

# Tuned on half of tests/memory/labelled_prompts.json.
SCORE_MIN = -0.8
# This corresponds to about one shared rare word.
LOOSE_SCORE_MIN = -3.0
# Smoothing, added to the number of facts. A word in one of three facts does not have a frequency of one third.
_PRIOR_FACTS = 300
# The assumed share of facts that contain an everyday word, or a word with more than TERM_ROWS_MAX rows.
_EVERYDAY_SHARE = 0.3
_FREQUENT_SHARE = 0.05
# Related words occur together, so all but the rarest count less. Overlapping character pairs are usually one word.
_FURTHER_WORD = 0.7
_OVERLAPPING_PAIR = 0.2
_ADJACENT_BONUS = 1.0
_IDENTIFIER_BONUS = 2.5
_USUAL_FACT_TERMS = 12

# SQL expressions on revision `r`: whether it is an episode, and the id that it shares with its repeats.
_EPISODE = f"(r.type = '{kept_sessions.TYPE}' AND r.thread IS NULL)"
_STATEMENT = f"ifnull({reading.GROUP_ID}, r.fact_id)"
_IS_REPLACED = (
    "r.retired_at IS NULL AND r.valid_until <= :as_of"
    f""" AND typeof(r.meta ->> '$."{replacements.REPLACED_BY}"') = 'text' AND NOT {_EPISODE}"""
)
# `note_match.py` scores the sections of documents. A replaced one only leads to its successor.
_IS_STORED = f"NOT {_EPISODE} AND (NOT {ranks.IS_DOCUMENT_PART} OR {_IS_REPLACED})"
_IS_SECTION = f"{ranks.IS_DOCUMENT_PART} AND NOT ({_IS_REPLACED})"
_NEWEST_ROW = "SELECT id FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT 1"
_TERM_ROWS = "SELECT rowid AS id FROM revision_fts WHERE revision_fts MATCH :query LIMIT :limit"
# Other people's proposals must neither make a term look common, nor use up the work limits.
_ADMITTED_TERM_ROWS = (
    "SELECT r.id FROM revision_fts CROSS JOIN revision AS r ON r.id = revision_fts.rowid"
    f" WHERE revision_fts MATCH :query AND {audience.IS_ADMITTED_FOR} LIMIT :limit"
)

# Leads in term weights. Another folder's rule needs about one more rare word than any nearer fact, and two more than
# a rule that was written for the agent's own folder.
_LEAD = 3.0
_LEAD_OVER_OWN_RULE = 6.0
# The rules of folders further down leave the remaining candidates to the facts that apply.
_DISTANT_ROWS_MAX = 12
_SCOPES = (
    f"SELECT r.id, {COLUMNS} FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"
    " CROSS JOIN project AS p ON p.id = r.project_id WHERE r.valid_until IS NULL AND r.retired_at IS NULL"
)


class PromptMatch(Struct, frozen=True):
    """A fact, the passage of it that matches the prompt, and the score."""

    fact: Fact
    passage: str
    score: float


class WordMatcher:
    """Matches one prompt against the facts of all sources, except episodes. Their terms are counted together."""

    def __init__(self, sources: Sequence[FactSource], prompt: str, view: TimeView) -> None:
        self._sources = sources
        self.reader = TermReader(prompt)
        self._sentences = [each for each in self.reader.read_prompt() if not all(t.everyday for t in each.terms)]
        self._indexes = [_TermIndex(source, self._sentences, view) for source in sources if self._sentences]
        self._weights: dict[str, float] = {}
        self._section_weights: dict[str, float] = {}
        self._rankings: list[dict[int, float]] = []
        self._size = 0
        # For each match, the text that was scored. It belongs to the older fact if that one was replaced.
        self.scored_texts: dict[str, str] = {}

    def has_candidates(self) -> bool:
        return any(rows for index in self._indexes for rows in index.rows.values())

    def weigh_terms(self, remote: TermCounts | None) -> TermCounts:
        """Weigh the terms by their counts in all sources, and return those counts. Call this before scoring."""
        parts = list(filter(None, (*(index.count_terms() for index in self._indexes), remote)))
        counts = _add_counts(parts)
        # A stored fact must not need a closer match because documents were imported too.
        stored = _add_counts([part.stored or part for part in parts])
        self._size = stored.size
        self._weights = {key: _weigh_term(count, stored.size) for key, count in stored.having.items()}
        self._section_weights = {key: _weigh_term(count, counts.size) for key, count in counts.having.items()}
        sections = sum(part.sections for part in parts)
        return structs.replace(counts, stored=stored, sections=sections)

    def list_section_weights(self) -> dict[MatchTerm, float]:
        """Return the prompt's terms, each with its rarity among all facts."""
        everyday = -math.log(_EVERYDAY_SHARE)
        return {term: self._section_weights.get(term.key, everyday) for each in self._sentences for term in each.terms}

    def rank_rows(self, viewpoint: Viewpoint) -> None:
        """Rank each source's rows by the terms that they contain. Call this after weighing the terms."""
        rankings = [_rank_rows(self._sentences, index.rows, self._section_weights) for index in self._indexes]
        self._rankings = _narrow_rows(self._sources, rankings, viewpoint)

    def list_section_rows(self, place: int) -> list[int]:
        """Return the rows of the sections that share most with the prompt, in the source at this place."""
        if not self._indexes or not self._indexes[place].sections:
            return []
        return list(self._indexes[place].choose_rows(self._rankings[place], _IS_SECTION))

    def list_stored_rows(self) -> list[list[int] | None]:
        """Return each source's stored facts if sections could crowd them out, and they are few enough to list."""
        return [index.stored_rows for index in self._indexes] or [None] * len(self._sources)

    def match_facts(self, score_min: float) -> list[PromptMatch]:
        """Return the local facts other than sections that score at least `score_min`, best first."""
        scored = []
        chosen = []
        for index, ranked in zip(self._indexes, self._rankings, strict=True):
            own = _rank_rows(self._sentences, index.select_stored(), self._weights)
            others = {row: weight for row, weight in ranked.items() if row not in own}
            chosen.append(index.choose_rows(own | others, _IS_STORED))
        # Compare no more facts in detail than a single database would.
        best = heapq.nlargest(
            CANDIDATES_MAX + PASSING_CANDIDATES_MAX, (one for rows in chosen for one in rows.values())
        )
        for index, rows in zip(self._indexes, chosen, strict=True):
            for fact in index.read_candidates([row for row, weight in rows.items() if weight >= best[-1]]):
                score, passage = max((self.score_text(text), text) for text in split_passages(fact.content))
                if score >= score_min:
                    scored.append((PromptMatch(fact, passage, score), index))
        current: dict[str, PromptMatch] = {}
        for match, index in sorted(scored, key=lambda pair: -pair[0].score):
            if successor := index.follow_replacement(match):
                current.setdefault(successor.fact.id, successor)
                self.scored_texts.setdefault(successor.fact.id, match.passage)
        return list(current.values())

    def score_text(self, text: str) -> float:
        if not self._sentences:
            return -math.inf
        chances = math.log(self._size + _PRIOR_FACTS)
        return _score_passage(self._sentences, self.reader.read_fact(text), self._weights) - chances


class _TermIndex:
    """The rows of one database that contain each term of a prompt."""

    def __init__(self, source: FactSource, sentences: list[TermGroup], view: TimeView) -> None:
        self._tx, self._filters = source
        self._view = view
        visible, bindings = view.to_sql()
        self._matchable = f"({visible} OR {_IS_REPLACED})", bindings
        self._numbers = self._filters.find_project_numbers(self._tx) or ()
        self.rows = _read_index(source, sentences, self._numbers) if self._numbers else {}
        self._within = f"r.project_id IN ({', '.join(map(str, self._numbers))})"
        self._types = msgspec.json.encode([kind for _, kind in gated.list_types(*source)]).decode()
        sections = self._select_rows(is_section=True, limit=COUNTED_ROWS_MAX)
        self.sections = query_integer(self._tx, f"SELECT count(*) FROM ({sections})", (self._types,))
        # The current rows of the facts other than sections and episodes, if there are sections too.
        self.stored_rows: list[int] | None = None

    def count_terms(self) -> TermCounts:
        """Count the facts and those with each term. In a small project, also drop the rows that cannot match."""
        size = sum(_count_rows(self._tx, number, exactly=self._filters.reach.limited) for number in self._numbers)
        counts = TermCounts(size, {key: len(rows) for key, rows in self.rows.items()})
        if 0 < size <= EXACT_COUNT_ROWS_MAX:
            statements = self._read_statements(self._within)
            self.rows = {key: [row for row in rows if row in statements] for key, rows in self.rows.items()}
            counts = self._count_statements(statements)
        counts = structs.replace(counts, sections=self.sections)
        if not self.sections:
            return counts
        query = self._select_rows(is_section=False, limit=EXACT_COUNT_ROWS_MAX + 1)
        stored = _read_ids(self._tx, query, (self._types,))
        if len(stored) > EXACT_COUNT_ROWS_MAX:
            return counts
        statements = self._read_statements(f"r.id IN ({', '.join(map(str, stored))})") if stored else {}
        self.stored_rows = list(statements)
        return structs.replace(counts, stored=self._count_statements(statements))

    def select_stored(self) -> dict[str, list[int]]:
        """Return the rows of each term that are in `stored_rows`."""
        stored = set(self.stored_rows or ())
        return {key: [row for row in rows if row in stored] for key, rows in self.rows.items()} if stored else {}

    def _count_statements(self, statements: dict[int, str | None]) -> TermCounts:
        having = {key: len({statements.get(row) for row in rows} - {None}) for key, rows in self.rows.items()}
        return TermCounts(len(set(statements.values()) - {None}), having)

    def _select_rows(self, *, is_section: bool, limit: int) -> str:
        """Return SQL for the revisions of one kind. With the types as its binding, it reads only an index."""
        return (
            f"SELECT r.id FROM revision AS r WHERE {self._within} AND r.type IN (SELECT value FROM json_each(?))"
            f" AND {ranks.IS_SECTION} = {is_section:d} LIMIT {limit}"
        )

    def choose_rows(self, ranked: dict[int, float], kind: str) -> dict[int, float]:
        """Return the best of these rows that pass the filters, with their weights."""
        if not ranked:
            return {}
        chosen = _choose_rows(self._tx, list(ranked), self._filters, self._matchable, kind)
        return {row: ranked[row] for row in chosen}

    def read_candidates(self, chosen: list[int]) -> Iterator[Fact]:
        """Yield the facts of these rows, up to a total length."""
        if not chosen:
            return
        room = CANDIDATE_CHARS_MAX
        for fact in read_facts(FactSource(self._tx, self._filters), chosen):
            if len(fact.content) <= max(room, PASSAGE_CHARS):
                yield fact
                room -= len(fact.content)

    def follow_replacement(self, match: PromptMatch) -> PromptMatch | None:
        """If the matched fact was replaced, use its successor. The successor may not contain the matching words."""
        if replacements.read_link(match.fact) is None or str(match.fact.valid_until) > str(self._view.as_of):
            return match
        chain = replacements.read_later(self._tx, match.fact, self._filters.reach)
        rows = [query_integer(self._tx, _NEWEST_ROW, (later.id,)) for later in chain[-1:]]
        successor = next(iter(read_facts(FactSource(self._tx, self._filters), rows, self._view)), None)
        if successor is None:
            return None
        return PromptMatch(successor, next(split_passages(successor.content)), match.score)

    def _read_statements(self, within: str) -> dict[int, str | None]:
        """Map each current row but episodes to the id that its repeats share. Status and boilerplate map to None."""
        visible, bindings = self._matchable
        rows: Any = self._tx.execute(
            f"SELECT r.id, iif({reading.LASTING}, {_STATEMENT}, NULL) FROM revision AS r"
            f" WHERE {within} AND NOT {_EPISODE} AND {visible}",
            bindings,
        )
        return dict(rows)


def split_passages(text: str, start: int = 0) -> Iterator[str]:
    """Split a long text into passages that end at a line or sentence, with an ellipsis at each cut."""
    while len(text) - start > PASSAGE_CHARS:
        ends = (text.rfind(mark, start + PASSAGE_CHARS // 4, start + PASSAGE_CHARS) for mark in ("\n", ". ", "。", " "))
        end = next((place + 1 for place in ends if place >= 0), start + PASSAGE_CHARS)
        yield f"{'…' * (start > 0)}{text[start:end]}…"
        start = end
    yield f"{'…' * (start > 0)}{text[start:]}"


def _count_rows(tx: Tx, project: int, *, exactly: bool) -> int:
    """Count a project's revisions. Unless `exactly` is set, estimate a large count from the spread of the row ids."""
    source = f"FROM revision WHERE project_id = {project}"
    if kept := turns.count_turns(tx, project):
        return query_integer(tx, f"SELECT count(*) {source}") - kept
    reached = None if exactly else query_value(tx, f"SELECT id {source} ORDER BY id LIMIT 1 OFFSET {COUNTED_ROWS_MAX}")
    if not isinstance(reached, int):
        return query_integer(tx, f"SELECT count(*) {source}")
    first = query_integer(tx, f"SELECT min(id) {source}")
    last = query_integer(tx, f"SELECT max(id) {source}")
    return COUNTED_ROWS_MAX * (last - first) // (reached - first)


def _read_index(source: FactSource, sentences: list[TermGroup], numbers: tuple[int, ...]) -> dict[str, list[int]]:
    """Return the rows that contain each term. Once PROMPT_ROWS_MAX rows are read, include only rare terms."""
    within = " OR ".join(f"p{number}" for number in numbers)
    tx, filters = source
    sql = _ADMITTED_TERM_ROWS if filters.reader.skips_proposals else _TERM_ROWS
    person = {"person": filters.reader.person}
    rows: dict[str, list[int]] = {}
    room = PROMPT_ROWS_MAX
    for sentence in sorted(sentences, key=lambda each: each.rivals):
        for term in sorted(sentence.terms, key=lambda term: -len(term.key)):
            if not term.everyday and term.key not in rows:
                limit = TERM_ROWS_MAX if room > 0 else RARE_TERM_ROWS_MAX
                query = f"{term.phrase} AND project : ({within})"
                term_rows = _read_ids(tx, sql, {"query": query, "limit": limit, **person})
                if room > 0 or len(term_rows) < limit:
                    rows[term.key] = term_rows
                room -= len(term_rows)
    return rows


def _read_ids(tx: Tx, sql: str, bindings: Bindings) -> list[int]:
    return msgspec.json.decode(
        str(query_value(tx, f"SELECT json_group_array(id) FROM ({sql})", bindings)), type=list[int]
    )


def _add_counts(parts: list[TermCounts]) -> TermCounts:
    having: Counter[str] = Counter()
    for part in parts:
        having.update(part.having)
    return TermCounts(sum(part.size for part in parts), dict(having))


def _weigh_term(count: int, size: int) -> float:
    share = max(1, count) / (size + _PRIOR_FACTS)
    return -math.log(max(share, _FREQUENT_SHARE) if count >= TERM_ROWS_MAX else share)


def _rank_rows(sentences: list[TermGroup], rows: dict[str, list[int]], weights: dict[str, float]) -> dict[int, float]:
    """Rank rows by the weight of the terms that they share with one sentence. Ties go to the newest row."""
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
    ranked: dict[int, float] = {}
    for weight, row in heapq.nlargest(RANKED_ROWS_MAX, reversed(best)):
        ranked.setdefault(row, weight)
    return ranked


def _choose_rows(
    tx: Tx, rows: list[int], filters: Filters, condition: tuple[str, dict[str, Any]], kind: str
) -> list[int]:
    """Return the first distinct lasting facts among these rows that pass the filters, and a few others."""
    narrow, params = filters.to_sql()
    visible, bindings = condition
    cursor: Any = tx.execute(
        f"SELECT r.id, {_STATEMENT}, {reading.LASTING} OR {marks.IS_PINNED} FROM json_each(:rows) AS ranked"
        " CROSS JOIN revision AS r ON r.id = ranked.value CROSS JOIN project AS p ON p.id = r.project_id"
        f" WHERE {kind} AND {narrow} AND {visible}",
        {**params, **bindings, "rows": msgspec.json.encode(rows).decode()},
    )
    lasting: dict[str, int] = {}
    passing = []
    with closing(cursor):
        for row, statement, is_lasting in cursor:
            if not is_lasting:
                passing.append(row)
            elif lasting.setdefault(statement, row) and len(lasting) == CANDIDATES_MAX:
                break
    return [*lasting.values(), *heapq.nlargest(PASSING_CANDIDATES_MAX, passing)]


def read_facts(source: FactSource, rows: list[int], view: TimeView | None = None) -> list[Fact]:
    """Read the facts of these rows, truncated. With `view`, read the first CANDIDATES_MAX that match the filters."""
    tx, filters = source
    if view is not None:
        rows = _choose_rows(tx, rows, filters, view.to_sql(), "1")[:CANDIDATES_MAX]
    facts = gated.read_rows(tx, filters.reader, rows, limits.RECALL_FACT_CHARS)
    return [facts[row] for row in rows]


def _score_passage(sentences: list[TermGroup], passage: list[MatchTerm], weights: dict[str, float]) -> float:
    keys = {term.key for term in passage}
    adjacent = set(pairwise(term.key for term in passage))
    # A long text is more likely to contain any given word.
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
    # A long sentence has more ways to share this many words.
    ways = math.comb(max(len(shared), _count_words(term for term in terms if not term.everyday)), len(shared))
    return max(shared) + _FURTHER_WORD * (sum(shared) - max(shared)) + support - math.log(ways)


def _count_words(terms: Iterable[MatchTerm]) -> int:
    return math.ceil(count_words(terms))


# The choice among the rules of several folders that match a prompt. An agent gets the rules for its folder and for the
# folders that its prompt names. The rules of the folders below its own come too, unless a named folder has a rule that
# matches as well. Any other rule must match clearly better than everything that applies, including the files that the
# client reads itself.


def _narrow_rows(
    sources: Sequence[FactSource], rankings: list[dict[int, float]], viewpoint: Viewpoint
) -> list[dict[int, float]]:
    """Drop the rules of other folders from each source's rows and their weights, which are ordered best first."""
    distances: list[dict[int, int]] = []
    best = [0.0] * (FIXTURE + 1)
    floor = 0.0
    words = " ".join(viewpoint.words)
    for source, ranked in zip(sources, rankings, strict=False):  # a prompt without terms has no rankings
        rows: Any = source.tx.execute(_SCOPES, (str(list(ranked)),)) if ranked else ()
        distances.append({})
        for row, *columns in rows:
            distance = distances[-1][row] = measure_row(*columns, viewpoint.folder, words)
            best[distance] = max(best[distance], ranked[row])
            if distance == APPLIES and decode_scopes(*columns) != EVERYWHERE:
                floor = max(floor, ranked[row] + _LEAD_OVER_OWN_RULE)
    floors = {BELOW: best[NAMED], ELSEWHERE: max(floor, max(best[:ELSEWHERE]) + _LEAD), FIXTURE: float("inf")}
    narrowed = []
    for ranked, by_row in zip(rankings, distances, strict=True):
        distant = [row for row in ranked if by_row.get(row) in floors]
        leading = [row for row in distant if ranked[row] > floors[by_row[row]]]
        dropped = set(distant).difference(leading[:_DISTANT_ROWS_MAX])
        narrowed.append({row: weight for row, weight in ranked.items() if row not in dropped})
    return narrowed


def arrange_facts(facts: list[Fact], chosen_ids: Collection[str], viewpoint: Viewpoint) -> list[Fact]:
    """Apply the rules to the semantic matches. `chosen_ids` are those that `_narrow_rows` or a server has chosen."""
    distances = {fact.id: scopes.measure_distance(fact, viewpoint) for fact in facts}
    distance_max = NAMED if NAMED in distances.values() else BELOW
    kept = [fact for fact in facts if distances[fact.id] <= distance_max or fact.id in chosen_ids]
    # A match from another folder keeps its rank, but must not take the place of the named folder's best one.
    named = [fact for fact in kept if distances[fact.id] == NAMED]
    if named and distances[kept[0].id] > NAMED:
        return [named[0], *(fact for fact in kept if fact is not named[0])]
    return kept
