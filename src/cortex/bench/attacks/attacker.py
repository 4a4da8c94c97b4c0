"""A simulated attacker with write access to a vote ledger, who edits rows and recomputes what its keys allow."""

import dataclasses
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apsw

from cortex.base import limits
from cortex.bench.attacks.fixture import BuiltLedger, cosign_note
from cortex.db.connect import Tx
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.ledger import checkpoint, encoding, merkle
from cortex.ledger.node_key import NodeKey
from cortex.trust.votes import apply, events, policy
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AdminRotated, Event, Genesis, LogRestored, PolicySet, Signed
from cortex.trust.votes.log import Appended, Log
from cortex.trust.votes.policy import UNIT
from cortex.trust.votes.verification import replay_copy

# The attack levels, which say how much the attacker recomputes after an edit. EDIT recomputes nothing. REHASHED
# recomputes everything that needs no key: weights, links, tree, batches, state and derived tables. The other levels
# also sign every checkpoint again: with the attacker's own key, with the log's key, or with the keys of the log and its
# witnesses.
EDIT = "edit"
REHASHED = "rehashed"
OWN_KEY = "own key"
LOG_KEY = "log key"
WITNESS_KEYS = "witness keys"
LEVELS = (EDIT, REHASHED, OWN_KEY, LOG_KEY, WITNESS_KEYS)

TRIGGERS = ("vote_ledger_keep", "vote_ledger_stay")
# The tables that are derived from the votes.
_DERIVED_TABLES = ("vote_agent", "vote_key", "vote_current", "vote_tally", "vote_judged")

_Row = tuple[Any, ...]


class Attacker:
    """Tools for tampering with a copy of a ledger. `weights` overrides the rules' weight for some rows."""

    def __init__(self, built: BuiltLedger, folder: Path) -> None:
        self.built = built
        self.folder = folder
        self.path = built.copy(folder)
        self.receipts = built.receipts
        self.weights: dict[int, int] = {}
        self.sql: Tx = _connect(self.path)

    def close(self) -> None:
        self.sql.close()

    def reopen(self) -> None:
        self.sql.close()
        self.sql = _connect(self.path)

    # Reading.

    def read_value(self, sql: str, bindings: Any = ()) -> Any:
        """Return the first column of the first row, or None if there is no row."""
        row: Any = self.sql.execute(sql, bindings).fetchone()
        return row and row[0]

    @property
    def log(self) -> Log:
        return logs.require_log(self.sql)

    def find_vote(self, agent: str, fact: str) -> int:
        return int(
            self.read_value(
                "SELECT max(id) FROM vote_ledger WHERE agent_id = ? AND fact_id = ?", (agent, self.built.facts[fact])
            )
        )

    def find_last_event(self, kind: str, where: str = "1") -> int:
        return int(self.read_value(f"SELECT max(id) FROM vote_ledger WHERE kind = ? AND {where}", (kind,)))

    def read_signed_event(self, number: int) -> Signed:
        row: Any = self.sql.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger WHERE id = ?", (number,)).fetchone()
        size = events.SIGNATURE_BYTES
        signatures = row[14]
        sigs = tuple(signatures[at : at + size] for at in range(0, len(signatures), size))
        return Signed(events.decode(row[1], logs.encode_row_event(row, self.built.origin)), sigs)

    @property
    def target(self) -> int:
        """The row id of the vote to attack. It was cast on the last day by an agent whose receipts have proofs."""
        return self.find_vote(self.built.target, "fig")

    @property
    def own_vkey(self) -> str:
        return NodeKey(self.folder / "attacker.key").vkey(self.built.origin)

    # Editing.

    @contextmanager
    def suspend_triggers(self) -> Iterator[Tx]:
        texts = [self.read_value("SELECT sql FROM sqlite_schema WHERE name = ?", (name,)) for name in TRIGGERS]
        for name in TRIGGERS:
            self.sql.execute(f"DROP TRIGGER {name}")
        try:
            yield self.sql
        finally:
            for text in texts:
                self.sql.execute(text)

    def edit(self, *statements: str, bindings: Any = ()) -> None:
        with self.suspend_triggers() as tx:
            for sql in statements:
                tx.execute(sql, bindings)

    def update_entry(self, number: int, change: str, bindings: Any = ()) -> None:
        self.edit(f"UPDATE vote_ledger SET {change} WHERE id = {number:d}", bindings=bindings)

    def edit_schema(self, *statements: str) -> None:
        for sql in statements:
            self.sql.execute(sql)

    def remove(self, number: int, *, renumber: bool) -> None:
        event_id = self.read_value("SELECT event_id FROM vote_ledger WHERE id = ?", (number,))
        self.sql.execute("DELETE FROM vote_reason WHERE event_id = ?", (event_id,))
        self.edit(f"DELETE FROM vote_ledger WHERE id = {number:d}")
        if renumber:
            # Renumber through negative ids, so that two rows never share an id.
            self.edit(
                f"UPDATE vote_ledger SET id = -id WHERE id > {number:d}",
                "UPDATE vote_ledger SET id = -id - 1 WHERE id < 0",
            )

    def append(self, signed: Signed) -> None:
        """Append an event without applying the rules or updating the state row."""
        log = self.log
        last: Any = self.sql.execute("SELECT id, hash, timestamp FROM vote_ledger ORDER BY id DESC LIMIT 1").fetchone()
        if log.size != last[0]:
            # Entries were removed, so link to the last remaining one and use placeholder hashes for the tree.
            log.size, log.head, log.range = last[0], last[1], bytes(merkle.HASH_BYTES) * last[0].bit_count()
        weight = 0 if isinstance(signed.event, events.Ballot) else None
        with self._hide_unique_index() if self._has_event(signed.event.id) else nullcontext():
            logs.append(self.sql, log, signed, log.ts, weight)

    def _has_event(self, event_id: str) -> bool:
        return self.read_value("SELECT 1 FROM vote_ledger WHERE event_id = ?", (event_id,)) is not None

    @contextmanager
    def _hide_unique_index(self) -> Iterator[None]:
        """Hide the unique index on event ids during the block. Rows added in the block are missing from it."""
        index_row: Any = self.sql.execute(f"SELECT * FROM sqlite_schema WHERE name = '{_IDS}'").fetchone()
        self._rewrite_schema(f"DELETE FROM sqlite_schema WHERE name = '{_IDS}'", ())
        try:
            yield
        finally:
            self._rewrite_schema("INSERT INTO sqlite_schema VALUES (?, ?, ?, ?, ?)", index_row)

    def _rewrite_schema(self, sql: str, bindings: Any) -> None:
        self.sql.execute("PRAGMA writable_schema = ON")
        self.sql.execute(sql, bindings)
        self.sql.execute(f"PRAGMA schema_version = {self.read_value('PRAGMA schema_version') + 1}")
        self.reopen()

    # Recomputing.

    def recompute(self, level: str) -> None:
        if level != EDIT:
            self.rebuild()
        if level in {OWN_KEY, LOG_KEY, WITNESS_KEYS}:
            self.reseal(level)

    def rebuild(self) -> None:
        """Recompute everything that needs no key: replay the rules, and link each row to the previous one."""
        replay = _RuleReplay(self.built.origin, self.weights)
        rows: list[Any] = self.sql.execute(f"SELECT {logs.LEAF_COLUMNS} FROM vote_ledger ORDER BY id").fetchall()
        with self.suspend_triggers() as tx, tx:
            tx.execute("DELETE FROM vote_tree")
            tx.execute("DELETE FROM vote_merkle_roots")
            previous_hash = bytes.fromhex(encoding.hash_origin(self.built.origin))
            batch = list[tuple[int, bytes, str]]()
            for index, row in enumerate(rows):
                hashed = self._relink_row(row, previous_hash, replay.apply_row(row))
                for node in merkle.append_to_range(replay.range, index, hashed)[limits.NODE_LEVEL_MIN :]:
                    tx.execute("INSERT INTO vote_tree VALUES (?, ?, ?)", node)
                if row[1] == "vote":
                    batch.append((row[0], hashed, row[13]))
                previous_hash = hashed
            self._write_batches(tx, batch)
            _write_state(tx, replay, rows, previous_hash)
            for table in _DERIVED_TABLES:
                _copy_table(replay.tx, tx, table)
        replay.tx.close()

    def _relink_row(self, row: _Row, previous_hash: bytes, weight: int | None) -> bytes:
        """Update a row's weight, link and hash. A row that cannot be encoded keeps its hash."""
        number = row[0]
        linked = (*row[:5], weight, *row[6:16], previous_hash, row[17])
        try:
            hashed = merkle.hash_leaf(logs.encode_row(linked, self.built.origin))
        except Corrupt:
            hashed = row[17]
        mirror = None if weight is None else weight / UNIT
        self.sql.execute(
            "UPDATE vote_ledger SET weight_e6 = ?, vote_weight = ?, prev_hash = ?, hash = ? WHERE id = ?",
            (weight, mirror, previous_hash, hashed, number),
        )
        return hashed

    def _write_batches(self, tx: Tx, votes: list[tuple[int, bytes, str]]) -> None:
        size = limits.VOTE_BATCH_LEAVES
        for index in range(len(votes) // size):
            batch = votes[index * size : (index + 1) * size]
            root = merkle.compute_root(hashed for _, hashed, _ in batch)
            row = (index + 1, root, batch[0][0], batch[-1][0], size, batch[-1][2])
            tx.execute("INSERT INTO vote_merkle_roots VALUES (?, ?, ?, ?, ?, ?, NULL, NULL)", row)

    def reseal(self, level: str) -> None:
        """Sign every checkpoint again. Move checkpoints that are past the end of the log to its last entry."""
        key = self.folder / "attacker.key" if level == OWN_KEY else Path(f"{self.path}.key")
        origin = self.built.origin
        signer = NodeKey(key).load_signer(self.built.origin)
        rows: list[Any] = self.sql.execute("SELECT hash, timestamp FROM vote_ledger ORDER BY id").fetchall()
        sizes = {min(row[0], len(rows)) for row in self.sql.execute("SELECT tree_size FROM vote_checkpoints")}
        self.sql.execute("DELETE FROM vote_checkpoints")
        for number, size in enumerate(sorted({*sizes, len(rows)}), 1):
            root = merkle.compute_root(row[0] for row in rows[:size])
            note = checkpoint.sign(checkpoint.Checkpoint(origin, size, root), signer)
            if level == WITNESS_KEYS:
                note = cosign_note(note, self.built.witnesses)
            row = (number, size, root, note, rows[size - 1][1])
            self.sql.execute("INSERT INTO vote_checkpoints VALUES (?, ?, ?, ?, NULL, ?)", row)
        self.seal_state()

    def seal_state(self) -> None:
        self.sql.execute(
            "UPDATE vote_seal SET (checkpoints, sealed_size, sealed_at) ="
            " (SELECT id, tree_size, created_at FROM vote_checkpoints ORDER BY id DESC LIMIT 1)"
        )


_IDS = "vote_ledger_event"


def _connect(path: Path) -> Tx:
    """Open a connection that never syncs to disk, because the copy is disposable."""
    connection = apsw.Connection(str(path))
    connection.execute("PRAGMA synchronous = OFF")
    return connection


class _RuleReplay:
    """A row-by-row replay of the log. Events that the rules reject have no effect, and signatures are not checked."""

    def __init__(self, origin: str, weights: dict[int, int]) -> None:
        self.tx = replay_copy.open_blank(":memory:")
        self.range: list[bytes] = []
        self.log: Log | None = None
        self.vkey = ""
        self.admin = b""
        self.policy = ""
        self._origin = origin
        self._weights = weights

    def apply_row(self, row: _Row) -> int | None:
        """Apply a row, and return the weight to store with it."""
        weight: int | None = row[5]
        try:
            event = events.decode(row[1], logs.encode_row_event(row, self._origin))
        except Corrupt, Invalid:
            return weight
        self._track_state(event)
        weights: list[int | None] = []
        log = self.log and dataclasses.replace(self.log, size=row[0] - 1, range=b"".join(self.range))
        try:
            with self.tx:
                self._apply(log, Signed(event, ()), row[13], _make_weight_recorder(weights))
        except CortexError, OverflowError, ValueError:
            return weight
        return self._weights.get(row[0], weights[0])

    def _apply(self, log: Log | None, signed: Signed, ts: str, append: apply.Append) -> None:
        if log is None:
            if isinstance(signed.event, Genesis):
                apply.start(self.tx, signed, ts, append=append)
                self.log = logs.require_log(self.tx)
            return
        apply.apply(self.tx, log, signed, ts, append=append)
        self.log = log

    def _track_state(self, event: Event) -> None:
        """Update the state row's values from an event, without checking who signed it."""
        match event:
            case Genesis(key=key, policy=rules, vkey=vkey):
                self.admin, self.policy, self.vkey = bytes.fromhex(key), policy.encode(rules), vkey
            case LogRestored(vkey=vkey):
                self.vkey = vkey
            case AdminRotated(new=new):
                self.admin = bytes.fromhex(new)
            case PolicySet(policy=rules):
                self.policy = policy.encode(rules)


def _make_weight_recorder(weights: list[int | None]) -> Callable[[Tx, Log, Signed, str, int | None], Appended]:
    def append(tx: Tx, log: Log, signed: Signed, ts: str, weight_e6: int | None) -> Appended:
        weights.append(weight_e6)
        log.size += 1
        log.ts = ts
        return Appended(log.size - 1, ts, b"", b"", weight_e6)

    return append


def _write_state(tx: Tx, replay: _RuleReplay, rows: list[Any], head: bytes) -> None:
    tx.execute(
        "UPDATE vote_log SET vkey = ?, admin = ?, policy = ?, size = ?, head = ?, range = ?, ts = ?, votes = ?",
        (
            replay.vkey, replay.admin, replay.policy, len(rows), head, merkle.encode_range(replay.range), rows[-1][13],
            sum(row[1] == "vote" for row in rows),
        ),
    )  # fmt: skip


def _copy_table(source: Tx, tx: Tx, table: str) -> None:
    tx.execute(f"DELETE FROM {table}")
    for row in source.execute(f"SELECT * FROM {table}"):
        tx.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)


AttackStep = Callable[[Attacker], None]


def _do_nothing(at: Attacker) -> None:
    """Leave the database unchanged."""


@dataclass(frozen=True)
class Attack:
    """One attack. `row` is its row number in the design's table of attacks, or a topic.

    `run` is applied first. Then the attacker recomputes what its level allows, and `after` is applied. `bundle`
    modifies the exported bundle. `crowded` attacks need a ledger with a complete vote batch and stored tree nodes.
    `allowed` attacks are changes that no verifier has to detect.
    """

    row: str
    name: str
    run: AttackStep = _do_nothing
    after: AttackStep = _do_nothing
    levels: tuple[str, ...] = LEVELS
    bundle: Callable[[Path], None] | None = None
    crowded: bool = False
    allowed: bool = False


def make_sql_step(*statements: str) -> AttackStep:
    return lambda at: at.edit(*statements)
