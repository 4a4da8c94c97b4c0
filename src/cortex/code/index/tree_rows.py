"""The last scanned state of each folder on disk, stored as its differences from a commit.

These rows are only a cache: a process always scans the folder after loading them. They let it skip unchanged files and
see which changes are new.
"""

from array import array
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from cortex.db.connect import Tx
from cortex.git.model import FileEntry, PathChange


class TreeRow(NamedTuple):
    """A row of the table `tree`. `seen_at` is when a change was last seen."""

    id: int
    root: str
    base: str | None
    revision: str
    seen_at: int


def find_tree(db: Tx, root: Path) -> TreeRow | None:
    return next((TreeRow(*row) for row in db.execute("SELECT * FROM tree WHERE root = ?", (str(root),))), None)


def list_trees(db: Tx) -> list[TreeRow]:
    """List all scanned folders, most recently changed first."""
    return [TreeRow(*row) for row in db.execute("SELECT * FROM tree ORDER BY seen_at DESC, id DESC")]


def read_differences(db: Tx, tree: int) -> list[PathChange]:
    """Read the entries that differ from the base commit. `old` has only the blob before the latest change, no mode."""
    return [
        PathChange(path, FileEntry(previous) if previous else None, FileEntry(oid, mode) if oid else None)
        for path, oid, mode, previous in db.execute(
            "SELECT path, oid, mode, previous FROM entry WHERE tree = ?", (tree,)
        )
    ]


def start_tree(tx: Tx, root: Path, base: str | None) -> None:
    tree = tx.execute(
        "INSERT INTO tree (root, base, revision, seen_at) VALUES (?, ?, '', 0)"
        " ON CONFLICT (root) DO UPDATE SET base = excluded.base RETURNING id",
        (str(root), base),
    ).get
    tx.execute("DELETE FROM entry WHERE tree = ?", (tree,))


def save_changes(tx: Tx, root: Path, changes: Sequence[PathChange], revision: str) -> None:
    tx.execute(
        "UPDATE tree SET revision = ?, seen_at = iif(?, unixepoch(), seen_at) WHERE root = ?",
        (revision, len(changes), str(root)),
    )
    for change in changes:
        oid, mode = (change.new.blob, change.new.mode) if change.new else (None, None)
        tx.execute(
            "INSERT OR REPLACE INTO entry SELECT id, ?, ?, ?, ? FROM tree WHERE root = ?",
            (change.path, oid, mode, change.old.blob if change.old else None, str(root)),
        )


def read_fingerprints(db: Tx, tree: int) -> array[int]:
    packed = db.execute("SELECT fingerprints FROM tree_fingerprints WHERE tree = ?", (tree,)).get
    return array("q", packed if isinstance(packed, bytes) and len(packed) % 8 == 0 else b"")


def save_fingerprints(db: Tx, root: Path, fingerprints: array[int]) -> None:
    db.execute(
        "INSERT OR REPLACE INTO tree_fingerprints SELECT id, ? FROM tree WHERE root = ?",
        (fingerprints.tobytes(), str(root)),
    )


def delete_tree(db: Tx, tree: int) -> None:
    db.execute("DELETE FROM tree WHERE id = ?", (tree,))
