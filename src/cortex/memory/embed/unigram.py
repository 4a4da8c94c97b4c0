"""The tokenizer of the multilingual model: each word becomes the likeliest sequence of known pieces (Unigram).

It produces the same tokens as the `tokenizers` package. That package needs 350 MB and a second in every process to
build a tree of the 250,000 pieces. A dictionary needs a fraction of both. Special tokens in a text, such as `<s>`, are
treated as plain text.
"""

import math
from array import array
from pathlib import Path

import msgspec
from msgspec import Struct
from tokenizers import CompiledTokenizer, Tokenizer, models, normalizers

_START = 0
_END = 2
_UNKNOWN = 3
_WORD_START = "▁"
_SPECIAL = ("<s>", "<pad>", "</s>", "<unk>", "<mask>")
# An unknown character scores this much below the rarest piece.
_UNKNOWN_PENALTY = 10.0


class _Piece(Struct, array_like=True, gc=False):
    text: str
    score: float


class _Vocabulary(Struct):
    vocab: list[_Piece]


class _Normalizer(Struct):
    precompiled_charsmap: bytes


class _TokenizerFile(Struct):
    normalizer: _Normalizer
    model: _Vocabulary


def _build_normalizer(charsmap: bytes) -> CompiledTokenizer:
    """Return a tokenizer whose tokens are the bytes of the normalized text. A normalizer cannot run by itself."""
    vocabulary = {f"<0x{byte:02X}>": byte for byte in range(256)}
    tokenizer = Tokenizer(models.BPE(vocabulary, merges=[], byte_fallback=True))
    tokenizer.normalizer = normalizers.Precompiled(charsmap)
    return tokenizer.compile()


class UnigramTokenizer:
    """A thread-safe tokenizer, read from a `tokenizer.json` whose hash was verified."""

    def __init__(self, path: Path, tokens_max: int) -> None:
        file = msgspec.json.decode(path.read_bytes(), type=_TokenizerFile)
        self._normalizer = _build_normalizer(file.normalizer.precompiled_charsmap)
        self._scores = array("d", (piece.score for piece in file.model.vocab))
        self._scores[_UNKNOWN] = min(self._scores) - _UNKNOWN_PENALTY
        texts = [piece.text for piece in file.model.vocab]
        del file  # free this memory for the dictionary to reuse
        self._ids = dict(zip(texts, range(len(texts)), strict=True))
        for name in _SPECIAL:
            del self._ids[name]
        self._piece_chars_max = max(map(len, texts))
        self._room = tokens_max - 2

    def encode(self, text: str) -> list[int]:
        tokens: list[int] = []
        normalized = bytes(self._normalizer.encode(text).ids).decode()
        for word in normalized.split():
            tokens += self._split_word((_WORD_START + word)[: self._room * self._piece_chars_max])
            if len(tokens) >= self._room:
                break
        return [_START, *tokens[: self._room], _END]

    def _split_word(self, word: str) -> list[int]:
        """Split a word with Viterbi. `best[end]` has the score, last start and last token for `word[:end]`."""
        best = [(0.0, 0, _UNKNOWN)] + [(-math.inf, 0, _UNKNOWN)] * len(word)
        for start in range(len(word)):
            for end in range(start + 1, min(len(word), start + self._piece_chars_max) + 1):
                token = self._ids.get(word[start:end], _UNKNOWN if end == start + 1 else None)
                if token is not None and (score := best[start][0] + self._scores[token]) > best[end][0]:
                    best[end] = score, start, token
        tokens: list[int] = []
        end = len(word)
        while end:
            _, end, token = best[end]
            if token != _UNKNOWN or tokens[-1:] != [_UNKNOWN]:  # a run of unknown characters is one token
                tokens.append(token)
        return tokens[::-1]
