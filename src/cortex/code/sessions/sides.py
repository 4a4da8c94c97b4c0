"""The three trees of a session: its own, its target, and the base that both are compared with."""

from collections import Counter
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.base import times
from cortex.base.system.name_folding import fold_form
from cortex.code.journal.index_spelling import rename_entries
from cortex.code.locks import leases
from cortex.code.merge.diff import diff_three, split_lines
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import DraftTree, read_available
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.model import CodeSession, SessionMergeRecord
from cortex.code.sessions.bases import merge_file_lines, move_base
from cortex.code.sessions.history import Delivery, SessionHistory, WorkLine, divide_history, find_shared_commit
from cortex.code.sessions.line_merges import includes_lines
from cortex.code.sessions.relinking import relink_worktree
from cortex.code.storage import transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.origins import FolderOrigin
from cortex.code.trees.tree import Tree
from cortex.code.versions import coverage, rows
from cortex.code.versions import rows as tree_rows
from cortex.code.versions.listings import store_listing
from cortex.code.versions.model import StoredTree
from cortex.code.versions.store import MAIN_TREE_NAME, VirtualTree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict, NotFound, TooLarge
from cortex.git import git_layout, paths
from cortex.git.git_layout import find_git_folders, has_no_links
from cortex.git.model import PathChange, compare_files
from cortex.git.program import Git, GitHead

UNCONFIRMED_REASON = "this uncommitted change may be outdated, since Cortex did not see the removed folder's last state"

# The origin of the base of a session that started clean. No tree can have this name.
_CLEAN_ORIGIN = "HEAD^{commit}"

_SnapshotRole = Literal["base", "last", "delivered", "dropped"]


class SessionSides(NamedTuple):
    """The refreshed trees of a session. `target` is None if it is gone or the session has ended."""

    base: Tree
    tree: Tree
    target: Tree | None


def open_sides(workspace: Workspace, session: CodeSession, into: Tree | None = None) -> SessionSides:
    """Open the trees of a session. `into` overrides its target."""
    tree = open_own_tree(workspace, session)
    base = workspace.store.open_base(get_base_row(workspace, session))
    target = into or (None if session.ended_at else open_target(workspace, session.target))
    if target and session.kind != "virtual":
        base = _add_sparse_files(workspace, _follow_history(workspace, base, tree, target), tree, target)
    return SessionSides(base, tree, target)


def name_snapshot(session: CodeSession, role: _SnapshotRole) -> str:
    return f"sessions/{session.id}/{role}"


def save_snapshot(workspace: Workspace, session: CodeSession, role: _SnapshotRole, tree: Tree) -> None:
    """Store or replace a snapshot, in the caller's transaction."""
    is_clean = role == "base" and started_clean(workspace, session)
    store_snapshot(workspace, session, name_snapshot(session, role), tree)
    if is_clean:
        mark_clean(workspace, session)


def store_snapshot(workspace: Workspace, session: CodeSession, name: str, tree: Tree) -> None:
    tree_rows.delete_tree(workspace.work_db, name)
    row = workspace.store.fork_tree(tree, name, session.agent, "snapshot")
    if session.folder and row.base != tree.revision:
        _list_secrets_files(workspace, row, tree)


def mark_clean(workspace: Workspace, session: CodeSession) -> None:
    """Record that a session started from a commit, so that updates do not copy uncommitted work either."""
    row = get_base_row(workspace, session)
    workspace.work_db.execute("UPDATE tree SET origin = ? WHERE id = ?", (_CLEAN_ORIGIN, row.id))


def started_clean(workspace: Workspace, session: CodeSession) -> bool:
    row = tree_rows.find_tree(workspace.work_db, name_snapshot(session, "base"))
    if row is None and session.kind == "virtual":
        row = tree_rows.find_tree(workspace.work_db, session.name)
    return row is not None and row.origin == _CLEAN_ORIGIN


def _list_secrets_files(workspace: Workspace, row: StoredTree, tree: Tree) -> None:
    """Add the blob ids of uncommitted secrets files to a snapshot. A merge uses them to see which side changed one."""
    listed = Tree("", "", "virtual", tree.read_blob)
    listed.replace_files(dict(workspace.store.read_listing(row.base)))
    listed.apply([change for change in compare_files(listed.files, tree.files) if not is_oversized(tree, change.path)])
    store_listing(workspace.work_db, listed)
    # Some of this listing's content is not stored. Clear the origin revision, so that no fork reuses the listing.
    update = "UPDATE tree SET base = ?1, revision = ?1, origin_revision = NULL WHERE id = ?2"
    workspace.work_db.execute(update, (listed.revision, row.id))


def is_oversized(tree: Tree, path: str) -> bool:
    try:
        tree.read(path)
    except (NotFound, TooLarge) as error:
        return isinstance(error, TooLarge)
    return False


def get_base_row(workspace: Workspace, session: CodeSession) -> StoredTree:
    """Return the stored tree with the session's base. A virtual session uses its own until the base advances."""
    moved = tree_rows.find_tree(workspace.work_db, name_snapshot(session, "base"))
    return moved or get_stored_tree(workspace, name_snapshot(session, "base") if session.folder else session.name)


def get_stored_tree(workspace: Workspace, name: str) -> StoredTree:
    row = tree_rows.find_tree(workspace.work_db, name)
    if row is None:
        raise NotFound(f"the tree {name} was deleted")
    return row


def open_own_tree(workspace: Workspace, session: CodeSession) -> Tree:
    """Open the files of a session. If its folder was removed, open the last known files."""
    if session.kind == "virtual":
        row = get_stored_tree(workspace, session.name)
    elif session.ended_at or session.folder is None:
        row = get_stored_tree(workspace, name_snapshot(session, "last"))
    elif tree := open_worktree(workspace, Path(session.folder)) or _follow_moved_folder(workspace, session):
        if isinstance(tree, DiskTree) and _stage_case_renames(tree):
            workspace.refresh(tree)
        return tree
    else:
        return _open_removed_folder(workspace, session)
    return workspace.store.open_tree(row)


def describe_removal(workspace: Workspace, session: CodeSession, tree: Tree) -> list[str]:
    """Return notes for the user if a session's folder is gone or git no longer knows it."""
    if (last := _find_last_files(workspace, session, tree)) is None:
        return []
    state = "is no longer a worktree of this repository" if _is_orphaned(session) else "is gone"
    notes = [f"Its folder {state}. These are the files that Cortex last saw there, and those of later commits."]
    if last.was_unwatched:
        notes.append("Cortex was not watching all the time, so uncommitted edits may have been lost with the folder.")
    if last.put_back:
        notes.append(f"Kept, since they were probably deleted along with the folder: {name_some(last.put_back)}.")
    return notes


def list_unconfirmed(workspace: Workspace, session: CodeSession, tree: Tree) -> list[str]:
    """Return the changes in a removed folder that may have been edited or discarded while Cortex was not watching."""
    last = _find_last_files(workspace, session, tree)
    return last.unconfirmed if last else []


def require_known_work(workspace: Workspace, session: CodeSession, tree: Tree) -> None:
    """Raise Conflict if a session shows no changes, but may have lost unrecorded ones when its folder was removed."""
    if (last := _find_last_files(workspace, session, tree)) and last.was_unwatched:
        raise Conflict(
            f"cannot merge: {session.folder} no longer exists; Cortex was not watching it and has no changes from it",
            f"put the folder back if you have a copy, or run `cortex session abandon {session.name}`",
        )


def require_current(session: CodeSession, tree: Tree, action: str) -> None:
    """Raise Conflict if the folder exists but cannot be read as a worktree. It may contain newer files."""
    if session.folder and not (tree.root or session.ended_at) and _is_orphaned(session):
        raise Conflict(
            f"cannot {action}: {session.folder} is no longer a worktree of this repository",
            f"run `git worktree repair` on it; or copy its changes and remove it, to {action} its last known files",
        )


def name_target(workspace: Workspace, tree: Tree) -> str:
    return workspace.store.name_root(tree.root) if tree.root else tree.name


def open_target(workspace: Workspace, name: str) -> Tree | None:
    if name == MAIN_TREE_NAME or Path(name).is_absolute():
        return open_worktree(workspace, workspace.trees.root / name)
    row = tree_rows.find_tree(workspace.work_db, name)
    return workspace.store.open_tree(row) if row else None


def open_worktree(workspace: Workspace, root: Path) -> Tree | None:
    """Open and refresh a folder's tree, or return None if the folder is no longer a worktree of the workspace."""
    git_folders = find_git_folders(root)
    own = workspace.trees.git_folders
    if root != workspace.trees.root and not (git_folders and own and git_folders.common == own.common):
        return None
    tree = workspace.tree(start=root)
    workspace.refresh(tree)
    return tree


def list_changes(workspace: Workspace, base: Tree, tree: Tree) -> list[PathChange]:
    """Return a side's changes. Skip git's conversions, and files that still exist but are now ignored by git."""
    return [change for change in workspace.changes(tree, base) if change.new or not is_listed_file(tree, change.path)]


def build_side(base: Tree, tree: Tree, changes: list[PathChange]) -> DraftTree:
    side = DraftTree(base)
    side.take_files(tree, (change.path for change in changes))
    return side


def open_committed_base(workspace: Workspace, session: CodeSession, base: Tree) -> Tree:
    """Return a base without the uncommitted work in it.

    That is usually its commit. After a merge, that commit is the session's own, and may include the user's work.
    """
    row = tree_rows.find_tree(workspace.work_db, name_snapshot(session, "delivered"))
    if row and row.commit == base.head.commit:
        return workspace.store.open_base(row)
    for merge in reversed(session_rows.list_merges(workspace.work_db, session)):
        if merge.merged_commit and merge.merged_commit == base.head.commit:
            return _rebuild_delivered(workspace, merge)
    return workspace.trees.open_commit(base.head.commit)


def list_discarded(
    workspace: Workspace, session: CodeSession, base: Tree, tree: Tree, changes: list[PathChange]
) -> list[str]:
    """Return the files that lost all their uncommitted work from the base, as after `git stash`, `reset` or `clean`."""
    committed = open_committed_base(workspace, session, base)
    copied = [change.path for change in changes if change.old != committed.files.get(change.path)]
    unmoved = DraftTree(tree)
    if any(path not in tree.files for path in copied):
        for old, new in find_renames(base, tree, changes).items():
            unmoved.put_file(old, tree.files[new], partial(tree.read, new))
    return [
        path
        for path in copied
        if unmoved.files.get(path) == committed.files.get(path) or _lacks_edits(Three(committed, base, unmoved), path)
    ]


def _lacks_edits(trees: Three[Tree], path: str) -> bool:
    """Check whether `theirs` lacks all the edits in `ours`, and did not rewrite those lines either."""
    base, ours, theirs = (Counter((read_available(tree, path) or b"").splitlines()) for tree in trees)
    edited = [line for line in (ours - base) + (base - ours) if line.strip()]
    return (
        bool(edited)
        and all(theirs[line] == base[line] for line in edited)
        and merge_file_lines(trees, path) is not None
    )


def is_listed_file(tree: Tree, path: str) -> bool:
    """Check whether a file is on disk under this very name, since a rename may have changed only its case."""
    if not (tree.root and (file := tree.root / path).is_file() and has_no_links(file.parent)):
        return False
    return tree.walker.is_own_spelling(path) if isinstance(tree, DiskTree) else tree.respell(path) == path


def _follow_moved_folder(workspace: Workspace, session: CodeSession) -> Tree | None:
    FolderOrigin(workspace.folder, session.id).require_here(f"the session {session.name}")
    git = workspace.trees.git
    current = session_rows.read_again(workspace.work_db, session)
    if current.folder and current.folder != session.folder:  # an earlier step of this job recorded the move
        return open_worktree(workspace, Path(current.folder))
    if git and (folder := relink_worktree(git, Path(str(session.folder)))):
        _record_move(workspace, session, str(folder))
        return open_worktree(workspace, folder)
    for worktree in workspace.worktrees()[1:] if session.branch else ():
        if worktree.branch == session.branch and not session_rows.find_by_folder(workspace.work_db, worktree.root):
            _record_move(workspace, session, worktree.root)
            return open_worktree(workspace, Path(worktree.root))
    return None


def _record_move(workspace: Workspace, session: CodeSession, folder: str) -> None:
    with transaction(workspace.work_db) as tx:
        session_rows.update_session(tx, session, folder=folder)
        FolderOrigin(workspace.folder, session.id).save(Path(folder))
        tx.execute("UPDATE session SET target = ? WHERE target = ?", (folder, session.folder))


def _open_removed_folder(workspace: Workspace, session: CodeSession) -> Tree:
    db = workspace.work_db
    base = get_base_row(workspace, session)
    row = tree_rows.find_tree(db, str(session.folder)) or base
    last = _rebuild_last_files(workspace, session, base).tree
    if (last.revision, last.head.commit) != (row.revision, row.commit):
        name = name_snapshot(session, "last")
        with transaction(db):
            saved = tree_rows.find_tree(db, name)
            if not (
                saved and saved.commit == last.head.commit and last.revision in {saved.base, saved.origin_revision}
            ):
                save_snapshot(workspace, session, "last", last)
        row = get_stored_tree(workspace, name)
    tree = workspace.store.open_tree(row)
    _take_over_locks(workspace, session, tree)
    return tree


def _find_last_files(workspace: Workspace, session: CodeSession, tree: Tree) -> LastFiles | None:
    if not session.folder or tree.root or session.ended_at:
        return None
    return _rebuild_last_files(workspace, session, get_base_row(workspace, session))


def _is_orphaned(session: CodeSession) -> bool:
    with suppress(OSError):
        return any(Path(str(session.folder)).iterdir())
    return False


def _take_over_locks(workspace: Workspace, session: CodeSession, tree: Tree) -> None:
    """Transfer a removed folder's locks to its reconstructed tree, so that merging or ending the session finds them."""
    folder = Path(str(session.folder)).as_posix()
    named = {
        lease.holder.tree_id
        for lease in leases.list_leases(workspace.work_db)
        if lease.holder.tree_id.startswith("worktrees/") and folder.endswith(f"/{lease.tree_name}")
    }
    for tree_id in named - {worktree.id for worktree in workspace.worktrees()}:
        leases.transfer_leases(workspace.work_db, tree_id, tree.id)


def read_history(workspace: Workspace, tree: Tree, target: Tree, commit: str | None = None) -> SessionHistory | None:
    """Divide the history of a session's tree, or of its earlier `commit`. Return None if a side has no commit."""
    git = workspace.trees.git
    commit = commit or tree.head.commit
    if not (git and commit and target.head.commit):
        return None
    branch = tree.row.branch if isinstance(tree, VirtualTree) else tree.head.branch
    return divide_history(git, commit, make_work_line(workspace, tree.root, branch), target.head)


def make_work_line(workspace: Workspace, root: Path | None, branch: str | None) -> WorkLine:
    git_folders = find_git_folders(root) if root else None
    reflogs = (git_folders and f"{git_folders.tree_id}/HEAD", branch and f"refs/heads/{branch}")
    merges = session_rows.list_worktree_merges(workspace.work_db, str(root) if root else None, branch)
    deliveries = (Delivery(one.merged_commit, one.commit) for one in merges if one.merged_commit and one.commit)
    return WorkLine(branch, tuple(filter(None, reflogs)), tuple(deliveries))


def open_target_base(workspace: Workspace, session: CodeSession | None, trees: SessionSides) -> Tree:
    """Return the base to compare the target with. It lacks the commits that only the session has pulled."""
    base, tree, target = trees
    divided = read_history(workspace, tree, target) if session and session.folder and target else None
    if not (target and divided and divided.shared and divided.is_target_behind):
        return base
    return move_base(workspace, base, divided.settled, [divided.shared], [target])


def list_sparse_files(tree: Tree) -> set[str]:
    """Return the committed files that a worktree's sparse checkout leaves out."""
    rules = tree.walker.repositories.get("") if isinstance(tree, DiskTree) else None
    return rules.tracked.skip_worktree - tree.files.keys() if rules else set()


def _add_sparse_files(workspace: Workspace, base: Tree, tree: Tree, target: Tree) -> Tree:
    """Add the committed files that the session has checked out and the target has not. They are not new files."""
    widened = [path for path in list_sparse_files(target) if path in tree.files and path not in base.files]
    if not widened:
        return base
    completed = DraftTree(base)
    completed.take_files(workspace.trees.open_commit(base.head.commit), widened)
    return completed


def _follow_history(workspace: Workspace, base: Tree, tree: Tree, target: Tree) -> Tree:
    """Advance the base over the commits that the session pulled, shares with its target, or had merged elsewhere."""
    started = base.head.commit
    if not started or tree.head.commit in {None, started}:
        return base
    before = read_history(workspace, tree, target, started)
    now = read_history(workspace, tree, target)
    return move_base(workspace, base, before.settled, now.settled, [tree, target]) if before and now else base


def _stage_case_renames(tree: DiskTree) -> bool:
    """Stage the renames done without `git mv`, since they are the session's work too. Return whether there were any.

    A checkout can leave a folder under the name that it had in an earlier commit, so such a name is no rename.
    """
    git = tree.git
    rules = tree.walker.repositories.get("")
    if not (git and rules):
        return False
    names = {}
    for path, on_disk in tree.walker.respelled.items():
        if fold_form(path) == fold_form(on_disk):
            continue
        was_committed = path not in tree.files and git.run(
            "--literal-pathspecs", "rev-list", "-1", "HEAD", "--", on_disk
        )
        if not was_committed:
            names[path] = on_disk.rpartition("/")[2]

    def respell(path: str) -> str:
        folder, _, name = path.rpartition("/")
        return paths.join(folder and respell(folder), names.get(path, name))

    renames = {path: new for path in (rules.tracked.files if names else ()) if (new := respell(path)) != path}
    rename_entries(git, renames)
    return bool(renames)


# The edits that a merge left out of its commits, found by comparing the session's commit with the delivered one. This
# serves merges by earlier versions of Cortex, which did not store the snapshot `delivered`.


def _rebuild_delivered(workspace: Workspace, merge: SessionMergeRecord) -> Tree:
    """Return the session's commit of a merge, without the edits that the target's commit lacks."""
    git = workspace.trees.git
    assert git is not None
    # Git may have pruned the delivered commit after a rebase.
    copy = git.find_commit(str(merge.commit)) or git.find_commit(f"refs/heads/{merge.branch}")
    shared = find_shared_commit(git, merge.merged_commit, copy) if copy else None
    start, aimed, own = map(workspace.trees.open_commit, (shared, copy, merge.merged_commit))
    changes = compare_files(start.files, own.files)
    differing = [change for change in changes if change.new != aimed.files.get(change.path)]
    if not differing:
        return own
    origins = {new: old for old, new in find_renames(start, own, changes).items()}
    places = find_renames(own, aimed, compare_files(own.files, aimed.files))
    delivered = DraftTree(own)
    for change in differing:
        origin = origins.get(change.path, change.path)
        place = places.get(change.path, change.path)
        original = start.files.get(origin)
        if change.new is None or place not in aimed.files or (origin == place != change.path):
            delivered.take_files(start, [change.path])
        elif original and original == aimed.files[place]:
            delivered.put_file(change.path, original, partial(start.read, origin))
        else:
            base = read_available(start, origin) if original else b""
            ours = read_available(aimed, place)
            theirs = read_available(own, change.path)
            if base is not None and ours is not None and theirs is not None:
                content = _keep_common_edits(Three(base, ours, theirs))
                delivered.replace_content(change.path, content, workspace.trees.algorithm)
    return delivered


def _keep_common_edits(texts: Three[bytes]) -> bytes:
    """Return `theirs` without the edits that `ours` lacks."""
    if includes_lines(texts, may_border=True):
        return texts.theirs
    lines = texts.map(split_lines)
    kept: list[bytes] = []
    for chunk in diff_three(lines):
        base, ours, theirs = chunk.cut(lines)
        if chunk.kind == "theirs":
            kept += base
        elif chunk.kind == "conflict":
            kept += _keep_common_lines(base, ours, theirs)
        else:
            kept += theirs
    return b"\n".join(kept)


def _keep_common_lines(base: list[bytes], ours: list[bytes], theirs: list[bytes]) -> list[bytes]:
    known = {*base, *theirs}
    common = [line for line in ours if line in known]
    # If both sides replaced the same lines, the merge delivered their resolution.
    return theirs if base and not common else common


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


def _rebuild_last_files(workspace: Workspace, session: CodeSession, base: StoredTree) -> LastFiles:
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
