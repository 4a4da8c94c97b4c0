"""The tree that a flush writes, and who wrote it."""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from cortex.code.trees.model import FileEntry, name_some
from cortex.code.trees.tree import Tree
from cortex.code.versions import rows
from cortex.code.versions.model import StoredTree
from cortex.code.versions.store import VirtualTree
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.errors import Invalid


class FlushSource(NamedTuple):
    """A refreshed tree and the base that its changes count from. `origin` names the tree that it was made from."""

    tree: Tree
    base: Tree
    row: StoredTree
    origin: str | None
    owner: str | None

    def list_authors(self, db: Tx, ancestors: Mapping[str, FileEntry | None]) -> list[str]:
        """The agents that wrote these files since they had these entries: first the one that wrote most of them."""
        pending, written = dict(ancestors), set()
        for version in rows.list_versions(db, self.row.id, ""):
            if version.path not in pending or version.cause in {"follow", "resolve"}:
                continue
            if version.entry == pending[version.path]:
                del pending[version.path]
            elif author := version.author or self.owner:
                written.add((author, version.path))
        return [author for author, _ in Counter(author for author, _ in sorted(written)).most_common()]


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
