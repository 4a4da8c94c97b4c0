"""How recalled facts overlap: which only repeat one placed before them, and which contradict each other. Pure."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import combinations

from cortex.base import limits
from cortex.memory.model import Fact
from cortex.settings.project_detection import USER

# Up to this many facts are compared in pairs, which needs no word lists.
_COMPARED_MAX = 30
_SHORT_WORDS = 8
_STEM_CHARS = 4
_DATE_CHARS = len("2026-01-31")


def fold_repeats(facts: Sequence[Fact]) -> list[Fact]:
    """The facts without those that surely say the same as an earlier one: see `normal_form`."""
    repeated = find_repeats(facts)
    return [fact for fact in facts if fact.id not in repeated]


def find_repeats(facts: Sequence[Fact]) -> dict[str, Fact]:
    """The earlier fact that each repeat says the same as, by the id of the repeat."""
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
    """The facts that share half of their words with another, or are short. Only these need the costly normal form."""
    if len(facts) > _COMPARED_MAX:
        return _list_with_same_words(facts)
    words = [{word.strip(".,;:!")[:_STEM_CHARS] for word in fact.content.lower().split()} for fact in facts]
    alike = set()
    for (one, first), (other, second) in combinations(enumerate(words), 2):
        if max(len(first), len(second)) <= _SHORT_WORDS or 2 * len(first & second) >= min(len(first), len(second)):
            alike |= {one, other}
    return [facts[place] for place in sorted(alike)]


def _list_with_same_words(facts: Sequence[Fact]) -> list[Fact]:
    """The facts that can have the normal form of another. This takes linear time, but has to import the word lists."""
    from cortex.memory.statements.fixed_words import list_fixed_words

    words = [list_fixed_words(fact.content) for fact in facts]
    counts = Counter(words)
    return [fact for fact, own in zip(facts, words, strict=True) if counts[own] > 1]


def _has_same_scope(fact: Fact, earlier: Fact) -> bool:
    """The same words say something else of another project, under another key, or in a dialogue on another day."""
    if fact.project != earlier.project and USER not in {fact.project, earlier.project}:
        return False
    if fact.thread is not None and fact.valid_from[:_DATE_CHARS] != earlier.valid_from[:_DATE_CHARS]:
        return False
    # The key of a document's section says where it stands, not what it is about.
    is_section = "#" in (fact.key or "") and "#" in (fact.source or "")
    return is_section or fact.key in {None, earlier.key}


def contradict(one: Fact, other: Fact) -> bool:
    """Whether two facts say different things of one slot for the same time.

    The slot of a project, or the same key in a project and in what is true of the user everywhere.
    """
    if one.key is None or one.key != other.key or one.id == other.id:
        return False
    if one.project != other.project and USER not in {one.project, other.project}:
        return False
    apart = _before(one, other) or _before(other, one)
    return not apart and _normalize(one.content) != _normalize(other.content)


def _normalize(text: str) -> tuple[str, ...]:
    from cortex.memory.statements.normal_form import normalize_statement  # few briefings have facts that are alike

    return normalize_statement(text)


def _before(one: Fact, other: Fact) -> bool:
    return one.valid_until is not None and one.valid_until <= other.valid_from
