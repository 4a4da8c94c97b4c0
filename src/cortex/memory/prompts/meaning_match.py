"""Semantic matching of facts that are much closer to this prompt than to a typical prompt.

A raw cosine is not enough: unrelated texts score from 0 to 0.8 depending on the embedder, and in a large database
something is always close. The score is therefore rescaled so that a baseline becomes 0. The baseline is the higher of
two cosines: the fact's with a neutral prompt, and that of the last of NEIGHBOURS results.
"""

from collections.abc import Sequence
from functools import partial

from msgspec import Struct, structs

from cortex.memory.gate.sources import FactSource, narrow_sources
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import small_search
from cortex.memory.index.vector_query import PASSAGE, VectorHit, VectorSearch
from cortex.memory.prompts import terms, word_match
from cortex.memory.prompts.hook_query import HookFacts, PromptEmbedding
from cortex.memory.prompts.word_match import PromptMatch
from cortex.memory.recall import ranks
from cortex.memory.search.vector_filter import build_vector_filter

NEUTRAL_PROMPT = "Please look at the code and change it"
# Its cosine with the neutral prompt is about 0 for the local models, and about 0.7 for e5.
UNRELATED_PROMPT = "The river froze early that winter"
NEIGHBOURS = 20
# Tuned on half of tests/memory/labelled_prompts.json.
ENGLISH_SCORE_MIN = 0.33
# For the multilingual model, and for embedders that were not measured.
SCORE_MIN = 0.45
# A model with high cosines for unrelated texts also gives its matches lower scores. Fitted to MiniLM and e5-small-v2.
_UNRELATED_WEIGHT = 0.12

# A hook reads at most the shared database and the private one.
_DATABASES = 2


class PromptSearches(Struct, frozen=True, kw_only=True):
    """Each source's search for the prompt and for the neutral prompt. `is_foreign` if the model lacks its language."""

    prompt: Sequence[VectorSearch]
    neutral: Sequence[VectorSearch]
    score_min: float
    is_foreign: bool = False
    unrelated_cosine: float = 0.0

    def rescale_hit(self, hit: VectorHit) -> VectorHit:
        """Put a hit's cosine on the scale of the local models, on which unrelated texts have 0."""
        return structs.replace(hit, cosine=_rescale(hit.cosine, max(0.0, self.unrelated_cosine)))

    def calibrate_cosine(self, cosine: float) -> float:
        """Return the cosine that the English model would give to an equally good match."""
        return _rescale(cosine, max(0.0, self.unrelated_cosine)) + ENGLISH_SCORE_MIN - self.score_min


class MeaningMatches(Struct, frozen=True):
    """The matches, nearest first, and each one's cosines with both prompts.

    `cosines` are those of the baseline's candidates. `nearest_rows` has each source's nearest facts of any kind.
    """

    matches: list[PromptMatch]
    by_id: dict[str, tuple[float, float]]
    cosines: list[float]
    nearest_rows: list[list[int]]


def estimate_score_min(prompt: str, unrelated_cosine: float) -> float:
    """Return the threshold for an HTTP embedder. It is strict for other languages, which the model may not know."""
    if not terms.is_english(prompt):
        return SCORE_MIN
    return ENGLISH_SCORE_MIN - _UNRELATED_WEIGHT * max(0.0, unrelated_cosine)


def borrow_searches(embedding: PromptEmbedding, vectors_max: int = small_search.VECTORS_MAX) -> PromptSearches:
    """Search the local databases with the vectors that a server computed, since a hook cannot load a model."""
    search = partial(small_search.find_nearest, embedding.embedder, vectors_max=vectors_max)
    return PromptSearches(
        prompt=[partial(search, embedding.prompt)] * _DATABASES,
        neutral=[partial(search, embedding.neutral)] * _DATABASES,
        score_min=embedding.score_min,
        unrelated_cosine=embedding.unrelated_cosine,
    )


def match_meaning(
    sources: Sequence[FactSource],
    searches: PromptSearches,
    view: TimeView,
    remote: HookFacts,
    stored_rows: Sequence[list[int] | None],
) -> MeaningMatches:
    """Match the nearest facts of all sources against one baseline. Sections are left to `note_match.py`.

    If a source has `stored_rows`, only they are compared, so that its sections do not raise the baseline.
    """
    offered = remote.scores.by_meaning if remote.scores else {}
    cosines = list(remote.scores.cosines) if remote.scores else []
    near = [
        (fact, remote.passages.get(fact.id, fact.content), *offered[fact.id])
        for fact in remote.facts
        if fact.id in offered and not ranks.is_document_part(fact)
    ]
    nearest_rows = []
    for place, (tx, filters) in enumerate(narrow_sources(sources, sessions="without")):
        numbers = filters.find_project_numbers(tx)
        narrow = build_vector_filter(filters, view, numbers)
        nearest = searches.prompt[place](tx, PASSAGE, NEIGHBOURS, narrow) if numbers else []
        nearest_rows.append([hit.revision_id for hit in nearest])
        if (among := stored_rows[place]) is not None:
            nearest = searches.prompt[place](tx, PASSAGE, NEIGHBOURS, narrow, among=among) if among else []
        cosines += [hit.cosine for hit in nearest]
        # More sources can only raise the baseline.
        likely = [hit for hit in nearest if _rescale(hit.cosine, _get_crowd(cosines)) >= searches.score_min]
        if not likely:
            continue
        rows = [hit.revision_id for hit in likely]
        usual = searches.neutral[place](tx, PASSAGE, NEIGHBOURS, narrow, among=rows)
        neutral = {hit.revision_id: hit.cosine for hit in usual}
        for hit, fact in zip(likely, word_match.read_facts(FactSource(tx, filters), rows), strict=True):
            if hit.start < len(fact.content) and not (ranks.is_episode(fact) or ranks.is_document_part(fact)):
                passage = next(word_match.split_passages(fact.content, hit.start))
                near.append((fact, passage, hit.cosine, neutral.get(hit.revision_id, 0.0)))
    matches = []
    by_id = {}
    for fact, passage, cosine, neutral_cosine in sorted(near, key=lambda one: -one[2]):
        score = _rescale(cosine, max(_get_crowd(cosines), neutral_cosine))
        if score >= searches.score_min:
            matches.append(PromptMatch(fact, passage, score))
            by_id[fact.id] = cosine, neutral_cosine
    return MeaningMatches(matches, by_id, cosines, nearest_rows)


def _get_crowd(cosines: list[float]) -> float:
    return max(0.0, sorted(cosines)[-NEIGHBOURS]) if len(cosines) >= NEIGHBOURS else 0.0


def _rescale(cosine: float, baseline: float) -> float:
    return (cosine - baseline) / (1 - baseline) if baseline < 1 else 0.0
