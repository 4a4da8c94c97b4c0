"""Briefings from a server of an earlier release, which neither selects nor labels rules by their scope."""

from cortex.base import rule_scopes
from cortex.memory.gate import scopes
from cortex.memory.recall import briefings
from cortex.memory.recall.briefings import Briefing


def apply_scopes(briefing: Briefing, folder: str, query: str) -> Briefing:
    """Write a briefing again if it lacks a label. It has no front matter, so only folders and modes are known."""
    facts = [briefings.restore_fact(fact) for fact in briefing.facts]
    labelled = list(facts)
    if labelled == facts:
        return briefing
    viewpoint = rule_scopes.Viewpoint(folder, rule_scopes.extract_words(query))
    kept = [fact for fact in labelled if scopes.measure_distance(fact, viewpoint) <= viewpoint.distance_max]
    return briefings.rebuild_briefing(briefing, kept, (), has_query=bool(query.strip()))
