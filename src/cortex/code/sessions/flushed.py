"""What a session has flushed to a worktree belongs to the base of its next merge or update with that worktree."""

from cortex.code.sessions import sides
from cortex.code.sessions.flush_marks import FlushMarks
from cortex.code.sessions.results import CodeSession
from cortex.code.trees.model import PathChange
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace


def advance_base(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> Tree:
    """The base with the flushed files, except those that the target has reset or that shared commits have changed."""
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
    written = Tree("", "", "virtual", workspace.trees.read_blob)
    written.apply(changes)
    return sides.build_side(base, written, changes)


def clear_marks(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> None:
    """Call it in the transaction of a merge or update, after which the sides agree on newer versions."""
    if stored := _find_marks(workspace, session, trees):
        stored.clear(workspace.work_db)


def _find_marks(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> FlushMarks | None:
    row, root = workspace.store.find_row(trees.tree), trees.target.root if trees.target else None
    return FlushMarks.for_session(row.id, session.id, str(root)) if row and root else None
