"""Retired revisions, nested inside the lines of a complete export.

Search ranking uses word statistics that include them, so a restored database needs them to give the same results. They
cannot have their own lines, because programs treat every line as an unretracted fact.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable

import msgspec

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.documents.formats.records.exported_facts import IMPORT_REVISIONS_MAX
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.facts import lookup
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.model import Fact

# Half of the import limit, so that a line still fits after another JSON encoder rewrites it.
_LINE_BYTES_MAX = limits.IMPORT_LINE_BYTES_MAX // 2
_FIELDS = ("id", "project", *FACT_FIELDS, "recorded_at", "retired_at", "actor")


class RetiredRevisions:
    """Spreads retired revisions evenly over the lines of their own project, so that filtering by project is safe."""

    def __init__(self, tx: Tx, filters: Filters, screen: Callable[[Fact], Fact]) -> None:
        self._screen = screen
        self._tx = tx
        self._reader = filters.reader
        self._lines_left: Counter[str] = Counter()
        self._retracted: defaultdict[str, deque[str]] = defaultdict(deque)
        self._revised: set[str] = set()
        condition, bindings = filters.to_sql()
        rows = tx.execute(
            "SELECT r.fact_id, (SELECT name FROM project WHERE id = r.project_id), count(*), count(r.retired_at)"
            f" {lookup.FROM} WHERE {condition} GROUP BY r.fact_id ORDER BY r.fact_id",
            bindings,
        )
        for fact_id, project, revisions, retired in rows:
            if retired == revisions:
                self._retracted[project].append(fact_id)
                continue
            self._lines_left[project] += 1
            if retired:
                self._revised.add(fact_id)

    def take(self, fact: Fact) -> list[msgspec.Raw]:
        """Return the revisions to nest in a fact's line: some retracted facts, then its own, as many as fit."""
        waiting = self._retracted[fact.project]
        share = math.ceil(len(waiting) / self._lines_left[fact.project])
        self._lines_left[fact.project] -= 1
        fact_ids = [fact.id] if fact.id in self._revised else []
        fact_ids += [waiting.popleft() for _ in range(share)]
        room = _LINE_BYTES_MAX - len(msgspec.json.encode(fact))
        taken: deque[msgspec.Raw] = deque()
        for fact_id in fact_ids:
            history = [one for one in gated.read_history(self._tx, self._reader, fact_id) if one.retired_at is not None]
            for revision in map(self._screen, history[::-1][: IMPORT_REVISIONS_MAX - 1]):
                encoded = msgspec.json.encode({name: getattr(revision, name) for name in _FIELDS})
                if len(encoded) > room:
                    break
                room -= len(encoded)
                taken.appendleft(msgspec.Raw(encoded))
        return list(taken)
