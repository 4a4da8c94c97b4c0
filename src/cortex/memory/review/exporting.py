"""Export of pins, review decisions and histories in the `meta` of facts."""

from msgspec import structs

from cortex.db.connect import Tx
from cortex.ledger import carried_decisions
from cortex.ledger.carried_decisions import FactDecisions
from cortex.ledger.mark_entries import ENDING_DIGITS, REVIEW_EXPORT_KEY, VERSIONS_EXPORT_KEY
from cortex.memory.facts import marks
from cortex.memory.model import Fact


def read_all_decisions(tx: Tx) -> dict[str, FactDecisions]:
    return carried_decisions.read_decisions(tx, marks.COUNTS)


def mark_for_export(fact: Fact, decisions: dict[str, FactDecisions]) -> Fact:
    fact = marks.mark_for_export(fact)
    decided = decisions.get(fact.id[-ENDING_DIGITS:]) if fact.retired_at is None else None
    if decided is None and REVIEW_EXPORT_KEY not in (fact.meta or ()):
        return fact
    return structs.replace(fact, meta=carried_decisions.add_to_meta(fact.meta, decided))


def add_versions(fact: Fact, neighbours: dict[str, list[str | None]]) -> Fact:
    """Record a fact's neighbouring versions in `meta`. A stored value is dropped, since anyone may have written it."""
    if fact.id not in neighbours and VERSIONS_EXPORT_KEY not in (fact.meta or ()):
        return fact
    meta = {name: item for name, item in (fact.meta or {}).items() if name != VERSIONS_EXPORT_KEY}
    if fact.id in neighbours and fact.retired_at is None:
        meta[VERSIONS_EXPORT_KEY] = neighbours[fact.id]
    return structs.replace(fact, meta=meta or None)
