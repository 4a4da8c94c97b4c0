"""The user's uncommitted work inside a session's commits, where `git commit -a` puts it.

Only the session's base shows whose work that is. An update replaces the base's copy if the user has changed or
discarded the work. It must then take the copy out of the commits, or a merge would commit it as the session's.
"""

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import DraftTree, read_available, read_entry
from cortex.code.model import CodeSession
from cortex.code.sessions import history, sides
from cortex.code.sessions.landing import read_commit_changes
from cortex.code.sessions.line_merges import try_merge_lines
from cortex.code.sessions.undone_work import has_edit
from cortex.code.trees.tree import Tree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import SUBMODULE, FileEntry, compare_files


class CleanVersion(NamedTuple):
    """A version of a file without the copied work. `content` is set, and `entry` has only the mode, if git lacks it."""

    entry: FileEntry | None
    content: bytes | None = None


class CommittedCopies(NamedTuple):
    """The outdated copies in a session's commits. `cleaned` maps a path and one of its versions to a replacement.

    In the `entangled` files the session has edited the copied lines, so they cannot be taken out.
    """

    cleaned: dict[tuple[str, FileEntry | None], CleanVersion]
    entangled: set[str]

    @property
    def separable(self) -> set[str]:
        return {path for path, _ in self.cleaned}


def find_committed_copies(workspace: Workspace, session: CodeSession, trees: sides.SessionSides) -> CommittedCopies:
    """Find the copied work that the session has committed and the target no longer has in that form."""
    base, tree, target = trees
    git = workspace.trees.git
    copies = CommittedCopies({}, set())
    started = base.head.commit
    own = tree.head.commit
    if not (git and session.folder and started and own and target and target.head.commit) or own == started:
        return copies
    if any(not merge.commit for merge in session_rows.list_merges(workspace.work_db, session)):
        return copies  # after a merge without commits, the base has the session's own work too
    committed = sides.open_committed_base(workspace, session, base)
    aimed = workspace.trees.open_commit(target.head.commit)
    outdated = {
        change.path
        for change in compare_files(committed.files, base.files)
        if change.new != target.files.get(change.path) and not has_edit(aimed, change, (committed, base))
    }
    outdated -= _list_flushed_paths(workspace, base, target) if outdated else set()
    lines = history.list_commits(git, own, [started, target.head.commit], "--parents") if outdated else []
    changes = read_commit_changes(git, [(ids[0], ids[1]) for ids in map(str.split, lines) if len(ids) > 1])
    for path, entry in {(one.path, one.new) for each in changes.values() for one in each if one.path in outdated}:
        clean = _remove_copy(workspace, base, committed, path, entry)
        if clean is None:
            copies.entangled.add(path)
        elif clean != CleanVersion(entry):
            copies.cleaned[path, entry] = clean
    return copies


def record_delivery(
    workspace: Workspace, session: CodeSession, base: Tree, offered: Tree, copied: Mapping[str, str]
) -> None:
    """Store the commit of `offered`, which becomes the base, without the work that a merge kept out of its copies.

    `copied` maps each file with such work to its path in `offered`.
    """
    committed = sides.open_committed_base(workspace, session, base)
    delivered = DraftTree(workspace.trees.open_commit(offered.head.commit))
    for origin, path in copied.items():
        entry = committed.files.get(origin)
        if entry is None or (path not in offered.files and origin in base.files):
            delivered.remove_file(path)
            continue
        delivered.put_file(path, entry, partial(committed.read, origin))
        texts = Three(read_available(base, origin), read_available(committed, origin), read_available(offered, path))
        if (merged := try_merge_lines(texts)) is not None:
            delivered.replace_content(path, merged, workspace.trees.algorithm)
    sides.save_snapshot(workspace, session, "delivered", delivered)


def _list_flushed_paths(workspace: Workspace, base: Tree, target: Tree) -> set[str]:
    """Return the files whose version in the base reached the target by a flush, and so is not the user's work."""
    row = workspace.store.find_row(target)
    query = "SELECT path, oid FROM version WHERE tree = ? AND cause = 'flush'"
    flushed = workspace.work_db.execute(query, (row.id,)) if row else ()
    return {path for path, blob in flushed if blob == (entry.blob if (entry := base.files.get(path)) else None)}


def _remove_copy(
    workspace: Workspace, base: Tree, committed: Tree, path: str, entry: FileEntry | None
) -> CleanVersion | None:
    copied = base.files.get(path)
    original = committed.files.get(path)
    if entry == original:
        return CleanVersion(entry)
    if entry == copied:
        is_in_git = original == workspace.trees.open_commit(base.head.commit).files.get(path)
        return CleanVersion(original, None if is_in_git else read_available(committed, path))
    if entry is None or copied is None or entry.mode == SUBMODULE:
        return CleanVersion(entry)
    content = read_entry(base, entry)
    merged = try_merge_lines(Three(read_available(base, path), read_available(committed, path), content))
    if merged is None:
        return None
    return CleanVersion(entry, None if merged == content else merged)
