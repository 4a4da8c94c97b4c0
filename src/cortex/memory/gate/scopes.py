"""The scopes of facts, and their labels. `base/rule_scopes.py` has the rules."""

from cortex.base import rule_scopes
from cortex.base.rule_scopes import APPLIES, Scopes, Viewpoint
from cortex.memory.gate import labels
from cortex.memory.model import Fact


def read_scopes(fact: Fact) -> Scopes:
    return rule_scopes.read_scopes(fact.project, fact.key, fact.source, fact.meta)


def describe_scope(fact: Fact) -> str:
    """Return a fact's label, or "". It is one of the caveats, unless the fact comes from an older server."""
    label = labels.find_scope(fact)
    return label or rule_scopes.describe_fields(fact.project, fact.key, fact.source, fact.meta)


def list_caveats(fact: Fact) -> list[str]:
    """Return the caveats to display, including the scope."""
    label = describe_scope(fact)
    return [label, *fact.caveats] if label and label not in fact.caveats else fact.caveats


def measure_distance(fact: Fact, viewpoint: Viewpoint) -> int:
    """Return a fact's distance from an agent. A pin asks for a fact in every folder."""
    return APPLIES if fact.pinned else viewpoint.measure_distance(read_scopes(fact))


def may_update(later: Fact, earlier: Fact) -> bool:
    """Check the ends of a chain of links, which may lead through a fact without a scope into another scope."""
    both = read_scopes(later), read_scopes(earlier)
    return rule_scopes.EVERYWHERE in both or rule_scopes.share_scope(*both)
