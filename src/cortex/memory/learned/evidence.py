"""The user's own words from which a fact was learned."""

from cortex.db.connect import Tx
from cortex.memory import histories, lookup
from cortex.memory.learned import records
from cortex.memory.learned.records import FactOrigin, Quote
from cortex.memory.model import Fact


def find_quote(private: Tx, fact: Fact) -> Quote | None:
    """Return a fact's quote if a run stored it. Any writer can put a quote in `meta`, but only a run writes records."""
    claimed = records.read_quote(fact)
    if claimed is None:
        return None
    for fact_id in histories.list_versions(private, fact.id):
        if records.read_record(private, FactOrigin, fact_id) is not None:
            original = records.read_quote(lookup.read_history(private, fact_id)[0])
            if original is not None and original.text == claimed.text:
                return original
    return None
