"""Planning the merge of a session, without changing anything."""

from collections.abc import Iterable
from contextlib import closing
from typing import NamedTuple

from cortex.code.context import JobContext
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.contents import ContentMerger
from cortex.code.merge.worktree.decisions import MergeDecisions, show_files
from cortex.code.merge.worktree.drafts import DraftTree, read_shareable
from cortex.code.merge.worktree.file_merger import FileMerger
from cortex.code.merge.worktree.references import check_merged_tree
from cortex.code.merge.worktree.trees import merge_trees, overwrite_tree
from cortex.code.model import CodeSession
from cortex.code.sessions import flush_marks, sides
from cortex.code.sessions.dropped_work import add_returned_work
from cortex.code.sessions.passed_paths import PassedPaths, find_passed_paths
from cortex.code.sessions.selection import SelectedChanges, select_changes
from cortex.code.sessions.submodules import find_changed_submodules
from cortex.code.sessions.tracking import find_ignored_clashes, list_untracked
from cortex.code.sessions.undone_work import find_shared_edits, has_edit
from cortex.code.sessions.unfinished import check_markers, require_finished
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_guards, session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import FileWrite
from cortex.errors import Conflict, Invalid, NotFound
from cortex.git.model import PathChange, compare_files


class MergePlan(NamedTuple):
    """The effect that a merge would have on `target`. `offered` is the base plus the session's changes to be merged."""

    session: CodeSession
    trees: sides.SessionSides
    target: Tree
    target_revision: str
    offered: Tree
    result: Tree
    changes: list[PathChange]
    decisions: MergeDecisions
    overwritten: list[str]
    notes: list[str]
    added_to_git: list[str]
    # The base with the session's edits that the target already got.
    base: Tree
    passed: PassedPaths
    auto_resolved: list[AutoResolution]


def plan_merge(
    ctx: JobContext,
    workspace: Workspace,
    session: CodeSession,
    into: Tree | None,
    decisions: MergeDecisions,
    *,
    with_commits: bool = False,
) -> MergePlan:
    opened = sides.open_sides(workspace, session, into)
    tree = opened.tree
    target = into or require_target(session, opened.target)
    if target is tree:
        raise Invalid("a session cannot be merged into itself", "name another tree")
    if (owner := session_rows.find_by_tree(workspace.work_db, target)) and owner.ended_at:
        raise Conflict(
            f"the target {owner.name} is a session that was {owner.state}", "choose another target with `into`"
        )
    sides.require_current(session, tree, "merge")
    for side in (tree, target):
        require_finished(side, "merge")
    passed = find_passed_paths(workspace, session, opened) if with_commits else PassedPaths()
    shared = find_shared_edits(workspace, session, opened)
    opened = opened._replace(base=add_returned_work(workspace, session, opened, shared, with_commits=with_commits))
    flushed = flush_marks.advance_base(workspace, session, opened)
    base, unfit = shared.add_to(workspace, session, flushed, tree)
    shared_base = base if flushed is opened.base else shared.add_to(workspace, session, opened.base, tree)[0]
    changes = [change for change in sides.list_changes(workspace, base, tree) if not passed.covers(change.path)]
    selected = select_changes(workspace, opened, changes)
    if not (any(selected) or any(passed)):
        sides.require_known_work(workspace, session, tree)
    changes = _drop_ignored_clashes(target, _decide_changes(workspace, session, opened, selected, decisions), decisions)
    notes = sides.describe_removal(workspace, session, tree) + shared.warnings
    for paths, reason in shared.explain_rewrites(base).items():
        entries = tuple(side.files.get(path) for path in paths for side in (target, tree))
        decisions.decide(paths[0], "undone", f"{reason}, or accept to keep them", entries, choices=("accept",))
    check_markers(opened._replace(base=base), changes, decisions)
    _check_git_index(workspace, opened, passed, decisions)
    incoming = sides.list_changes(workspace, base, target)
    ours = sides.build_side(base, target, incoming)
    theirs = sides.build_side(base, tree, changes)
    _add_sparse_files(workspace, target, ours, changes)
    if session.isolation == "serializable":
        _check_reads(workspace, session, Three(base, _add_pulled(workspace, session, opened, ours), theirs), decisions)
    if session.folder:
        base = _protect_uncommitted(workspace, session, Three(base, ours, theirs), flushed, decisions)
    trees = Three(base, ours, theirs)
    overwritten: list[str] = []
    auto_resolved: list[AutoResolution] = []
    if decisions.strategy == "force":
        merged, overwritten = overwrite_tree(trees)
    else:
        merged, auto_resolved = _merge_and_check(ctx, workspace, trees, decisions, notes)
    _check_undone(trees, merged, [one for one in unfit if not passed.covers(one.path)], decisions)
    notes += _check_pulled_commits(workspace, session, opened, decisions, overwritten)
    changes = compare_files(ours.files, merged.files)
    result = sides.build_side(target, merged, changes)
    added = [path for path in selected.added_to_git if session_guards.may_write(session, path)]
    return MergePlan(
        session,
        opened,
        target,
        target.revision,
        theirs,
        result,
        changes,
        decisions,
        overwritten,
        notes,
        added,
        shared_base,
        passed,
        auto_resolved,
    )


def require_target(session: CodeSession, target: Tree | None) -> Tree:
    """Return the session's own target. Raises if it is gone or now has another branch checked out."""
    if target is None or target.kind == "commit":
        raise NotFound(
            f"the target {session.target} of {session.name} is not checked out", "choose another target with `into`"
        )
    if session.target_branch not in {None, target.head.branch}:
        raise Conflict(
            f"{target.root} is no longer on {session.target_branch}, from which {session.name} started",
            "switch back, or pass it as `into` to merge there anyway",
        )
    return target


def list_writes(result: Tree, changes: Iterable[PathChange]) -> list[FileWrite]:
    """Return the writes for these changes. A new file expects version 0, so that it never replaces an ignored file."""
    return [
        FileWrite(change.path, result.read(change.path), change.new.mode, None if change.old else 0)
        if change.new
        else FileWrite(change.path, None)
        for change in changes
    ]


def _merge_and_check(
    ctx: JobContext, workspace: Workspace, trees: Three[Tree], decisions: MergeDecisions, notes: list[str]
) -> tuple[DraftTree, list[AutoResolution]]:
    with closing(FileMerger(workspace, ctx.check_cancelled)) as files:
        merger = ContentMerger(workspace, trees, files, decisions)
        merged = merge_trees(merger)
    notes += merger.warnings
    if not any(file.is_conflicted for file in merged.files):
        check_merged_tree(ctx, workspace, trees, merged, decisions)
    return merged.tree, merger.auto_resolved


def _check_undone(trees: Three[Tree], merged: Tree, undone: list[PathChange], decisions: MergeDecisions) -> None:
    """Add a conflict for each file in which the result would keep an edit that the session has undone."""
    known = {conflict.path for conflict in decisions.open + decisions.resolved}
    for path in sorted({change.path for change in undone if has_edit(merged, change)} - known):
        reason = "the target has an edit that the session later undid; undo it in the target too, or accept to keep it"
        decisions.decide(
            path, "undone", reason, merged.files.get(path), choices=("accept",), **show_files(trees, [path] * 3)
        )


def _drop_ignored_clashes(target: Tree, changes: list[PathChange], decisions: MergeDecisions) -> list[PathChange]:
    """Leave out new files whose path holds an ignored file in the target. One with other content is a conflict."""
    clashes = find_ignored_clashes(target, changes)
    for change in changes:
        if clashes.get(change.path, change.new) != change.new:
            reason = "the target has an ignored file at this path; move that file away, or keep it with ours"
            decisions.decide(change.path, "ignored", reason, change, choices=("ours",))
    return [change for change in changes if change.path not in clashes]


def _add_sparse_files(workspace: Workspace, target: Tree, ours: DraftTree, changes: list[PathChange]) -> None:
    """Give the target's side its committed version of each changed file that is outside its sparse checkout."""
    if sparse := sides.list_sparse_files(target).intersection(change.path for change in changes if change.new):
        ours.take_files(workspace.trees.open_commit(target.head.commit), sparse)


def _list_only_pulled(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> list[PathChange]:
    """Return the changes of the commits that the session pulled and its target lacks."""
    lacking = sides.open_target_base(workspace, session, trees)
    return [] if lacking is trees.base else compare_files(lacking.files, trees.base.files)


def _add_pulled(workspace: Workspace, session: CodeSession, trees: sides.SessionSides, target: Tree) -> Tree:
    """Return the target with the pulled files that it has not changed, so that they do not count as its changes."""
    pulled = _list_only_pulled(workspace, session, trees)
    return sides.build_side(target, trees.base, [one for one in pulled if one.old == target.files.get(one.path)])


def _check_pulled_commits(
    workspace: Workspace,
    session: CodeSession,
    trees: sides.SessionSides,
    decisions: MergeDecisions,
    overwritten: list[str],
) -> list[str]:
    """Return a note if the target lacks pulled commits. Raises Conflict if a decision would copy their changes."""
    pulled = {change.path for change in _list_only_pulled(workspace, session, trees)}
    if not pulled or trees.target is None:
        return []
    place = trees.target.root or trees.target.name
    taken = {one.path for one in decisions.applied if one.choice in {"theirs", "base", "proposal"}}.union(overwritten)
    if copied := sorted(pulled & taken):
        raise Conflict(
            f"cannot merge: the changes to {name_some(copied)} depend on pulled commits that the target lacks",
            f"run `git pull` in {place}, then merge again",
        )
    if any(conflict.path in pulled or conflict.kind == "reference" for conflict in decisions.open):
        return [f"Its work depends on pulled commits that the target lacks. Run `git pull` in {place} first."]
    return [f"Commits that are already on the remote are left out. To get them, run `git pull` in {place}."]


def _decide_changes(
    workspace: Workspace,
    session: CodeSession,
    trees: sides.SessionSides,
    selected: SelectedChanges,
    decisions: MergeDecisions,
) -> list[PathChange]:
    """Return the changes to merge. Every other change becomes a conflict, so that none is dropped silently."""
    for change in selected.secrets:
        reason = "git does not track this secrets file; change it in the target yourself, or leave it out with ours"
        decisions.decide(change.path, "secret", reason, change, choices=("ours",))
    for change in selected.unreadable:
        reason = "the file is too large or no longer stored; commit it and merge with --commit, or leave it out"
        decisions.decide(change.path, "unreadable", reason, change, choices=("ours",))
    changes = []
    unconfirmed = set(sides.list_unconfirmed(workspace, session, trees.tree))
    for change in selected.carried:
        if not session_guards.may_write(session, change.path):
            reason = f"the session may write only {', '.join(session.write)}; ours leaves this change out"
            decisions.decide(change.path, "out_of_scope", reason, change, choices=("ours",))
        elif change.path in unconfirmed:
            reason = f"{sides.UNCONFIRMED_REASON}; theirs merges it anyway"
            resolution = decisions.decide(change.path, "unconfirmed", reason, change)
            changes += [change] if resolution and resolution.choice == "theirs" else []
        else:
            changes.append(change)
    return changes


def _check_git_index(
    workspace: Workspace, trees: sides.SessionSides, passed: PassedPaths, decisions: MergeDecisions
) -> None:
    """Add conflicts for changes that would alter entries in the target's git index, which may hold staged work."""
    for path, commit in find_changed_submodules(trees).items():
        if path in passed.submodules:
            continue
        change = f"set this submodule to {commit[:12]}" if commit else "removed this submodule"
        reason = f"the session {change}; commit that and merge with --commit, or leave it out with ours"
        decisions.decide(path, "submodule", reason, commit, choices=("ours",))
    for path in sorted(set(list_untracked(workspace, trees)) - passed.untracked):
        reason = "the session stopped tracking this file; commit that and merge with --commit, or keep it with ours"
        decisions.decide(path, "untracked", reason, None, choices=("ours",))


def list_stale_reads(workspace: Workspace, session: CodeSession, trees: Three[Tree]) -> list[str]:
    """Return the files that the session read and the target then changed.

    Reads on disk cannot be observed. For a session with a folder, every file that it may read counts as read.
    """
    reads = session_rows.list_reads(workspace.work_db, session)
    stale = {path for path, is_outdated in reads.items() if is_outdated}
    for change in compare_files(trees.base.files, trees.ours.files):
        own = trees.theirs.files.get(change.path)
        may_have_read = session.folder and session_guards.may_read(session, change.path)
        was_read = change.path in reads or own != change.old or may_have_read
        if was_read and own != change.new and (change.old or read_shareable(trees.ours, change.path) is not None):
            stale.add(change.path)
    return sorted(stale)


def _check_reads(workspace: Workspace, session: CodeSession, trees: Three[Tree], decisions: MergeDecisions) -> None:
    for path in list_stale_reads(workspace, session, trees):
        reason = "the target changed a file that the session read; update the session and read it again"
        texts = show_files(trees, [path] * 3)
        decisions.decide(path, "stale_read", reason, trees.ours.files.get(path), choices=("accept",), **texts)


def _protect_uncommitted(
    workspace: Workspace, session: CodeSession, trees: Three[Tree], started: Tree, decisions: MergeDecisions
) -> Tree:
    """Add a conflict for each file in which the session undid uncommitted work, which the base `started` has.

    Return a new base in which that work appears as the target's change, so that the merge keeps it.
    """
    base = DraftTree(trees.base)
    committed = sides.open_committed_base(workspace, session, trees.base)
    changes = compare_files(started.files, trees.theirs.files)
    for path in sides.list_discarded(workspace, session, started, trees.theirs, changes):
        entries = [tree.files.get(path) for tree in trees]
        if entries[1] != entries[2]:
            reason = (
                "the session undid uncommitted work that the target has, perhaps by git stash or reset; "
                "ours keeps that work, and theirs removes it"
            )
            resolution = decisions.decide(path, "discarded", reason, entries, **show_files(trees, [path] * 3))
            if resolution is None or resolution.choice == "ours":
                base.take_files(committed, [path])
    return base
