"""When a fact was first recorded: in the memory that it was imported from, or else here.

Ranking uses this, so that a restored memory answers as the original did. Anybody can write `meta`, so the time in it is
parsed, and can only make a fact older.
"""

from cortex.base import times
from cortex.memory.model import Fact

_EARLIEST = "1971-01-01T00:00:00.000000Z"

# For a revision aliased `r`.
FIRST_RECORDED = (
    f"min(r.recorded_at, ifnull(max('{_EARLIEST}',"
    " strftime('%Y-%m-%dT%H:%M:%fZ', r.meta ->> '$.imported.recorded_at')), r.recorded_at))"
)


def first_recorded_at(fact: Fact) -> str:
    """The same for a fact that was read."""
    origin = (fact.meta or {}).get("imported")
    stated = str(origin.get("recorded_at")) if isinstance(origin, dict) else ""
    return min(fact.recorded_at, max(_EARLIEST, stated)) if times.is_stored(stated) else fact.recorded_at
