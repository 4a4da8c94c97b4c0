"""Ranks stored facts by their nearness to other texts, on this machine."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from cortex.memory.search.word_stems import extract_stems
from cortex.sessions.learning.target import LearnTarget

# Only the candidates that share most words with the queries are embedded.
EMBEDDED_MAX = 500

Scores = NDArray[np.float32]


class Nearness:
    """Scores texts by their rare words, plus their meaning if the local model is installed. It caches the vectors."""

    def __init__(self, target: LearnTarget, *, embeds: bool = True) -> None:
        self._embedder = target.private.semantic_index.embedder
        # An embedding server is not a recipient that the user agreed to.
        self._embeds = embeds and target.settings.embedder_kind == "local"
        self._vectors: dict[str, Scores] = {}

    async def score(self, queries: Sequence[str], candidates: Sequence[str]) -> Scores:
        """Return a row for each query, and a column for each candidate. Higher is nearer."""
        return await asyncio.to_thread(self._score, queries, candidates)

    def _score(self, queries: Sequence[str], candidates: Sequence[str]) -> Scores:
        scores = score_words(queries, candidates)
        if scores.size and self._embeds and not self._embedder.absent:
            columns = np.argsort(-scores.max(axis=0), kind="stable")[:EMBEDDED_MAX]
            scores[:, columns] += self._embed(queries) @ self._embed([candidates[one] for one in columns]).T
        return scores

    def _embed(self, texts: Sequence[str]) -> Scores:
        if missing := [text for text in dict.fromkeys(texts) if text not in self._vectors]:
            self._vectors.update(zip(missing, self._embedder.embed_texts(missing), strict=True))
        return np.stack([self._vectors[text] for text in texts])


def score_words(queries: Sequence[str], candidates: Sequence[str]) -> Scores:
    """Return the cosines of the texts' stems, weighted by inverse document frequency."""
    holders = defaultdict(list)
    for column, text in enumerate(candidates):
        for stem in extract_stems(text):
            holders[stem].append(column)
    weights = {stem: math.log(1 + len(candidates) / len(columns)) ** 2 for stem, columns in holders.items()}
    squares = np.ones(len(candidates), dtype=np.float32)
    for stem, columns in holders.items():
        squares[columns] += weights[stem]
    scores = np.zeros((len(queries), len(candidates)), dtype=np.float32)
    for row, text in enumerate(queries):
        stems = sorted(extract_stems(text) & holders.keys())
        for stem in stems:
            scores[row, holders[stem]] += weights[stem]
        scores[row] /= np.sqrt(squares * (1 + sum(weights[stem] for stem in stems)))
    return scores
