"""A test embedder that needs no model. Texts that share words get similar vectors."""

import hashlib
import re
from collections.abc import Sequence

import numpy as np

from cortex.memory.embed.embedder import Vectors

_WORD = re.compile(r"\w+")


class WordEmbedder:
    """An embedder that sums one hash-derived vector per word, so its output is the same on every machine."""

    def __init__(self, dimension: int = 64, name: str = "words-1") -> None:
        self.name = f"{name}/{dimension}"
        self._dimension = dimension

    def embed(self, texts: Sequence[str], /) -> Vectors:
        return np.array([self._embed_one(text) for text in texts], dtype=np.float32)

    def _embed_one(self, text: str) -> Vectors:
        words = _WORD.findall(text.lower()) or [text]
        total: Vectors = np.sum([self._embed_word(word) for word in words], axis=0, dtype=np.float32)
        return total

    def _embed_word(self, word: str) -> Vectors:
        digest = hashlib.shake_128(word.encode(errors="replace")).digest(4 * self._dimension)
        numbers: Vectors = np.frombuffer(digest, dtype="<u4").astype(np.float32) / np.float32(2**31) - np.float32(1)
        return numbers
