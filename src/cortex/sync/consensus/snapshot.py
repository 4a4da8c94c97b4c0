"""Snapshots for new or lagging members: SQLite files with the consensus tables but no facts."""

from bisect import bisect_left
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import msgspec

from cortex.db.connect import Tx, create_file, query_integer, query_value
from cortex.errors import Conflict, Corrupt, Unavailable
from cortex.ledger import verified_state
from cortex.memory.gate import includes
from cortex.ops.context import Context
from cortex.sync.consensus.position import OrderPosition, read_position, write_position
from cortex.trust.access import api_key_records
from cortex.trust.admission import policy
from cortex.trust.votes import checkpoint_signing
from cortex.trust.votes import log as logs

# The tables derived from the log. Installing a snapshot replaces these, extends vote_ledger and merges the rest.
_DERIVED = ("vote_log", "vote_tree", "vote_agent", "vote_key", "vote_current", "vote_tally", "vote_judged")
_TABLES = (*_DERIVED, "vote_ledger", "vote_merkle_roots", "api_key", "admission_policy", "project_include")


async def write_snapshot(ctx: Context, path: Path) -> None:
    await ctx.database.read(lambda tx: _write(tx, path))


async def install_snapshot(ctx: Context, path: Path, *, epoch: str | None = None, discard: bool = False) -> None:
    """Install a snapshot in one transaction, keeping this database's facts, vote reasons and API keys.

    With `epoch`, the snapshot must belong to that history and be ahead of the database. Raises Conflict if the database
    has votes or agents that the snapshot lacks, unless `discard` is set.
    """
    if await ctx.database.write(lambda tx: _install(tx, path, epoch, discard=discard)):
        # Otherwise the next verification would report the dropped entries as a rollback.
        verified_state.update(ctx.settings.home, ctx.database.path, _forget_votes)
    ctx.keyring.forget()


def _forget_votes(state: verified_state.VerifiedState) -> verified_state.VerifiedState:
    return msgspec.structs.replace(state, votes=None)


def _write(tx: Tx, path: Path) -> None:
    path.unlink(missing_ok=True)
    create_file(path)
    with closing(apsw.Connection(str(path))) as target:
        target.execute("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; BEGIN").fetchall()
        for table in _TABLES:
            target.execute(str(query_value(tx, "SELECT sql FROM sqlite_schema WHERE name = ?", (table,))))
            _copy_rows(tx, target, table)
        target.execute("CREATE TABLE position (json BLOB)")
        target.execute("INSERT INTO position VALUES (?)", (msgspec.json.encode(read_position(tx)),))
        target.execute("COMMIT")


def _install(tx: Tx, path: Path, epoch: str | None, *, discard: bool) -> bool:
    """Install the snapshot, and return whether any local log entries were dropped."""
    with closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)) as source:
        position = _check_snapshot(source)
        own = read_position(tx)
        if epoch is not None and (position.epoch != epoch or (own.epoch and position.applied <= own.applied)):
            raise Unavailable("the snapshot is not ahead of this database", "use another member")
        common = _count_common_entries(tx, source)
        if not discard:
            _refuse_own_entries(tx, common)
        dropped = _drop_entries_after(tx, common)
        for table in _DERIVED:
            tx.execute(f"DELETE FROM {table}")
            _copy_rows(source, tx, table)
        _copy_rows(source, tx, "vote_ledger", f"id > {common}")
        _copy_rows(source, tx, "vote_merkle_roots", f"vote_end_id > {common}")
        keys = api_key_records.read_records(source)
        api_key_records.KeysChanged(keys).apply(tx)
        _install_policy(tx, source, is_joining=epoch is None)
        _install_includes(tx, source, is_joining=epoch is None)
    if api_key_records.read_records(tx) != keys:
        tx.execute("UPDATE consensus_state SET unshared_keys = 1")
    checkpoint_signing.mark_restored(tx, restored=False)
    write_position(tx, position)
    return dropped


def _install_policy(tx: Tx, source: Tx, *, is_joining: bool) -> None:
    """Merge the cluster's rules. A new member drops its own, which would otherwise change the cluster's policy."""
    if is_joining:
        own = [rule.pattern for rule in policy.list_rules(tx) if rule.admit == "reviewed"]
        if opened := [pattern for pattern in own if not policy.is_reviewed(source, pattern)]:
            raise Conflict(
                f"cannot join: these projects are reviewed here, but open in the cluster: {', '.join(opened)}",
                "give them the same policy on both sides with `cortex project set`",
            )
        policy.delete_rules(tx)
    policy.PolicyChanged(tuple(policy.list_rules(source))).apply(tx)


def _install_includes(tx: Tx, source: Tx, *, is_joining: bool) -> None:
    """Merge the cluster's includes. As with the policy, a new member must not need a rule of its own."""
    own = includes.list_rules(tx) if is_joining else []
    if is_joining:
        tx.execute("DELETE FROM project_include")
    policy.PolicyChanged((), tuple(includes.list_saved(source))).apply(tx)
    rules = includes.list_rules(tx)
    for rule in own:
        if rule.is_included and rule.project not in includes.select_included(rules, rule.pattern):
            raise Conflict(
                f"cannot join: {rule.pattern} includes {rule.project} here, but not in the cluster",
                "remove the rule here with `cortex project include --remove`, and add it again after joining",
            )


def _check_snapshot(source: Tx) -> OrderPosition:
    try:
        source.execute("PRAGMA trusted_schema = OFF")
        log = logs.require_log(source)
        stored: Any = query_value(source, "SELECT json FROM position")
        if query_value(source, "PRAGMA quick_check") == "ok" and _read_entry_hash(source, log.size) == log.head:
            return msgspec.json.decode(stored, type=OrderPosition)
    except apsw.Error, msgspec.DecodeError:
        pass
    raise Corrupt("the snapshot of the vote ledger is incomplete or damaged", "try again, or use another member")


def _read_entry_hash(tx: Tx, number: int) -> object:
    return query_value(tx, "SELECT hash FROM vote_ledger WHERE id = ?", (number,))


def _count_common_entries(tx: Tx, source: Tx) -> int:
    """Count the entries that both logs share. Bisection works because each hash covers all earlier entries."""
    numbers = range(1, query_integer(tx, "SELECT coalesce(max(id), 0) FROM vote_ledger") + 1)
    return bisect_left(
        numbers, x=True, key=lambda number: _read_entry_hash(tx, number) != _read_entry_hash(source, number)
    )


def _refuse_own_entries(tx: Tx, common: int) -> None:
    """Raise Conflict if local entries would be lost, other than a genesis entry or a restore marker."""
    own = query_integer(
        tx, "SELECT count(*) FROM vote_ledger WHERE id > ? AND kind NOT IN ('genesis', 'restored')", (common,)
    )
    if own:
        raise Conflict(
            f"this database's vote ledger has entries that the cluster lacks ({own}), and two logs cannot be merged",
            "run `cortex cluster init` on this database and join the others to it, or drop the entries with "
            "--discard-votes",
        )


def _drop_entries_after(tx: Tx, common: int) -> bool:
    if _read_entry_hash(tx, common + 1) is None:
        return False
    tx.execute("DELETE FROM vote_reason WHERE event_id IN (SELECT event_id FROM vote_ledger WHERE id > ?)", (common,))
    tx.execute("DELETE FROM vote_merkle_roots WHERE vote_end_id > ?", (common,))
    trigger = str(query_value(tx, "SELECT sql FROM sqlite_schema WHERE name = 'vote_ledger_stay'"))
    tx.execute("DROP TRIGGER vote_ledger_stay")
    tx.execute("DELETE FROM vote_ledger WHERE id > ?", (common,))
    tx.execute(trigger)
    tx.execute("DELETE FROM vote_checkpoints WHERE tree_size > ?", (common,))
    tx.execute(
        "UPDATE vote_seal SET (checkpoints, sealed_size, sealed_at) ="
        " (SELECT count(*), coalesce(max(tree_size), 0), max(created_at) FROM vote_checkpoints)"
    )
    return True


def _copy_rows(source: Tx, target: Tx, table: str, condition: str = "1") -> None:
    """Copy only the columns that both sides have, because members with one protocol may differ in their schemas."""
    ours, theirs = ({str(row[1]) for row in tx.execute(f"PRAGMA table_info({table})")} for tx in (target, source))
    columns = sorted(ours & theirs)
    names = ", ".join(f'"{name}"' for name in columns)
    marks = ", ".join("?" * len(columns))
    rows = source.execute(f"SELECT {names} FROM {table} WHERE {condition}")
    target.executemany(f"INSERT INTO {table} ({names}) VALUES ({marks})", rows)
