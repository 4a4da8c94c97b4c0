"""Keeps forgotten text out of hand-overs. The transcript belongs to its client, so `forget` cannot change it."""

import os
import re
import zlib
from collections import defaultdict
from collections.abc import Collection

from cortex.memory.facts.file_parts import hash_words
from cortex.memory.facts.text_lines import PHRASE_WORDS_MIN, Words, split_words
from cortex.memory.sessions.kept_sessions import FORGOTTEN
from cortex.memory.sessions.recent_sessions import ForgottenPhrase, RecentSession

FORGOTTEN_PHRASES_MAX = 300
_SALT_BYTES = 16
_BUCKETS = 256
_TOKEN = re.compile(r"\S+")


def add_phrases(entry: RecentSession, phrases: Collection[Words]) -> None:
    """Keep these phrases out of a session's texts. If there are too many, withdraw the session instead."""
    if len(entry.forgotten) + len(phrases) > FORGOTTEN_PHRASES_MAX:
        entry.lacks_phrases = True
        entry.withdraw()
        return
    entry.salt = entry.salt or os.urandom(_SALT_BYTES)
    entry.forgotten = list(dict.fromkeys([*entry.forgotten, *(_hash_phrase(entry, words) for words in phrases)]))
    # A title can end in the middle of a phrase, so the phrase's beginning counts.
    title = f" {' '.join(split_words(entry.title))} "
    if any(f" {' '.join(words[:PHRASE_WORDS_MIN])} " in title for words in phrases):
        entry.title = ""


def remove_phrases(entry: RecentSession, text: str) -> str:
    """Replace each occurrence of a forgotten phrase, whatever its case, punctuation and line breaks."""
    located = [(word, token) for token in _TOKEN.finditer(text) for word in split_words(token[0])]
    words = tuple(word for word, _ in located)
    buckets = defaultdict(list)
    for phrase in entry.forgotten:
        buckets[phrase.bucket].append(phrase)
    pieces = []
    position = 0
    for start, word in enumerate(words):
        for phrase in buckets[_choose_bucket(word)]:
            if _hash_phrase(entry, words[start : start + phrase.length]) == phrase:
                first = located[start][1].start()
                if first >= position:
                    pieces += [text[position:first], FORGOTTEN]
                position = max(position, located[start + phrase.length - 1][1].end())
    return "".join([*pieces, text[position:]])


def _hash_phrase(entry: RecentSession, words: Words) -> ForgottenPhrase:
    return ForgottenPhrase(_choose_bucket(words[0]), len(words), hash_words(entry.salt, b"hand-over", words))


def _choose_bucket(word: str) -> int:
    return zlib.crc32(word.encode(errors="replace")) % _BUCKETS
