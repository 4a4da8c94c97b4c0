"""Moving a session's branch onto its target's commits. The caller writes the files."""

import os
from collections.abc import Sequence
from typing import NamedTuple

from cortex.base.plurals import format_count
from cortex.base.system.name_folding import find_fold
from cortex.code.context import JobContext
from cortex.code.journal import targets
from cortex.code.journal.index_spelling import unstage_respellings
from cortex.code.journal.large_files import LargeFile, read_stamp
from cortex.code.merge.results import AutoResolution
from cortex.code.merge.versions import Three
from cortex.code.model import CodeSession
from cortex.code.sessions import history, own_commits, sides
from cortex.code.sessions.copied_work import CommittedCopies
from cortex.code.sessions.landing import OWN_COMMITS_MAX, read_commit_changes
from cortex.code.sessions.passed_paths import select_uncommitted
from cortex.code.sessions.replaying import CommitWriter
from cortex.code.sessions.selection import is_copy_of_target
from cortex.code.sessions.undone_work import has_edit
from cortex.code.sessions.unfinished import find_unfinished_command, list_unmerged
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.remotes import read_remotes
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, Unavailable
from cortex.git.model import PathChange
from cortex.git.program import Git

_OPTIONS = ("-c", f"core.hooksPath={os.devnull}")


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


def plan_move(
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


def plan_large_files(workspace: Workspace, trees: sides.SessionSides, move: HeadMove) -> list[LargeFile]:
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
