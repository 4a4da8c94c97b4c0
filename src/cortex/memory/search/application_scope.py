"""Recognition of searches that an application makes for one of its users."""

from cortex.base.user_projects import is_user_project
from cortex.memory.facts.application_data import TYPES
from cortex.memory.gate.filters import Filters


def selects_items(filters: Filters) -> bool:
    """Check whether only the adapters' items pass. Their hits need no highlights, near duplicates or later facts."""
    return bool(filters.types) and all(kind in TYPES for kind in filters.types)


def selects_user_data(filters: Filters) -> bool:
    """Check whether only user projects pass, or only the items of some projects."""
    names = filters.reach.patterns if filters.projects is None else filters.projects
    if names and all(map(is_user_project, names)):
        return True
    return selects_items(filters) and (filters.projects is not None or filters.reach.limited)
