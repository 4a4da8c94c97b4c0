"""Semantic matching of facts that are much closer to this prompt than to a typical prompt.

A raw cosine is not enough: unrelated texts score from 0 to 0.8 depending on the embedder, and in a large database
something is always close. The score is therefore rescaled so that a baseline becomes 0. The baseline is the higher of
two cosines: the fact's with a neutral prompt, and that of the last of NEIGHBOURS results.
"""

from cortex.db.connect import Tx
from cortex.memory import projects
from cortex.memory.lookup import Filters
from cortex.memory.prompts import word_match
from cortex.memory.prompts.word_match import PromptMatch
from cortex.memory.search.vector_filter import build_vector_filter
from cortex.memory.time_view import TimeView
from cortex.retrieval.index.vector_query import VectorSearch
from cortex.retrieval.index.vector_store import PASSAGE

NEUTRAL_PROMPT = "Please look at the code and change it"
NEIGHBOURS = 20
# Tuned on half of tests/memory/labelled_prompts.json.
ENGLISH_SCORE_MIN = 0.33
# For the multilingual model, and for embedders that were not measured.
SCORE_MIN = 0.45


def match_meaning(
    tx: Tx, near_prompt: VectorSearch, near_neutral: VectorSearch, filters: Filters, view: TimeView, score_min: float
) -> list[PromptMatch]:
    numbers = projects.find_numbers(tx, filters.projects, filters.reach)
    narrow = build_vector_filter(filters, view, numbers)
    nearest = near_prompt(tx, PASSAGE, NEIGHBOURS, narrow) if numbers else []
    if not nearest:
        return []
    rows = [hit.revision_id for hit in nearest]
    neutral = {hit.revision_id: hit.cosine for hit in near_neutral(tx, PASSAGE, NEIGHBOURS, narrow, among=rows)}
    crowd = nearest[-1].cosine if len(nearest) == NEIGHBOURS else 0.0
    matches = []
    for hit in nearest:
        baseline = max(0.0, crowd, neutral.get(hit.revision_id, 0.0))
        if baseline < 1 and (score := (hit.cosine - baseline) / (1 - baseline)) >= score_min:
            matches += [
                PromptMatch(fact, next(word_match.split_passages(fact.content, hit.start)), score)
                for fact in word_match.read_facts(tx, [hit.revision_id])
                if hit.start < len(fact.content)
            ]
    return matches
