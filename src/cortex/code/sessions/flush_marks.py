"""Flush marks, which record the file versions that a tree and its target shared after a flush or resolution."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from cortex.code.merge.results import LineSpan
from cortex.code.merge.worktree.drafts import make_tree
from cortex.code.model import CodeSession
from cortex.code.sessions import sides
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.git.model import FileEntry, PathChange


class MergedLines(msgspec.Struct, frozen=True):
    """The lines of a blob that a resolution merged where git would have stopped."""

    blob: str
    lines: tuple[LineSpan, ...]


class ResolvedEntry(FileEntry, frozen=True):
    """The `in_tree` of a mark, as a resolution saves it. `FlushMarks.read` returns it as a plain entry."""

    merged: MergedLines | None = None


class FlushMark(NamedTuple):
    """The last version of a path that tree and target agreed on. The two differ only if git converted line endings."""

    in_tree: FileEntry | None
    in_target: FileEntry | None


class FlushMarks(NamedTuple):
    """The marks of one stored tree for one target."""

    tree: int
    target: str

    @classmethod
    def for_session(cls, tree: int, session: int, target: str) -> FlushMarks:
        """Return a session's marks. The key includes its id, since successive sessions can share a stored tree."""
        return cls(tree, f"{session}:{target}")

    def read(self, db: Tx) -> dict[str, FlushMark]:
        rows = db.execute("SELECT path, mark FROM flush_mark WHERE tree = ? AND target = ?", self)
        return {path: msgspec.json.decode(mark, type=FlushMark) for path, mark in rows}

    def read_merged_lines(self, db: Tx) -> dict[str, MergedLines]:
        merged = {}
        for path, mark in db.execute("SELECT path, mark FROM flush_mark WHERE tree = ? AND target = ?", self):
            in_tree, _ = msgspec.json.decode(mark, type=list[ResolvedEntry | None])
            if in_tree and in_tree.merged:
                merged[path] = in_tree.merged
        return merged

    def save(self, tx: Tx, marks: Mapping[str, FlushMark]) -> None:
        values = [(*self, path, msgspec.json.encode(mark)) for path, mark in marks.items()]
        tx.executemany("INSERT OR REPLACE INTO flush_mark VALUES (?, ?, ?, ?)", values)

    def clear(self, tx: Tx) -> None:
        tx.execute("DELETE FROM flush_mark WHERE tree = ? AND target = ?", self)


def select_unflushed(db: Tx, tree: int, changes: Sequence[PathChange]) -> list[PathChange]:
    rows = db.execute("SELECT path, mark FROM flush_mark WHERE tree = ?", (tree,))
    flushed = {(path, msgspec.json.decode(mark, type=FlushMark).in_tree) for path, mark in rows}
    return [change for change in changes if (change.path, change.new) not in flushed]


def advance_base(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> Tree:
    """Return the base plus the flushed files. Skip files that the target reset or that shared commits changed."""
    base, _, target = trees
    stored = _find_marks(workspace, session, trees)
    marks = stored.read(workspace.work_db) if stored else {}
    if not marks or target is None:
        return base
    started = workspace.store.open_base(sides.get_base_row(workspace, session))
    changes = [
        PathChange(change.path, None, marks[change.path].in_tree)
        for change in sides.list_changes(workspace, base, target)
        if change.path in marks and change.old == started.files.get(change.path)
    ]
    return sides.build_side(base, make_tree(base, *changes), changes)


def clear_marks(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> None:
    """Clear the marks in the transaction of a merge or update. After it, the two sides share newer versions."""
    if stored := _find_marks(workspace, session, trees):
        stored.clear(workspace.work_db)


def _find_marks(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> FlushMarks | None:
    row = workspace.store.find_row(trees.tree)
    root = trees.target.root if trees.target else None
    return FlushMarks.for_session(row.id, session.id, str(root)) if row and root else None
