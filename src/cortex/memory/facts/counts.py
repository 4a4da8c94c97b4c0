"""Row counts of a database."""

from typing import Any

from msgspec import Struct

from cortex.db.backup import UNSCRUBBED
from cortex.db.connect import Tx, query_integer
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.projects.projects import IN_USE
from cortex.sessions.kept.turns import IS_NO_TURN


class Counts(Struct, frozen=True, kw_only=True):
    """Counts over all projects and ledger origins. `facts` counts the unretracted facts."""

    facts: int
    revisions: int
    projects: int
    forgotten: int
    unscrubbed: int
    origins: int
    entries: int
    checkpoints: int


def count_stored_facts(tx: Tx) -> int:
    """Count all facts that are not forgotten, including ended and retracted ones."""
    return query_integer(tx, "SELECT count(*) FROM fact WHERE erased_at IS NULL")


def count_valid_by_type(tx: Tx, now: str) -> dict[str, int]:
    valid, bindings = TimeView(as_of=compute_effective_now(tx, now)).to_sql()
    rows: Any = tx.execute(
        f"SELECT r.type, count(*) FROM revision AS r WHERE {valid} AND {IS_NO_TURN} GROUP BY r.type", bindings
    )
    return dict(rows)


def count_entries(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(sum(size), 0) FROM ledger_log")


def count_checkpoints(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(sum(checkpoints), 0) FROM ledger_log")


def count(tx: Tx) -> Counts:
    return Counts(
        facts=query_integer(tx, f"SELECT count(*) FROM revision AS r WHERE retired_at IS NULL AND {IS_NO_TURN}"),
        revisions=query_integer(tx, "SELECT count(*) FROM revision"),
        projects=query_integer(tx, f"SELECT count(*) FROM project AS p WHERE {IN_USE}"),
        forgotten=query_integer(tx, "SELECT count(*) FROM fact WHERE erased_at IS NOT NULL"),
        unscrubbed=query_integer(tx, f"SELECT count(*) FROM fact WHERE {UNSCRUBBED}"),
        origins=query_integer(tx, "SELECT count(*) FROM ledger_log"),
        entries=count_entries(tx),
        checkpoints=count_checkpoints(tx),
    )
