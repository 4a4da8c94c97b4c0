"""Work that reached the target and that the session then undid.

A line that was added and removed again is no change against the base, so a merge would leave it in the target. Adding
the work to the base makes its removal a change like any other.
"""

from collections import defaultdict
from typing import NamedTuple

from cortex.base import times
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import DraftTree, make_tree, read_available, read_entry
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.model import CodeSession
from cortex.code.sessions import own_commits, sides
from cortex.code.sessions.history import WorkLine, find_shared_commit, is_ancestor, read_reflog
from cortex.code.sessions.line_merges import includes_lines, try_merge_lines
from cortex.code.sessions.own_commits import OwnCommit
from cortex.code.sessions.submodules import has_submodule
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.versions import rows as tree_rows
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.git import paths
from cortex.git.model import FileEntry, PathChange, compare_files


class SharedEdits(NamedTuple):
    """The edits that both sides have had. Each is paired with whether the session has undone it."""

    edits: list[tuple[PathChange, bool]]
    # The target's versions of undone edits, if they differ from those in the session's commits.
    altered: list[PathChange]
    warnings: list[str]
    # The files with an edit that is shared only by its content, and not by a copy of its commit.
    unpicked: set[str]
    # The target's edits that the session took out by rewriting history, each with the commit that had it.
    rewritten: dict[PathChange, str]

    def explain_rewrites(self, base: Tree) -> dict[tuple[str, ...], str]:
        """Return the files and a reason for each rewritten commit with edits that a merge from `base` cannot see."""
        by_commit = defaultdict(set)
        for change, commit in self.rewritten.items():
            if not has_edit(base, change):
                by_commit[commit].add(change.path)
        return {
            tuple(sorted(files)): f"the session rewrote or dropped {commit[:8]}, and the target would keep its changes "
            f"to {name_some(sorted(files))}; to undo them, run `git reset --soft {commit[:12]}` in the session and "
            "commit again"
            for commit, files in by_commit.items()
        }

    def add_to(
        self, workspace: Workspace, session: CodeSession, base: Tree, tree: Tree
    ) -> tuple[Tree, list[PathChange]]:
        """Return the base with these edits, and the undone edits that do not fit into it."""
        if not self.edits:
            return base, self.altered
        advanced = DraftTree(base)
        unfit = list(self.altered)
        for change, is_undone in self.edits:
            if not apply_edit(workspace, advanced, change) and is_undone:
                unfit.append(change)
        # Both sides may have dropped the user's work. If the session has restored it, it is still the user's.
        committed = sides.open_committed_base(workspace, session, base)
        for copied in compare_files(committed.files, base.files):
            is_restored = copied.path in self.unpicked and has_edit(tree, copied, (committed, base))
            if is_restored and not apply_edit(workspace, advanced, copied, (committed, base)):
                advanced.take_files(base, [copied.path])
        return advanced, unfit


def find_shared_edits(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> SharedEdits:
    """Find the session's edits that the target got by a cherry-pick, by an earlier merge, or before an amend."""
    base, tree, target = trees
    git = workspace.trees.git
    started = sides.get_base_row(workspace, session).commit
    tip = tree.head.commit
    shared = SharedEdits([], [], [], set(), {})
    if not (git and session.folder and target and target.head.commit and tip):
        return shared
    aimed = target.head.commit
    if base.revision == target.revision and base.head.commit == aimed:
        return shared
    line = sides.make_work_line(workspace, tree.root, tree.head.branch or session.branch)
    commits: list[OwnCommit] = []
    if tip != started:
        commits = own_commits.read_session_log(workspace, session, tree, target).own
        _add_own_edits(workspace, session, trees, line, shared)
        shared.altered.extend(_list_mixed_in(trees, commits, shared))
    _add_dropped_commits(workspace, session, trees, line, shared)
    if squashed := own_commits.find_squashed_pull(git, tree, commits, aimed):
        _add_dropped_pull(workspace, trees, squashed, shared, may_be_whole=True)
    if pulled := own_commits.find_dropped_pull(git, line, tip, started, aimed):
        may_be_whole = own_commits.is_pull_taken_back(git, line, tip, pulled)
        _add_dropped_pull(workspace, trees, pulled, shared, may_be_whole=may_be_whole)
    return shared


def _add_own_edits(
    workspace: Workspace, session: CodeSession, trees: sides.SessionSides, line: WorkLine, shared: SharedEdits
) -> None:
    base, tree, target = trees
    git = workspace.trees.git
    assert git is not None
    assert target is not None
    started = sides.get_base_row(workspace, session).commit
    tip = str(tree.head.commit)
    aimed = str(target.head.commit)
    log = own_commits.read_session_log(workspace, session, tree, target)
    amended = own_commits.find_amended(git, line, log.plain, started)
    twins = own_commits.find_twins(git, log.own, tip, aimed)
    picked = {one.id for one in log.own if one.is_copied and one.id in twins}
    edited = [one for one in log.own if one.id in twins and not one.is_copied]
    for commit in edited:
        shared.altered.extend(_list_altered(tree, target, commit, twins[commit.id]))
    renames = _find_target_renames(trees, log.plain, [one for each in amended.values() for one in each])
    picked.update(one.id for each in amended.values() for one in each if is_ancestor(git, one.id, aimed))
    own = {commit.id for commit in log.own}
    for commit in log.plain:
        versions = amended.get(commit.id, []) + [commit] * (commit.id in own)
        for version in versions:
            for change in filter(_is_file, version.changes):
                moved = PathChange(renames.get(change.path, change.path), change.old, change.new)
                is_in_target = target.files.get(moved.path) != base.files.get(moved.path) and has_edit(target, moved)
                is_undone = is_in_target and not has_edit(tree, change)
                # Without a new file in the base, any later edit would look like a rival file of the same name.
                is_new_in_both = is_in_target and change.old is None and commit.id in amended
                if is_undone or is_new_in_both or version.id in picked:
                    shared.edits.append((change, is_undone))
                if is_undone and version.id not in picked:
                    shared.unpicked.add(change.path)
    if undone := sorted({change.path for change, is_undone in shared.edits if is_undone}):
        shared.warnings.append(
            f"The session changed or undid earlier edits that the target has too: {name_some(undone)}."
        )


def _add_dropped_commits(
    workspace: Workspace, session: CodeSession, trees: sides.SessionSides, line: WorkLine, shared: SharedEdits
) -> None:
    """Record the edits that the target has from the session's dropped commits, including its starting commit."""
    _, tree, target = trees
    git = workspace.trees.git
    assert git is not None
    assert target is not None
    started = sides.get_base_row(workspace, session).commit
    tip = str(tree.head.commit)
    started_second = int(times.parse(session.started_at).timestamp())
    dropped = own_commits.list_dropped(git, line, tip, started, 0 if session.kind == "adopted" else started_second)
    # A commit that was made on another branch is only left behind, unless the session has redone a part of it.
    on_branch = {started, *(commit for reflog in line.reflogs[-1:] for commit, _ in read_reflog(git, reflog))}
    by_commit = {
        commit.id: commit.changes
        for commit in reversed(dropped)
        if commit.id in on_branch
        or (commit.second >= started_second and any(tree.files.get(one.path) != one.old for one in commit.changes))
    }
    if started and (fork := find_shared_commit(git, started, tip)) not in {None, started}:
        # The start may be a merge, and its ancestors may have been dropped with it.
        by_commit[started] = _compare_commits(workspace, fork, started)
    handled = {change for change, _ in shared.edits}
    for commit, changes in by_commit.items():
        is_shared = is_ancestor(git, commit, target.head.commit)
        for change in filter(_is_file, changes):
            if change not in handled and _is_left_out(tree, target, change) and (is_shared or has_edit(target, change)):
                shared.rewritten[change] = commit
    for each in dropped:
        # A tree has no entry for a submodule that is not checked out.
        for change in each.changes:
            if each.id in by_commit and has_submodule(change.new):
                links = [git.run("ls-tree", str(one), "--", change.path) for one in (each.id, target.head.commit, tip)]
                if links[0] == links[1] != links[2]:
                    shared.rewritten[change] = each.id
    recent = {change for commit in dropped if commit.second >= started_second for change in commit.changes}
    _warn_of_kept(trees, recent - handled, shared)


def _list_mixed_in(trees: sides.SessionSides, commits: list[OwnCommit], shared: SharedEdits) -> list[PathChange]:
    """Return the target's edits that a commit had among its own edits of the file, and that the session then undid."""
    base, tree, target = trees
    assert target is not None
    handled = {change.path for change, is_undone in shared.edits if is_undone}
    undone = []
    for commit in commits:
        for change in filter(_is_file, commit.changes):
            incoming = PathChange(change.path, base.files.get(change.path), target.files.get(change.path))
            if change.path in handled or incoming.old == incoming.new or tree.files.get(change.path) == change.new:
                continue
            parent = make_tree(tree, PathChange(change.path, change.new, change.old))
            if has_edit(parent, incoming, (base, target)):  # this commit did not bring it in
                continue
            was_included = has_edit(make_tree(tree, change), incoming, (base, target))
            if was_included and not has_edit(tree, incoming, (base, target)):
                undone.append(incoming)
    return undone


def _add_dropped_pull(
    workspace: Workspace, trees: sides.SessionSides, pulled: str, shared: SharedEdits, *, may_be_whole: bool
) -> None:
    """Record the pulled edits that a rewrite left out. Taking back the whole pull only causes a warning."""
    _, tree, target = trees
    assert workspace.trees.git is not None
    assert target is not None
    fork = find_shared_commit(workspace.trees.git, pulled, str(tree.head.commit))
    changes = list(filter(_is_file, _compare_commits(workspace, fork, pulled)))
    lost = {change for change in changes if _is_left_out(tree, target, change)} - {change for change, _ in shared.edits}
    if lost and (not may_be_whole or any(_may_have_part(tree, change) for change in changes)):
        shared.rewritten.update(dict.fromkeys(lost, pulled))
    else:
        _warn_of_kept(trees, lost, shared)


def _may_have_part(tree: Tree, change: PathChange) -> bool:
    """Check whether a tree may have a part of a change. If not, applying and reverting it restores the file."""
    if tree.files.get(change.path) == change.old:
        return False
    old, current, new = (text and _use_line_feeds(text) for text in _read_versions(tree, change, ()))
    applied = try_merge_lines(Three(old, current, new))
    return applied is None or try_merge_lines(Three(new, applied, old)) != current


def _is_left_out(tree: Tree, target: Tree, change: PathChange) -> bool:
    return target.files.get(change.path) not in {change.old, tree.files.get(change.path)} and not has_edit(tree, change)


def _compare_commits(workspace: Workspace, old: str | None, new: str) -> list[PathChange]:
    return compare_files(workspace.trees.open_commit(old).files, workspace.trees.open_commit(new).files)


def continue_base(workspace: Workspace, earlier: CodeSession, trees: sides.SessionSides) -> Tree:
    """Return the base for a worktree that is adopted again: its merge base, plus the work that it has delivered."""
    base, tree, target = trees
    assert target is not None
    git = workspace.trees.git
    merges = session_rows.list_merges(workspace.work_db, earlier)
    row = tree_rows.find_tree(workspace.work_db, sides.name_snapshot(earlier, "last"))
    if not (earlier.state == "merged" and merges and row and row.branch == tree.head.branch):
        return base
    if not (is_ancestor(git, base.head.commit, row.commit) and is_ancestor(git, row.commit, tree.head.commit)):
        return base
    last = workspace.store.open_tree(row)
    committed = workspace.trees.open_commit(row.commit)
    declined = {one.path for merge in merges for one in merge.decisions if one.choice in {"ours", "base"}}
    is_kept = merges[-1].merged_commit and is_ancestor(git, merges[-1].commit, target.head.commit)
    continued = DraftTree(committed if is_kept and not declined else base)
    for change in compare_files(committed.files, last.files):
        is_delivered = (is_kept and change.path not in declined) or has_edit(target, change)
        is_stored = read_available(last, change.path) is not None if change.new else change.path not in target.files
        if is_delivered and is_stored:
            apply_edit(workspace, continued, change)
    return continued


def has_edit(tree: Tree, change: PathChange, sources: tuple[Tree, ...] = ()) -> bool:
    """Check whether a tree's version of a file includes a change, whatever its line endings.

    `sources` are trees with the content of the change, in case it is not stored.
    """
    entry = tree.files.get(change.path)
    if entry == change.new:
        return True
    if entry is None or change.new is None or entry == change.old:
        return False
    if change.old and change.new.mode not in {change.old.mode, entry.mode}:
        return False
    old, current, new = _read_versions(tree, change, sources)
    if old is None or current is None or new is None:
        return False
    return includes_lines(Three(old, current, new).map(_use_line_feeds), may_border=True)


def _warn_of_kept(trees: sides.SessionSides, dropped: set[PathChange], shared: SharedEdits) -> None:
    """Name the files in which only the target has the edit of a dropped commit, so that a merge keeps it."""
    base, tree, target = trees
    assert target is not None
    changes = filter(_is_file, dropped - shared.rewritten.keys())
    kept = (one for one in changes if has_edit(target, one) and not (has_edit(tree, one) or has_edit(base, one)))
    if names := sorted({change.path for change in kept}):
        shared.warnings.append(
            f"The session dropped commits that the target has too. Their changes to {name_some(names)} stay; "
            "use `git revert` to undo them."
        )


def _list_altered(tree: Tree, target: Tree, commit: OwnCommit, twin: OwnCommit) -> list[PathChange]:
    """Return the changes of a commit's edited copy in the files where the session has undone that commit."""
    undone = {
        change.path
        for change in filter(_is_file, commit.changes)
        if not (has_edit(tree, change) or has_edit(target, change))
        if has_edit(tree, PathChange(change.path, change.new, change.old))
    }
    return [one for one in twin.changes if one.path in undone and has_edit(target, one) and not has_edit(tree, one)]


def _find_target_renames(
    trees: sides.SessionSides, commits: list[OwnCommit], amended: list[OwnCommit]
) -> dict[str, str]:
    """Find the target's renames of the base's files, and of those that a commit added before it was amended."""
    base, tree, target = trees
    assert target is not None
    edited = {change.path for commit in commits for change in commit.changes}
    if not amended and all(path in target.files or path not in base.files for path in edited):
        return {}
    changes = compare_files(base.files, target.files)
    renames = find_renames(base, target, changes)
    known = {*tree.files, *renames.values()}
    unexplained = [one for one in changes if one.old is None and one.path not in known]
    for commit in amended:
        added = [one for one in filter(_is_file, commit.changes) if one.old is None and one.path not in target.files]
        removed = [PathChange(one.path, one.new, None) for one in added]
        renames = find_renames(make_tree(base, *added), target, removed + unexplained) | renames
    return renames


def apply_edit(workspace: Workspace, tree: DraftTree, change: PathChange, sources: tuple[Tree, ...] = ()) -> bool:
    """Apply a change to a tree, and return whether the tree now has it."""
    if has_edit(tree, change, sources):
        return True
    entry = tree.files.get(change.path)
    if entry == change.old:
        holders = (one for one in sources if one.files.get(change.path) == change.new)
        tree.take_files(next(holders, make_tree(tree, change)), [change.path])
        return True
    old, current, new = _read_versions(tree, change, sources)
    if old is None or current is None or new is None or change.new is None:
        return False
    if b"\r\n" in current and b"\r" not in old + new:  # git converted the line endings at checkout
        old, new = (text.replace(b"\n", b"\r\n") for text in (old, new))
    if includes_lines(Three(old, new, current), may_border=True):
        merged: bytes | None = new
    else:
        merged = try_merge_lines(Three(old, current, new))
    if merged is not None:
        tree.replace_content(change.path, merged, workspace.trees.algorithm)
    return merged is not None


def _read_versions(tree: Tree, change: PathChange, sources: tuple[Tree, ...]) -> Three[bytes | None]:
    def read(entry: FileEntry | None) -> bytes | None:
        for source in sources:
            if entry and source.files.get(change.path) == entry:
                return read_available(source, change.path)
        return read_entry(tree, entry)

    return Three(read(change.old), read_available(tree, change.path), read(change.new))


def _use_line_feeds(text: bytes) -> bytes:
    return text.replace(b"\r\n", b"\n")


def _is_file(change: PathChange) -> bool:
    return not has_submodule(change.old, change.new) and paths.printable(change.path) == change.path
