"""Finds forgotten phrases by their hashes. A transcript belongs to its client, so `forget` cannot change it.

A text is compared as a stream of bytes: its folded tokens for `--containing`, which also matches inside words, and its
words for a sentence. Any match hides its whole sentence, because the rest of that is about the same thing.
"""

import os
import re
import struct
import unicodedata
import zlib
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import cache, cached_property
from itertools import accumulate
from typing import Any, NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.documents.stored.file_parts import hash_words
from cortex.memory.facts.text_lines import PHRASE_WORDS_MAX, PHRASE_WORDS_MIN, UNSPACED, Words, split_words
from cortex.sessions.kept.kept_sessions import FORGOTTEN

_SALT_BYTES = 8
# The hash of a quote's opening has up to this many words.
QUOTE_OPENING_WORDS = 6
_SENTENCE = 1
_SUBSTRING = 2
# The salt, the hashes of the phrase and of its head, its bucket, its length and its kind.
_DIGEST = struct.Struct(">8s15s4sHHB")
_BYTES_MAX = 0xFFFF
# The bucket is 16 bits of the checksum of a phrase's opening. It narrows a search, and cannot confirm a guess.
_OPENING_BYTES = {_SENTENCE: 16, _SUBSTRING: 6}
# A truncated copy is recognized if it has this much of the phrase.
_HEAD_BYTES = 28
_TOKEN = compile_lazily(rf"[{UNSPACED}][\u3099\u309a]?|[。！？]|[^\s“”。！？{UNSPACED}]+")
_SENTENCE_END = re.compile(r"[.!?…。！？][\"')*_`]*$")
# A hash, an id, a time, or ids in Base32. A number or a short name would match one by chance.
GENERATED = compile_lazily(r"[0-9a-f-]{16,}|[A-Z2-7]{26,}=*|\d{4}-\d\d-\d\dT[\d:.]+Z")

# The first and the last token of a match.
type Span = tuple[int, int]
type Finder = Callable[[list[str], float], Iterable[Span]]


def mask_text(text: str, began: float, finders: Iterable[Finder]) -> str:
    """Replace each sentence with a forgotten phrase, in a text from this Unix time."""
    tokens = _TOKEN().findall(text)
    spans = sorted(span for find in finders for span in find(tokens, began))
    if not spans:
        return text
    located = list(_TOKEN().finditer(text))

    def ends_sentence(index: int) -> bool:
        gap = text[located[index].end() : located[index + 1].start()]
        return bool(gap.strip(" \t") or _SENTENCE_END.search(tokens[index])) or FORGOTTEN in tokens[index : index + 2]

    def extend(span: Span) -> Span:
        first, last = span
        while first > 0 and not ends_sentence(first - 1):
            first -= 1
        while last + 1 < len(tokens) and not ends_sentence(last):
            last += 1
        return first, last

    pieces = []
    position = 0
    for first, last in map(extend, spans):
        if located[first].start() >= position:
            pieces += [text[position : located[first].start()], FORGOTTEN]
        position = max(position, located[last].end())
    return "".join([*pieces, text[position:]])


def mask_value(value: Any, mask: Callable[[str], str], *, is_own: bool = True) -> Any:
    """Mask all texts of a JSON value. If it is one of Cortex's own records, its ids and times stay."""
    if isinstance(value, dict):
        return {name: mask_value(part, mask, is_own=is_own) for name, part in value.items()}
    if isinstance(value, list):
        return [mask_value(part, mask, is_own=is_own) for part in value]
    if not isinstance(value, str) or (is_own and GENERATED().fullmatch(value)):
        return value
    return mask(value)


def hash_sentence(words: Words) -> bytes:
    return _hash_phrase(b" " + _spell_words(" ".join(words)), _SENTENCE)


def hash_substring(text: str) -> bytes:
    return _hash_phrase(b"".join(map(_spell_token, _TOKEN().findall(text))).strip(), _SUBSTRING)


def _hash_phrase(phrase: bytes, kind: int) -> bytes:
    salt = os.urandom(_SALT_BYTES)
    phrase = phrase[:_BYTES_MAX]
    bucket = zlib.crc32(phrase[: _OPENING_BYTES[kind]]) & 0xFFFF
    return _DIGEST.pack(salt, _hash(salt, phrase), _hash(salt, phrase[:_HEAD_BYTES]), bucket, len(phrase), kind)


def _hash(salt: bytes, phrase: bytes) -> bytes:
    return hash_words(salt, b"withdrawn", [phrase.hex()])


def _spell_words(text: str) -> bytes:
    # A token alone does not show whether it is an operator, so none counts.
    return "".join(f"{word} " for word in split_words(text) if word[0].isalnum()).encode(errors="replace")


def _spell_token(token: str) -> bytes:
    return f"{unicodedata.normalize('NFC', token.casefold())} ".encode(errors="replace")


class SaltedPhrases:
    """The phrases of withdrawal records. Each has a test of the times that it covers."""

    def __init__(self, phrases: Iterable[tuple[bytes, Callable[[float], bool]]]) -> None:
        self._phrases = phrases
        self._spell = {_SENTENCE: cache(_spell_words), _SUBSTRING: cache(_spell_token)}

    @cached_property
    def _index(self) -> dict[int, dict[int, dict[int, list[Any]]]]:
        """Group the phrases by their kind, the length of their opening, and their bucket."""
        index: Any = defaultdict(lambda: defaultdict(lambda: defaultdict(list)))
        for digest, covers in self._phrases:
            salt, whole, head, bucket, length, kind = _DIGEST.unpack(digest)
            if length > (kind == _SENTENCE):  # it may have had nothing but punctuation
                index[kind][min(length, _OPENING_BYTES[kind])][bucket].append((salt, whole, head, length, covers))
        return dict(index)

    def find(self, tokens: list[str], began: float) -> Iterator[Span]:
        for kind, by_size in self._index.items():
            pieces = list(map(self._spell[kind], tokens))
            stream = b" " + b"".join(pieces)
            ends = list(accumulate(map(len, pieces), initial=1))[1:]
            cuts = [end for end, token in zip(ends, tokens, strict=True) if token[-1] == "…"]
            starts = [space.start() for space in re.finditer(b" ", stream)] if kind == _SENTENCE else range(len(stream))
            for size, buckets in by_size.items():
                for start in [one for one in starts if zlib.crc32(stream[one : one + size]) & 0xFFFF in buckets]:
                    for *phrase, covers in buckets[zlib.crc32(stream[start : start + size]) & 0xFFFF]:
                        if covers(began) and (end := _find_end(stream, start, cuts, *phrase)):
                            yield bisect_right(ends, start + (kind == _SENTENCE)), bisect_right(ends, end - 1)


def _find_end(stream: bytes, start: int, cuts: list[int], salt: bytes, whole: bytes, head: bytes, length: int) -> int:
    """Return the end of a phrase that begins at `start`, or 0. `cuts` are the ends of truncated text."""
    if not _hash(salt, stream[start : start + min(length, _HEAD_BYTES)]).startswith(head):
        return 0
    if _hash(salt, stream[start : start + length]).startswith(whole):
        return start + length
    return next((cut for cut in cuts if start + _HEAD_BYTES <= cut <= start + length), 0)


def find_beginnings(phrases: list[Words], tokens: list[str], _began: float) -> Iterator[Span]:
    """Find the truncated copies of these sorted phrases that are too short for their hashes to match."""
    if not any(token.endswith("…") for token in tokens):
        return
    for words, owners in _locate_words(tokens).items():
        for end in (place for place, owner in enumerate(owners, 1) if tokens[owner].endswith("…")):
            for start in range(max(0, end - _HEAD_BYTES), end - PHRASE_WORDS_MIN + 1):
                place = bisect_left(phrases, words[start:end])
                if place < len(phrases) and phrases[place][: end - start] == words[start:end]:
                    yield owners[start], owners[end - 1]


class KeyedLines(NamedTuple):
    """The hashes that erased facts left of their lines and quotes (`forgotten_lines.py`), with the times of erasure."""

    secret: bytes
    hashes: dict[bytes, float]

    def find(self, tokens: list[str], began: float) -> Iterator[Span]:
        def has(kind: bytes, words: Words) -> bool:
            return self.hashes.get(hash_words(self.secret, kind, words), -1) >= began

        for words, owners in _locate_words(tokens).items():
            for start in range(len(words) - PHRASE_WORDS_MIN + 1):
                ends = range(start + PHRASE_WORDS_MIN, min(start + PHRASE_WORDS_MAX, len(words)) + 1)
                openings = ends[: QUOTE_OPENING_WORDS - PHRASE_WORDS_MIN + 1]
                quoted = [end for end in openings if has(b"quote opening", words[start:end])]
                if not (quoted or has(b"opening", words[start : ends[0]])):
                    continue
                for end in ends:
                    is_cut = bool(quoted) and end >= quoted[0] and tokens[owners[end - 1]].endswith("…")
                    if is_cut or has(b"line", words[start:end]) or has(b"quote", words[start:end]):
                        yield owners[start], owners[end - 1]


class ListedPhrases(NamedTuple):
    """The hashes that release 0.4.0 added to the list of recent sessions: a bucket, a number of words and a digest."""

    salt: bytes
    phrases: list[tuple[int, int, bytes]]

    def find(self, tokens: list[str], _began: float) -> Iterator[Span]:
        for words, owners in _locate_words(tokens).items():
            for start, word in enumerate(words):
                own = zlib.crc32(word.encode(errors="replace")) % 256
                for bucket, length, digest in self.phrases:
                    if bucket == own and hash_words(self.salt, b"hand-over", words[start : start + length]) == digest:
                        yield owners[start], owners[start + length - 1]


def _locate_words(tokens: list[str]) -> dict[Words, list[int]]:
    """Return a text's words with the token of each, both without and with the operators that stand alone."""
    located = {}
    for frame in ("{}", "1 {} 1"):
        pairs = []
        for index, token in enumerate(tokens):
            pairs += [(word, index) for word in split_words(token) or split_words(frame.format(token))[1:-1]]
        located[tuple(word for word, _ in pairs)] = [index for _, index in pairs]
    return located
