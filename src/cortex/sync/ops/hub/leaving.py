"""The projects that a new hub would receive from this machine."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Any

from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.ledger import chain
from cortex.settings.project_detection import USER
from cortex.sync.exchange import heads

_UNSENT_FACTS = (
    "SELECT p.name, f.id, f.erased_at IS NULL FROM transactions AS t JOIN fact AS f ON f.id = t.subject"
    " JOIN project AS p ON p.id = f.project_id WHERE t.log = ? AND t.idx >= ? AND t.kind = 'fact'"
)


def count_leaving(tx: Tx, hub_heads: Mapping[str, str], staying: Collection[str], *, user_facts: int) -> dict[str, int]:
    """Count, by project, the facts that the hub lacks. The ledger names a project even if all its facts stay.

    `user_facts` is the number of private facts that are about to be shared.
    """
    counts = Counter({USER: user_facts})
    for log in chain.list_logs(tx):
        size = heads.parse_size(hub_heads[log.origin]) if log.origin in hub_heads else 0
        rows: Any = tx.execute(_UNSENT_FACTS, (log.id, size))
        for project, fact_id, has_text in rows:
            counts[project] += bool(has_text) and fact_id not in staying
    return {project: count for project, count in sorted(counts.items()) if count or project != USER}


def describe_leaving(counts: Mapping[str, int]) -> list[str]:
    return [
        f"the project {project} will leave this machine: {format_count(count, 'fact') if count else 'only its name'}"
        for project, count in counts.items()
    ]
