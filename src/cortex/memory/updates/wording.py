"""Pure functions that compare two texts by their words. Checks that use no word list work in any language."""

import math
import re
from difflib import SequenceMatcher
from functools import cached_property, lru_cache

from cortex.memory.language_share import is_foreign
from cortex.memory.nearest import subjects
from cortex.memory.statements import statement_words
from cortex.memory.statements.comparison import RELATED_COSINE, ParsedStatement, compare_statements, parse_statement
from cortex.memory.statements.normal_form import normalize_statement
from cortex.memory.updates.openers import are_same_words, strip_opener
from cortex.retrieval.index import full_text, languages, unspaced

# Only the start of a text is compared.
COMPARED_CHARS = 1_000
# If several facts share this many consecutive words, an agent is probably filling in a template.
FORMULA_WORDS = 10

_STEM_CHARS = 5
_STEM_CHARS_MIN = 3
# Preferences are often restated in different words, so they have a lower threshold than other statements.
_PREFERENCE_COSINE = 0.72
_REPEAT_OVERLAP_MIN = 0.4

_WORD = re.compile(r"[^\W\d_]+|\d+")
_CAMEL_CASE = re.compile(r"(?<=[a-z]{2})(?=[A-Z][a-z])")
_ENDINGS = ("ing", "ed", "es", "s", "e", "y")
_NAME = re.compile(r"(?<=[a-z,] )(?!\w+days?\b)[A-Z][a-z]\w+")
_VERBS = frozenset({"is", "was", "needs", "runs", "starts"})
_QUALIFIERS = frozenset({"sometimes", "usually", "often", "rarely", "mostly", "maybe", "except", "unless", "if"})
_NUMBERED = re.compile(r"\w+ #?(\d+):")
_NUMBER = re.compile(r"\d+(?:[.:,]\d+)*")
_CHANGE = re.compile(
    r"\b(?:now|no longer|any ?more|instead|as of|going forward|from now on|these days|again|t(?:ook|akes|aken) over"
    r"|(?:roll|switch|swapp|mov|migrat|replac|revert|renam|chang|lower|rais|increas|decreas|reduc|bump|shorten|extend"
    r"|shift|upgrad|downgrad|dropp|remov|retir|deprecat|stopp|abandon|supersed|relocat|port|scal|doubl|halv)ed"
    r"|gone|rewrote|rewritten|cut (?:\S+ ){0,4}to|back (?:to|at|on)|in place of|previously|used to"
    r"|теперь|больше не|вместо|jetzt|nun|nicht mehr|statt|ahora|ya no|maintenant|désormais|agora|adesso|voortaan)\b"
    r"|现在|改为|改成|不再|変更"
)
_AMOUNT = r"(?:\d|\b(?:an?|one|two|three|four|five|six|seven|eight|nine|ten|twelve|fifteen|twenty|thirty|every)\b)"
_VALUES = re.compile(
    rf"(?P<short>{_AMOUNT}[ -]?(?:ms|s|sec(?:ond)?s?|min(?:ute)?s?|h|hours?)\b|\bhourly\b)"
    rf"|(?P<long>{_AMOUNT}[ -]?(?:days?|nights?|weeks?|months?|years?)\b|\b(?:daily|nightly|weekly|monthly)\b)"
    r"|(?P<clock>\d:\d\d\b|\d ?[ap]m\b|\b(?:noon|midnight)\b)|(?P<weekday>\b(?:mon|tues|wednes|thurs|fri|satur|sun)day)"
    r"|(?P<size>\d ?[kmgt]i?b\b)|(?P<share>\d ?(?:%|percent))|(?P<money>[$€£]\d|\d (?:euros?|dollars?|pounds?))"
    r"|(?P<host>\w\.(?:com|org|net|io|dev|test|internal|example|local)\b|://|\blocalhost|\bport \d)"
    r"|(?P<owner>\b(?:own(?:s|er of|ed)|responsib\w+|maintain(?:s|er|ed)|in charge|contact|on[- ]call|t\w+ over"
    r"|approv\w+|sign-off|handles|looks after|ask)\b)"
    r"|(?P<command>\b(?:make|just|npm|pnpm|yarn|uv|cargo|command|run)\b)"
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

    def __init__(self, text: str) -> None:
        self.text = strip_opener(text[:COMPARED_CHARS])

    @cached_property
    def words(self) -> list[str]:
        return _list_words(self.text)

    @cached_property
    def is_foreign(self) -> bool:
        return is_foreign(self.text)

    @cached_property
    def terms(self) -> frozenset[str]:
        """The stems of the content words. Numbers are left out, because an update changes them."""
        return _find_terms(self.text)

    @cached_property
    def tools(self) -> frozenset[str]:
        return frozenset(subjects.CHOICES.keys() & self.words)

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
    def value_kinds(self) -> frozenset[str | None]:
        """The kinds of values in the text, such as a time of day or a size."""
        return frozenset(match.lastgroup for match in _VALUES.finditer(self.text.lower()))

    @cached_property
    def mentions_change(self) -> bool:
        """True if the text has a word such as "now" or "moved"."""
        return bool(_CHANGE.search(self.text.lower()))

    @cached_property
    def phrases(self) -> frozenset[tuple[str, ...]]:
        return frozenset(zip(*(self.words[start:] for start in range(FORMULA_WORDS)), strict=False))

    @cached_property
    def normal_form(self) -> tuple[str, ...]:
        """A normal form. Texts with the same normal form have the same meaning."""
        return normalize_statement(self.text)

    @cached_property
    def parsed(self) -> ParsedStatement | None:
        return parse_statement(self.text)


def _list_words(text: str) -> list[str]:
    return _WORD.findall(_CAMEL_CASE.sub(" ", text).lower())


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
    return frozenset([_stem(word) for word in content_words if len(word) > 1 and not word.isdigit()] + pairs)


@lru_cache(maxsize=4_096)
def _stem(word: str) -> str:
    word = statement_words.SPELLINGS.get(word) or subjects.get_canonical_name(word)
    if word.endswith(_ENDINGS):
        for ending in _ENDINGS:
            if word.endswith(ending) and len(word) - len(ending) >= _STEM_CHARS_MIN:
                return word[: -len(ending)][:_STEM_CHARS]
    return word[:_STEM_CHARS]


def measure_overlap(one: Wording, other: Wording) -> float:
    return len(one.terms & other.terms) / math.sqrt(len(one.terms) * len(other.terms) or 1)


def measure_likeness(one: Wording, other: Wording) -> float:
    """Return the word overlap of two texts, counting a pair of competing tools as a shared term."""
    shared = len(one.terms & other.terms) + has_competing_tools(one, other)
    return min(1.0, shared / math.sqrt(len(one.terms) * len(other.terms) or 1))


def has_competing_tools(one: Wording, other: Wording) -> bool:
    return bool(one.tools and other.tools) and subjects.has_competing_tools(one.tools, other.tools)


def is_repeat(new: Wording, old: Wording, cosine: float | None, *, are_preferences: bool) -> bool:
    """Check whether `new` repeats `old`. `cosine` is that of their vectors, or None if the model is unsuitable."""
    if new.terms == old.terms and are_same_words(new.text, old.text):
        return True
    if cosine is None:
        return measure_overlap(new, old) > 0 and new.normal_form == old.normal_form
    if cosine < RELATED_COSINE or not _QUALIFIERS.isdisjoint({*new.words} ^ {*old.words}):
        return False
    if measure_overlap(new, old) < _REPEAT_OVERLAP_MIN or new.numbers != old.numbers:
        return False
    # The word lists that tell a paraphrase from a changed value cover only English.
    if new.mentions_change != old.mentions_change or new.is_foreign or not (new.parsed and old.parsed):
        return False
    # The same terms in another order can say something else: "A goes to B" and "B goes to A".
    if new.parsed.stems == old.parsed.stems and new.parsed.terms != old.parsed.terms:
        return new.normal_form == old.normal_form
    relation = compare_statements(new.parsed, old.parsed, cosine)
    if relation is None and are_preferences and cosine >= _PREFERENCE_COSINE:
        return _only_adds_or_drops(new.parsed, old.parsed)
    return relation == "paraphrase"


def _only_adds_or_drops(one: ParsedStatement, other: ParsedStatement) -> bool:
    """Check whether the shared terms are in the same order and both statements have the same values."""
    unshared = [term for term in (*one.terms, *other.terms) if term.stem not in one.stems & other.stems]
    orders = [list(dict.fromkeys(term.stem for term in each.terms if term not in unshared)) for each in (one, other)]
    is_swap = len(one.terms) == len(other.terms) or bool(unshared and one.frame == other.frame)
    return one.negated == other.negated and orders[0] == orders[1] and not is_swap and not any(t.kind for t in unshared)


def are_numbered_apart(one: Wording, other: Wording) -> bool:
    """Check whether two texts are different items of a list: "Rule 1: …" and "Rule 2: …"."""
    first, second = _NUMBERED.match(one.text), _NUMBERED.match(other.text)
    return first is not None and second is not None and first[1] != second[1]


def has_other_subject(new: Wording, old: Wording) -> bool:
    """Check whether two texts differ only at the start, which means that they describe different things."""
    if len(new.terms & old.terms) == 0:
        return False
    ours, theirs = ([_stem(word) for word in each.words[:12]] for each in (new, old))
    blocks = SequenceMatcher(None, ours, theirs, autojunk=False).get_opcodes()
    for place, (kind, start, end, other_start, other_end) in enumerate(blocks[:-1]):
        if kind == "replace" and start <= 3 and end - start <= 2 and other_end - other_start <= 2:
            new_subject, old_subject = (
                new.terms.intersection(ours[start:end]),
                old.terms.intersection(theirs[other_start:other_end]),
            )
            alike_after = sum(to - since for kind, since, to, _, _ in blocks[place + 1 :] if kind == "equal")
            if new_subject and old_subject and alike_after >= 2:
                return old_subject.isdisjoint(new.terms)
    return False
