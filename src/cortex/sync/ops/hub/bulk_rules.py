"""A hub requires the `admin` scope for removing many facts or a colleague's, even if a device sends the change.

The hub enforces this, because a device may run any version. A device also checks it first (`facts/selection.py`), so
that it does not block its own log.
"""

import itertools
import json
from collections.abc import Iterable
from typing import Any

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.ops.facts.authors import require_own_text
from cortex.ops.permissions import Permissions
from cortex.sessions.episodes.model import PATTERN
from cortex.sync.exchange.messages import LogRange, WireLeaf

# Devices commit a bulk removal in batches of this size. The last batch may hold a single fact.
FULL_BATCH_FACTS = 250
BATCH_GAP_SECONDS = 60

_ENTRY = (
    "SELECT t.kind, t.batch_n, t.ts FROM ledger_log AS l JOIN transactions AS t ON t.log = l.id"
    " WHERE l.origin = ? AND t.idx = ?"
)
_HAS_TEXT = "SELECT 1 FROM revision WHERE fact_id IN (SELECT value FROM json_each(?)) AND type <> ? LIMIT 1"
_IS_FROM_OTHERS = (
    "SELECT 1 FROM revision AS r JOIN ledger_log AS l ON l.id = r.log"
    " WHERE r.fact_id IN (SELECT value FROM json_each(?)) AND r.retired_at IS NULL"
    " AND l.origin NOT IN (SELECT origin FROM sync_origin WHERE key_name = ?) LIMIT 1"
)


def find_bulk_removals(tx: Tx, grant: Permissions, key_name: str, part: LogRange, first_new: int) -> dict[int, str]:
    """Find the entries in a range that need the `admin` scope. Return their positions with the reasons."""
    causes: dict[int, str] = {}
    erased: dict[str | None, str] = {}
    for _, group in itertools.groupby(enumerate(part.leaves[first_new:], first_new), key=lambda item: item[1].batch):
        batch = dict(group)
        earlier = _count_continued(tx, part, min(batch))
        cause = _judge_batch(tx, key_name, batch.values(), earlier) or _judge_authors(tx, grant, batch.values())
        if cause is not None:
            causes |= dict.fromkeys(batch, cause)
            erased |= {leaf.subject: cause for leaf in batch.values() if leaf.kind == "erase"}
    # Also refuse such a fact's earlier revisions. They arrive without text, so accepting them would erase the fact.
    for position in part.gone:
        subject = part.leaves[position].subject if first_new <= position < len(part.leaves) else ""
        if subject in erased and query_value(tx, _HAS_TEXT, (json.dumps([subject]), PATTERN)):
            causes[position] = erased[subject]
    return causes


def _judge_authors(tx: Tx, grant: Permissions, leaves: Iterable[WireLeaf]) -> str | None:
    """Keep a device from erasing more than its API key may erase over REST, where it can also open a user's view."""
    for fact_id in (str(leaf.subject) for leaf in leaves if leaf.kind == "erase"):
        project = str(query_value(tx, PROJECT_OF_FACT, (fact_id,)))
        if is_user_project(project) and grant.reach.includes(project):
            continue
        try:
            require_own_text(tx, grant.erases_only_for, [fact_id])
        except Forbidden as error:
            return error.message
    return None


def _count_continued(tx: Tx, part: LogRange, position: int) -> int:
    """Return the size of the full batch that the entry at `position` continues. Return 0 for a new command."""
    leaf = part.leaves[position]
    before = part.leaves[position - 1]
    row: Any = (before.kind, before.batch_n, before.ts)
    if position == 0:
        row = tx.execute(_ENTRY, (part.origin, part.start - 1)).fetchone()
    if row is None or (row[0], row[1]) != (leaf.kind, FULL_BATCH_FACTS) or not times.is_stored(row[2]):
        return 0
    return FULL_BATCH_FACTS if leaf.ts <= times.add_seconds(row[2], seconds=BATCH_GAP_SECONDS) else 0


def _judge_batch(tx: Tx, key_name: str, leaves: Iterable[WireLeaf], earlier: int) -> str | None:
    leaves = list(leaves)
    erased = [leaf.subject for leaf in leaves if leaf.kind == "erase"]
    # Do not count patterns, since erasing one episode erases them too. Also skip facts that this hub never had.
    if earlier + len(erased) > 1 and query_value(tx, _HAS_TEXT, (json.dumps(erased), PATTERN)):
        return f"erasing {format_count(earlier + len(erased), 'fact')} at once needs 'admin'"
    retracted = [leaf.subject for leaf in leaves if leaf.kind == "retract" and leaf.digest is None]
    # Allow retractions made by an import. Also allow those of the device's own facts, which may predate its hub.
    is_bulk = earlier + len(retracted) > 1 and all(leaf.kind != "import" for leaf in leaves)
    if is_bulk and query_value(tx, _IS_FROM_OTHERS, (json.dumps(retracted), key_name)):
        return f"retracting {format_count(earlier + len(retracted), 'fact')} at once needs 'admin'"
    return None
