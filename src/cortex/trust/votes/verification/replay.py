"""The policy pass, which replays the vote ledger through `apply` and compares the result with the stored tables."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from dataclasses import replace as changed
from functools import cached_property
from itertools import batched
from typing import Any

import apsw

from cortex.base import limits, times
from cortex.base.progress import Progress
from cortex.db.connect import Tx
from cortex.errors import ClockAhead, Conflict, Corrupt, CortexError, Forbidden, Invalid, NotFound
from cortex.ledger import merkle
from cortex.ledger.findings import UNFORESEEN, Findings
from cortex.trust.votes import apply, events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import Ballot, Event, Genesis, LogRestored, Signed
from cortex.trust.votes.log import Appended, Log
from cortex.trust.votes.verification.replay_copy import ReplayCopy

# The tables that `apply` derives from the leaves, each with the number of leading columns in its primary key.
_DERIVED_TABLES = {"vote_agent": 1, "vote_key": 1, "vote_current": 3, "vote_tally": 2, "vote_judged": 3}
_BY_TEXT = ("vote_current", "vote_tally", "vote_judged")
_BY_NAME = {"vote_agent": "name", "vote_key": "public"}

_Row = tuple[Any, ...]


def check(
    tx: Tx,
    origin: str,
    findings: Findings,
    copy: ReplayCopy,
    *,
    size: int,
    void: set[int],
    progress: Progress,
    all_rows: bool = False,
) -> None:
    """Replay the leaves that the copy lacks, and compare the weights and tables with those in the database.

    Leaves in `void` have no effect. For a resumed copy, only the rows that changed are compared, unless `all_rows` is
    set. If a resumed copy disagrees, the whole log is replayed again.
    """
    if copy.resumed:
        resumed_findings = Findings()
        try:
            _check(tx, origin, resumed_findings, copy, size, void, progress, touched_only=not all_rows)
        except UNFORESEEN:
            copy.reset()
        else:
            if not resumed_findings.list:
                return
            copy.reset()
    trial = Findings()
    try:
        _check(tx, origin, trial, copy, size, void, progress)
    except apsw.Error:
        # The copy's disk may be full, so retry in memory. An error in the database itself will recur.
        copy.reset(on_disk=False)
        trial = Findings()
        _check(tx, origin, trial, copy, size, void, progress)
    findings.take(trial)


def _check(
    tx: Tx,
    origin: str,
    findings: Findings,
    copy: ReplayCopy,
    size: int,
    void: set[int],
    progress: Progress,
    *,
    touched_only: bool = False,
) -> None:
    if touched_only:
        copy.tx.execute(_TOUCHING).fetchall()
    log = _replay(tx, copy.tx, origin, findings, size, void, progress)
    if log is not None:
        logs.store(copy.tx, log)
    if touched_only:
        _compare_touched(tx, copy.tx, origin, findings)
    else:
        for table, key in _DERIVED_TABLES.items():
            order = f"SELECT * FROM {table} NOT INDEXED ORDER BY {_format_order_by(key)}"
            _compare(_Table(table, key, copy.tx), tx.execute(order), copy.tx.execute(order), origin, findings)


def _replay(
    tx: Tx, copy: Tx, origin: str, findings: Findings, size: int, void: set[int], progress: Progress
) -> Log | None:
    """Replay the leaves after those in the copy. Return the log's state, or None if it has no genesis."""
    log = logs.read_state(copy)
    start = 0 if log is None else log.size
    where = f"WHERE id > {start:d}" if start else ""
    rows: Any = tx.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger NOT INDEXED {where} ORDER BY id")
    range_ = [] if log is None else merkle.decode_range(log.range, log.size)
    done = 0
    for chunk in batched(rows, limits.TEXT_CHUNK_LEAVES):
        for row in chunk:
            idx = row[0] - 1
            ts = _read_time(row, origin, findings)
            event = None if idx in void or ts is None else _read_event(row, origin, findings)
            if log is not None:
                # A `restored` event is checked against the root at its index.
                log.size = idx
                log.range = b"".join(range_) if isinstance(event, LogRestored) else b""
            if event is not None:
                log = _apply_event(copy, log, event, row, findings)
            merkle.append_to_range(range_, start + done, row[17])
            done += 1
            if log is not None:
                log.size, log.head, log.ts = idx + 1, row[17], max(log.ts, ts or "")
        progress(done, size - start, "rules")
    if log is not None:
        log.range = b"".join(range_)
    return log


def _read_time(row: _Row, origin: str, findings: Findings) -> str | None:
    if times.is_stored(row[13]):
        return str(row[13])
    findings.add("LEAF_FORM", f"invalid time {row[13]!r}", origin=origin, entry=row[0] - 1)
    return None


def _read_event(row: _Row, origin: str, findings: Findings) -> Event | None:
    """Return a leaf's event, or None if it is malformed or belongs to another log.

    Only malformed votes are reported here. The integrity pass reports the other kinds.
    """
    try:
        event = events.decode(row[1], logs.encode_row_event(row, origin))
        if (row[1] == "vote") != (row[12] is None) or (row[1] == "genesis") != (row[0] == 1):
            return None
    except (Corrupt, Invalid) as error:
        if row[1] == "vote" and row[12] is None:
            findings.add("LEAF_FORM", str(error), origin=origin, entry=row[0] - 1)
        return None
    return event if event.log == origin else None


def _apply_event(copy: Tx, log: Log | None, event: Event, row: _Row, findings: Findings) -> Log | None:
    """Apply one event. An event that the rules reject becomes a finding and has no effect."""
    idx = row[0] - 1
    weight = row[5]
    ts = row[13]
    signed = Signed(event, ())
    try:
        if isinstance(event, Genesis):
            apply.start(copy, signed, ts, append=_count_leaf)
            return logs.read_state(copy)
        if log is None:
            return None
        if isinstance(event, Ballot):
            applied = apply.apply(copy, log, signed, ts, append=_count_leaf)
            if applied.weight_e6 != weight:
                message = f"the vote's weight is {weight}, but the rules give {applied.weight_e6}"
                findings.add("WEIGHT_POLICY", message, origin=event.log, entry=idx)
            return log
        trial = changed(log)
        with copy:
            apply.apply(copy, trial, signed, ts, append=_count_leaf)
        return trial
    except (CortexError, OverflowError) as error:
        findings.add(_to_finding_code(event, error), str(error), origin=event.log, entry=idx)
    return log


def _count_leaf(tx: Tx, log: Log, signed: Signed, ts: str, weight_e6: int | None) -> Appended:
    """Replace `logs.append` during a replay. The leaf is not stored, because the log already has it."""
    log.size += 1
    log.ts = ts
    log.votes += isinstance(signed.event, Ballot)
    return Appended(log.size - 1, ts, b"", b"", weight_e6)


def _to_finding_code(event: Event, error: CortexError | OverflowError) -> str:
    if isinstance(error, ClockAhead | OverflowError):
        return "TIME_ORDER"
    if isinstance(error, Conflict) and isinstance(event, LogRestored):
        return "HISTORY_REWRITTEN"
    return "KEY_NOT_VALID" if isinstance(error, Conflict | Forbidden | NotFound) else "LEAF_FORM"


def _format_order_by(columns: int) -> str:
    return ", ".join(str(number + 1) for number in range(columns))


@dataclass(frozen=True)
class _Table:
    """A table to compare. `key` is the number of leading columns in its primary key."""

    name: str
    key: int
    copy: Tx

    @cached_property
    def columns(self) -> list[str]:
        return [str(row[1]) for row in self.copy.execute(f"PRAGMA table_info({self.name})")]

    def describe_difference(self, stored: _Row | None, replayed: _Row | None) -> str:
        if stored is None or replayed is None:
            return (
                f"is {'missing' if stored is None else 'present'}, but replaying the votes gives "
                f"{'a row' if replayed else 'no row'}"
            )
        columns = zip(self.columns, stored, replayed, strict=False)
        differences = [
            f"{name} {_format_value(actual)}, but replaying the votes gives {_format_value(expected)}"
            for name, actual, expected in columns
            if actual != expected
        ]
        return "has " + "; ".join(differences)


def _compare(table: _Table, stored: Iterable[_Row], replayed: Iterable[_Row], origin: str, findings: Findings) -> None:
    key = table.key
    lefts = iter(stored)
    rights = iter(replayed)
    left, right = next(lefts, None), next(rights, None)
    while left is not None or right is not None:
        if left == right:
            left, right = next(lefts, None), next(rights, None)
            continue
        first = min(row[:key] for row in (left, right) if row is not None)
        at_left, at_right = (row if row is not None and row[:key] == first else None for row in (left, right))
        message = f"{table.name} {', '.join(map(_format_value, first))} {table.describe_difference(at_left, at_right)}"
        findings.add("STATE_POLICY", message, origin=origin)
        left = left if at_left is None else next(lefts, None)
        right = right if at_right is None else next(rights, None)


def _format_value(value: object) -> str:
    if value is None:
        return "nothing"
    return value.hex() if isinstance(value, bytes) else str(value)


def _compare_touched(tx: Tx, copy: Tx, origin: str, findings: Findings) -> None:
    for key in copy.execute("SELECT fact, digest FROM temp.touched_text ORDER BY 1, 2").fetchall():
        for table in _BY_TEXT:
            columns = _DERIVED_TABLES[table]
            rows = f"SELECT * FROM {table} WHERE fact = ? AND digest = ? ORDER BY {_format_order_by(columns)}"
            compared = _Table(table, columns, copy)
            _compare(compared, tx.execute(rows, key), copy.execute(rows, key), origin, findings)
    for table, column in _BY_NAME.items():
        names = copy.execute("SELECT name FROM temp.touched_row WHERE made = ? ORDER BY 1", (table,)).fetchall()
        for name in names:
            rows = f"SELECT * FROM {table} WHERE {column} = ?"
            _compare(_Table(table, 1, copy), tx.execute(rows, name), copy.execute(rows, name), origin, findings)


def _build_triggers() -> Iterator[str]:
    for operation in ("INSERT", "UPDATE"):
        for table in _BY_TEXT:
            yield (
                f"CREATE TEMP TRIGGER touching_{table}_{operation} AFTER {operation} ON main.{table}"
                " BEGIN INSERT OR REPLACE INTO touched_text VALUES (new.fact, new.digest); END"
            )
        for table, column in _BY_NAME.items():
            yield (
                f"CREATE TEMP TRIGGER touching_{table}_{operation} AFTER {operation} ON main.{table}"
                f" BEGIN INSERT OR REPLACE INTO touched_row VALUES ('{table}', new.{column}); END"
            )


# Triggers record the rows that a replay writes, because SQLite's update hook skips WITHOUT ROWID tables.
_TOUCHING = ";\n".join(
    (
        "CREATE TEMP TABLE touched_text (fact, digest, PRIMARY KEY (fact, digest)) WITHOUT ROWID",
        "CREATE TEMP TABLE touched_row (made, name, PRIMARY KEY (made, name)) WITHOUT ROWID",
        *_build_triggers(),
    )
)
