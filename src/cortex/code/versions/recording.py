"""Recording files on disk as versions.

Queries, hooks and the watcher only report paths. Each file is read here, under the workspace database's write lock.
Versions are therefore recorded once and in order, even if several observers report a change or one reports it late.
"""

import os
import stat
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from cortex.base import times
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code import work_file
from cortex.code.storage import transaction, unsynced_transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.versions import listings, rows
from cortex.code.versions.model import FileVersion, StoredTree
from cortex.code.versions.store import TreeStore
from cortex.git import blobs
from cortex.git.git_layout import find_git_folders, has_no_links
from cortex.git.model import LINK, compare_files

# A hook can claim authorship of changes that were detected at most this long before it ran.
CLAIM_SECONDS = 60

_TRANSACTION_BYTES_MAX = 8 << 20
_CLAIMED_VERSIONS_MAX = 5_000


def register_tree(store: TreeStore, tree: DiskTree) -> StoredTree:
    """Begin the history of a folder, with the main branch as its base."""
    base = store.open_trunk(tree.head.commit)
    with unsynced_transaction(store.db) as tx:
        listings.store_listing(tx, base)
        name = store.name_root(tree.root)
        return store.find_row(tree) or rows.insert_tree(tx, name, "disk", base.revision, tree, None)


def record_tree(store: TreeStore, tree: DiskTree) -> StoredTree:
    row = store.find_row(tree)
    cause = "seen"
    if row is None:
        row = register_tree(store, tree)
        cause = "found"
    changes = compare_files(store.list_files(row), tree.files) if row.revision != tree.revision else []
    record_paths(store, tree, row, {change.path: change.new is not None for change in changes}, cause)
    return row


def record_paths(
    store: TreeStore, tree: DiskTree, row: StoredTree, paths: Mapping[str, bool], cause: str = "seen"
) -> None:
    """Add a version for each path that differs from its latest version, and record the tree's commit.

    `paths` maps each path to whether it belongs to the tree. A file at any other path is ignored, and is not recorded.
    """
    waiting = deque(paths)
    # Files from the first scan are dated at the tree's creation.
    at = row.created_at if cause == "found" else ""
    while waiting and is_present(tree):
        with unsynced_transaction(store.db) as tx:
            size = 0
            batch_at = at or times.now()
            while waiting and size < _TRANSACTION_BYTES_MAX:
                with suppress(OSError):  # do not treat an unreadable file as deleted; `code status` lists it
                    version, content = read_disk_file(tree, waiting.popleft())
                    if paths[version.path] or not version.blob:
                        _record_file(store, tree, row, replace(version, cause=cause, at=batch_at), content)
                    size += len(content or b"")
        store.budget.enforce()
    if tree.head.commit and tree.head != (row.branch, row.commit):
        with unsynced_transaction(store.db) as tx:
            tx.execute("UPDATE tree SET branch = ?, git_commit = ? WHERE id = ?", (*tree.head, row.id))


def keep_current(store: TreeStore, tree: DiskTree, row: StoredTree, paths: Sequence[str]) -> list[FileVersion]:
    """Record files that are about to be overwritten. Store their content even if it was pruned or git has it.

    Return their current versions. Raises OSError.
    """
    current = []
    with transaction(store.db) as tx:
        for path in paths:
            version, content = read_disk_file(tree, path)
            _record_file(store, tree, row, replace(version, cause="seen"), content)
            may_keep = store.budget.megabytes and store.read_latest(row, path).omitted != "forgotten"
            if version.blob and content is not None and may_keep and not version.omitted:
                work_file.keep_content(tx, version.blob, content)
            current.append(version)
    return current


def claim_changes(store: TreeStore, row: StoredTree, paths: Sequence[str], author: str) -> None:
    """Set the author of the latest versions of the paths that a hook reports.

    The hook for a shell command reports no paths. It claims all recent versions without an author, but a later hook
    that names a path overrides that.
    """
    since = times.add_seconds(times.now(), seconds=-CLAIM_SECONDS)
    with unsynced_transaction(store.db) as tx:
        for path in paths:
            latest = store.read_latest(row, path)
            if latest.cause in {"found", "seen", "shell"} and latest.at >= since:
                rows.set_author(tx, row.id, latest, author, "hook")
        if not paths:
            tx.execute(
                "UPDATE version NOT INDEXED SET author = ?, cause = 'shell'"
                " WHERE id > (SELECT max(id) FROM version) - ? AND tree = ? AND cause = 'seen' AND at >= ?",
                (author, _CLAIMED_VERSIONS_MAX, row.id, since),
            )


def is_present(tree: DiskTree) -> bool:
    """Check whether a worktree still exists. Its removal is not recorded as deletions, so its last state remains."""
    return tree.git_folders is None or find_git_folders(tree.root) == tree.git_folders


def read_disk_file(tree: DiskTree, path: str) -> tuple[FileVersion, bytes | None]:
    """Read a path from disk, and return it as an unnumbered version with its content. Raises OSError."""
    file = tree.root / path
    with suppress(FileNotFoundError, NotADirectoryError):
        status = os.lstat(file)
        mode = blobs.file_mode(status)
        if mode is not None and has_no_links(file.parent) and tree.walker.is_own_spelling(path):
            permissions = None if mode == LINK else stat.S_IMODE(status.st_mode) & 0o777
            content = blobs.read_content(str(file), mode)
            if content is None:
                blob = blobs.make_placeholder_blob(status, tree.algorithm)
                return FileVersion(path, 0, blob, mode, permissions, status.st_size, omitted="too_large"), None
            version = FileVersion(path, 0, blobs.hash_blob(content, tree.algorithm), mode, permissions, len(content))
            return replace(version, omitted="secret") if is_secret_file(path, content) else version, content
    return FileVersion(path, 0), None


def _record_file(
    store: TreeStore, tree: DiskTree, row: StoredTree, version: FileVersion, content: bytes | None
) -> None:
    latest = store.read_latest(row, version.path)
    if version.entry != latest.entry and (version.blob or not tree.is_hidden(version.path)):
        # The first scan of a folder full of data must not evict other trees' versions.
        room = store.budget.measure_room() // 2 if version.cause == "found" else store.budget.limit_bytes
        if (
            content
            and len(content) > room
            and not (version.omitted or work_file.has_content(store.db, version.blob or ""))
        ):
            version = replace(version, omitted="budget")
        store.add_version(row, latest, version, content)
