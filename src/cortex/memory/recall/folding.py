"""Pure functions that find repeats and contradictions among recalled facts."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from cortex.base import limits
from cortex.memory.gate import scopes
from cortex.memory.model import Fact
from cortex.memory.statements.identity import are_identical, count_fixed_signs, identify_statement
from cortex.settings.project_detection import USER

_DATE_CHARS = len("2026-01-31")


def find_repeats(facts: Sequence[Fact]) -> dict[str, Fact]:
    """Map the id of each repeat to the earlier fact that it repeats."""
    repeated = {}
    by_identity: dict[str, list[Fact]] = defaultdict(list)
    signs = [count_fixed_signs(fact.content) for fact in facts]
    totals = Counter(signs)
    for fact, own in zip(facts, signs, strict=True):
        if totals[own] == 1:
            continue
        identical = by_identity[identify_statement(fact.content)]
        # Only the beginning of a very long text was read.
        is_cut = len(fact.content) >= limits.RECALL_FACT_CHARS
        first = None if is_cut else next((each for each in identical if _has_same_scope(fact, each)), None)
        if first is None:
            identical.append(fact)
        else:
            repeated[fact.id] = first
    return repeated


def _has_same_scope(fact: Fact, earlier: Fact) -> bool:
    """Check that two facts have the same project, scope, key and dialogue date. Otherwise their meaning may differ."""
    if scopes.describe_scope(earlier) not in {"", scopes.describe_scope(fact)}:
        return False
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
    return not is_disjoint and not are_identical(one.content, other.content)


def _ends_before(one: Fact, other: Fact) -> bool:
    return one.valid_until is not None and one.valid_until <= other.valid_from
