"""Pure functions that compare two texts by their words. Checks that use no word list work in any language."""

import math
import re
from functools import cached_property, lru_cache
from itertools import pairwise

from cortex.base.sentences import split_sentences
from cortex.memory.facts.counts import is_foreign
from cortex.memory.index import full_text, languages, unspaced
from cortex.memory.index.full_text import stem_word
from cortex.memory.statements import statement_words

# Only the start of a text is compared.
COMPARED_CHARS = 1_000
# If several facts share this many consecutive words, an agent is probably filling in a template.
FORMULA_WORDS = 10

_OPENING_WORDS = 2
# An edited copy keeps this fraction of the pairs of adjacent words.
_EDIT_OVERLAP_MIN = 0.7

_WORD = re.compile(r"[^\W\d_]+|\d+")
# The pattern starts with the capital, because a lookbehind would be tried at every position.
_CAMEL_CASE = re.compile(r"[A-Z](?<=[a-z]{2}.)(?=[a-z])")
_NAME = re.compile(r"(?<=[a-z,] )(?!\w+days?\b)[A-Z][a-z]\w+")
_VERBS = frozenset({"is", "was", "needs", "runs", "starts"})
_WRAPPED_LINE = re.compile(r"\n[ \t]*(?=[a-z])")
_NUMBER = re.compile(r"\d+(?:[.:,]\d+)*")
_CHANGE = re.compile(
    r"\b(?:now|no longer|any ?more|instead|as of|going forward|from now on|these days|again|t(?:ook|akes|aken) over"
    r"|(?:roll|switch|swapp|mov|migrat|replac|revert|renam|chang|lower|rais|increas|decreas|reduc|bump|shorten|extend"
    r"|shift|upgrad|downgrad|dropp|remov|retir|deprecat|stopp|abandon|supersed|relocat|port|scal|doubl|halv)ed"
    r"|gone|rewrote|rewritten|cut (?:\S+ ){0,4}to|back (?:to|at|on)|in place of|previously|used to"
    r"|теперь|больше не|вместо|jetzt|nun|nicht mehr|statt|ahora|ya no|maintenant|désormais|agora|adesso|voortaan)\b"
    r"|现在|改为|改成|不再|変更"
)
FILLERS = frozenset(
    """
    use uses used using now always all any each every only also because since after before until than instead must may
    need needs get gets go goes out up over per via through user prefer prefers like likes want wants never again
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
_SKIPPED = full_text.STOP_WORDS | languages.RUSSIAN.stop_words | FILLERS


class Wording:
    """A text with lazily computed features."""

    def __init__(self, text: str, *, is_from_document: bool = False) -> None:
        self.text = text[:COMPARED_CHARS]
        self._is_from_document = is_from_document

    @cached_property
    def words(self) -> list[str]:
        return _list_words(self.text)

    @cached_property
    def pairs(self) -> frozenset[tuple[str, str]]:
        return frozenset(pairwise(["", *self.words]))

    @cached_property
    def is_foreign(self) -> bool:
        return is_foreign(self.text)

    @cached_property
    def terms(self) -> frozenset[str]:
        """The stems of the content words. Numbers are left out, because an update changes them."""
        return _find_terms(self.text)

    @cached_property
    def opening(self) -> list[str]:
        """The first content words, with their punctuation. In a list of notes they usually name the subject."""
        return [word for word in self.text.lower().split() if word not in _SKIPPED][:_OPENING_WORDS]

    @cached_property
    def is_section(self) -> bool:
        """True if the text has several statements, and spans lines or is part of a document. Headings do not count."""
        lines = _WRAPPED_LINE.sub(" ", self.text).splitlines()
        if len(lines) < 2 and not self._is_from_document:
            return False
        body = (line for line in lines if not (line.startswith("#") or line.rstrip().endswith(":")))
        return len(split_sentences("\n".join(body))) > 1

    @cached_property
    def names(self) -> frozenset[str]:
        """The words that look like names of products or people, including the first word in "Jonas handles it"."""
        capitalised = {name.lower() for name in _NAME.findall(self.text)}
        first, second, *_ = *self.words, "", ""
        is_subject = first not in _SKIPPED and second.endswith("s") and second not in _VERBS
        return frozenset(capitalised | {first} if is_subject else capitalised)

    @cached_property
    def numbers(self) -> frozenset[str]:
        spelled = (statement_words.NUMBERS[word] for word in self.words if word in statement_words.NUMBERS)
        return frozenset([*_NUMBER.findall(self.text), *spelled])

    @cached_property
    def mentions_change(self) -> bool:
        """True if the text has a word such as "now" or "moved"."""
        return bool(_CHANGE.search(self.text.lower()))

    @cached_property
    def phrases(self) -> frozenset[tuple[str, ...]]:
        return frozenset(zip(*(self.words[start:] for start in range(FORMULA_WORDS)), strict=False))


def _list_words(text: str) -> list[str]:
    return _WORD.findall(_CAMEL_CASE.sub(r" \g<0>", text).lower())


@lru_cache(maxsize=1_024)  # after an import, every round of linking meets the same neighbours
def _find_terms(text: str) -> frozenset[str]:
    words = _list_words(text)
    pairs: list[str] = []
    if unspaced.contains_any(text):
        words = unspaced.list_spaced_parts(words)
        pairs = unspaced.list_significant_pairs(unspaced.find_runs(text))
    latin = languages.detect_latin(words, full_text.STOP_WORDS)
    skipped = _SKIPPED if latin is None else _SKIPPED | latin.stop_words
    content_words = set(words).difference(skipped).difference(statement_words.NUMBERS)
    return frozenset([stem_word(word) for word in content_words if len(word) > 1 and not word.isdigit()] + pairs)


def measure_overlap(one: Wording, other: Wording) -> float:
    return len(one.terms & other.terms) / math.sqrt(len(one.terms) * len(other.terms) or 1)


def measure_phrasing(one: Wording, other: Wording) -> float:
    """Return the overlap of the pairs of adjacent words, which is high only if the words keep their order."""
    return len(one.pairs & other.pairs) / math.sqrt(len(one.pairs) * len(other.pairs) or 1)


def is_edited_copy(new: Wording, old: Wording) -> bool:
    """Check whether `new` starts like `old`, and differs from it only in numbers or in a small part of its words."""
    if new.opening != old.opening:
        return False
    return new.terms == old.terms or measure_phrasing(new, old) >= _EDIT_OVERLAP_MIN
