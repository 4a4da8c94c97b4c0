"""Pure functions that find repeats and contradictions among recalled facts."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import combinations

from cortex.base import limits
from cortex.memory.model import Fact
from cortex.settings.project_detection import USER

# Up to this many facts are compared pairwise, which avoids importing the word lists.
_COMPARED_MAX = 30
_SHORT_WORDS = 8
_STEM_CHARS = 4
_DATE_CHARS = len("2026-01-31")


def find_repeats(facts: Sequence[Fact]) -> dict[str, Fact]:
    """Map the id of each repeat to the earlier fact that it repeats."""
    repeated = {}
    by_form: dict[tuple[str, ...], list[Fact]] = defaultdict(list)
    for fact in _list_alike(facts):
        same_words = by_form[_normalize(fact.content)]
        # Only the beginning of a very long text was read.
        is_cut = len(fact.content) >= limits.RECALL_FACT_CHARS
        first = None if is_cut else next((each for each in same_words if _has_same_scope(fact, each)), None)
        if first is None:
            same_words.append(fact)
        else:
            repeated[fact.id] = first
    return repeated


def _list_alike(facts: Sequence[Fact]) -> Sequence[Fact]:
    """Return the facts that are short or share half their words with another. Only these need slow normalization."""
    if len(facts) > _COMPARED_MAX:
        return _list_with_same_words(facts)
    words = [{word.strip(".,;:!")[:_STEM_CHARS] for word in fact.content.lower().split()} for fact in facts]
    alike = set()
    for (one, first), (other, second) in combinations(enumerate(words), 2):
        if max(len(first), len(second)) <= _SHORT_WORDS or 2 * len(first & second) >= min(len(first), len(second)):
            alike |= {one, other}
    return [facts[place] for place in sorted(alike)]


def _list_with_same_words(facts: Sequence[Fact]) -> list[Fact]:
    """Return the facts that could share a normal form with another. Takes linear time but imports the word lists."""
    from cortex.memory.statements.fixed_words import list_fixed_words

    words = [list_fixed_words(fact.content) for fact in facts]
    counts = Counter(words)
    return [fact for fact, own in zip(facts, words, strict=True) if counts[own] > 1]


def _has_same_scope(fact: Fact, earlier: Fact) -> bool:
    """Check that two facts have the same project, key and dialogue date. Otherwise their meaning may differ."""
    if fact.project != earlier.project and USER not in {fact.project, earlier.project}:
        return False
    if fact.thread is not None and fact.valid_from[:_DATE_CHARS] != earlier.valid_from[:_DATE_CHARS]:
        return False
    # The key of a document section gives its location, not its subject.
    is_section = "#" in (fact.key or "") and "#" in (fact.source or "")
    return is_section or fact.key in {None, earlier.key}


def are_contradictory(one: Fact, other: Fact) -> bool:
    """Check whether two facts give different values for the same key at the same time.

    The facts must be in the same project, or one of them must be in the project `user`.
    """
    if one.key is None or one.key != other.key or one.id == other.id:
        return False
    if one.project != other.project and USER not in {one.project, other.project}:
        return False
    is_disjoint = _ends_before(one, other) or _ends_before(other, one)
    return not is_disjoint and _normalize(one.content) != _normalize(other.content)


def _normalize(text: str) -> tuple[str, ...]:
    from cortex.memory.statements.normal_form import normalize_statement  # lazy import: rarely needed

    return normalize_statement(text)


def _ends_before(one: Fact, other: Fact) -> bool:
    return one.valid_until is not None and one.valid_until <= other.valid_from
