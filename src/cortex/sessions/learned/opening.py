"""The way to the records for every read. If `cortex learn` never ran, it costs one index lookup."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from cortex.db.connect import Tx, query_value
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.state_records import has_learn_records

if TYPE_CHECKING:
    from cortex.sessions.learned.reading import RecordReader

# One request asks a server for at most this many facts by id.
NAMED_FACTS_MAX = 1_000


def read_version(tx: Tx) -> tuple[object, ...]:
    """Return a value for cache keys that changes with the records. They belong to no project's version."""
    return (query_value(tx, "SELECT commit_token FROM file_state"),) if has_learn_records(tx) else ()


def open_records(sources: Sequence[FactSource], view: TimeView, named: Mapping[str, Fact]) -> RecordReader | None:
    """Return a reader if there are records. They have no history, so they do not apply to a past `known_at`."""
    if view.known_at is not None or not has_learn_records(sources[-1].tx):
        return None
    from cortex.sessions.learned.reading import RecordReader  # many memories never learn

    return RecordReader(sources, view, named)
