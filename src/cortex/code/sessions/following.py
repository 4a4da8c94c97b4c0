"""Updating a session with its target's changes, on request or automatically under `read_committed`."""

import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

from cortex.base.plurals import format_count
from cortex.base.system.name_folding import find_fold
from cortex.code.context import JobContext
from cortex.code.journal import targets
from cortex.code.journal.index_spelling import unstage_respellings
from cortex.code.journal.large_files import LargeFile, read_stamp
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
from cortex.code.sessions import flush_marks, history, merged_lines, own_commits, planning, sides
from cortex.code.sessions.copied_work import CommittedCopies, find_committed_copies
from cortex.code.sessions.landing import OWN_COMMITS_MAX, read_commit_changes
from cortex.code.sessions.line_merges import try_git_merge
from cortex.code.sessions.passed_paths import select_uncommitted
from cortex.code.sessions.replaying import CommitWriter, make_commit_conflict
from cortex.code.sessions.selection import is_copy_of_target
from cortex.code.sessions.tracking import find_ignored_clashes, is_tracked
from cortex.code.sessions.undone_work import find_shared_edits, has_edit
from cortex.code.sessions.unfinished import find_unfinished_command, list_unmerged
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree, select_checked_out
from cortex.code.trees.model import name_some
from cortex.code.trees.remotes import read_remotes
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FOLLOW_CAUSE, WriteBatch
from cortex.code.writing.files import write_files
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.git.model import PathChange, compare_files
from cortex.git.program import Git

# For each open tree that follows a target: the revisions of the tree and the target after the last update.
_followed: WeakKeyDictionary[Tree, tuple[str, str]] = WeakKeyDictionary()

_OPTIONS = ("-c", f"core.hooksPath={os.devnull}")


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
        move = _plan_move(ctx, workspace, session, opened, copies)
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
    large_files = _plan_large_files(workspace, opened, move) if move else []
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


# Moving a session's branch onto its target's commits. The caller writes the files.


class HeadMove(NamedTuple):
    """The move of a worktree's HEAD from the commit `old` to `new`, which contains the target's commit.

    `cleaned` is `old` without the outdated copies of the user's work, if this move takes them out.
    """

    git: Git
    old: str
    new: str
    changes: list[PathChange]
    note: str
    cleaned: str | None = None
    auto_resolved: Sequence[AutoResolution] = ()

    def check(self) -> None:
        """Raise Conflict if git's index has staged changes that the move would overwrite."""
        try:
            self._move_index(self.old, self.new, "--dry-run")
        except Unavailable as error:
            raise Conflict(error.message) from None

    def remove_copies(self) -> None:
        """Move the index and HEAD to `cleaned`. Do this before the base forgets which work was copied."""
        if self.cleaned:
            self._move_index(self.old, self.cleaned)
            self._move_head(self.old, self.cleaned)

    def apply(self, target: DiskTree) -> None:
        """Move the index, then HEAD. If this is interrupted, the next update finishes it."""
        self._move_index(self.cleaned or self.old, self.new)
        added = (change.path for change in self.changes if change.old is None)
        hidden = [path for path in added if target.is_hidden(path) and not os.path.lexists(self.git.root / path)]
        if hidden:  # without this mark, files outside a sparse checkout would look deleted
            names = os.fsencode("".join(f"{path}\0" for path in hidden))
            self.git.run(*_OPTIONS, "update-index", "--skip-worktree", "-z", "--stdin", stdin=names, writing={})
        self._move_head(self.cleaned or self.old, self.new)

    def _move_head(self, old: str, new: str) -> None:
        self.git.run(*_OPTIONS, "update-ref", "-m", "cortex session update", "HEAD", new, old, writing={})

    def _move_index(self, old: str, new: str, *options: str) -> None:
        command = ("read-tree", "-i", "-m", *options, old, new)
        committed = [change.path for change in self.changes if change.old]
        with unstage_respellings(self.git, committed, find_fold(self.git.root)):
            self.git.run(*_OPTIONS, *self.git.disable_filters(), *command, writing={})


def _plan_move(
    ctx: JobContext, workspace: Workspace, session: CodeSession, trees: sides.SessionSides, copies: CommittedCopies
) -> HeadMove | None:
    """Create the commits that bring a session up to date. Return None if it needs none. Raises Conflict."""
    _, tree, target = trees
    if not (isinstance(tree, DiskTree) and tree.git and isinstance(target, DiskTree)):
        return None
    git = tree.git
    own = tree.head.commit
    aimed = target.head.commit
    divided = sides.read_history(workspace, tree, target)
    if not (own and aimed and divided and divided.shared):
        return None
    is_level = history.find_shared_commit(git, own, aimed) == aimed
    if is_level and not copies.cleaned:
        return None
    if (command := find_unfinished_command(tree)) or list_unmerged(tree):
        raise Conflict(f"a git {command or 'merge'} is unfinished in its folder")
    name = target.head.branch or aimed[:12]
    writer = CommitWriter(ctx, workspace, git)
    rewritten = [] if divided.is_target_behind else _find_rewritten_start(workspace, session, tree, target)
    known = [aimed, divided.shared, *rewritten]
    commits = [line.split() for line in history.list_commits(git, own, known, "--topo-order", "--reverse", "--parents")]
    remote = (branch.commit for branch in read_remotes(git).branches)
    is_published = len(history.list_commits(git, own, [*known, *remote])) < len(commits)
    must_merge = is_published or len(commits) > OWN_COMMITS_MAX or any(len(parents) != 1 for _, *parents in commits)
    if is_level and must_merge:
        return None
    cleaned = None
    if must_merge:
        new = writer.merge(Three(divided.shared, aimed, own), f"Merge {name} into {tree.head.branch or session.name}")
        note = f"Merged {name} into its branch, since a rebase would rewrite pushed commits or merges."
    else:
        pairs = [(commit, parent) for commit, parent in commits]
        picks = _choose_picks(workspace, session, tree, target, pairs)
        new = writer.rebase(picks, aimed, copies.cleaned)
        note = f"Rebased {format_count(len(picks), 'commit')} onto {name}." if picks else f"Moved its branch to {name}."
        if pairs and copies.cleaned:
            cleaned = writer.rebase(pairs, pairs[0][1], copies.cleaned)
            note += f" Took your earlier uncommitted work out of its commits: {name_some(sorted(copies.separable))}."
    return HeadMove(
        git, own, new, read_commit_changes(git, [(new, own)]).get(new, []), note, cleaned, writer.auto_resolved
    )


def _plan_large_files(workspace: Workspace, trees: sides.SessionSides, move: HeadMove) -> list[LargeFile]:
    """Return the large files that the move changes and that can be copied from the target, which needs no filter."""
    _, tree, target = trees
    assert isinstance(target, DiskTree)
    root = move.git.root
    aimed = workspace.trees.open_commit(target.head.commit).files
    large = {
        one.path: LargeFile(one.path, str(target.root / one.path) if one.new else None, read_stamp(root, one.path))
        for one in move.changes
        if one.new == aimed.get(one.path) and (one.new is None or one.path in target.files)
        if sides.is_oversized(tree, one.path) or sides.is_oversized(target, one.path)
    }
    edited = select_uncommitted(workspace, tree, large)
    for path in large:
        if path not in tree.files:
            is_changed = targets.find_obstacle(root, path, ()) is not None
        else:
            is_changed = targets.read_file(root, path, target.algorithm)[0] != tree.files[path]
        if is_changed:
            edited.add(path)
    # An interrupted update may have copied a file already.
    blocked = {path for path in edited if not is_copy_of_target(trees, path)}
    blocked |= select_uncommitted(workspace, target, large)
    return [file for path, file in large.items() if path not in blocked]


def _choose_picks(
    workspace: Workspace, session: CodeSession, tree: DiskTree, target: DiskTree, pairs: list[tuple[str, str]]
) -> list[tuple[str, str]]:
    """Return the commits to replay, each with the commit to compare it with.

    Commits that the target cherry-picked are skipped. If the target has a commit that the session has since amended,
    only the amendment is replayed. `git rebase` would bring back the lines that it removed.
    """
    git = tree.git
    assert git is not None
    tip = str(tree.head.commit)
    aimed = workspace.trees.open_commit(target.head.commit)
    missing = own_commits.list_missing(git, tip, aimed.head.commit)
    picked = own_commits.find_twins(git, [one for one in missing if one.is_copied], tip, str(aimed.head.commit))
    started = sides.get_base_row(workspace, session).commit
    parents = {commit: parent for commit, parent in pairs if commit not in picked}
    line = sides.make_work_line(workspace, tree.root, tree.head.branch)
    for commit, versions in own_commits.find_amended(git, line, missing, started).items():
        for version in versions:
            is_contained = version.changes and all(has_edit(aimed, change) for change in version.changes)
            delivery = line.find_delivery(git, version.id, aimed.head.commit)
            is_shared = is_contained or delivery or history.is_ancestor(git, version.id, aimed.head.commit)
            if commit not in picked and is_shared:
                parents[commit] = version.id
    return [(commit.id, parents[commit.id]) for commit in missing if commit.id in parents]


def _find_rewritten_start(workspace: Workspace, session: CodeSession, tree: DiskTree, target: DiskTree) -> list[str]:
    """Return the commit of the session's base if the target has it in another form, which must not be copied again.

    Either the target's branch had it before an amend or rebase, or it is the session's own and was merged as a copy.
    """
    git = tree.git
    started = sides.get_base_row(workspace, session).commit
    branch = target.head.branch
    if not (git and started and branch) or history.is_ancestor(git, started, target.head.commit):
        return []
    own = str(tree.head.commit)
    local = history.list_local_commits(git, sides.make_work_line(workspace, tree.root, tree.head.branch), own) or ()
    fork = git.run("merge-base", "--fork-point", f"refs/heads/{branch}", own).strip()
    return [started] if started in {fork, *(one.commit for one in local)} else []
