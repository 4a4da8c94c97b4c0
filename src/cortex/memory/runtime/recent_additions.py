"""An in-memory summary of recently added facts, which revalidates a cached full-text result in microseconds.

Each new fact is read once and reduced to *triggers*: the stems of its words, and the ids of its possible near
duplicates. A cached result has triggers too: the stems of its query, and the ids of its hits. The result stays valid
while no later fact shares a trigger with it. Facts that can affect a result in other ways are left to the complete
check in memory/search/cache_revalidate.py. For a hybrid result, the summary replaces that check's comparison of words.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

import msgspec

from cortex.db.connect import Tx
from cortex.memory.facts.change_versions import Versions
from cortex.memory.index import full_text, special_letters, spellings

# The summary is updated on the event loop, so an update reads only a few short facts.
ROWS_MAX = 16
FACT_BYTES_MAX = 2_000
ALIKE_MAX = 100

# A fact with a key may hide another, and a dialogue turn changes its neighbours' windows. Their text is NULL here.
_ADDED = (
    "SELECT r.id, iif(r.key IS NULL AND r.thread IS NULL AND r.grams IS NULL"
    f" AND octet_length(r.content) + octet_length(r.tags) <= {FACT_BYTES_MAX}, r.content || ' ' || r.tags, NULL)"
    " FROM json_each(?) AS j CROSS JOIN project AS p ON p.name = j.value"
    f" CROSS JOIN revision AS r ON r.project_id = p.id AND r.id > ? LIMIT {ROWS_MAX + 1}"
)
_ALIKE = (
    "SELECT r.fact_id FROM marked AS own CROSS JOIN marked AS other ON other.mark = own.mark"
    " AND other.revision_id < own.revision_id CROSS JOIN revision AS r ON r.id = other.revision_id"
    f" WHERE own.revision_id = ? LIMIT {ALIKE_MAX + 1}"
)


@dataclass
class RecentAdditions:
    """The triggers of some projects' rows after `first`, up to `last`.

    `versions` are the projects' versions at `last`. Their results may change without a write at the time `until`.
    """

    versions: Versions
    first: int
    last: int
    until: str = ""
    latest_row_by_trigger: dict[str, int] = field(default_factory=dict)

    def extend(self, tx: Tx, projects: tuple[str, ...], last: int) -> None:
        """Add the rows up to `last`, the snapshot's last row. Start again there if one cannot be summarized."""
        triggers = _read_triggers(tx, projects, self.last) if last >= self.last else None
        if triggers is None:
            self.first = last
            self.latest_row_by_trigger.clear()
        else:
            self.latest_row_by_trigger.update(triggers)
        self.last = last

    def has_any_after(self, triggers: Iterable[str], row: int) -> bool:
        latest = self.latest_row_by_trigger
        return any(latest[trigger] > row for trigger in latest.keys() & triggers)


def list_result_triggers(query: str, hit_ids: Iterable[str]) -> tuple[str, ...] | None:
    """Return the triggers of a full-text result, or None if its query matches more than whole stems."""
    terms = spellings.list_plain_terms(query)
    return None if terms is None else (*full_text.list_stems(" ".join(terms)), *hit_ids)


def _read_triggers(tx: Tx, projects: tuple[str, ...], after: int) -> dict[str, int] | None:
    rows: list[Any] = tx.execute(_ADDED, (msgspec.json.encode(projects).decode(), after)).fetchall()
    if len(rows) > ROWS_MAX or any(text is None or special_letters.contains_any(text) for _, text in rows):
        return None
    triggers: dict[str, int] = {}
    for row, text in sorted(rows):
        alike = [str(fact_id) for (fact_id,) in tx.execute(_ALIKE, (row,))]
        if len(alike) > ALIKE_MAX:
            return None
        triggers |= dict.fromkeys((*full_text.list_stems(text), *alike), row)
    return triggers
