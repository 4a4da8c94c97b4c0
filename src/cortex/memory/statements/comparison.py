"""Detection of paraphrases and contradictions. Results are suggestions for a person, and never remove a fact.

Similar vectors or words show that two statements have the same topic. The differing words then decide the relation. A
different value for the same subject is a conflict. A different subject makes the statements unrelated.
"""

import functools
import re
from typing import Literal, NamedTuple

from cortex.memory.nearest.subjects import CHOICES
from cortex.memory.statements import statement_words as lists
from cortex.memory.statements.normal_form import STATEMENT_CHARS_MAX
from cortex.retrieval.index import unspaced

Relation = Literal["paraphrase", "denial", "other value"]

# Two cosine thresholds: one for statements on the same topic, and a higher one for possible paraphrases.
RELATED_COSINE = 0.70
_PARAPHRASE_COSINE = 0.80
# The fraction of terms that paraphrases must share. It is lower if their vectors are similar.
_OVERLAP_WITH_VECTORS = 0.2
_OVERLAP_ALONE = 0.66
# Two paraphrases may have at most this many terms that they do not share.
_OWN_TERMS_MAX = 5
_CACHED_WORDS = 1 << 15

_WORD = re.compile(r"\w+(?:[-.:/]\w+)*[+#]*|[<>]")
_CONTRACTION = re.compile(r"(?:\bca|\bwo)?n['’]t\b|\bcannot\b")
_ENDING = re.compile(r"(?<=\w{3})(?:ing|ed|e?s(?<!ss)|e)\Z")
# Sentences that omit their subject, as in reference documentation: "Returns …", "This is …".
_NO_SUBJECT = re.compile(
    r"(?:Returns:?|Return (?:an?|the)|Args:|Outputs|Raises|Yields|This is|Same|Defaults? (?:is|to)) (?!are |is )"
)
# Matches an indefinite object. "Open a Zip archive" does not contradict "Open a Tar archive".
_INDEFINITE_OBJECT = re.compile(r"(?!Use|Prefer|Is )[A-Z][a-z]+ an? (?:new )?[A-Z_]")
_SKIPPED = lists.ARTICLES | lists.AUXILIARIES | lists.FILLERS | (lists.PREPOSITIONS - {"before", "after"})
_VERBS = frozenset({*lists.AUXILIARIES, *lists.PRESENT_FORMS, *lists.FOREIGN_AUXILIARIES})
_NUMBER, _NAME, _SCOPE = "number", "name", "scope"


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


def _stem(word: str) -> str:
    word = lists.PARTICIPLES.get(word) or lists.PRESENT_FORMS.get(word, word)
    for form in (word, word.removesuffix("s"), word.removesuffix("ed"), re.sub(r"ies\Z", "y", word)):
        if form in lists.CLOSE_WORDS or form in lists.SPELLINGS:
            word = lists.CLOSE_WORDS.get(form) or lists.SPELLINGS[form]
            break
    stem = _ENDING.sub("", word)
    return stem[:-1] if len(stem) > 3 and stem[-1] == stem[-2] else stem


_KINDS = {_stem(word): _SCOPE for word in lists.SCOPE_WORDS} | {
    _stem(word): group for word, group in lists.EXCLUSIVE_WORDS.items()
}


@functools.lru_cache(_CACHED_WORDS)
def _make_term(word: str, capitalized: bool) -> Term:
    word = lists.NUMBERS.get(word, word)
    if word in CHOICES:
        subject, name = CHOICES[word]
        return Term(name, subject)
    if any(map(str.isdigit, word)):
        return Term(word, _NUMBER)
    if not word.replace("-", "").isalpha():
        return Term(word, _NAME)
    stem = _stem(word)
    return Term(stem, _KINDS.get(stem, _NAME if capitalized else ""))


def compare_statements(one: ParsedStatement, other: ParsedStatement, cosine: float | None) -> Relation | None:
    """Return the relation of two statements, if any. `cosine` is None unless they were matched by vectors."""
    shared = len(one.stems & other.stems)
    overlap = shared / (len(one.stems) + len(other.stems) - shared)
    if overlap < _OVERLAP_WITH_VECTORS:
        return None
    ours = [term for term in one.terms if term.stem not in other.stems]
    theirs = [term for term in other.terms if term.stem not in one.stems]
    our_kinds, their_kinds = {term.kind for term in ours}, {term.kind for term in theirs}
    clashes = (our_kinds & their_kinds) - {""}
    if _SCOPE in clashes or (_has_own_subject(one, other) and _has_own_subject(other, one)):
        return None
    if clashes:
        return "other value" if _values_conflict(one, other, clashes, (ours, theirs), cosine) else None
    if not ours and not theirs and one.negated == other.negated:
        return _compare_order(one, other)
    if _NUMBER in our_kinds | their_kinds or len(ours) + len(theirs) > _OWN_TERMS_MAX or _swaps_a_word(one, other):
        return None
    if one.negated != other.negated:
        return "denial" if all(term.stem == "allow" for term in (*ours, *theirs)) else None
    by_words = overlap >= _OVERLAP_ALONE and not (ours and theirs) and our_kinds | their_kinds == {""}
    return "paraphrase" if by_words or (cosine or 0) >= _PARAPHRASE_COSINE else None


def _has_own_subject(one: ParsedStatement, other: ParsedStatement) -> bool:
    return any(term.stem not in other.stems for term in one.terms[: one.subject_length])


def _values_conflict(
    one: ParsedStatement,
    other: ParsedStatement,
    clashes: set[str],
    differences: tuple[list[Term], list[Term]],
    cosine: float | None,
) -> bool:
    """Check whether the differing values of the kinds in `clashes` describe the same thing."""
    if one.negated or other.negated or not (one.single_valued and other.single_valued):
        return False
    # If two kinds of value differ, one qualifies the other: "Go with tabs", "Python with spaces". A number and its unit
    # count as one kind.
    if len(clashes - lists.UNIT_GROUPS if _NUMBER in clashes else clashes) > 1:
        return False
    if min(sum(term.kind == _NUMBER for term in terms) for terms in differences) > 1:
        return False
    ours, theirs = ([term for term in terms if term.kind not in clashes] for terms in differences)
    if any(term.kind == _SCOPE for term in (*ours, *theirs)):
        return False
    if _NAME in clashes:
        # Different names are weak evidence of a conflict, so everything else must be equal.
        takes_many = not lists.MANY_NAMED_VERBS.isdisjoint([*one.stems, *one.frame.split()])
        return not (ours or theirs or takes_many) and one.subject_length > 0 and min(map(len, differences)) == 1
    if not ours and not theirs:
        return True
    return cosine is not None and not _swaps_a_word(one, other) and max(len(ours), len(theirs)) <= 2


def _swaps_a_word(one: ParsedStatement, other: ParsedStatement) -> bool:
    """Check whether two sentences differ only in replaced words. That changes the meaning but barely the vector."""
    if len(one.terms) != len(other.terms) or one.frame != other.frame:
        return False
    return any(ours.stem != theirs.stem for ours, theirs in zip(one.terms, other.terms, strict=True))


def _compare_order(one: ParsedStatement, other: ParsedStatement) -> Relation | None:
    """Compare statements with the same terms: "A calls B" differs from "B calls A", and "to" from "from"."""
    ours, theirs = (" ".join(term.stem for term in each.terms) for each in (one, other))
    # A phrase that moved from the end to the front does not count as a change of order.
    is_in_order = ours == theirs or (len(one.terms) > 2 and not one.negated and ours in f"{theirs} {theirs}")
    if one.frame == other.frame and not is_in_order:
        if one.negated and one.terms[-1].kind and one.terms[-1].kind == other.terms[-1].kind:
            return "other value"  # "pnpm, not npm" and "npm, not pnpm"
        return None
    differing = set(one.frame.split()) ^ set(other.frame.split())
    return None if any(pair <= differing for pair in lists.OPPOSED_FUNCTION_WORDS) else "paraphrase"
