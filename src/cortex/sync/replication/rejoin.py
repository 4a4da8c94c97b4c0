"""Recovery from a forked log. This database drops its own branch and records those changes again."""

from collections.abc import Iterator
from typing import Any

from msgspec import structs

from cortex.base import times
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict
from cortex.ledger import attribution, chain, checkpoint_signing, merkle
from cortex.ledger.node_key import NodeKey
from cortex.sync.replication import placement, rule, settle

_CHUNK_ENTRIES = 1_000
_COLUMNS = "idx, kind, subject, project, rev, parent, digest, actor, ts"


def rejoin_log(tx: Tx, origin: str, common: int, key: NodeKey, *, at: str, actor: str) -> int:
    """Truncate a log to `common` entries. Copy the removed entries to a new origin, and return their number.

    The copies keep their ids, digests, authors and times, which preserves their votes and order.
    """
    forked = chain.find_log(tx, origin)
    if forked is None or forked.size <= common:
        raise Conflict(f"{origin} has changed in the meantime", "run `cortex cluster rejoin` again")
    common = query_integer(tx, "SELECT batch FROM transactions WHERE log = ? AND idx = ?", (forked.id, common))
    # The active log may be the forked one, or a successor that refers to the dropped entries.
    own = checkpoint_signing.begin_origin(tx, chain.find_active_log(tx), key, at=at, actor=actor)
    copy = _record_again(tx, forked.id, common, chain.generate_origin(chain.parse_node_name(own.origin)), key, actor)
    _copy_api_keys(tx, forked, max(common, 1), copy, key, 1)
    truncate_log(tx, forked, common)
    checkpoint_signing.begin_origin(tx, own, key, at=at, actor=actor)
    tx.execute("UPDATE member SET seen = coalesce(seen, ?)", (times.add_seconds(at, seconds=-1),))
    tx.execute("DELETE FROM sync_fork WHERE origin = ?", (origin,))
    renames = rule.Renames(tx)
    for rows in _read_chunks(tx, copy, 1):
        if renamed := {row[2] for row in rows if row[1] == "rename"}:
            placement.settle_projects(tx, renamed, renames)
        settle.settle_facts(tx, {row[2] for row in rows if row[1] != "rename"}, renames)
    return forked.size - common


def copy_tails(tx: Tx, cuts: dict[str, int], log: chain.LogAppender, key: NodeKey, *, at: str) -> None:
    """Copy each origin's entries after its cut into `log`. Their times start at `at`. The caller truncates the logs."""
    new_revs: dict[str, str] = {}
    for origin, cut in cuts.items():
        state = chain.find_log(tx, origin)
        assert state is not None
        start = log.flush(tx).size
        for rows in _read_chunks(tx, state.id, cut):
            for row in rows:
                _copy_entry(tx, log, (*row[:-1], times.add_seconds(max(at, log.ts), seconds=1e-6)), new_revs)
            log.flush(tx)
        _copy_api_keys(tx, state, cut, log.opened.id, key, start)


def _read_chunks(tx: Tx, log: int, start: int) -> Iterator[list[Any]]:
    query = f"SELECT {_COLUMNS} FROM transactions WHERE log = ? AND idx >= ? ORDER BY idx LIMIT {_CHUNK_ENTRIES}"
    while rows := tx.execute(query, (log, start)).fetchall():
        yield rows
        start += len(rows)


def _record_again(tx: Tx, forked: int, common: int, origin: str, key: NodeKey, actor: str) -> int:
    """Copy the end of a log into a new, sealed log and point the rows at the copies. Return the new log's id."""
    since = str(query_value(tx, "SELECT ts FROM transactions WHERE log = ? AND idx = ?", (forked, common)))
    log = chain.LogAppender(chain.create_log(tx, origin, key.vkey(origin), at=since, active=False))
    log.begin(since, actor)
    log.add("origin", subject=key.vkey(origin))
    log.end()
    new_revs: dict[str, str] = {}
    for rows in _read_chunks(tx, forked, max(common, 1)):
        for row in rows:
            _copy_entry(tx, log, row, new_revs)
        log.flush(tx)
    # Retractions in other logs still refer to the old revision ids, so copy them too.
    retractions: Any = tx.execute(
        f"SELECT {_COLUMNS} FROM transactions WHERE kind = 'retract' AND log <> ? ORDER BY ts", (forked,)
    )
    for row in [row for row in retractions if row[5] in new_revs]:
        _copy_entry(tx, log, row, new_revs)
    checkpoint_signing.seal(tx, log.flush(tx), key)
    return log.opened.id


def _copy_api_keys(tx: Tx, forked: chain.LogState, first: int, copy: int, key: NodeKey, start: int) -> None:
    """Give the copies, which start at index `start`, the API keys of their originals."""
    origin = str(query_value(tx, "SELECT origin FROM ledger_log WHERE id = ?", (copy,)))
    spans = attribution.list_spans(tx, forked.origin, first, forked.size - 1)
    moved = [attribution.KeySpan(origin, one.first - first + start, one.last - first + start, one.key) for one in spans]
    attribution.append(tx, moved, key)


def _copy_entry(tx: Tx, log: chain.LogAppender, row: tuple[Any, ...], new_revs: dict[str, str]) -> None:
    _, kind, subject, project, rev, parent, digest, actor, ts = row
    parent = new_revs.get(parent, parent)
    log.begin(ts, actor)
    position = log.add(kind, subject=subject, project=project, digest=digest, parent=parent, versioned=rev is not None)
    log.end()
    if position.rev is not None:
        new_revs[rev] = position.rev
        tx.execute(
            "UPDATE revision SET rev = ?, parent = ?, log = ?, idx = ?, recorded_at = ? WHERE rev = ?",
            (position.rev, parent, position.log, position.idx, position.ts, rev),
        )
    elif kind == "import":
        tx.execute("UPDATE import_run SET log = ?, idx = ? WHERE id = ?", (position.log, position.idx, subject))


def truncate_log(tx: Tx, state: chain.LogState, size: int) -> None:
    """Truncate a log to `size` entries.

    This is the only code that deletes ledger entries. It restores the guard trigger in the same transaction.
    """
    trigger = str(query_value(tx, "SELECT sql FROM sqlite_schema WHERE name = 'transactions_stay'"))
    tx.execute("DROP TRIGGER transactions_stay")
    tx.execute("DELETE FROM transactions WHERE log = ? AND idx >= ?", (state.id, size))
    tx.execute(trigger)
    tx.execute("DELETE FROM ledger_node WHERE log = ? AND (idx + 1) << level > ?", (state.id, size))
    tx.execute("DELETE FROM ledger_checkpoint WHERE log = ? AND tree_size > ?", (state.id, size))
    if not size:
        tx.execute("DELETE FROM ledger_log WHERE id = ?", (state.id,))
        return
    last: Any = tx.execute("SELECT hash, ts FROM transactions WHERE log = ? AND idx = ?", (state.id, size - 1))
    [(head, ts)] = last
    same_time = query_integer(tx, "SELECT count(*) FROM transactions WHERE log = ? AND ts = ?", (state.id, ts))
    # The logical clock starts at 0 in each microsecond. In a log's first microsecond, it starts at 1.
    clock = same_time if same_time == size else same_time - 1
    read_node = chain.open_log(tx, state.id).read_node
    peaks = [read_node(level, (size >> level) - 1) for level in reversed(range(size.bit_length())) if size >> level & 1]
    after = structs.replace(state, size=size, head=head, range=merkle.encode_range(peaks), ts=ts, clock=clock)
    chain.write_entries(tx, after, [], [])
    tx.execute(
        "UPDATE ledger_log SET (checkpoints, sealed_size, sealed_at) = (SELECT count(*), coalesce(max(tree_size), 0),"
        " max(created_at) FROM ledger_checkpoint WHERE log = ?1) WHERE id = ?1",
        (state.id,),
    )
