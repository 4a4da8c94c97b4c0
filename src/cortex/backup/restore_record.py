"""The restore steps of a server: ending its OAuth grants, and recording what it must tell its clones."""

from collections.abc import Iterable
from typing import Any

from cortex.admin.restore_diff import RESTORE_REPORTED_MAX
from cortex.backup.sides import Side, read_version, select_ids
from cortex.base import times
from cortex.base.plurals import format_count
from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.gate.tally_sql import NOT_FALSE
from cortex.memory.versions import histories
from cortex.ops import journal
from cortex.settings import Settings
from cortex.trust.access import grants

# A backup without a ledger is as old as its database.
_INSERT_RESTORE = (
    "INSERT INTO main.restore (origin, restored_at, backup_at, is_blind) SELECT origin, ?1, coalesce("
    " (SELECT max(ts) FROM main.ledger_log WHERE NOT active), (SELECT min(applied_at) FROM main.migration)), ?2"
    " FROM main.ledger_log WHERE active"
)
_DROPPED = (
    "SELECT o.fact_id, o.recorded_at, o.content FROM replaced.revision AS o"
    " WHERE NOT EXISTS (SELECT 1 FROM main.revision WHERE rev = o.rev)"
)
# An erased fact has no revisions left, but its ledger entries have their times.
_DROPPED_AND_ERASED = (
    "SELECT o.subject, o.ts FROM replaced.fact AS f JOIN replaced.transactions AS o ON o.subject = f.id"
    " WHERE f.erased_at IS NOT NULL AND o.rev IS NOT NULL"
    " AND NOT EXISTS (SELECT 1 FROM main.transactions WHERE subject = o.subject AND rev = o.rev)"
)
_DROPPED_VOTES = (
    "FROM replaced.vote_ledger WHERE kind = 'vote' AND event_id NOT IN (SELECT event_id FROM main.vote_ledger)"
)
_OPPOSED = (
    f"SELECT DISTINCT fact_id {_DROPPED_VOTES} AND vote < 0"
    f" AND fact_id IN (SELECT id FROM main.fact WHERE erased_at IS NULL) LIMIT {RESTORE_REPORTED_MAX}"
)
_IS_NOT_FALSE = f"SELECT {NOT_FALSE} FROM revision AS r WHERE r.fact_id = ? AND r.retired_at IS NULL"
_INSERT_RECALLED = "INSERT OR IGNORE INTO main.recalled_revision (fact_id, recorded_at)"

_UNKNOWN_REMOVALS = (
    "cannot tell which people were removed since the backup, so they can sign in again if the provider lets them;"
    " check `cortex people list`, and run `cortex people remove PERSON`"
)


def record_restore(side: Side) -> None:
    """Write to the backup of the shared database. Call this before any later change is carried over."""
    tx = side.backup
    if tx is None or not side.is_restored:
        return
    tx.execute(_INSERT_RESTORE, (times.now(), side.is_blind or side.has_returning_facts))
    if side.current is None:
        return
    tx.execute("INSERT OR IGNORE INTO main.restore SELECT * FROM replaced.restore")
    tx.execute(f"{_INSERT_RECALLED} SELECT fact_id, recorded_at FROM replaced.recalled_revision")
    tx.execute(f"{_INSERT_RECALLED} {_DROPPED_AND_ERASED}")
    if "revision" in side.lost:
        return  # A fact's last revision may be among the lost rows.
    dropped: Any = tx.execute(_DROPPED)
    recalled = [(fact_id, at) for fact_id, at, text in dropped if text != read_current_text(side.current, fact_id)]
    tx.executemany(f"{_INSERT_RECALLED} VALUES (?, ?)", recalled)


def record_renumbered(tx: Tx, fact_ids: Iterable[str]) -> None:
    """Record the facts that the restore kept under new ids. Their authors' clones would otherwise miss them."""
    query = f"{_INSERT_RECALLED} SELECT fact_id, recorded_at FROM replaced.revision WHERE fact_id = ?"
    tx.executemany(query, [(fact_id,) for fact_id in fact_ids])


def describe_dropped_votes(side: Side) -> list[str]:
    """Tell a team's operator of the lost votes. Those that the server signed have no receipt to replay."""
    tx = side.backup
    if tx is None or side.current is None or not (side.is_restored and side.is_for_team):
        return []
    count = query_integer(tx, f"SELECT count(*) {_DROPPED_VOTES}")
    if not count or journal.read_ordering(tx) != "local":  # a member gets the votes back from its cluster
        return []
    note = f"dropped {format_count(count, 'newer vote')}; ask the team to vote again"
    if opposed := select_ids(tx, _OPPOSED):
        note += f", above all on these facts, which had votes against them: {', '.join(opposed)}"
    return [note]


def read_current_text(tx: Tx, fact_id: str) -> str | None:
    """Return what a statement says now, or None if it was recalled. It may have a new id."""
    version = read_version(tx, histories.list_versions(tx, fact_id)[-1])
    if version is None or version.retired_at or version.has_ended() or version.is_shadowed(tx):
        return None
    return version.content if query_value(tx, _IS_NOT_FALSE, (version.id,)) else None


def end_sign_ins(settings: Settings, side: Side) -> tuple[list[str], list[str]]:
    """Change the shared database of a backup. Return notes and warnings for the report.

    No grant survives, because the backup has refresh tokens that were rotated or revoked since.
    """
    tx = side.backup
    if tx is None or not side.is_restored:
        return [], []
    notes = []
    warnings = []
    grants.end_grants(tx, "1", (), "the database was restored", times.now())
    copies = [copy for copy in (tx, side.current) if copy is not None]
    if any(query_value(copy, "SELECT 1 FROM oauth_grant") for copy in copies):
        notes.append("the restore ended all grants, so everyone must sign in again")
    if side.current is not None:
        _carry_removals(tx)
    if removed := query_integer(tx, "SELECT count(removed_at) FROM person"):
        notes.append(f"{format_count(removed, 'person stays', 'people stay')} removed; see `cortex people list`")
    if notes or settings.oidc_issuer is not None:
        # As with API keys, a new machine is expected to lack later changes, but damage is a failure.
        if "person" in side.lost:
            warnings.append(_UNKNOWN_REMOVALS)
        elif side.is_gone:
            notes.append(_UNKNOWN_REMOVALS)
    return notes, warnings


def _carry_removals(tx: Tx) -> None:
    """Copy the people and their removals. A removal in the backup stays, since the backup may be the newer copy."""
    tx.execute(
        "INSERT INTO main.person SELECT * FROM replaced.person WHERE true"
        " ON CONFLICT DO UPDATE SET removed_at = ifnull(excluded.removed_at, removed_at)"
    )
