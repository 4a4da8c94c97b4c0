"""The user's own words from which a fact was learned."""

from cortex.db.connect import Tx
from cortex.memory.facts import lookup
from cortex.memory.model import Fact
from cortex.memory.state_records import FACT_ORIGINS
from cortex.memory.versions import histories
from cortex.sessions.learned import records
from cortex.sessions.learned.records import Quote


def find_quote(private: Tx, fact: Fact) -> Quote | None:
    """Return a fact's quote if a run stored it. Any writer can put a quote in `meta`, but only a run writes records."""
    claimed = records.read_quote(fact)
    if claimed is None:
        return None
    for fact_id in histories.list_versions(private, fact.id):
        if FACT_ORIGINS.read(private, fact_id) is not None:
            original = records.read_quote(lookup.read_history(private, fact_id)[0])
            if original is not None and original.text == claimed.text:
                return original
    return None
