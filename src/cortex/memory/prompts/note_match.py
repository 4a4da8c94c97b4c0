"""Matching of a prompt against the sections of imported documents. One score ranks them, and chooses among them.

A passage scores its cosine with the prompt, plus BM25 relative to the prompt's own weight. Without that division, any
long prompt would match. Without a vector, the words count for more. docs/reference/accuracy.md has the results.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec import structs

from cortex.base import limits
from cortex.base.excerpts import GAP
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index.vector_query import PASSAGE
from cortex.memory.model import Fact
from cortex.memory.prompts import terms, word_match
from cortex.memory.prompts.hook_query import HookFacts, PromptScores
from cortex.memory.prompts.word_match import WordMatcher
from cortex.memory.recall import ranks
from cortex.memory.search import passages
from cortex.memory.search.vector_filter import build_vector_filter

if TYPE_CHECKING:
    from cortex.memory.prompts.meaning_match import PromptSearches

SCORE_MIN = 0.85
# The first prompt of a session states its task, and needs only this share of the score.
LOOSE_SHARE = 0.7
# The weight of the words, with a cosine and without one.
_WORDS_WEIGHT = 2.3
_WORDS_ALONE_WEIGHT = 4.0
# Added to the prompt's weight, so that the few words of a short prompt do not count for too much.
_PROMPT_PRIOR = 50
# BM25's k1.
_SATURATION = 1.2
# Passages have about the same length, except for one-line rules. Their words count for more, down to this length.
_BRIEF_CHARS = 200
_BRIEF_CHARS_MIN = 60
# More sections have more chance matches. Outside the usual range, the threshold follows their number by this power.
_USUAL_SECTIONS = (60, 1_000)
_SECTIONS_POWER = 0.12
_SECTIONS_MIN = 5
# Work limits: the passages that are scored in one source, and the sections that are read in full.
_PASSAGES_MAX = 30
_SECTIONS_MAX = 10

_TEXTS = (
    f"SELECT r.id, substr(r.content, 1, {limits.RECALL_FACT_CHARS}) FROM json_each(?) AS j"
    f" CROSS JOIN revision AS r ON r.id = j.value WHERE {ranks.IS_DOCUMENT_PART}"
)


class SectionMatch(NamedTuple):
    """A section and its best passage. `text` is that passage as it was scored, with its headings."""

    fact: Fact
    passage: str
    text: str
    cosine: float | None
    score: float
    # True if it is among the best by words, which another folder's rule must be.
    is_word_candidate: bool = True


class _Passage(NamedTuple):
    row: int
    span: passages.Span
    cosine: float | None


def compute_score_min(sections: int) -> float:
    """Return the score from which a section is shown, if a memory has this many."""
    usual = min(max(sections, _USUAL_SECTIONS[0]), _USUAL_SECTIONS[1])
    return float(SCORE_MIN * (max(sections, _SECTIONS_MIN) / usual) ** _SECTIONS_POWER)


class SectionMatcher:
    """Scores sections with the term weights of all sources. `searches` is None if no model understands the prompt."""

    def __init__(self, words: WordMatcher, searches: PromptSearches | None) -> None:
        self._words = words
        self._searches = searches
        rarities = words.list_section_weights()
        self._counter = terms.TermCounter(words.reader, rarities)
        self._weights = {term.key: rarity * terms.count_words([term]) for term, rarity in rarities.items()}

    def match_sections(
        self, sources: Sequence[FactSource], view: TimeView, nearest_rows: Sequence[list[int]], score_min: float
    ) -> Iterator[SectionMatch]:
        """Yield each source's best sections, out of those that are nearest to the prompt or share most of its words."""
        for place, source in enumerate(sources):
            by_words = self._words.list_section_rows(place)
            rows = [*by_words, *nearest_rows[place]] if nearest_rows else by_words
            texts: dict[int, str] = dict(source.tx.execute(_TEXTS, (str(rows),))) if rows else {}
            best: dict[int, tuple[float, _Passage]] = {}
            for passage in self._list_passages(source, place, view, texts):
                score = self._score_text(passages.format_passage(texts[passage.row], passage.span), passage.cosine)
                if score >= best.get(passage.row, (score_min,))[0]:
                    best[passage.row] = score, passage
            chosen = sorted(best, key=lambda row: best[row][0], reverse=True)[:_SECTIONS_MAX]
            for row, fact in zip(chosen, word_match.read_facts(source, chosen), strict=True):
                score, (_, span, cosine) = best[row]
                text = passages.format_passage(texts[row], span)
                yield SectionMatch(fact, _mark_passage(texts[row], span), text, cosine, score, row in by_words)

    def score_remote(self, remote: HookFacts) -> Iterator[SectionMatch]:
        """Score the sections that a server offers, by the words of all sources."""
        if remote.scores is None:
            return
        for fact in filter(ranks.is_document_part, remote.facts):
            cosines = remote.scores.by_meaning.get(fact.id)
            if cosines or fact.id in remote.scores.by_words:
                passage = remote.passages.get(fact.id, fact.content)
                text = remote.scores.by_words.get(fact.id, passage)
                cosine = cosines[0] if cosines else None
                yield SectionMatch(fact, passage, text, cosine, self._score_text(text, cosine))

    def _list_passages(self, source: FactSource, place: int, view: TimeView, texts: dict[int, str]) -> list[_Passage]:
        """List the nearest passages of these sections, and all the passages of those without vectors."""
        hits = []
        if self._searches is not None and texts:
            narrow = build_vector_filter(source.filters, view, None)
            search = self._searches.prompt[place]
            hits = search(source.tx, PASSAGE, limits.RECALL_FACTS_MAX, narrow, among=list(texts), each_passage=True)
        embedded = {hit.revision_id for hit in hits}
        listed = [
            _Passage(hit.revision_id, (hit.start, hit.end), hit.cosine)
            for hit in hits[:_PASSAGES_MAX]
            if hit.start < len(texts[hit.revision_id])
        ]
        for row in texts.keys() - embedded:
            listed += [_Passage(row, span, None) for span in passages.split_passages(texts[row])]
        return listed

    def _score_text(self, text: str, cosine: float | None) -> float:
        words = self._weigh_words(text)
        if cosine is None or self._searches is None:
            return _WORDS_ALONE_WEIGHT * words
        return self._searches.calibrate_cosine(cosine) + _WORDS_WEIGHT * words

    def _weigh_words(self, text: str) -> float:
        counts = self._counter.count_terms(text)
        if len(counts) < min(terms.SUBJECT_WORDS_MIN, len(self._weights)):
            return 0.0  # Even a rare word is shared by chance. An identifier counts as several terms.
        shared = sum(self._weights[key] * (_SATURATION + 1) * n / (_SATURATION + n) for key, n in counts.items())
        brevity = _BRIEF_CHARS / min(max(len(text), _BRIEF_CHARS_MIN), _BRIEF_CHARS)
        return brevity * shared / (sum(self._weights.values()) + _PROMPT_PRIOR)


def add_scores(scores: PromptScores, matches: Sequence[SectionMatch]) -> PromptScores:
    """Add what a client needs to score a server's sections again. They have no cosine with a neutral prompt."""
    texts = {match.fact.id: match.text for match in matches}
    cosines = {match.fact.id: (match.cosine, 0.0) for match in matches if match.cosine is not None}
    return structs.replace(scores, by_words=scores.by_words | texts, by_meaning=scores.by_meaning | cosines)


def _mark_passage(text: str, span: passages.Span) -> str:
    start, end = span
    return GAP * (start > 0) + text[start:end] + GAP * (end < len(text.rstrip()))
