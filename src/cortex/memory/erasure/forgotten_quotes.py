"""Recognizes the quote of a learned fact after the fact is erased.

The hooks may have saved the same prompt. Sharing a fact erases its quote, and a resumed session is saved again, so the
quote must be found without its text. It leaves keyed hashes next to those of `forgotten_lines.py`.
"""

import re
from collections.abc import Collection, Iterator
from typing import Any

from cortex.base.sentences import split_sentences
from cortex.db.connect import Tx
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts.file_parts import derive_secret, hash_words
from cortex.memory.facts.text_lines import PHRASE_WORDS_MAX, PHRASE_WORDS_MIN, Words, count_words, split_words
from cortex.memory.sessions.kept_sessions import FORGOTTEN
from cortex.settings import Settings

# These values are flags: the fact had a quote, and no `forget` has removed the copies of that quote yet.
HAS_QUOTE = b"quoted"
HAS_COPIES = b"quoted elsewhere"
# A truncated copy is recognized if it has this many words.
_OPENING_WORDS = 6
# A shorter sentence of a quote, such as "Don't do that", also occurs in unrelated prompts.
_SENTENCE_WORDS_MIN = 5
_TOKEN = re.compile(r"[^\s“”]+")
_FLAGGED = (
    "SELECT f.id, p.name FROM forgotten_part AS m JOIN fact AS f ON f.id = m.fact_id"
    " JOIN project AS p ON p.id = f.project_id WHERE m.mark = ? AND f.erased_at IS NOT NULL"
)


def compute_hashes(secret: bytes, quote: str) -> Iterator[bytes]:
    yield from (HAS_QUOTE, HAS_COPIES)
    sentences = [one for one in map(_read_words, split_sentences(quote)) if count_words(one) >= _SENTENCE_WORDS_MIN]
    for words in (_read_words(quote), *sentences):
        for start in range(0, len(words), PHRASE_WORDS_MAX):
            piece = words[: start + PHRASE_WORDS_MAX][-PHRASE_WORDS_MAX:]
            yield hash_words(secret, b"quote opening", piece[:_OPENING_WORDS])
            yield hash_words(secret, b"quote", piece)


def list_flagged(tx: Tx, flag: bytes) -> dict[str, str]:
    """Map the erased facts that have a flag to their projects."""
    rows: Any = tx.execute(_FLAGGED, (flag,))
    return dict(rows)


def hash_quote(secret: bytes, quote: str) -> bytes:
    """Return the hash that a fact with this quote leaves."""
    return hash_words(secret, b"quote", _read_words(quote)[:PHRASE_WORDS_MAX])


def ends_in_opening(truncated: str, quote: str) -> bool:
    """Check whether a text ends in the first few words of a quote, or of one of its sentences.

    This needs the quote's text. Hashes for such openings would let the quote be guessed one word at a time.
    """
    words = _read_words(truncated)
    parts = map(_read_words, (quote, *split_sentences(quote)))
    return any(words[-count:] == part[:count] for part in parts for count in range(1, _OPENING_WORDS))


class ForgottenQuotes:
    """The quotes of some erased facts."""

    def __init__(self, tx: Tx, secret: bytes, fact_ids: Collection[str]) -> None:
        rows = tx.execute("SELECT mark, fact_id FROM forgotten_part")
        self._hashes = {keyed_hash for keyed_hash, fact_id in rows if fact_id in fact_ids}
        self._secret = secret
        # The revisions of an episode repeat most of its lines.
        self._cleaned: dict[str, str] = {}

    def remove_from(self, value: Any) -> Any:
        """Replace the quotes in a text, or in all texts of a JSON value."""
        if isinstance(value, dict):
            return {name: self.remove_from(part) for name, part in value.items()}
        if isinstance(value, list):
            return list(map(self.remove_from, value))
        if not isinstance(value, str):
            return value
        lines = value.split("\n")
        self._cleaned |= {line: self._clean_line(line) for line in lines if line not in self._cleaned}
        return "\n".join(self._cleaned[line] for line in lines)

    def has_short_quote(self, text: str) -> bool:
        """Check for a quote that is too short to remove, because unrelated texts have the same words."""
        words = _read_words(text)
        phrases = {words[start : start + count] for start in range(len(words)) for count in range(1, PHRASE_WORDS_MIN)}
        return any(hash_words(self._secret, b"quote", phrase) in self._hashes for phrase in phrases)

    def _clean_line(self, line: str) -> str:
        located = [(word, token) for token in _TOKEN.finditer(line) for word in split_words(token[0])]
        words = tuple(word for word, _ in located)
        cuts = {end for end, (_, token) in enumerate(located, 1) if token[0].endswith("…")}
        pieces = []
        position = 0
        for start in range(len(words)):
            if end := self._find_end(words, start, cuts):
                first = located[start][1].start()
                if first >= position:
                    pieces += [line[position:first], FORGOTTEN]
                position = max(position, located[end - 1][1].end())
        return "".join([*pieces, line[position:]])

    def _find_end(self, words: Words, start: int, cuts: set[int]) -> int | None:
        """Return the end of the quote that begins at `start`. `cuts` are the ends of truncated text."""
        ends = range(start + PHRASE_WORDS_MIN, min(start + PHRASE_WORDS_MAX, len(words)) + 1)
        opening = words[start : start + _OPENING_WORDS]
        has_opening = hash_words(self._secret, b"quote opening", opening) in self._hashes
        if not has_opening:
            ends = ends[: _OPENING_WORDS - PHRASE_WORDS_MIN]
        for end in reversed(ends):
            if hash_words(self._secret, b"quote", words[start:end]) in self._hashes:
                return end
        return min(cuts.intersection(ends), default=None) if has_opening else None


def read_forgotten(tx: Tx, settings: Settings) -> ForgottenQuotes | None:
    """Return the quotes whose copies a `forget` has removed, or None if the private database has none."""
    forgotten = list_flagged(tx, HAS_QUOTE).keys() - list_flagged(tx, HAS_COPIES)
    if not forgotten:
        return None
    return ForgottenQuotes(tx, derive_secret(NodeKey(settings.node_key_path)) or b"", forgotten)


def _read_words(text: str) -> Words:
    return tuple(word for token in _TOKEN.findall(text) for word in split_words(token))
