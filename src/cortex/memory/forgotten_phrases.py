"""Keeps forgotten text out of hand-overs. The transcript belongs to its client, so `forget` cannot change it."""

import os
import re
from collections.abc import Iterable

from cortex.memory.file_parts import hash_words
from cortex.memory.kept_sessions import FORGOTTEN
from cortex.memory.recent_sessions import RecentSession
from cortex.memory.text_lines import Words, split_words

# A session with more forgotten phrases is not handed over at all.
FORGOTTEN_PHRASES_MAX = 300
_SALT_BYTES = 16
_TOKEN = re.compile(r"\S+")


def add_phrases(entry: RecentSession, phrases: Iterable[Words]) -> None:
    entry.salt = entry.salt or os.urandom(_SALT_BYTES)
    hashes = [(len(words), _hash_phrase(entry, words)) for words in phrases]
    entry.forgotten = list(dict.fromkeys([*entry.forgotten, *hashes]))


def remove_phrases(entry: RecentSession, text: str) -> str:
    """Replace each occurrence of a forgotten phrase, whatever its case, punctuation and line breaks."""
    located = [(word, token) for token in _TOKEN.finditer(text) for word in split_words(token[0])]
    words = tuple(word for word, _ in located)
    hashes = set(entry.forgotten)
    lengths = sorted({length for length, _ in hashes}, reverse=True)
    pieces = []
    position = 0
    for start in range(len(words)):
        phrases = (words[start : start + length] for length in lengths)
        if phrase := next((one for one in phrases if (len(one), _hash_phrase(entry, one)) in hashes), None):
            first = located[start][1].start()
            if first >= position:
                pieces += [text[position:first], FORGOTTEN]
            position = max(position, located[start + len(phrase) - 1][1].end())
    return "".join([*pieces, text[position:]])


def _hash_phrase(entry: RecentSession, words: Words) -> bytes:
    return hash_words(entry.salt, b"hand-over", words)
