"""The judge of whether two facts say the same.

Only the grade "identical" is certain, so only it may fold a fact or cast a vote. The other grades are guesses for a
person to check. Similar vectors or words show that two statements have the same topic, and the words in which they
differ then decide the grade.
"""

import hashlib
import re
from typing import Literal

from cortex.base import limits
from cortex.memory.index.full_text import stem_word
from cortex.memory.search import near_duplicates
from cortex.memory.statements import statement_words as lists
from cortex.memory.statements.identity import identify_statement
from cortex.memory.statements.parsing import NAME, NUMBER, SCOPE, ParsedStatement, Term, parse_statement

Grade = Literal["identical", "probably_same", "conflicting", "related"]

# Two cosine thresholds: one for statements on the same topic, and a higher one for possible paraphrases.
RELATED_COSINE = 0.70
_PARAPHRASE_COSINE = 0.80
# The fraction of terms that paraphrases must share. It is lower if their vectors are similar.
_OVERLAP_WITH_VECTORS = 0.2
_OVERLAP_ALONE = 0.66
# Two paraphrases may have at most this many terms that they do not share.
_OWN_TERMS_MAX = 5

# Text in which every character counts: code, flags, signed numbers and comparison operators.
_LITERAL = re.compile(r"`[^`]+`|(?<![^\s(])[-+]{1,2}\w[\w-]*|[<>=!]=|(?<= )[<>](?= )")


class JudgedText:
    """A text, prepared for comparison with many others. For an excerpt, pass the `digest` of the complete text."""

    __slots__ = ("digest", "is_negated", "parsed", "text", "words")

    def __init__(self, text: str, digest: str | None = None) -> None:
        self.digest = digest or compute_digest(text)
        self.text = text[: limits.LIKENESS_CHARS].strip()
        self.words = frozenset(map(stem_word, near_duplicates.extract_words(self.text)))
        self.parsed = parse_statement(self.text)
        if self.parsed is not None:
            self.is_negated = self.parsed.negated
        else:
            negations = sum(word in near_duplicates.NEGATIONS for word in near_duplicates.iter_tokens(self.text))
            self.is_negated = negations % 2 == 1


def compute_digest(text: str) -> str:
    """Return a short value that only identical statements share."""
    return hashlib.blake2b(identify_statement(text).encode(errors="surrogatepass"), digest_size=16).hexdigest()


def judge_statements(one: JudgedText, other: JudgedText, cosine: float | None = None) -> Grade | None:
    """Grade two statements, or return None if they are unrelated. `cosine` is that of their vectors, if known."""
    if one.digest == other.digest:
        return "identical"
    likeness = near_duplicates.measure_likeness(one.words, other.words)
    grade = None
    if one.parsed and other.parsed:
        grade = _compare_terms(one.parsed, other.parsed, cosine)
    if grade is None and likeness >= near_duplicates.ALIKE:
        grade = _compare_near_duplicates(one, other)
    if grade == "probably_same" and _differ_only_in_literals(one.text, other.text):
        return "conflicting"
    if grade is None and (likeness >= _OVERLAP_ALONE or (cosine or 0) >= RELATED_COSINE):
        return "related"
    return grade


def _compare_near_duplicates(one: JudgedText, other: JudgedText) -> Grade | None:
    """Grade texts of any length that share nearly all their words."""
    if one.is_negated != other.is_negated:
        # "writes no XML" does not deny "writes CSV".
        return "conflicting" if one.words == other.words else None
    if any(character.isdigit() for word in one.words ^ other.words for character in word):
        return None  # different versions, dates or ports
    if one.parsed and other.parsed and one.parsed.stems == other.parsed.stems:
        return _compare_order(one.parsed, other.parsed)
    return "probably_same"


def _differ_only_in_literals(one: str, other: str) -> bool:
    """Check whether the same sentence has other code, flags, signs or operators."""
    if _LITERAL.findall(one) == _LITERAL.findall(other):
        return False
    return identify_statement(_LITERAL.sub("``", one)) == identify_statement(_LITERAL.sub("``", other))


def _compare_terms(one: ParsedStatement, other: ParsedStatement, cosine: float | None) -> Grade | None:
    """Grade two short statements. A different value conflicts only if the subject is the same."""
    shared = len(one.stems & other.stems)
    overlap = shared / (len(one.stems) + len(other.stems) - shared)
    if overlap < _OVERLAP_WITH_VECTORS:
        return None
    ours = [term for term in one.terms if term.stem not in other.stems]
    theirs = [term for term in other.terms if term.stem not in one.stems]
    our_kinds = {term.kind for term in ours}
    their_kinds = {term.kind for term in theirs}
    clashes = (our_kinds & their_kinds) - {""}
    if SCOPE in clashes or (_has_own_subject(one, other) and _has_own_subject(other, one)):
        return None
    if clashes:
        return "conflicting" if _values_conflict(one, other, clashes, (ours, theirs), cosine) else None
    if not ours and not theirs and one.negated == other.negated:
        return _compare_order(one, other)
    if NUMBER in our_kinds | their_kinds or len(ours) + len(theirs) > _OWN_TERMS_MAX or _swaps_a_word(one, other):
        return None
    if one.negated != other.negated:
        return "conflicting" if all(term.stem == "allow" for term in (*ours, *theirs)) else None
    by_words = overlap >= _OVERLAP_ALONE and not (ours and theirs) and our_kinds | their_kinds == {""}
    return "probably_same" if by_words or (cosine or 0) >= _PARAPHRASE_COSINE else None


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
    if len(clashes - lists.UNIT_GROUPS if NUMBER in clashes else clashes) > 1:
        return False
    if min(sum(term.kind == NUMBER for term in terms) for terms in differences) > 1:
        return False
    ours, theirs = ([term for term in terms if term.kind not in clashes] for terms in differences)
    if any(term.kind == SCOPE for term in (*ours, *theirs)):
        return False
    if NAME in clashes:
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


def _compare_order(one: ParsedStatement, other: ParsedStatement) -> Grade | None:
    """Compare statements with the same terms: "A calls B" differs from "B calls A", and "to" from "from"."""
    ours, theirs = (" ".join(term.stem for term in each.terms) for each in (one, other))
    # A phrase that moved from the end to the front does not count as a change of order.
    is_in_order = ours == theirs or (len(one.terms) > 2 and not one.negated and ours in f"{theirs} {theirs}")
    if one.frame == other.frame and not is_in_order:
        if one.negated and one.terms[-1].kind and one.terms[-1].kind == other.terms[-1].kind:
            return "conflicting"  # "pnpm, not npm" and "npm, not pnpm"
        return None
    if ours == theirs and _swaps_prepositions(one, other):
        return "conflicting"
    differing = set(one.frame.split()) ^ set(other.frame.split())
    return None if any(pair <= differing for pair in lists.OPPOSED_FUNCTION_WORDS) else "probably_same"


def _swaps_prepositions(one: ParsedStatement, other: ParsedStatement) -> bool:
    """Check whether two statements differ as "from A to B" and "to A from B" do."""
    ours = [word for word in one.frame.split() if word in lists.PREPOSITIONS]
    theirs = [word for word in other.frame.split() if word in lists.PREPOSITIONS]
    return ours != theirs and sorted(ours) == sorted(theirs)
