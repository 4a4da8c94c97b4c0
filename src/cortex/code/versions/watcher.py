"""The watcher for all worktrees of one workspace, which records versions even when no queries arrive."""

import os
import time
from array import array
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from cortex.base.progress import ignore_progress
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.inotify import ChangeFeed
from cortex.code.trees.model import SeenChange
from cortex.code.trees.walker import FolderWalker
from cortex.code.versions import recording
from cortex.code.versions.store import TreeStore
from cortex.db.connect import query_integer
from cortex.errors import CortexError
from cortex.git import paths
from cortex.git.blobs import stamp_file, stamp_status
from cortex.git.git_layout import find_git_folders

POLL_SECONDS = 0.1
# The promised recording delay for a worktree with a change feed. It covers a poll, the wait for deletions, and the work
# itself.
DELAY_SECONDS = 0.5
# The most recently active worktrees stay open. The others are opened when written to, and scanned in turn.
OPEN_WORKTREES_MAX = 16
OPEN_FILES_MAX = 100_000

# Deletions are recorded only after a quiet period, so that removing a whole worktree records none.
_DELETIONS_QUIET_SECONDS = 0.25
_DELETIONS_SECONDS_MAX = 5.0
_LIST_SECONDS = 2.0
_TURN_SECONDS = 1.0
_RETRY_SECONDS = 1.0
# After a scan, the watcher sleeps for this many times the CPU time that the scan took.
_REST_FACTOR = 20

# Deletions are not recorded until the first scan, so that scan cannot be postponed for long.
_POSTPONE_SECONDS_MAX = 2.0

WATCHED_FOLDERS_MAX = 20_000
# Other programs need watches too, so idle worktrees use at most the user's limit divided by this number.
_WATCHES_PART = 8


class EarlyEdits:
    """Records files that are newer than the checkout. Its tree is never scanned, and has its own change feed."""

    def __init__(self, store: TreeStore, tree: DiskTree, checked_out_at: float) -> None:
        self._store = store
        self._tree = tree
        self._checked_out_at = checked_out_at
        self._has_walked = False
        self._scan_due_at = time.monotonic() + _POSTPONE_SECONDS_MAX

    def can_postpone_scan(self) -> bool:
        """Check whether every write is being recorded, and the worktree's first scan is not overdue."""
        return self._tree.walker.feed.has_events() is not None and time.monotonic() < self._scan_due_at

    def record(self) -> None:
        """Record the files written since the last call. Without a change feed, only the first call does anything."""
        store = self._store
        tree = self._tree
        walker = self._tree.walker
        if self._has_walked and not walker.feed.has_events():
            return
        changed = walker.poll()
        self._has_walked = True
        walker.forget(changed)
        since = self._checked_out_at  # compare ctime too, since a moved or copied file may keep its mtime
        edited = [path for path, status in walker.walk(changed) if max(status.st_mtime, status.st_ctime) >= since]
        if tree.git and edited:
            tree.head = tree.git.read_head()
            row = store.find_row(tree) or recording.register_tree(store, tree)
            recording.record_paths(store, tree, row, {path: True for path in edited if paths.printable(path) == path})

    def close(self) -> None:
        self._tree.close()


@dataclass
class _Worktree:
    """A watched worktree. `tree` is None while it is closed. `active_at` is wall time; other times are monotonic."""

    root: Path
    active_at: float
    # Distinguishes this worktree from a later one at the same root.
    identity: object
    tree: DiskTree | None = None
    early_edits: EarlyEdits | None = None
    fingerprints: array[int] = field(default_factory=lambda: array("q"))
    visited_at: float = float("-inf")
    rest_seconds: float = 0.0
    deleted_at: dict[str, float] = field(default_factory=dict)
    failure: str | None = None


class WorktreeWatcher:
    """The watcher. One thread calls `poll`; others may read `changed_at`, `delay_seconds`, `failures` and `count`."""

    def __init__(self, store: TreeStore, own_folder: Path) -> None:
        self.changed_at = 0.0
        self.delay_seconds = DELAY_SECONDS
        self.failures: list[str] = []
        self.count = 0
        self._store = store
        self._own_folder = own_folder
        self._worktrees: dict[Path, _Worktree] = {}
        self._idle_feed = IdleFeed(own_folder)
        self._list_stamp: object = None
        self._next_list = self._next_turn = 0.0
        self._turn_seconds = _TURN_SECONDS
        self._last_version = query_integer(store.db, "SELECT coalesce(max(id), 0) FROM version")

    def poll(self, is_job_running: Callable[[], bool] = lambda: False) -> None:
        """Record changes since the last call. The first scan of a new worktree waits briefly for a running job."""
        self._list_worktrees()
        self._poll_open()
        self._wake_changed()
        ranked = sorted(self._worktrees.values(), key=lambda worktree: -worktree.active_at)
        files = max((len(worktree.tree.files) for worktree in ranked if worktree.tree), default=1)
        room = max(2, min(OPEN_WORKTREES_MAX, OPEN_FILES_MAX // max(files, 1)))
        active = ranked[:room]
        others = ranked[room:]
        for worktree in active:
            if worktree.early_edits and worktree.early_edits.can_postpone_scan() and is_job_running():
                continue
            if worktree.tree is None and time.monotonic() > worktree.visited_at + worktree.rest_seconds:
                self._visit(worktree, self._open)
                self._poll_open()
                if worktree.tree and len(worktree.tree.files) * room > OPEN_FILES_MAX:
                    break  # the next poll recomputes how many worktrees fit
        if others and time.monotonic() > self._next_turn:
            turn = min(others, key=lambda worktree: worktree.visited_at)
            self._visit(turn, self._open)
            self._turn_seconds = max(_TURN_SECONDS, turn.rest_seconds)
            self._next_turn = time.monotonic() + self._turn_seconds
        for worktree in others:
            self._make_idle(worktree)
        rests = [each.rest_seconds * len(active) for each in active if each.tree and each.tree.walker.feed.failure]
        self.delay_seconds = DELAY_SECONDS + max([self._estimate_idle_delay(others), *rests])
        self.failures, self.count = [worktree.failure for worktree in ranked if worktree.failure], len(ranked)

    def close(self) -> None:
        for worktree in self._worktrees.values():
            self._close(worktree)
        self._idle_feed.close()

    def _estimate_idle_delay(self, idle: Sequence[_Worktree]) -> float:
        """Estimate the delay: one scan if the idle feed covers all idle worktrees, otherwise a full round of scans."""
        if all(self._idle_feed.covers(worktree.root) for worktree in idle):
            return max((worktree.rest_seconds / _REST_FACTOR for worktree in idle), default=0)
        return len(idle) * self._turn_seconds

    def _wake_changed(self) -> None:
        for root in self._idle_feed.drain():
            self._idle_feed.unwatch(root)
            worktree = self._worktrees[root]
            worktree.active_at = time.time()
            worktree.rest_seconds = 0.0

    def _make_idle(self, worktree: _Worktree) -> None:
        """Move a worktree to the idle feed. Read its own feed once more afterwards, so that no write is missed."""
        if tree := worktree.tree:
            if not tree.walker.feed.failure:
                self._idle_feed.watch(worktree.root, tree.files)
            if tree.walker.feed.has_events() or worktree.deleted_at:
                self._visit(worktree, lambda each: self._refresh(each, list(each.deleted_at)))
        self._close(worktree)

    def _list_worktrees(self) -> None:
        trees = self._store.trees
        stamp = stamp_file(trees.git_folders.common / "worktrees") if trees.git_folders else None
        if stamp == self._list_stamp and time.monotonic() < self._next_list:
            return
        started = time.thread_time()
        listed = {Path(worktree.root): worktree for worktree in trees.list_worktrees(())}
        for root, worktree in list(self._worktrees.items()):
            if root not in listed or worktree.identity != _identify_worktree(root):
                self._close(self._worktrees.pop(root))
                self._idle_feed.unwatch(root)
        unfinished = set(filter(_is_being_added, listed.keys() - self._worktrees.keys()))
        for root in listed.keys() - unfinished:
            active_at = trees.read_git_activity(listed[root])
            worktree = self._worktrees.get(root) or self._add_worktree(root, active_at)
            worktree.active_at = max(worktree.active_at, active_at)
        rest = 0 if unfinished or stamp != self._list_stamp else _LIST_SECONDS
        self._list_stamp = stamp
        self._next_list = time.monotonic() + max(rest, (time.thread_time() - started) * _REST_FACTOR)

    def _add_worktree(self, root: Path, active_at: float) -> _Worktree:
        worktree = self._worktrees[root] = _Worktree(root, active_at, _identify_worktree(root))
        if self.count and sum(bool(each.early_edits) for each in self._worktrees.values()) < OPEN_WORKTREES_MAX:
            worktree.early_edits = EarlyEdits(self._store, self._make_tree(root), active_at)
        return worktree

    def _make_tree(self, root: Path) -> DiskTree:
        trees = self._store.trees
        return DiskTree(FolderWalker(root, self._own_folder, watch=True), trees.algorithm, trees.read_blob)

    def _poll_open(self) -> None:
        for worktree in self._worktrees.values():
            if worktree.early_edits:
                with suppress(CortexError, OSError):  # the first scan reports the failure if it persists
                    worktree.early_edits.record()
        reported = self._list_reported()
        opened = [(worktree, worktree.tree) for worktree in self._worktrees.values() if worktree.tree]
        for worktree, tree in opened:
            has_events = tree.walker.feed.has_events()
            if has_events is None:
                has_events = time.monotonic() > worktree.visited_at + worktree.rest_seconds * len(opened)
            if has_events or worktree.deleted_at or worktree.root in reported:
                self._visit(worktree, lambda each: self._refresh(each, reported.get(each.root, [])))

    def _list_reported(self) -> dict[Path, list[str]]:
        """Return the paths to recheck, because another process recorded a state that this watcher missed."""
        reported: dict[Path, list[str]] = {}
        sql = "SELECT version.id, name, path, oid, cause FROM version JOIN tree ON tree.id = tree"
        sql += " WHERE version.id > ? ORDER BY version.id"
        for number, name, path, blob, cause in self._store.db.execute(sql, (self._last_version,)):
            self._last_version = number
            worktree = self._worktrees.get(self._store.trees.root / name)
            if worktree and cause != "found":
                worktree.active_at = self.changed_at = time.time()
                entry = worktree.tree.files.get(path) if worktree.tree else None
                if (entry and entry.blob) != blob:
                    reported.setdefault(worktree.root, []).append(path)
        return reported

    def _visit(self, worktree: _Worktree, action: Callable[[_Worktree], None]) -> None:
        """Run an action on a worktree. If it fails, close the worktree for now, so that the others can continue."""
        started = time.thread_time()
        try:
            action(worktree)
            worktree.failure = None
        except (CortexError, OSError) as error:
            worktree.failure = f"{worktree.root}: {error}"
            self._close(worktree)
        rest_min = _RETRY_SECONDS if worktree.failure else 0
        worktree.rest_seconds = max(rest_min, (time.thread_time() - started) * _REST_FACTOR)
        worktree.visited_at = time.monotonic()

    def _open(self, worktree: _Worktree) -> None:
        store = self._store
        trees = self._store.trees
        if worktree.tree:
            self._close(worktree)
        tree = self._make_tree(worktree.root)
        tree.fingerprints = worktree.fingerprints

        def poll_others(*_: object) -> None:
            self._list_worktrees()  # a first scan must not delay other worktrees, including new ones
            self._poll_open()

        def apply_and_poll(changes: Sequence[SeenChange]) -> None:
            tree.apply(changes)
            poll_others()

        try:
            # A fingerprint can only confirm an existing entry, so start the scan from the most likely entries.
            with store.db:
                if row := store.find_row(tree):
                    tree.assume_files(store.list_files(row), row.revision)
            if row is None:
                tree.copy_files(trees.open_head(tree))
            tree.refresh(apply_and_poll, poll_others)
            trees.learn_submodules(tree)
            is_listed = self._worktrees.get(worktree.root) is worktree
            if is_listed and (tree.git_folders or not trees.git_folders):  # otherwise the worktree has been removed
                recording.record_tree(store, tree)
                worktree.tree = tree
        finally:
            _end_early_edits(worktree)
            tree.unindexed.clear()
            trees.by_key.clear()
            if worktree.tree is None:
                tree.close()

    def _refresh(self, worktree: _Worktree, reported: list[str]) -> None:
        tree = worktree.tree
        deleted_at = worktree.deleted_at
        row = self._store.find_row(tree) if tree else None
        if tree is None or row is None or not recording.is_present(tree) or _is_being_added(tree.root):
            self._close(worktree)
            return

        def record(changes: Sequence[SeenChange]) -> None:
            tree.apply(changes)
            deleted_at.update({change.path: time.monotonic() for change in changes if not change.new})
            recording.record_paths(self._store, tree, row, {change.path: True for change in changes if change.new})

        now = time.monotonic()
        tree.refresh(record, ignore_progress)
        tree.unindexed.clear()
        first = min(deleted_at.values(), default=now)
        last = max(deleted_at.values(), default=now)
        if now - last > _DELETIONS_QUIET_SECONDS or now - first > _DELETIONS_SECONDS_MAX:
            reported = [*reported, *deleted_at]
            worktree.deleted_at = {}
        recording.record_paths(self._store, tree, row, {path: path in tree.files for path in reported})

    def _close(self, worktree: _Worktree) -> None:
        _end_early_edits(worktree)
        if worktree.tree:
            worktree.tree.close()
            worktree.fingerprints = worktree.tree.fingerprints
            worktree.tree = None
            worktree.deleted_at = {}


def _end_early_edits(worktree: _Worktree) -> None:
    if worktree.early_edits:
        worktree.early_edits.close()
        worktree.early_edits = None


def _identify_worktree(root: Path) -> object:
    """Identify a linked worktree by its `.git` file, which git writes only once. Return None for the main worktree."""
    with suppress(OSError):
        return None if (root / ".git").is_dir() else stamp_status((root / ".git").stat())
    return None


def _is_being_added(root: Path) -> bool:
    """Check whether `git worktree add` is still running. It locks the worktree, and writes the index last."""
    folders = find_git_folders(root)
    return bool(folders and (folders.private / "locked").exists() and not (folders.private / "index").exists())


class IdleFeed:
    """A feed that reports which idle worktrees were written to. Their folders are named relative to `origin`."""

    def __init__(self, origin: Path) -> None:
        self._origin = origin
        self._feed: ChangeFeed | None = None
        self._roots_by_folder: dict[str, Path] = {}
        self._folders_by_root: dict[Path, list[str]] = {}
        self._folders_max = min(WATCHED_FOLDERS_MAX, _read_watch_limit() // _WATCHES_PART)

    def covers(self, root: Path) -> bool:
        return root in self._folders_by_root and self._feed is not None and not self._feed.failure

    def watch(self, root: Path, files: Iterable[str]) -> None:
        """Watch the folders that hold these files of a worktree, if there is room for all of them."""
        self.unwatch(root)
        parents = {"", *map(paths.parent, files)}
        inner = parents.union(*map(paths.ancestors, parents))
        if len(self._roots_by_folder) + len(inner) > self._folders_max:
            return
        with suppress(OSError):  # the worktree was removed in the meantime
            self._feed = self._feed or ChangeFeed(self._origin, enabled=True)
            self._feed.watch("", self._origin.stat().st_dev)
            top = os.path.relpath(root, self._origin)
            device = root.stat().st_dev
            self._folders_by_root[root] = [f"{top}/{folder}".removesuffix("/") for folder in inner]
            for folder in self._folders_by_root[root]:
                self._feed.watch(folder, device)
                self._roots_by_folder[folder] = root

    def unwatch(self, root: Path) -> None:
        for folder in self._folders_by_root.pop(root, ()):
            if self._roots_by_folder.pop(folder, None) and self._feed:
                self._feed.unwatch(folder)

    def drain(self) -> set[Path]:
        """Return the worktrees that changed since the last call. Periodic scans find changes lost in an overflow."""
        changed = self._feed.drain() if self._feed else ()
        return {root for path in changed if (root := self._roots_by_folder.get(paths.parent(path)))}

    def close(self) -> None:
        if self._feed:
            self._feed.close()


def _read_watch_limit() -> int:
    try:
        return int(Path("/proc/sys/fs/inotify/max_user_watches").read_bytes())
    except OSError, ValueError:  # not Linux
        return 0
