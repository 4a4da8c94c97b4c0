"""Updating a session with its target's changes, on request or automatically under `read_committed`."""

from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial
from weakref import WeakKeyDictionary

from cortex.base.plurals import format_count
from cortex.code.context import JobContext
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.contents import ContentMerger
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.drafts import read_available, read_shareable
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.references import check_merged_tree
from cortex.code.merge.worktree.trees import MergedTree, TrackedFile, merge_trees
from cortex.code.model import CodeSession
from cortex.code.sessions import flush_marks, planning, sides
from cortex.code.sessions.tracking import is_tracked
from cortex.code.trees.model import compare_files, name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FOLLOW_CAUSE, WriteBatch
from cortex.code.writing.files import write_files
from cortex.db.connect import Tx
from cortex.errors import CortexError

# For each open tree that follows a target: the revisions of the tree and the target after the last update.
_followed: WeakKeyDictionary[Tree, tuple[str, str]] = WeakKeyDictionary()


def follow_target(ctx: JobContext, workspace: Workspace, tree: Tree) -> bool:
    """Update a tree before use if it is a virtual `read_committed` session. Return whether it changed."""
    session = session_rows.find_by_tree(workspace.work_db, tree) if tree.kind == "virtual" else None
    if session is None or session.isolation != "read_committed" or session.state not in {"active", "merging"}:
        return False
    before, target = tree.revision, sides.open_target(workspace, session.target)
    if target and target.head.branch == session.target_branch and _followed.get(tree) != (before, target.revision):
        update_from_target(ctx, workspace, session)
        _followed[tree] = tree.revision, target.revision
    return tree.revision != before


def update_following_folders(ctx: JobContext, workspace: Workspace, target: str) -> list[str]:
    """After a merge, update the session folders that follow its target. Their agents read them directly from disk."""
    notes = []
    for session in session_rows.list_following_folders(workspace.work_db, target):
        try:
            update_from_target(ctx, workspace, session)
        except CortexError as error:  # the merge has succeeded, so report this error only as a note
            notes.append(f"The session {session.name} could not be updated: {error.message}.")
    return notes


def update_from_target(ctx: JobContext, workspace: Workspace, session: CodeSession) -> list[str]:
    """Write the files that merge cleanly into the session, and advance its base for exactly those files."""
    opened = sides.open_sides(workspace, session)
    opened = opened._replace(base=sides.open_target_base(workspace, session, opened))
    base, tree = flush_marks.advance_base(workspace, session, opened), opened.tree
    sides.require_current(session, tree, "update")
    target, changes = planning.require_target(session, opened.target), sides.list_changes(workspace, base, tree)
    ours = sides.build_side(base, target, sides.list_changes(workspace, base, target))
    trees, gates = Three(base, ours, sides.build_side(base, tree, changes)), MergeDecisions()
    with closing(FileMerger(workspace, ctx.check_cancelled)) as files:
        merged = merge_trees(ContentMerger(workspace, trees, files, MergeDecisions()))
    discarded = sides.list_discarded(workspace, base, tree, changes) if session.folder else []
    skipped = _list_skipped_paths(merged, trees.theirs, discarded, partial(_can_copy, workspace, opened))
    merged.tree.take_files(trees.theirs, skipped)
    ours.take_files(base, skipped)
    # Check references now. Once the base has advanced, a later merge cannot tell that a new use and a removal came from
    # different sides.
    applied = [file for file in merged.files if skipped.isdisjoint(file.list_paths())]
    check_merged_tree(ctx, workspace, trees, MergedTree(merged.tree, applied + _keep_theirs(merged, skipped)), gates)
    if gates.open:
        return ["Nothing was updated.", *(f"{conflict.path}: {conflict.reason}." for conflict in gates.open)]
    incoming = compare_files(trees.theirs.files, merged.tree.files)

    def record(tx: Tx) -> None:
        sides.save_snapshot(workspace, session, "base", ours)
        flush_marks.clear_marks(workspace, session, opened)
        read = session_rows.list_reads(tx, session).keys() & {change.path for change in incoming}
        session_rows.save_reads(tx, session, read, outdated=True)

    if ours.revision != base.revision:
        writes = planning.list_writes(merged.tree, incoming)
        batch = WriteBatch(writes, ctx.caller.actor, FOLLOW_CAUSE, tree.revision, record=record)
        write_files(workspace, tree, batch)
    waiting = sorted(path for path in skipped if base.files.get(path) != target.files.get(path))
    return [f"Updated {format_count(len(incoming), 'file')}."] + [f"Not updated: {name_some(waiting)}."] * bool(waiting)


def _list_skipped_paths(
    merged: MergedTree, own: Tree, discarded: Iterable[str], can_copy: Callable[[Tree, str], bool]
) -> set[str]:
    """Return the paths of files that conflict or cannot be copied, such as untracked secrets."""
    skipped = set(discarded)
    for file in merged.files:
        is_incoming = file.path and merged.tree.files[file.path] != own.files.get(file.path)
        is_uncopyable = is_incoming and not can_copy(merged.tree, str(file.path))
        deleted = file.places.theirs if file.path is None else None
        is_only_copy = deleted and not can_copy(own, deleted)
        if file.is_conflicted or is_uncopyable or is_only_copy or not skipped.isdisjoint(file.list_paths()):
            skipped |= file.list_paths()
    return skipped


def _can_copy(workspace: Workspace, trees: sides.SessionSides, source: Tree, path: str) -> bool:
    """Check whether a file can be copied. A secrets file must be tracked by git, and can only go into a folder."""
    may_be_secret = trees.tree.root and any(is_tracked(workspace, side, path) for side in trees if side)
    return (read_available if may_be_secret else read_shareable)(source, path) is not None


def _keep_theirs(merged: MergedTree, skipped: set[str]) -> list[TrackedFile]:
    """Return the skipped files as if the target had not changed them."""
    return [
        TrackedFile(file.places._replace(ours=file.places.base), file.places.theirs)
        for file in merged.files
        if not skipped.isdisjoint(file.list_paths())
    ]
