"""Reduction of prompts and facts to terms that can be compared and looked up in the full-text index."""

import functools
import math
import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, islice

from msgspec import Struct

from cortex.base.sentences import split_sentences
from cortex.memory.index import languages, unspaced
from cortex.memory.index.full_text import stem_word
from cortex.memory.prompts.languages import ENGLISH_GRAMMAR, EVERYDAY, OTHER_GRAMMAR

# Each term costs one query. Terms are taken from both ends of a prompt, since the middle is often pasted text.
PROMPT_TERMS_MAX = 32
PROMPT_SENTENCES_MAX = 10
PROMPT_END_CHARS = 1_000
PROMPT_IDENTIFIERS_MAX = 8
SENTENCE_TERMS_MAX = 24
# Identifiers are taken from up to PROMPT_CHARS_MAX characters. A prompt up to REQUEST_CHARS is embedded in full.
PROMPT_CHARS_MAX = 32_000
REQUEST_CHARS = 400
REQUEST_END_CHARS = 100
# An order with fewer subject words, such as "commit", refers to the conversation and not to the memory.
SUBJECT_WORDS_MIN = 2

# In a language without spaces, each pair of characters counts as this much of a word.
_PAIR_WORDS = 0.4

# The middle of a long prompt was probably pasted, so it needs a closer match.
_PASTED_RIVALS = 5

# The index stems English only. Words of other languages are compared by their first letters.
_PREFIX_CHARS_MIN = 4
_PREFIX_CHARS_MAX = 6
_ENDINGS = "aeiosаеийоуыьюя"
_WORD = re.compile(r"[^\W_]+")
# parse_order, parseOrder, KeyError, ECONNRESET
_IDENTIFIER = re.compile(r"\b(?=\w{6,64}+\b)(?:[^\W_]++_[^\W_]|[A-Z]?[a-z]++[A-Z]|E[A-Z]{5})\w*", re.ASCII)


class MatchTerm(Struct, frozen=True):
    """A search term. All forms of a word share its `key`. `phrase` finds them in FTS5.

    A `pair` is two characters of a language that is written without spaces.
    """

    key: str
    phrase: str
    everyday: bool = False
    pair: bool = False
    identifier: bool = False


class TermGroup(Struct, frozen=True):
    """Terms that are matched together. `rivals` estimates how many parts of the prompt could be the request."""

    terms: list[MatchTerm]
    rivals: int


class TermReader:
    """Splits texts into terms, using the rules for one prompt's language."""

    def __init__(self, prompt: str) -> None:
        self._prompt = prompt
        self._sentences = _list_outer_sentences(prompt)
        self._english = all(map(is_english, self._sentences[:2]))
        self._grammar = ENGLISH_GRAMMAR if self._english else ENGLISH_GRAMMAR | OTHER_GRAMMAR
        self._everyday = _list_everyday_keys(english=self._english)
        self._terms: dict[str, list[MatchTerm]] = {}

    def read_prompt(self) -> list[TermGroup]:
        sentences = [self._read_words(sentence) for sentence in self._sentences[:PROMPT_SENTENCES_MAX]]
        if sum(map(len, sentences)) <= SENTENCE_TERMS_MAX // 2:
            sentences = [list(chain(*sentences))]
        chosen: list[list[MatchTerm]] = []
        room = PROMPT_TERMS_MAX
        half = SENTENCE_TERMS_MAX // 2
        for sentence in sentences:
            unique = list({term.key: term for term in sentence}.values())
            if terms := (unique[:half] + unique[half:][-half:])[:room]:
                chosen.append(terms)
                room -= len(terms)
        inner = len(chosen) * (_PASTED_RIVALS if len(self._prompt) > REQUEST_CHARS else 1)
        identifiers = list(islice(_read_identifiers(self._prompt), PROMPT_IDENTIFIERS_MAX))
        return [
            *(TermGroup(terms, min(2, len(chosen)) if place < 2 else inner) for place, terms in enumerate(chosen)),
            *(TermGroup([term], len(identifiers)) for term in identifiers),
        ]

    def read_fact(self, text: str) -> list[MatchTerm]:
        return [*self._read_words(text), *_read_identifiers(text)]

    def _read_words(self, text: str) -> list[MatchTerm]:
        return [term for word in _list_words(text) for term in self.read_word(word)]

    def read_word(self, word: str) -> list[MatchTerm]:
        if word not in self._terms:
            self._terms[word] = list(self._split_word(word))
        return self._terms[word]

    def _split_word(self, word: str) -> Iterator[MatchTerm]:
        for part in (word,) if word.isascii() else unspaced.list_spaced_parts([word]):
            if len(part) > 1 and part not in self._grammar and (key := _make_key(part, english=self._english)):
                phrase = f'"{part}"' if self._english or len(key) < _PREFIX_CHARS_MIN else f'"{key}" *'
                yield MatchTerm(key, phrase, everyday=key in self._everyday or (part.isdigit() and len(part) < 3))
        if word.isascii():
            return
        for pair in filter(
            unspaced.is_significant, chain.from_iterable(map(unspaced.list_pairs, unspaced.find_runs(word)))
        ):
            # Hiragana are mostly endings and particles.
            everyday = pair in EVERYDAY or any("\u3041" <= char <= "\u309f" for char in pair)
            yield MatchTerm(pair, f'"{pair}"', everyday=everyday, pair=True)


class TermCounter:
    """Counts a few terms in many texts. This is much faster than reading all the terms of each text."""

    def __init__(self, reader: TermReader, wanted: Collection[MatchTerm]) -> None:
        self._reader = reader
        self._keys = {term.key for term in wanted}
        self._identifiers = [term.key for term in wanted if term.identifier]
        # A stem begins like its word, and stemming every word would be slow.
        self._beginnings = tuple({key[: min(3, len(key) - 1) or 1] for key in self._keys})
        self._seen: set[str] = set()
        self._keys_by_word: dict[str, list[str]] = {}

    def count_terms(self, text: str) -> Counter[str]:
        """Return the number of occurrences of each term that the text contains, by its key."""
        keys = [key for word in self.find_words(text) for key in self._keys_by_word[word]]
        return Counter(keys + [key for key in self._identifiers for _ in range(text.count(key.strip("`")))])

    def find_words(self, text: str) -> Iterator[str]:
        """Yield the words of a text, in lower case, that contain one of the terms."""
        words = _list_words(text)
        for word in set(words) - self._seen:
            may_match = word.startswith(self._beginnings) or not word.isascii()
            if may_match and (keys := [term.key for term in self._reader.read_word(word) if term.key in self._keys]):
                self._keys_by_word[word] = keys
        self._seen.update(words)
        return filter(self._keys_by_word.__contains__, words)


def _list_words(text: str) -> list[str]:
    return _WORD.findall(unspaced.drop_thai_grammar(unicodedata.normalize("NFC", text)).lower())


def shorten_prompt(prompt: str, chars: int = PROMPT_CHARS_MAX) -> str:
    return prompt if len(prompt) <= chars else f"{prompt[: chars // 2 - 1]}\n{prompt[-(chars // 2) :]}"


def drop_own_address(prompt: str, project: str) -> str:
    """Cut the repository's address from each link into it. Its name is in many notes, and says nothing of the task."""
    if "://" not in prompt:
        return prompt
    name = re.escape(project.rpartition("/")[2])
    return re.sub(rf"(?i)https?://(?:[^/\s]+/){{2,6}}?{name}(?:\.git)?(?![\w-]|\.\w)", "", prompt)


def extract_request(prompt: str) -> str:
    """Return a short prompt in full, or the beginning and end of a long one. Return "" if it has no subject."""
    if len(prompt) > REQUEST_CHARS:
        return f"{prompt[: REQUEST_CHARS - REQUEST_END_CHARS]}\n{prompt[-REQUEST_END_CHARS:]}"
    words_min = 1 if is_question(prompt) else SUBJECT_WORDS_MIN
    return prompt if count_subject_words(prompt) >= words_min or _IDENTIFIER.search(prompt) else ""


def count_subject_words(text: str) -> int:
    """Count the distinct words that are neither grammar nor common in any request to a coding agent."""
    subject = {term.key: term for term in TermReader(text).read_fact(text) if not term.everyday}
    return math.ceil(count_words(subject.values()))


def list_shared_words(prompt: str, text: str) -> set[str]:
    """Return the words of a text, in lower case, that match a subject word of the prompt."""
    reader = TermReader(prompt)
    asked = {term.key: term for group in reader.read_prompt() for term in group.terms if not term.everyday}
    words = set(TermCounter(reader, asked.values()).find_words(text))
    return {term.key if term.pair else word for word in words for term in reader.read_word(word) if term.key in asked}


def count_words(terms: Iterable[MatchTerm]) -> float:
    return sum(_PAIR_WORDS if term.pair else 1 for term in terms)


def is_question(text: str) -> bool:
    return text.rstrip().endswith(("?", "\uff1f", "\u061f"))


def list_identifiers(text: str) -> list[str]:
    return list(dict.fromkeys(_IDENTIFIER.findall(text)))


@functools.cache
def _list_everyday_keys(*, english: bool) -> frozenset[str]:
    return frozenset(_make_key(word, english=english) for word in EVERYDAY)


def _make_key(word: str, *, english: bool) -> str:
    stem = stem_word(word)
    if english:
        return stem
    return stem[: max(_PREFIX_CHARS_MIN, len(stem[:_PREFIX_CHARS_MAX].rstrip(_ENDINGS)))]


def _read_identifiers(text: str) -> Iterator[MatchTerm]:
    # The backticks keep the key distinct from that of an ordinary word with the same letters.
    names = _alternate_ends(list_identifiers(text))
    return (MatchTerm(f"`{name}`", f'"{name}"', identifier=True) for name in names)


def _list_outer_sentences(prompt: str) -> list[str]:
    prompt = shorten_prompt(prompt, 2 * PROMPT_END_CHARS)
    return _alternate_ends([text for text in split_sentences(prompt) if _WORD.search(text)])


def _alternate_ends(texts: list[str]) -> list[str]:
    """Reorder texts as first, last, second, second to last and so on, without duplicates."""
    return list(dict.fromkeys(chain.from_iterable(zip(texts, reversed(texts), strict=True))))


def is_english(sentence: str) -> bool:
    """Check whether English is at least as likely as any other language for this text."""
    words = _WORD.findall(sentence)
    other = sum(not word.isascii() for word in words)
    english = sum(word.lower() in ENGLISH_GRAMMAR for word in words)
    return other <= english and languages.detect_latin(words, ENGLISH_GRAMMAR) is None
