"""SQL for the facts that may be stale."""

from typing import Any

import msgspec

from cortex.memory.gate.tally_sql import select_tally


class Staleness(msgspec.Struct, frozen=True):
    """Selects facts whose cited code changed, and facts with no revision or vote since `recorded_by`."""

    outdated_ids: frozenset[str]
    recorded_by: str

    def to_sql(self, bindings: dict[str, Any]) -> str:
        bindings |= {"outdated_ids": msgspec.json.encode(self.outdated_ids).decode(), "recorded_by": self.recorded_by}
        return (
            "(r.fact_id IN (SELECT value FROM json_each(:outdated_ids))"
            f" OR (r.recorded_at <= :recorded_by AND r.number = 1 AND {select_tally('1')} IS NULL))"
        )
