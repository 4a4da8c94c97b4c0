"""Updating a session with its target's changes, on request or automatically under `read_committed`."""

from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

from cortex.base.plurals import format_count
from cortex.code.context import JobContext
from cortex.code.journal.large_files import LargeFile
from cortex.code.merge.resolution import format_auto_resolved
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.contents import ContentMerger
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.drafts import DraftTree, read_available, read_shareable
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.references import check_merged_tree
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.merge.worktree.trees import MergedTree, TrackedFile, merge_trees
from cortex.code.model import CodeSession
from cortex.code.sessions import flush_marks, merged_lines, planning, sides
from cortex.code.sessions.copied_work import CommittedCopies, find_committed_copies
from cortex.code.sessions.head_moves import HeadMove, plan_large_files, plan_move
from cortex.code.sessions.line_merges import try_git_merge
from cortex.code.sessions.replaying import make_commit_conflict
from cortex.code.sessions.tracking import find_ignored_clashes, is_tracked
from cortex.code.sessions.undone_work import find_shared_edits, has_edit
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.filtered_files import select_checked_out
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FOLLOW_CAUSE, WriteBatch
from cortex.code.writing.files import write_files
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.git.model import PathChange, compare_files

# For each open tree that follows a target: the revisions of the tree and the target after the last update.
_followed: WeakKeyDictionary[Tree, tuple[str, str]] = WeakKeyDictionary()


class _Update(NamedTuple):
    """A planned update: the session's next base and files. It is not written if there are `obstacles`."""

    base: Tree
    has_advanced: bool
    result: Tree
    incoming: list[PathChange]
    skipped: set[str]
    obstacles: list[str]
    notes: list[str]
    large_files: list[LargeFile]
    auto_resolved: list[AutoResolution]
    # These resolutions together with those of earlier updates.
    undelivered: list[AutoResolution]
    # The files in which the new commits would bring back delivered work that the session has undone.
    restored: list[str]
    rewrites: dict[tuple[str, ...], str]


class UpdateOutcome(NamedTuple):
    """The notes on an update, and the lines that Cortex merged where git would have stopped."""

    notes: list[str]
    auto_resolved: list[AutoResolution]
    is_complete: bool


def follow_target(ctx: JobContext, workspace: Workspace, tree: Tree) -> bool:
    """Update a tree before use if it is a virtual `read_committed` session. Return whether it changed."""
    session = session_rows.find_by_tree(workspace.work_db, tree) if tree.kind == "virtual" else None
    if session is None or session.isolation != "read_committed" or session.state not in {"active", "merging"}:
        return False
    before = tree.revision
    target = sides.open_target(workspace, session.target)
    if target and target.head.branch == session.target_branch and _followed.get(tree) != (before, target.revision):
        update_from_target(ctx, workspace, session)
        _followed[tree] = tree.revision, target.revision
    return tree.revision != before


def update_following_folders(ctx: JobContext, workspace: Workspace, target: str) -> list[str]:
    """After a merge, update the session folders that follow its target. Their agents read them directly from disk."""
    notes = []
    for session in session_rows.list_following_folders(workspace.work_db, target):
        try:
            resolved = update_from_target(ctx, workspace, session).auto_resolved
            notes += [f"In the session {session.name}, {line}." for line in format_auto_resolved(resolved)]
        except CortexError as error:  # the merge has succeeded, so report this error only as a note
            notes.append(f"The session {session.name} could not be updated: {error.message}.")
    return notes


def update_from_target(ctx: JobContext, workspace: Workspace, session: CodeSession) -> UpdateOutcome:
    """Bring the target's changes into a session. Raises Conflict if its commits do not merge.

    The files that merge cleanly are written, and the base advances for exactly those. The session's branch moves last,
    so after a crash it has the target's commits as uncommitted edits, until the next update.
    """
    opened = sides.open_sides(workspace, session)
    sides.require_current(session, opened.tree, "update")
    target = planning.require_target(session, opened.target)
    opened = opened._replace(base=sides.open_target_base(workspace, session, opened))
    copies = find_committed_copies(workspace, session, opened)
    revision = target.head.branch or target.head.commit
    try:
        move = plan_move(ctx, workspace, session, opened, copies)
        update = _plan_update(ctx, workspace, session, opened, move, copies)
        blocking = sorted(update.skipped.intersection(change.path for change in move.changes)) if move else []
        if move and blocking:
            move, update = None, _plan_update(ctx, workspace, session, opened, None, copies)
        if move:
            move.check()
    except Conflict as error:
        raise Conflict(
            f"cannot update {session.name}: {error.message}",
            f"nothing was changed; fix that in the session's folder, for example with `git rebase {revision}`",
        ) from None
    if update.rewrites:
        hint = f"{min(update.rewrites.values())}, or run `git rebase {revision}` to keep them"
        raise Conflict(f"cannot update {session.name}: that would bring back work that it undid", hint)
    if update.restored:
        raise Conflict(
            f"cannot update {session.name}: that would bring back work that it undid in {name_some(update.restored)}",
            "nothing was changed; merge with --commit --keep-open first, which decides whether that work stays",
        )
    if update.obstacles:
        return UpdateOutcome(["Nothing was updated.", *update.obstacles], [], is_complete=False)
    if move:
        move.remove_copies()
    _write_update(ctx, workspace, session, opened, update)
    notes = [f"Updated {format_count(len(update.incoming) + len(update.large_files), 'file')}.", *update.notes]
    if move and isinstance(target, DiskTree):
        _copy_large_files(move, update.large_files)
        move.apply(target)
        update.base.head = target.head._replace(branch=None)
        with transaction(workspace.work_db):
            _save_base(workspace, session, update)
        notes.append(move.note)
    if blocking:
        notes.append(f"Its branch was not moved, since the target's commits change {name_some(blocking)}.")
        notes.append(f"Commit the session's edits, and run `git rebase {revision}` in its folder.")
    return UpdateOutcome(notes, update.auto_resolved, is_complete=not blocking)


def _copy_large_files(move: HeadMove, files: list[LargeFile]) -> None:
    for file in files:
        try:
            file.install(move.git.root)
        except OSError as error:
            raise Unavailable(f"cannot write {file.path}: {error}", "fix that and update again") from None


def _plan_update(
    ctx: JobContext,
    workspace: Workspace,
    session: CodeSession,
    opened: sides.SessionSides,
    move: HeadMove | None,
    copies: CommittedCopies,
) -> _Update:
    _, tree, target = opened
    started = flush_marks.advance_base(workspace, session, opened)
    shared = find_shared_edits(workspace, session, opened)
    base, undone = shared.add_to(workspace, session, started, tree)
    assert target is not None
    changes = sides.list_changes(workspace, base, tree)
    offered = sides.list_changes(workspace, base, target)
    notes = []
    ours = sides.build_side(base, target, offered)
    if sides.started_clean(workspace, session) and (left_out := _drop_uncommitted(workspace, base, target, ours)):
        notes.append(f"Uncommitted work is left out, since the session started clean: {name_some(left_out)}.")
    trees = Three(base, ours, sides.build_side(base, tree, changes))
    gates = MergeDecisions()
    with closing(FileMerger(workspace, ctx.check_cancelled)) as files:
        merger = ContentMerger(workspace, trees, files, MergeDecisions())
        merged = merge_trees(merger)
    own = compare_files(started.files, trees.theirs.files)
    discarded = sides.list_discarded(workspace, session, started, tree, own) if session.folder else []
    discarded += [change.path for change in undone]
    skipped = _list_skipped_paths(merged, trees.theirs, discarded, partial(_can_copy, workspace, opened))
    large_files = plan_large_files(workspace, opened, move) if move else []
    restored: list[str] = []
    if move:
        planned = dict(merged.tree.files)
        taken = _take_committed_files(workspace, move, trees, target, merged.tree)
        if started is not opened.base or session_rows.list_worktree_merges(workspace.work_db, session.folder, None):
            replaced = {path for path in taken if path in skipped or planned.get(path) != merged.tree.files.get(path)}
            restored = _list_restored(workspace, Three(started, merged.tree, trees.theirs), replaced)
        _refuse_objections(trees, [file for file in merged.files if file.is_conflicted and file.path in taken])
        large = {file.path for file in large_files}
        merged.tree.take_files(trees.theirs, large)
        skipped -= (taken | large) - copies.entangled
    if not (move and move.cleaned):  # the base must go on showing which lines of the commits are the user's
        skipped |= copies.separable
    skipped.update(find_ignored_clashes(tree, compare_files(trees.theirs.files, merged.tree.files)))
    merged.tree.take_files(trees.theirs, skipped)
    if waiting := sorted(path for path in skipped if base.files.get(path) != ours.files.get(path)):
        notes.append(f"Not updated: {name_some(waiting)}.")
    ours.take_files(started, skipped)
    if session.kind == "virtual" and target.root and not waiting:
        ours.head = target.head._replace(branch=None)  # a flush to a new branch starts at this commit
    # Check references now. Once the base has advanced, a later merge cannot tell that a new use and a removal came from
    # different sides.
    applied = [file for file in merged.files if skipped.isdisjoint(file.list_paths())]
    check_merged_tree(ctx, workspace, trees, MergedTree(merged.tree, applied + _keep_theirs(merged, skipped)), gates)
    obstacles = [f"{conflict.path}: {conflict.reason}." for conflict in gates.open]
    incoming = compare_files(trees.theirs.files, merged.tree.files)
    resolved = {one.path: one for one in move.auto_resolved} if move else {}
    resolved |= {one.path: one for one in merger.auto_resolved if one.path not in skipped}
    undelivered = merged_lines.add_updated_lines(workspace, session, merged.tree, ours, resolved.values())
    has_advanced = ours.revision != started.revision
    return _Update(
        ours,
        has_advanced,
        merged.tree,
        incoming,
        skipped,
        obstacles,
        notes,
        large_files,
        [*resolved.values()],
        undelivered,
        restored,
        shared.explain_rewrites(base),
    )


def _list_restored(workspace: Workspace, trees: Three[Tree], replaced: set[str]) -> list[str]:
    """Return the `replaced` files in which the result, `ours`, lacks the session's change to uncommitted work.

    Such work is in none of the session's earlier commits, so a rebase may not see that it was undone.
    """
    base, result, own = trees
    if not replaced:
        return []
    committed = workspace.trees.open_commit(base.head.commit)
    changes = [one for one in compare_files(base.files, own.files) if one.old != committed.files.get(one.path)]
    if not changes:
        return []
    renames = find_renames(base, result, compare_files(base.files, result.files))
    renames = {old: new for old, new in renames.items() if new not in own.files}
    moved = (PathChange(renames.get(one.path, one.path), one.old, one.new) for one in changes)
    return sorted(one.path for one in moved if one.path in replaced and not has_edit(result, one))


def _refuse_objections(trees: Three[Tree], conflicted: list[TrackedFile]) -> None:
    """Raise Conflict for a file that git merges, but to which Cortex's checks object."""
    refused = [
        str(file.path)
        for file in conflicted
        if try_git_merge(Three(*map(read_available, trees, file.places, strict=False))) is not None
    ]
    if refused:
        raise make_commit_conflict(refused)


def _write_update(
    ctx: JobContext, workspace: Workspace, session: CodeSession, opened: sides.SessionSides, update: _Update
) -> None:
    def record(tx: Tx) -> None:
        _save_base(workspace, session, update)
        flush_marks.clear_marks(workspace, session, opened)
        read = session_rows.list_reads(tx, session).keys() & {change.path for change in update.incoming}
        session_rows.save_reads(tx, session, read, outdated=True)

    if update.has_advanced or update.incoming:
        writes = planning.list_writes(update.result, update.incoming)
        batch = WriteBatch(writes, ctx.caller.actor, FOLLOW_CAUSE, opened.tree.revision, record=record)
        write_files(workspace, opened.tree, batch)


def _save_base(workspace: Workspace, session: CodeSession, update: _Update) -> None:
    sides.save_snapshot(workspace, session, "base", update.base)
    merged_lines.save_updated_lines(workspace, session, update.result, update.undelivered)


def _drop_uncommitted(workspace: Workspace, base: Tree, target: Tree, side: DraftTree) -> list[str]:
    """Undo the target's uncommitted changes in its side of a merge, and return their paths."""
    committed, known = (workspace.trees.open_commit(tree.head.commit) for tree in (target, base))
    changed = {change.path for change in workspace.changes(target, committed)}
    changed -= select_checked_out(target, committed, changed)
    dropped = sorted(path for path in changed if base.files.get(path) != target.files.get(path))
    # The base has the checked-out form of a file, so it is preferred unless a commit changed that file.
    unchanged = {path for path in dropped if committed.files.get(path) == known.files.get(path)}
    side.take_files(committed, dropped)
    side.take_files(base, unchanged)
    return dropped


def _take_committed_files(
    workspace: Workspace, move: HeadMove, trees: Three[Tree], target: Tree, result: DraftTree
) -> set[str]:
    """Take the files that are committed on both sides from the new commit, and return their paths.

    Merging commit by commit can order lines differently than one merge, which git would report as an edit.
    """
    own, aimed, new = map(workspace.trees.open_commit, (move.old, target.head.commit, move.new))
    taken = {
        change.path
        for change in compare_files(result.files, new.files) + move.changes
        if trees.theirs.files.get(change.path) == own.files.get(change.path)
        and trees.ours.files.get(change.path) == aimed.files.get(change.path)
        and (change.path not in new.files or read_available(new, change.path) is not None)
    }
    result.take_files(new, taken)
    return taken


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
