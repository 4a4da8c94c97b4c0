"""Simulate an attacker who can write to the database file: edit rows, then recompute hashes and signatures."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apsw

from cortex.base import limits
from cortex.documents.imports.import_files import ImportFiles
from cortex.ledger import chain, checkpoint, encoding, merkle
from cortex.ledger.findings import Verification
from cortex.ledger.node_key import NodeKey
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFacts
from cortex.trust.ops.ledger.ledger import AcceptLedger, ExportLedger, MakeCheckpoint, VerifyLedger
from cortex.trust.ops.votes.ballots import CastVote
from cortex.verify import Report, verify_path
from memory_harness import Clock, Memory

# How much the attacker recomputes after an edit. Each level includes the earlier ones.
# edit: nothing. rehashed: the row's hash. relinked: the rest of the chain, the tree and its state.
# forged: every checkpoint, signed with the attacker's key. resigned: the same, but signed with the log's key.
LEVELS = ("edit", "rehashed", "relinked", "forged", "resigned")

# Deletes the facts that have no revision left after an attack.
ORPHANS = "DELETE FROM fact WHERE erased_at IS NULL AND id NOT IN (SELECT fact_id FROM revision)"

TRIGGERS = ("transactions_keep", "transactions_stay")


def build(folder: Path) -> Path:
    """Build a ledger with every kind of entry, batches, and checkpoints in the middle and at the end."""
    folder.mkdir(exist_ok=True)
    path = folder / "memory.db"
    clock = Clock()
    (folder / "notes.jsonl").write_text('{"content": "imported one"}\n{"content": "imported two"}\n')
    with Memory(path, folder / "home", clock, checkpoint_leaves=1_000_000) as memory:
        alpha = memory.store("alpha is the first", key="slot", tags=["t"])  # 0, 1
        beta = memory.store("beta is retracted", project="second")  # 2
        batch = memory.call(StoreFacts(facts=[NewFact(content=f"gamma {n}") for n in range(3)])).facts  # 3, 4, 5
        clock.advance(minutes=1)
        memory.call(ReviseFact(id=alpha.id, content="alpha was revised"))  # 6
        memory.call(RetractFact(id=beta.id))  # 7
        memory.call(ForgetFact(id=batch[2].id))  # 8
        memory.call(RenameProject(old="second", new="renamed"))  # 9
        memory.call(ImportFiles(paths=[str(folder / "notes.jsonl")]))  # 10, 11, 12
        clock.advance(minutes=1)
        memory.store("delta stands alone")  # 13
        memory.call(MakeCheckpoint())
        clock.advance(minutes=1)
        memory.call(StoreFacts(facts=[NewFact(content=f"filler {n}") for n in range(270)]))  # 14 to 283
        clock.advance(minutes=1)
        memory.store("epsilon comes late")  # 284
        memory.store("zeta is the last")  # 285
        memory.call(MakeCheckpoint())
    return path


def store_facts(path: Path, home: Path, name: str) -> None:
    """Store facts while other processes verify the ledger."""
    with Memory(path, home, Clock(), checkpoint_leaves=7) as memory:
        for number in range(60):
            memory.store(f"{name} {number}")


def cast_votes(path: Path, home: Path, name: str) -> None:
    """Cast votes while other processes verify the ledger."""
    with Memory(path, home, Clock(), checkpoint_leaves=7) as memory:
        for number in range(30):
            fact = memory.store(f"{name} {number}")
            memory.call(CastVote(id=fact.id, vote=1, agent=name, reason="seen"))


@dataclass
class AttackedLedger:
    """A copy of a ledger, with methods to tamper with it and to verify it afterwards."""

    path: Path
    home: Path
    sql: apsw.Connection

    @classmethod
    def copy(cls, source: Path, folder: Path, *, remembered: bool = False) -> AttackedLedger:
        """Copy a ledger into `folder`. If `remembered` is true, its owner verifies it once before the attack."""
        path = folder / "memory.db"
        shutil.copy(source, path)
        shutil.copy(f"{source}.key", f"{path}.key")
        attacked = cls(path, folder / "home", apsw.Connection(str(path)))
        attacked.sql.execute("PRAGMA synchronous = OFF")
        if remembered:
            assert attacked.verify().ok
        return attacked

    def open(self) -> Memory:
        return Memory(self.path, self.home, Clock("2026-03-03T00:00:00Z"), checkpoint_leaves=1_000_000)

    def verify(self, *, accept: bool = False, **request: Any) -> Verification:
        """Verify the ledger as its owner. With `accept`, first accept its current state as valid."""
        with self.open() as memory:
            return memory.call(AcceptLedger() if accept else VerifyLedger(**request))

    def export(self, name: str = "bundle") -> Path:
        """Export the ledger, and return the path of the bundle."""
        target = self.path.parent / name
        with self.open() as memory:
            memory.call(ExportLedger(path=str(target)))
        return target

    def verify_bundle(self, bundle: Path, *, trust: bool = True, saved: Path | None = None) -> Report:
        """Verify a bundle offline, optionally with the log's public key (`trust`) and a saved checkpoint."""
        keys = self.path.parent / "trust.txt"
        keys.write_text(f"log {self.value('SELECT vkey FROM ledger_log ORDER BY id LIMIT 1')}\n")
        return verify_path(bundle, keys if trust else None, [saved] if saved else [])

    def save_checkpoint(self, size: int | None = None) -> Path:
        """Save the newest checkpoint, or the one closest to `size`, to a file outside the database."""
        order = "seq DESC" if size is None else f"abs(tree_size - {size})"
        file = self.path.parent / "kept.txt"
        file.write_text(self.value(f"SELECT note FROM ledger_checkpoint ORDER BY {order} LIMIT 1"))
        return file

    # Tampering.

    def value(self, sql: str, bindings: Any = ()) -> Any:
        row = self.sql.execute(sql, bindings).fetchone()
        return row and row[0]

    def fact_of(self, idx: int) -> Any:
        return self.value("SELECT subject FROM transactions WHERE idx = ?", (idx,))

    @contextmanager
    def without_triggers(self) -> Iterator[apsw.Connection]:
        """Drop the append-only triggers for the duration of the block."""
        definitions = [self.value("SELECT sql FROM sqlite_schema WHERE name = ?", (name,)) for name in TRIGGERS]
        for name in TRIGGERS:
            self.sql.execute(f"DROP TRIGGER {name}")
        try:
            yield self.sql
        finally:
            for definition in definitions:
                self.sql.execute(definition)

    def edit(self, sql: str, bindings: Any = ()) -> None:
        """Run a SQL statement with the append-only triggers disabled."""
        with self.without_triggers() as connection:
            connection.execute(sql, bindings)

    def cover_tracks(self, level: str, since: int) -> None:
        """Hide an edit by recomputing as much as `level` allows, starting at entry `since`."""
        if level == "rehashed":
            self.rehash(since)
        if level in {"relinked", "forged", "resigned"}:
            self.relink(since)
            self.rebuild_tree()
        if level in {"forged", "resigned"}:
            self.resign(self.path.parent / "attacker.key" if level == "forged" else None)

    def rehash(self, idx: int) -> None:
        """Recompute the hash of one row from its columns."""
        self.edit("UPDATE transactions SET hash = ? WHERE idx = ?", (self.compute_hash(idx), idx))

    def compute_hash(self, idx: int) -> bytes:
        row = self.sql.execute(f"SELECT {chain.LEAF_COLUMNS} FROM transactions WHERE idx = ?", (idx,)).fetchone()
        return merkle.hash_leaf(chain.encode_row(row))

    def relink(self, since: int) -> None:
        """Recompute the links and hashes from entry `since` to the end."""
        origin = bytes.fromhex(encoding.hash_origin(self.value("SELECT origin FROM ledger_log")))
        previous_hash = (
            self.value("SELECT hash FROM transactions WHERE idx < ? ORDER BY idx DESC LIMIT 1", (since,)) or origin
        )
        with self.without_triggers() as connection, connection:
            for (idx,) in connection.execute(
                "SELECT idx FROM transactions WHERE idx >= ? ORDER BY idx", (since,)
            ).fetchall():
                connection.execute("UPDATE transactions SET prev = ? WHERE idx = ?", (previous_hash, idx))
                previous_hash = self.compute_hash(idx)
                connection.execute("UPDATE transactions SET hash = ? WHERE idx = ?", (previous_hash, idx))

    def rebuild_tree(self) -> None:
        """Recompute the state row and the stored tree nodes from the entry hashes."""
        rows = self.sql.execute("SELECT hash, ts FROM transactions ORDER BY idx").fetchall()
        range_: list[bytes] = []
        nodes: list[merkle.Node] = []
        for index, (leaf_hash, _) in enumerate(rows):
            nodes += merkle.append_to_range(range_, index, leaf_hash)
        self.sql.execute("DELETE FROM ledger_node")
        for node in nodes:
            if node[0] >= limits.NODE_LEVEL_MIN:
                self.sql.execute("INSERT INTO ledger_node SELECT id, ?, ?, ? FROM ledger_log", node)
        # Count the earlier entries that have the last entry's timestamp. The first entry counts twice.
        clock = sum(ts == rows[-1][1] for _, ts in rows) - (rows[-1][1] != rows[0][1])
        self.sql.execute(
            "UPDATE ledger_log SET size = ?, head = ?, range = ?, ts = ?, clock = ?",
            (len(rows), rows[-1][0], merkle.encode_range(range_), rows[-1][1], clock),
        )

    def root(self, size: int) -> bytes:
        rows = self.sql.execute("SELECT hash FROM transactions ORDER BY idx LIMIT ?", (size,))
        return merkle.compute_root(row[0] for row in rows)

    def resign(self, key: Path | None = None) -> None:
        """Sign every checkpoint again with `key` (default: the log's key). Drop those past the end of the log."""
        origin, size = self.sql.execute("SELECT origin, size FROM ledger_log").fetchone()
        signer = NodeKey(key or Path(f"{self.path}.key")).load_signer(origin)
        sizes = [min(row[0], size) for row in self.sql.execute("SELECT tree_size FROM ledger_checkpoint ORDER BY seq")]
        self.sql.execute("DELETE FROM ledger_checkpoint")
        sizes = sorted({*sizes, size})
        for seq, covered in enumerate(sizes, 1):
            root = self.root(covered)
            note = checkpoint.sign(checkpoint.Checkpoint(origin, covered, root), signer)
            timestamp = self.value("SELECT ts FROM transactions ORDER BY idx LIMIT 1 OFFSET ?", (covered - 1,))
            self.sql.execute(
                "INSERT INTO ledger_checkpoint SELECT id, ?, ?, ?, ?, NULL, ? FROM ledger_log",
                (seq, covered, root, note, timestamp),
            )
        self.sql.execute(
            "UPDATE ledger_log SET checkpoints = ?, sealed_size = ?, sealed_at ="
            " (SELECT created_at FROM ledger_checkpoint ORDER BY seq DESC LIMIT 1)",
            (len(sizes), size),
        )

    def close(self) -> None:
        self.sql.close()


def codes(report: Verification | Report) -> set[str]:
    """Return the codes of a report's findings."""
    if isinstance(report, Report):
        return {finding["code"] for finding in report.findings}
    return {finding.code for finding in report.findings}
