"""The tree that a flush writes, and what the work file remembers of its earlier flushes."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import NamedTuple

import msgspec

from cortex.code.trees.model import FileEntry, name_some
from cortex.code.trees.tree import Tree
from cortex.code.versions import rows
from cortex.code.versions.model import StoredTree
from cortex.code.versions.store import VirtualTree
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.errors import Invalid


class FlushMark(NamedTuple):
    """The last version of a path that tree and target agreed on. The two differ only if git converted line ends."""

    in_tree: FileEntry | None
    in_target: FileEntry | None


class FlushSource(NamedTuple):
    """A refreshed tree and the base that its changes count from. `origin` names the tree that it was made from."""

    tree: Tree
    base: Tree
    row: StoredTree
    origin: str | None
    owner: str | None

    def list_authors(self, db: Tx, paths: Collection[str]) -> list[str]:
        """The agents that wrote these files in the tree: first the one that wrote most of them."""
        versions = reversed(rows.list_versions(db, self.row.id, ""))
        edits = (each for each in versions if each.path in paths and each.cause not in {"follow", "resolve"})
        written = dict.fromkeys((each.author or self.owner, each.path) for each in edits)
        return [author for author, _ in Counter(author for author, _ in written).most_common() if author]

    def read_marks(self, db: Tx, target: str) -> dict[str, FlushMark]:
        """The marks for a target, by path."""
        found = db.execute("SELECT path, mark FROM flush_mark WHERE tree = ? AND target = ?", (self.row.id, target))
        return {path: msgspec.json.decode(mark, type=FlushMark) for path, mark in found}

    def save_marks(self, tx: Tx, target: str, marks: Mapping[str, FlushMark]) -> None:
        """Add or replace marks."""
        values = [(self.row.id, target, path, msgspec.json.encode(mark)) for path, mark in marks.items()]
        tx.executemany("INSERT OR REPLACE INTO flush_mark VALUES (?, ?, ?, ?)", values)


def open_source(workspace: Workspace, tree: Tree) -> FlushSource:
    """A session, virtual tree or snapshot as the source of a flush. Raises Invalid for other trees."""
    if not isinstance(tree, VirtualTree) or tree.row.kind not in {"virtual", "snapshot"}:
        names = [row.name for row in rows.list_trees(workspace.work_db, "virtual")]
        hint = f"name one: {name_some(names)}" if names else "make one with `cortex workspace fork NAME`"
        raise Invalid(f"{tree.name} is neither a virtual tree nor a session", hint)
    first = _find_first_fork(workspace.work_db, tree.row)
    return FlushSource(tree, workspace.store.open_base(first), tree.row, first.origin, tree.row.author)


def _find_first_fork(db: Tx, row: StoredTree) -> StoredTree:
    """The changes of a fork of a fork count from where the first one began."""
    while (parent := rows.find_tree(db, row.origin or "")) and parent.kind != "disk" and parent.id < row.id:
        row = parent
    return row
