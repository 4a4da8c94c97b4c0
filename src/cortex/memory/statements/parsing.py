"""Parsing of a statement into the terms that the judge compares."""

import functools
import re
from typing import NamedTuple

from cortex.memory.index import unspaced
from cortex.memory.index.full_text import stem_word
from cortex.memory.statements import statement_words as lists
from cortex.memory.statements.word_overlap import CHOICES

# A longer text is not parsed, because it is rarely a single statement.
STATEMENT_CHARS_MAX = 500
_CACHED_WORDS = 1 << 15

_WORD = re.compile(r"\w+(?:[-.:/]\w+)*[+#]*|[<>]")
_CONTRACTION = re.compile(r"(?:\bca|\bwo)?n['’]t\b|\bcannot\b")
# Sentences that omit their subject, as in reference documentation: "Returns …", "This is …".
_NO_SUBJECT = re.compile(
    r"(?:Returns:?|Return (?:an?|the)|Args:|Outputs|Raises|Yields|This is|Same|Defaults? (?:is|to)) (?!are |is )"
)
# Matches an indefinite object. "Open a Zip archive" does not contradict "Open a Tar archive".
_INDEFINITE_OBJECT = re.compile(r"(?!Use|Prefer|Is )[A-Z][a-z]+ an? (?:new )?[A-Z_]")
_SKIPPED = lists.ARTICLES | lists.AUXILIARIES | lists.FILLERS | (lists.PREPOSITIONS - {"before", "after"})
_VERBS = frozenset({*lists.AUXILIARIES, *lists.PRESENT_FORMS, *lists.FOREIGN_AUXILIARIES})

# Kinds of terms.
NUMBER = "number"
NAME = "name"
SCOPE = "scope"


class Term(NamedTuple):
    """A content word. `kind` is its category of value ("number", "monday"), or empty."""

    stem: str
    kind: str


class ParsedStatement(NamedTuple):
    """The terms of a text in order. The first `subject_length` terms precede the verb.

    `single_valued` is true if the verb allows only one value. That holds for "listens on" but not for "supports".
    """

    terms: tuple[Term, ...]
    stems: frozenset[str]
    subject_length: int
    negated: bool
    single_valued: bool
    # The function words and negations in order, without the terms.
    frame: str


def parse_statement(text: str) -> ParsedStatement | None:
    """Parse a text for comparison. Return None if it is too long for one statement or has fewer than two terms."""
    if len(text) > STATEMENT_CHARS_MAX:
        return None
    words = _split_words(text)
    lowered = [word.lower() for word in words]
    verb = _find_verb(lowered)
    # German capitalises every noun, so capitals do not indicate names.
    has_names = lists.GERMAN_WORDS.isdisjoint(lowered)
    terms: list[Term] = []
    frame: list[str] = []
    subject_length = 0
    for place, word in enumerate(lowered):
        if word in _SKIPPED or word in lists.NEGATIONS:
            frame.append(word)
        else:
            terms.append(_make_term(word, has_names and place > 0 and word != words[place]))
            subject_length += place < verb
    if len(terms) == 1 and terms[0].stem in CHOICES:
        # "We use MySQL" is about the database.
        terms[:0] = [_make_term(word, capitalized=False) for word in terms[0].kind.split()]
        subject_length = len(terms) - 1
    if len(terms) < 2:
        return None
    is_past = any(word.endswith("ed") and word not in _VERBS for word in lowered[: verb + 1])
    is_event = is_past and lists.AUXILIARIES.isdisjoint(lowered)
    many_valued = is_event or any(lists.PRESENT_FORMS.get(word, word) in lists.MANY_VALUED_VERBS for word in lowered)
    many_valued |= _lacks_subject(text)
    negated = sum(word in lists.NEGATIONS for word in frame) % 2 == 1
    stems = frozenset(term.stem for term in terms)
    return ParsedStatement(tuple(terms), stems, subject_length, negated, not many_valued, " ".join(frame))


def _lacks_subject(text: str) -> bool:
    return bool(_NO_SUBJECT.match(text) or _INDEFINITE_OBJECT.match(text))


def _split_words(text: str) -> list[str]:
    if unspaced.contains_any(text):
        text = unspaced.compile_patterns()[0].sub(lambda run: f" {' '.join(run[0])} ", text)
    words: list[str] = []
    for word in _WORD.findall(_CONTRACTION.sub(" not", text)):
        if words and (phrase := lists.PHRASES.get((words[-1].lower(), word))):
            words[-1] = phrase
        else:
            words.append(word)
    return words


def _find_verb(words: list[str]) -> int:
    """Return the position of the first known verb, or else the middle of the sentence."""
    for place in range(1, len(words)):
        if words[place] in _VERBS and words[place - 1] not in lists.ARTICLES:
            is_noun = words[place] not in lists.AUXILIARIES and not _VERBS.isdisjoint(words[place + 1 : place + 2])
            if not is_noun:
                return place
    return 0 if words and words[0] in _VERBS else (len(words) + 1) // 2


_SYNONYMS = {stem_word(word): stem_word(usual) for word, usual in (lists.SPELLINGS | lists.CLOSE_WORDS).items()}


def _unify_word(word: str) -> str:
    """Return the stem that a word shares with its synonyms and irregular forms."""
    stem = stem_word(lists.PARTICIPLES.get(word) or lists.PRESENT_FORMS.get(word, word))
    return _SYNONYMS.get(stem, stem)


_KINDS = {_unify_word(word): SCOPE for word in lists.SCOPE_WORDS} | {
    _unify_word(word): group for word, group in lists.EXCLUSIVE_WORDS.items()
}


@functools.lru_cache(_CACHED_WORDS)
def _make_term(word: str, capitalized: bool) -> Term:
    word = lists.NUMBERS.get(word, word)
    if word in CHOICES:
        subject, name = CHOICES[word]
        return Term(name, subject)
    if any(map(str.isdigit, word)):
        return Term(word, NUMBER)
    if not word.replace("-", "").isalpha():
        return Term(word, NAME)
    stem = _unify_word(word)
    return Term(stem, _KINDS.get(stem, NAME if capitalized else ""))
