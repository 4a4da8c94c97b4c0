"""What the work file remembers of earlier flushes and resolutions."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from cortex.code.trees.model import FileEntry, PathChange
from cortex.db.connect import Tx


class FlushMark(NamedTuple):
    """The last version of a path that tree and target agreed on. The two differ only if git converted line ends."""

    in_tree: FileEntry | None
    in_target: FileEntry | None


class FlushMarks(NamedTuple):
    """The marks of one stored tree for one target."""

    tree: int
    target: str

    @classmethod
    def for_session(cls, tree: int, session: int, target: str) -> "FlushMarks":
        """Sessions may follow each other in one folder, and so share a stored tree."""
        return cls(tree, f"{session}:{target}")

    def read(self, db: Tx) -> dict[str, FlushMark]:
        """All of them, by path."""
        found = db.execute("SELECT path, mark FROM flush_mark WHERE tree = ? AND target = ?", self)
        return {path: msgspec.json.decode(mark, type=FlushMark) for path, mark in found}

    def save(self, tx: Tx, marks: Mapping[str, FlushMark]) -> None:
        """Add or replace some."""
        values = [(*self, path, msgspec.json.encode(mark)) for path, mark in marks.items()]
        tx.executemany("INSERT OR REPLACE INTO flush_mark VALUES (?, ?, ?, ?)", values)

    def clear(self, tx: Tx) -> None:
        """Remove all of them."""
        tx.execute("DELETE FROM flush_mark WHERE tree = ? AND target = ?", self)


def select_unflushed(db: Tx, tree: int, changes: Sequence[PathChange]) -> list[PathChange]:
    """The changes of a tree that have reached no target."""
    found = db.execute("SELECT path, mark FROM flush_mark WHERE tree = ?", (tree,))
    flushed = {(path, msgspec.json.decode(mark, type=FlushMark).in_tree) for path, mark in found}
    return [change for change in changes if (change.path, change.new) not in flushed]
