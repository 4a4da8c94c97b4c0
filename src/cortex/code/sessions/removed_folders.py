"""Reconstruction of a session's files after its folder was removed, from recorded versions and later commits."""

from typing import NamedTuple

from cortex.base import times
from cortex.code.model import CodeSession
from cortex.code.trees.tree import Tree
from cortex.code.versions import coverage, rows
from cortex.code.versions.model import StoredTree
from cortex.code.workspaces.workspace import Workspace
from cortex.git import git_layout
from cortex.git.model import PathChange, compare_files
from cortex.git.program import Git, GitHead


class LastFiles(NamedTuple):
    """The reconstructed files of a removed folder. `tree` exists only in memory."""

    tree: Tree
    # Files that were restored. They were deleted last, so possibly as part of removing the folder.
    put_back: list[str]
    # Files taken from commits that were made while Cortex was not watching.
    committed: list[str]
    # Uncommitted changes that may be outdated. They were recorded before such commits, or before watching stopped.
    unconfirmed: list[str]
    was_unwatched: bool


def rebuild_last_files(workspace: Workspace, session: CodeSession, base: StoredTree) -> LastFiles:
    store = workspace.store
    row = rows.find_tree(workspace.work_db, str(session.folder))
    seen = store.open_tree(row or base)
    started = store.read_listing(base.base)
    tree = Tree("", seen.name, "virtual", seen.read_blob)
    tree.head = seen.head
    tree.copy_files(seen)
    # Restore the files that were deleted with the folder. Otherwise a merge would delete them in the target. Committed
    # files that were missing from the start stay missing.
    taken = store.select_taken_by_removal(row) if row else {}
    put_back = sorted(path for path, version in taken.items() if path in started or version.cause != "base")
    tree.apply([PathChange(path, None, taken[path].entry) for path in put_back])
    git = workspace.trees.git
    tip = _find_last_commit(git, session, row) if git else None
    committed = _apply_commits(workspace, tree, row, base, tip) if tip and tip != tree.head.commit else []
    was_unwatched = _was_unwatched(workspace, session, row)
    unconfirmed = []
    if committed or was_unwatched:
        after = workspace.trees.open_commit(tip).files
        changes = compare_files(started, tree.files)
        unconfirmed = [change.path for change in changes if tip is None or change.new != after.get(change.path)]
    return LastFiles(tree, sorted({*put_back} - {*committed}), committed, unconfirmed, was_unwatched)


def _was_unwatched(workspace: Workspace, session: CodeSession, row: StoredTree | None) -> bool:
    """Check whether the watcher has paused since the last recorded change in the folder."""
    gap = coverage.read_gap(workspace.folder)
    seen_at = row and workspace.work_db.execute("SELECT max(at) FROM version WHERE tree = ?", (row.id,)).get
    return gap.until > (seen_at or session.started_at) if gap.until else gap.since is not None


def _apply_commits(workspace: Workspace, tree: Tree, row: StoredTree | None, base: StoredTree, tip: str) -> list[str]:
    """Update the last recorded files to the commit `tip`. Return the paths that changed."""
    git = workspace.trees.git
    assert git is not None
    before = workspace.trees.open_commit(git.find_commit(tree.head.commit or "") or base.commit).files
    after = workspace.trees.open_commit(tip).files
    second = int(git.run("log", "-1", "--format=%ct", tip).split()[-1])
    unseen = [
        change
        for change in compare_files(before, after)
        if tree.files.get(change.path) != change.new and not (row and _was_edited_after(workspace, row, change, second))
    ]
    tree.apply([PathChange(change.path, None, change.new) for change in unseen])
    tree.head = GitHead(None, tip)
    return [change.path for change in unseen]


def _find_last_commit(git: Git, session: CodeSession, row: StoredTree | None) -> str | None:
    """Return the folder's HEAD, which git keeps after `rm -r`, or else the tip of its last known branch."""
    common = git.folders.common
    for name in git_layout.list_linked_names(common):
        if str(git_layout.read_linked_root(common / "worktrees" / name)) == session.folder:
            return git.find_commit(f"worktrees/{name}/HEAD")
    if row and row.branch and (tip := git.find_commit(f"refs/heads/{row.branch}")):
        return tip
    tip = git.find_commit(f"refs/heads/{session.branch}") if session.branch else None
    seen = git.find_commit(row.commit) if row and row.commit else None
    return None if tip and seen and git.find_merge_base(tip, seen) == tip else tip


def _was_edited_after(workspace: Workspace, row: StoredTree, change: PathChange, commit_second: int) -> bool:
    """Check whether the last recorded version is newer than the commit. Git's times have whole seconds only."""
    versions = rows.list_file_versions(workspace.work_db, row.id, change.path)
    if not versions or versions[0].entry == change.old:
        return False
    second = times.to_micros(versions[0].at) // 1_000_000
    return second > commit_second or (second == commit_second and any(one.entry == change.new for one in versions))
