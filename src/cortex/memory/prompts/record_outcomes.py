"""The outcome of a decision record, for a prompt that matches another section. Options alone do not say which won."""

from collections.abc import Sequence
from itertools import takewhile
from operator import eq
from typing import Any

from cortex.ledger.fact_fields import RECORD_META_KEY
from cortex.memory.facts import lookup
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact, read_record_part
from cortex.memory.prompts import word_match
from cortex.memory.recall import ranks

_OUTCOMES = (
    f"SELECT r.id, r.key {lookup.FROM} WHERE p.name = ?1 AND r.key >= ?2 || '#' AND r.key < ?2 || '$'"
    f" AND r.retired_at IS NULL AND r.type = 'decision' AND instr(r.meta, '{RECORD_META_KEY}')"
)


def find_outcome(sources: Sequence[FactSource], view: TimeView, detail: Fact, remote: Sequence[Fact]) -> Fact | None:
    """Return the outcome that belongs to a record's section. `remote` has a server's selection."""
    document = ranks.find_document(detail)
    if document is None:
        return None

    def count_shared_headings(key: str | None) -> int:
        return sum(takewhile(bool, map(eq, str(key).split("/"), str(detail.key).split("/"), strict=False)))

    facts = [fact for fact in remote if fact.type == "decision" and read_record_part(fact)]
    facts = [fact for fact in facts if ranks.find_document(fact) == document]
    for tx, filters in sources:
        rows: Any = tx.execute(_OUTCOMES, (detail.project, document))
        # A log has several records in one file.
        nearest = sorted(rows, key=lambda row: -count_shared_headings(row[1]))
        facts += word_match.read_facts(FactSource(tx, filters), [row for row, _ in nearest], view)
    return max(facts, key=lambda fact: count_shared_headings(fact.key), default=None)
