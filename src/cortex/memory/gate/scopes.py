"""The scopes of facts, and their labels. `base/rule_scopes.py` has the rules."""

from cortex.base import rule_scopes
from cortex.base.rule_scopes import APPLIES, Scopes, Viewpoint
from cortex.memory.gate import labels
from cortex.memory.model import Fact


def read_scopes(fact: Fact) -> Scopes:
    return rule_scopes.read_scopes(fact.project, fact.key, fact.source, fact.meta)


def describe_scope(fact: Fact) -> str:
    """Return a fact's label, or ""."""
    return next((label.text for label in labels.list_labels(fact) if label.state in labels.SCOPES), "")


def measure_distance(fact: Fact, viewpoint: Viewpoint) -> int:
    """Return a fact's distance from an agent. A pin asks for a fact in every folder."""
    return APPLIES if fact.pinned else viewpoint.measure_distance(read_scopes(fact))


def may_update(later: Fact, earlier: Fact) -> bool:
    """Check the ends of a chain of links, which may lead through a fact without a scope into another scope."""
    both = read_scopes(later), read_scopes(earlier)
    return rule_scopes.EVERYWHERE in both or rule_scopes.share_scope(*both)
