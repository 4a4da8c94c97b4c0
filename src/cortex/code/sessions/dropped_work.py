"""The user's uncommitted work that a session dropped before a merge, and has had again since.

That merge took the work out of the base, so after `git stash pop` or a revert it would count as the session's. The user
may change the work meanwhile. The merge therefore stores two snapshots of those files, with and without the work.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from cortex.code.merge.worktree.drafts import DraftTree, make_tree, read_available
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.model import CodeSession
from cortex.code.sessions import own_commits, sides
from cortex.code.sessions.held_back import rebuild_delivered
from cortex.code.sessions.undone_work import SharedEdits, apply_edit, has_edit
from cortex.code.trees.model import PathChange, compare_files, name_some
from cortex.code.trees.tree import Tree
from cortex.code.versions import rows as tree_rows
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict


class _DroppedWork(NamedTuple):
    """Some files without and with the user's work."""

    before: Tree
    after: Tree


def record_dropped_work(
    workspace: Workspace, session: CodeSession, base: Tree, offered: Tree, paths: Collection[str]
) -> None:
    """Store the base's uncommitted work in those of `paths` where `offered`, the next base, lacks it."""
    if not paths:
        return
    committed = sides.open_committed_base(workspace, session, base)
    work = _DroppedWork(committed, base)
    copied = compare_files(committed.files, base.files)
    dropped = [change.path for change in copied if change.path in paths and not has_edit(offered, change, work)]
    if dropped:
        _append_work(workspace, session, _select_files(work, dropped))


def inherit_copied_work(workspace: Workspace, session: CodeSession, earlier: CodeSession, base: Tree) -> None:
    """Pass on which lines of a worktree are the user's, when it is adopted again with a new base."""
    sides.save_snapshot(workspace, session, "delivered", sides.open_committed_base(workspace, earlier, base))
    for work in _read_stored(workspace, earlier):
        _append_work(workspace, session, work)
    merges = reversed(session_rows.list_merges(workspace.work_db, earlier))
    started = sides.get_base_row(workspace, earlier).commit
    last = next((merge.merged_commit for merge in merges if merge.merged_commit), started)
    git = workspace.trees.git
    if git and last and last != base.head.commit and git.find_commit(last):
        own = workspace.trees.open_commit(last)
        delivered = sides.open_committed_base(workspace, earlier, own)
        if copied := [change.path for change in compare_files(delivered.files, own.files)]:
            _append_work(workspace, session, _select_files(_DroppedWork(delivered, own), copied))


def add_returned_work(
    workspace: Workspace, session: CodeSession, trees: sides.SessionSides, shared: SharedEdits, *, with_commits: bool
) -> Tree:
    """Return the base with the dropped work that the session has again. Raises Conflict if commits would include it."""
    base, tree, target = trees
    if not (session.folder and target):
        return base
    dropped = _read_stored(workspace, session)
    dropped += list(_rebuild_unstored(workspace, session, target, dropped))
    if not dropped:
        return base
    own = own_commits.read_session_log(workspace, session, tree, target).own
    versions = [*(change for commit in own for change in commit.changes), *(change for change, _ in shared.edits)]
    completed = DraftTree(base)
    for work in dropped:
        in_base = _find_moves(work.before, base)
        in_session = _find_moves(work.after, tree)
        for change in compare_files(work.before.files, work.after.files):
            places = {change.path, in_session.get(change.path, change.path)}
            holders = [(make_tree(base, one), one.path) for one in versions if one.path in places]
            holders += [(tree, place) for place in places]
            moved = PathChange(in_base.get(change.path, change.path), change.old, change.new)
            added = _read_lines(work.after, change.path) - _read_lines(work.before, change.path)
            added -= _read_lines(base, moved.path)
            # The session may have edited some of the lines that it restored.
            has_half = any(2 * len(added & _read_lines(one, path)) >= len(added) > 0 for one, path in holders)
            has_all = any(has_edit(one, PathChange(path, change.old, change.new), work) for one, path in holders)
            if not (has_half or has_all):
                continue
            if not apply_edit(workspace, completed, moved, work) and with_commits:
                raise Conflict(
                    f"cannot commit: the session restored your earlier uncommitted work in {name_some([moved.path])}",
                    "take it out of the session's commits, or merge without commits (--no-commit); nothing was changed",
                )
    if returned := [change.path for change in compare_files(base.files, completed.files)]:
        shared.warnings.append(f"Left out the session's copy of your earlier work: {name_some(returned)}.")
    return completed


def _read_lines(tree: Tree, path: str) -> set[bytes]:
    return set(filter(bytes.strip, (read_available(tree, path) or b"").splitlines()))


def _find_moves(files: Tree, tree: Tree) -> dict[str, str]:
    return find_renames(files, tree, compare_files(files.files, tree.files))


def _rebuild_unstored(
    workspace: Workspace, session: CodeSession, target: Tree, stored: list[_DroppedWork]
) -> Iterator[_DroppedWork]:
    """Find the work that was dropped under an earlier version of Cortex, in delivered commits and in the target."""
    git = workspace.trees.git
    merges = [merge for merge in session_rows.list_merges(workspace.work_db, session) if merge.commit]
    kept = {one.path for merge in merges for one in merge.decisions if one.choice == "ours"}
    kept -= {path for work in stored for side in work for path in side.files}
    if not (git and kept):
        return
    for merge in merges:
        if merge.merged_commit and git.find_commit(merge.merged_commit):
            own = workspace.trees.open_commit(merge.merged_commit)
            yield _select_files(_DroppedWork(rebuild_delivered(workspace, merge), own), kept)
    committed = workspace.trees.open_commit(target.head.commit)
    edited = kept.intersection(change.path for change in workspace.changes(target))
    yield _select_files(_DroppedWork(committed, target), edited)


def _select_files(work: _DroppedWork, paths: Collection[str]) -> _DroppedWork:
    selected = [DraftTree(make_tree(side)) for side in work]
    for draft, side in zip(selected, work, strict=True):
        draft.take_files(side, paths)
    return _DroppedWork(*selected)


def _read_stored(workspace: Workspace, session: CodeSession) -> list[_DroppedWork]:
    stored: list[_DroppedWork] = []
    while True:
        before, after = (tree_rows.find_tree(workspace.work_db, one) for one in _name_pair(session, len(stored)))
        if not (before and after):
            return stored
        stored.append(_DroppedWork(workspace.store.open_base(before), workspace.store.open_base(after)))


def _append_work(workspace: Workspace, session: CodeSession, work: _DroppedWork) -> None:
    names = _name_pair(session, len(_read_stored(workspace, session)))
    for name, side in zip(names, work, strict=True):
        sides.store_snapshot(workspace, session, name, side)


def _name_pair(session: CodeSession, number: int) -> list[str]:
    return [f"{sides.name_snapshot(session, 'dropped')}/{number}/{side}" for side in ("before", "after")]
