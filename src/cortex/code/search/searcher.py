"""Ranked search in one workspace, with arrays that the worker caches between jobs."""

import math
import re
import time
from collections import Counter
from collections.abc import Hashable, Iterator
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from cortex.base.system import process_memory
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_units
from cortex.code.answers.phrases import join_some
from cortex.code.answers.unindexed import warn_of_unindexed_languages
from cortex.code.context import Resident
from cortex.code.index import search_rows
from cortex.code.index.documents import describe_unit
from cortex.code.index.terms import list_shape_terms, list_terms
from cortex.code.index.view import IndexedTree
from cortex.code.resolve.cache import PROCESS_CACHE, RESERVED_ROOM_MB
from cortex.code.search import ranking
from cortex.code.search.file_hits import FileDescriber
from cortex.code.search.file_ranking import FileRanking
from cortex.code.search.history import CommitHistory, CommitMatch
from cortex.code.search.hits import SearchFilter, make_hit, note_guessed_encodings, note_unsearched
from cortex.code.search.jobs import (
    CodeHits,
    ExchangeVectors,
    FileHit,
    RunCodeSearch,
    SearchCode,
    TextBatch,
    VectorSpace,
)
from cortex.code.search.ranking import WordQuery, parse_query
from cortex.code.search.spooled_array import close_arrays
from cortex.code.search.text_files import TextFiles
from cortex.code.search.tree_vectors import TreeVectors
from cortex.code.search.unit_table import Mask, Positions, Scores, UnitTable, pick_best, unite_positions
from cortex.code.storage import transaction
from cortex.code.syntax.decoding import normalize_source
from cortex.code.units import CALLABLE_KINDS, TYPE_KINDS, VARIABLE_KINDS, UnitId
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.git.blobs import stamp_file

NEWEST_FILES = 5

_CACHED_HISTORIES_MAX = 8

# The number of candidates from each source (terms, shape, vectors), in addition to the search's limit.
CANDIDATES = 30
SEARCHED_TERMS_MAX = 40
COMPARED_CHARS_MAX = 20_000
STRUCTURE_SHARE = 0.6
MEANING_SHARE = 0.2
SCORE_MIN = 0.2

_TOKENS_IN_RUN = 4
_COMMENT_OR_TOKEN = re.compile(
    r'''""".*?(?:"""|\Z)|/\*.*?(?:\*/|\Z)|(?://|\#\s)[^\n]*|("[^"\n]*"|'[^'\n]*'|\w+|\S)''', re.DOTALL
)
_KEYWORD = re.compile(
    "and|await|break|case|catch|continue|elif|else|except|finally|for|if|in|is|match|new|not|or|raise|return|switch"
    "|throw|try|while|with|yield"
)


class UnitSearcher(Resident):
    """A searcher that caches arrays only for the last searched tree, so that memory does not grow with worktrees."""

    def __init__(self) -> None:
        self._connections: set[Tx] = set()
        self._table: UnitTable | None = None
        self._vectors: TreeVectors | None = None
        self._texts: TextFiles | None = None
        self._histories: dict[Hashable, CommitHistory] = {}
        self._generation: int | None = None
        self._tree_state: object = None

    def trim(self) -> None:
        self._table = self._vectors = self._texts = None
        self._histories.clear()

    def close(self) -> None:
        self.trim()
        close_arrays(self._connections)

    def rank_units(self, inquiry: Inquiry, job: RunCodeSearch) -> CodeHits:
        search = job.search
        wanted = SearchFilter(inquiry, job.search)
        table = self._load_table(inquiry)
        vectors = self._load_vectors(inquiry.view, table, job.space) if job.space else None
        allowed = _mark_allowed(table, wanted)
        if table.size and not allowed.any():
            inquiry.notes.append("No symbol in this tree matches the language, kind and path filters.")
        files: list[FileHit] = []
        if search.mode == "similar":
            similar = SimilarUnits(inquiry, table, search.query, allowed)
            ranked = _list_ranked(table, similar.score_units(vectors, search.symbol_limit), table.size)
            ranked = ((unit, score) for unit, score in ranked if not similar.overlaps(unit))
        else:
            scores, describer = self._rank_files(inquiry, table, vectors, job, allowed)
            ranked = _list_ranked(table, scores.units, search.symbol_limit)
            files = describer.describe_best(wanted, search.file_limit)
        hits = (make_hit(inquiry, unit, score) for unit, score in ranked if wanted.allows_file(unit.path))
        results = list(islice(hits, search.symbol_limit))
        if files:
            results = describer.add_lines(results, files)
        if search.mode != "similar" and self._texts:
            note_unsearched(inquiry, wanted, [*inquiry.view.skipped(), *self._texts.skipped])
            if not search.query.isascii():
                note_guessed_encodings(inquiry, wanted)
        coverage = vectors and vectors.coverage
        answer = inquiry.answer(CodeHits, mode=search.mode, results=results, files=files, vectors=coverage)
        if search.mode in ("fused", "words"):  # these modes search the text of every language
            unneeded = warn_of_unindexed_languages(inquiry.view)
            return replace(answer, notes=[note for note in answer.notes if note not in unneeded])
        return answer

    def exchange_vectors(self, inquiry: Inquiry, job: ExchangeVectors) -> TextBatch:
        if job.vectors:
            with transaction(inquiry.view.db) as tx:
                search_rows.insert_vectors(tx, job.space.id, job.vectors)
        vectors = self._load_vectors(inquiry.view, self._load_table(inquiry), job.space)
        texts = {}
        query_text = None
        if job.search and job.search.mode != "similar":
            query_text = parse_query(job.search.query, vectors.table.languages).text
        if vectors.coverage.pending and job.limit:
            if job.search and vectors.coverage.pending > job.limit:
                positions = _pick_urgent(inquiry, vectors, job.search, job.limit)
            else:
                positions = np.flatnonzero(vectors.mark_pending()) if job.search else vectors.offer_pending(job.limit)
            texts = _describe_units(inquiry, vectors.table, positions)
            if vectors.coverage.pending > job.limit:
                inquiry.workspace.make_room_for_embedder()
        return inquiry.answer(TextBatch, vectors=vectors.coverage, texts=texts, query_text=query_text)

    def _rank_files(
        self, inquiry: Inquiry, table: UnitTable, vectors: TreeVectors | None, job: RunCodeSearch, allowed: Mask
    ) -> tuple[FileRanking, FileDescriber]:
        search = job.search
        query = parse_query(search.query, table.languages)
        words = ranking.score_words(table, query, allowed)
        symbol_words = table.take_file_maxima(words.units)
        # Every step changes this array in place, because a copy takes 4 MB for a million symbols.
        units = words.units
        if vectors:
            _add_meaning(vectors, job, units, allowed)
        is_primary = ranking.weigh_units(table, query, units)
        scores = FileRanking(inquiry, table, query, units, allowed)
        if search.mode != "meaning":
            scores.add_evidence(words, self._find_commits(inquiry, query))
        scores.promote_names(search.query, is_primary)
        if search.mode != "meaning":
            scores.promote_phrase(search.query, words, symbol_words, search.symbol_limit)
        return scores, FileDescriber(inquiry, scores, search.query, words.values)

    def _load_table(self, inquiry: Inquiry) -> UnitTable:
        view = inquiry.view
        self._connections.add(view.db)
        if (generation := search_rows.read_generation(view.db)) != self._generation:
            self.trim()
        state = view.state
        if self._table is None or self._texts is None or self._texts.is_interrupted or state is not self._tree_state:
            self._tree_state = None
            self._texts = TextFiles(inquiry, self._texts, _halve_deadline(inquiry))
            self._table = UnitTable(view, self._texts.row_by_path, self._table)
            if PROCESS_CACHE.lacks_room(RESERVED_ROOM_MB):
                process_memory.trim()  # scoring cannot reuse the small blocks that loading has freed
        self._generation = generation
        self._tree_state = state
        inquiry.notes += self._texts.notes
        return self._table

    def _find_commits(self, inquiry: Inquiry, query: WordQuery) -> list[CommitMatch]:
        git = inquiry.workspace.trees.git
        head = inquiry.view.tree.head.commit
        if git is None or head is None:
            return []
        key = head, stamp_file(git.folders.common / "shallow")  # a deeper fetch adds ancestors to the same commit
        history = self._histories.pop(key, None)
        if history is None or history.notes:
            history = CommitHistory(inquiry, git, head, _halve_deadline(inquiry))
        self._histories[key] = history
        if len(self._histories) > _CACHED_HISTORIES_MAX:
            del self._histories[next(iter(self._histories))]
        inquiry.notes += history.notes
        return history.find_similar(query.weights)

    def _load_vectors(self, view: IndexedTree, table: UnitTable, space: VectorSpace) -> TreeVectors:
        if self._vectors is None or self._vectors.table is not table or self._vectors.space != space:
            self._vectors = TreeVectors(view.db, table, space, self._vectors)
        self._vectors.catch_up()
        return self._vectors


def _halve_deadline(inquiry: Inquiry) -> float:
    """Return a deadline for indexing that leaves time for the search itself."""
    return (time.monotonic() + inquiry.deadline) / 2


def _mark_allowed(table: UnitTable, wanted: SearchFilter) -> Mask:
    allowed = np.ones(table.size, np.bool_)
    if wanted.selects_files:
        allowed = table.spread(table.files.mark_paths(wanted.allows_file))
    if wanted.kinds:
        allowed &= table.mark_kinds(wanted.kinds)
    return allowed


def _add_meaning(vectors: TreeVectors, job: RunCodeSearch, scores: Scores, allowed: Mask) -> None:
    """Combine full-text scores with semantic ones in place, or replace them in the mode `meaning`."""
    limit = job.search.symbol_limit
    if job.query_vector and job.search.mode == "meaning":
        scores.fill(0)
        candidates, meaning = ranking.score_meaning(vectors, job.query_vector, scores, allowed, limit)
        scores[candidates] = meaning
    elif job.query_vector:
        among = scores > 0 if job.needs_words else allowed
        candidates, meaning = ranking.score_meaning(vectors, job.query_vector, scores, among, limit)
        scores *= ranking.WORDS_SHARE
        scores[candidates] += ranking.MEANING_SHARE * meaning


def _list_ranked(table: UnitTable, scores: Scores, count: int) -> Iterator[tuple[UnitId, float]]:
    for position in pick_best(scores, count).tolist():
        for unit in table.list_units(position):
            yield unit, float(scores[position])


def _pick_urgent(inquiry: Inquiry, vectors: TreeVectors, search: SearchCode, count: int) -> Positions:
    """Pick the symbols to embed first for a search: its best full-text matches, and those in recently edited files."""
    table = vectors.table
    pending = vectors.mark_pending()
    allowed = _mark_allowed(table, SearchFilter(inquiry, search))
    if search.mode == "similar":
        similar = SimilarUnits(inquiry, table, search.query, allowed)
        best = np.append(similar.position, similar.list_candidates(search.symbol_limit))
    else:
        query = parse_query(search.query, table.languages)
        scores = ranking.score_words(table, query, allowed).units
        ranking.weigh_units(table, query, scores)
        best = pick_best(scores, count // 2)
    urgent: Positions = np.concatenate([best, *table.list_newest(NEWEST_FILES)])
    return urgent[pending[urgent]][:count]


def _describe_units(inquiry: Inquiry, table: UnitTable, positions: Positions) -> dict[int, str]:
    read_source = lru_cache(1)(lambda path: normalize_source(inquiry.view.read(path)))
    positions = np.sort(positions)
    keys = table.keys.take(positions).tolist()
    units = {key: table.list_units(position)[0] for key, position in zip(keys, positions.tolist(), strict=True)}
    return {key: describe_unit(inquiry.get_unit(unit), read_source(unit.path)) for key, unit in units.items()}


# The search for similar symbols. The index supplies candidates, which are then compared by their source.


class _Fingerprint(NamedTuple):
    """The terms and token sequences of some code. In the sequences, one token replaces all names and literals."""

    terms: Counter[str]
    runs: Counter[tuple[str, ...]]


class SimilarUnits:
    """A search for symbols similar to the one called `name`."""

    def __init__(self, inquiry: Inquiry, table: UnitTable, name: str, allowed: Mask) -> None:
        self._inquiry = inquiry
        self._table = table
        self.subject = _find_subject(inquiry, name)
        self.position = table.find_position(inquiry.view, self.subject)
        self._code = self._read_code(self.subject)
        self._fingerprint = _take_fingerprint(self._code)
        kind = inquiry.get_unit(self.subject).kind
        family = next((kinds for kinds in (CALLABLE_KINDS, TYPE_KINDS, VARIABLE_KINDS) if kind in kinds), {kind})
        self._allowed = allowed & table.mark_kinds(family)

    def list_candidates(self, limit: int) -> Positions:
        """List the symbols that share the most terms with the subject, and those closest to it in shape."""
        counts = self._fingerprint.terms
        # Long terms tend to be rare, and rare terms are both distinctive and fast to look up.
        terms = sorted(counts, key=lambda term: -len(term) * math.sqrt(counts[term]))[:SEARCHED_TERMS_MAX]
        shape = list_shape_terms(self._code.encode())
        return unite_positions(self._pick_matches(terms, limit), self._pick_matches(shape, limit))

    def score_units(self, vectors: TreeVectors | None, limit: int) -> Scores:
        """Return each symbol's similarity, from 0 to 1. An exact copy scores 1."""
        candidates = self.list_candidates(limit)
        cosines = np.full(len(candidates), np.nan, np.float32)
        if vectors and (vector := vectors.read_vector(self.position)):
            candidates = unite_positions(candidates, vectors.find_nearest(vector, self._allowed, CANDIDATES + limit))
            cosines = vectors.measure_cosines(vector, candidates)
        scores = np.zeros(self._table.size, np.float32)
        for position, cosine in self._inquiry.iterate_until_deadline(
            zip(candidates.tolist(), cosines.tolist(), strict=True)
        ):
            other = _take_fingerprint(self._read_code(self._table.list_units(position)[0]))
            score = STRUCTURE_SHARE * _measure_overlap(self._fingerprint.runs, other.runs)
            score += (1 - STRUCTURE_SHARE) * _measure_overlap(self._fingerprint.terms, other.terms)
            if not np.isnan(cosine):
                score += MEANING_SHARE * (cosine - score)
            scores[position] = score if score >= SCORE_MIN else 0
        return scores

    def overlaps(self, unit_id: UnitId) -> bool:
        subject = self._inquiry.get_unit(self.subject)
        unit = self._inquiry.get_unit(unit_id)
        is_same_file = unit_id.path == self.subject.path
        return is_same_file and unit.start_byte < subject.end_byte and subject.start_byte < unit.end_byte

    def _pick_matches(self, terms: list[str], limit: int) -> Positions:
        scores = self._table.score_words(dict.fromkeys(terms, 1.0), with_paths=False).units
        scores *= self._allowed
        return pick_best(scores, CANDIDATES + limit)

    def _read_code(self, unit_id: UnitId) -> str:
        unit = self._inquiry.get_unit(unit_id)
        return "\n".join(self._inquiry.read_lines(unit_id.path)[unit.line - 1 : unit.end_line])[:COMPARED_CHARS_MAX]


def _find_subject(inquiry: Inquiry, name: str) -> UnitId:
    """Find the symbol to compare with. If several share an address, such as overloads, use the longest."""
    places = {unit: inquiry.locate(unit) for unit in find_units(inquiry, name)}
    addresses = list(dict.fromkeys(place.address for place in places.values()))
    if len(addresses) > 1:
        raise Invalid(
            f"ambiguous name: {name} matches {len(addresses):,} symbols", f"use one of {join_some(addresses)}"
        )
    subject = max(places, key=lambda unit: places[unit].end_line - places[unit].line)
    if subject.path not in inquiry.view.sources:
        raise Invalid(f"{subject.path} is not indexed", "name a function or class")
    inquiry.notes.append(f"Compared with {addresses[0]} at line {places[subject].line}.")
    return subject


def _take_fingerprint(code: str) -> _Fingerprint:
    tokens = [
        "name" if (len(token) > 1 or token.isalnum()) and not _KEYWORD.fullmatch(token) else token
        for token in filter(None, _COMMENT_OR_TOKEN.findall(code))
    ]
    runs = (tuple(tokens[start : start + _TOKENS_IN_RUN]) for start in range(len(tokens)))
    return _Fingerprint(Counter(list_terms(code.encode())), Counter(runs))


def _measure_overlap[T: Hashable](first: Counter[T], second: Counter[T]) -> float:
    """Return the Dice coefficient of two multisets."""
    return 2 * (first & second).total() / max(first.total() + second.total(), 1)
