"""An open workspace: its two databases, its trees and their indexed views. One job uses it at a time."""

import os
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from weakref import WeakSet

from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import process_memory
from cortex.code import work_file
from cortex.code.index import blob_rows, tree_rows
from cortex.code.index.index_file import DAMAGE, IndexFile
from cortex.code.index.indexer import BlobIndexer, make_key
from cortex.code.index.parsers import PARSERS
from cortex.code.index.tree_rows import TreeRow
from cortex.code.index.view import IndexedTree
from cortex.code.jobs import CodeSettings
from cortex.code.journal import recovery
from cortex.code.model import WorkspaceRecord
from cortex.code.residents import Resident
from cortex.code.resolve.cache import PROCESS_CACHE
from cortex.code.storage import identify_file, transaction, unsynced_transaction
from cortex.code.trees.comparison import compare_trees
from cortex.code.trees.disk_tree import ChangedMeanwhile, DiskTree
from cortex.code.trees.model import SeenChange, Worktree
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.trees.tree import Tree
from cortex.code.units import Unit, UnitId
from cortex.code.versions import recording, rows
from cortex.code.versions.store import TreeStore, VirtualTree
from cortex.code.workspaces.session_rows import find_session
from cortex.db.connect import Tx
from cortex.errors import NotFound, Unavailable
from cortex.git.git_layout import find_git_folders
from cortex.git.model import FileEntry, PathChange, compare_files

# A listener receives each batch of changes on disk at least once, inside a transaction of the workspace database. For a
# new worktree, the changes are its differences from HEAD. A listener must not refresh a tree.
type ChangeListener = Callable[["Workspace", DiskTree, Sequence[SeenChange]], None]

# The number of times to retry a query if files or the index change while it runs.
RETRIES_MAX = 3
# The number of trees that keep their resolver and other caches.
WARM_TREES_MAX = 4
# The embedder is assumed to be still running for this long after a batch of vectors.
_EMBEDDING_SECONDS = 30
# The memory needed to open a large tree, and to return to one that is open.
_NEW_VIEW_MB = 30
_SWITCH_MB = 15

# If HEAD has moved and more files than this have changed, the tree is stored relative to the new HEAD.
_DIFFERENCES_MAX = 500

_INDEX_STEP_SECONDS = 0.5
_WARM_STEP_SECONDS = 0.05
# Every edit empties the resolver's cache. This limits the background CPU time spent refilling it after one edit.
_WARM_SECONDS_MAX = 2.0
_WARM_FILES_MAX = 5_000


class Workspace(Resident):
    """An open workspace. `work_db` is the connection to the workspace database, and `index.db` to the index."""

    def __init__(
        self, record: WorkspaceRecord, settings: CodeSettings, *, watch: bool, listeners: Sequence[ChangeListener] = ()
    ) -> None:
        self.record = record
        self.settings = settings
        self.folder = settings.folder / record.id
        # The key of the searcher in the resident pool. It holds data derived from this workspace, partly on disk.
        self.searcher_key = (self.folder, "searcher")
        self.listeners = listeners
        # True if the caller of the current job may read secrets files and ignored files.
        self.may_read_secrets = True
        with ExitStack() as on_failure:
            self.work_db = work_file.open_work_file(self.folder / work_file.WORK_FILE_NAME)
            on_failure.callback(self.work_db.close)
            self.index = IndexFile(self.folder)
            on_failure.pop_all()
        self.indexer = BlobIndexer(self.index, settings.file_kb << 10)
        read_stored = partial(work_file.read_content, self.work_db)
        self.trees = OpenTrees(Path(record.root), settings.folder, read_stored, watch=watch)
        self.store = TreeStore(self.work_db, self.trees, settings.versions_mb)
        # The folders already compared in full with their stored versions. For these, recording changes is enough.
        self._recorded: WeakSet[DiskTree] = WeakSet()
        # The most recently used is last.
        self._views: dict[Tree, IndexedTree] = {}
        self._work_identity = self._identify_work_file()
        self._chores: Iterator[None] | None = None
        self._jobs = 0
        self._embedding_until = float("-inf")

    def is_outdated(self, record: WorkspaceRecord) -> bool:
        """Check whether the workspace must be reopened: it was renamed, moved or restored, or became a repository."""
        return (
            (record.name, record.root) != (self.record.name, self.record.root)
            or self._identify_work_file() != self._work_identity
            or find_git_folders(self.trees.root) != self.trees.git_folders
        )

    @contextmanager
    def serve_job(self, record: WorkspaceRecord, settings: CodeSettings) -> Iterator[None]:
        """Prepare for a job and clean up after it. Trees stay open until the outermost job ends."""
        self.record = record
        self.settings = settings
        self.store.budget.megabytes = settings.versions_mb
        if not self._jobs:
            recovery.recover_write(self.folder, self.work_db)
            self.check_index()
        self._jobs += 1
        try:
            yield
        finally:
            self._jobs -= 1
            if not self._jobs:
                self._release_surplus()

    def check_index(self) -> None:
        """Drop the views if the index was reset or garbage-collected, or the file size limit changed."""
        if not self.index.check() or self.indexer.source_bytes_max != self.settings.file_kb << 10:
            self.indexer.source_bytes_max = self.settings.file_kb << 10
            self._views.clear()

    def retry[T](self, query: Callable[[], T]) -> T:
        """Run a query that changes only the index. Retry if files change, and rebuild the index if it is damaged."""
        was_rebuilt = False
        for _ in range(RETRIES_MAX):
            try:
                result = query()
                if self.index.is_current():
                    return result
            except ChangedMeanwhile:
                pass
            except DAMAGE:
                if self.index.is_current():
                    if was_rebuilt:
                        raise
                    self.index.reset()
                    was_rebuilt = True
            self.check_index()
        return query()

    def worktrees(self) -> list[Worktree]:
        """Return the worktrees of the workspace, the main one first."""
        return self.trees.list_worktrees(sorted(row.root for row in tree_rows.list_trees(self.index.db)))

    def tree(self, name: str | None = None, start: Path | None = None) -> Tree:
        """Open a virtual tree, session, worktree or revision by name, or else the one at `start` (default: main)."""
        start = start or self.trees.root
        if name is None:
            return self.trees.open_root(start)
        if (row := rows.find_tree(self.work_db, name)) and row.kind != "disk":
            return self.store.open_tree(row)
        if (session := find_session(self.work_db, name)) and session.name == name and not session.ended_at:
            name = session.folder or name
        return self.trees.open_named(name, self.worktrees(), start)

    def refresh(self, tree: Tree, progress: Progress = ignore_progress) -> None:
        """Detect the changes in a tree, without parsing anything."""
        if isinstance(tree, DiskTree):
            with recovery.lock_folders(self.folder, self.work_db, progress):
                _refresh_tree(self.index, self.trees, tree, partial(self._announce, tree), progress)
            self.trees.learn_submodules(tree)
            if tree not in self._recorded:
                with work_file.translate_errors(self.work_db.filename):
                    recording.record_tree(self.store, tree)
                self._recorded.add(tree)
        elif isinstance(tree, VirtualTree):
            self.store.refresh(tree)

    def view(self, tree: Tree, progress: Progress = ignore_progress, deadline: float | None = None) -> IndexedTree:
        """Refresh and index a tree. If the `time.monotonic()` deadline passes, the view is marked as partial."""
        sibling = None if tree in self._views else next(reversed(self._views.values()), None)
        if self._views and tree is not next(reversed(self._views)):
            self.make_room(_SWITCH_MB if tree in self._views else _NEW_VIEW_MB)
        view = self._views.pop(tree) if tree in self._views else IndexedTree(self.record.name, tree, self.indexer)
        self._views[tree] = view
        for _ in range(RETRIES_MAX):  # a file may change between being hashed and being parsed
            self.refresh(tree, progress)
            view.catch_up(progress, deadline, sibling)
            if len(tree.unindexed) == len(view.list_absent()) or (deadline is not None and time.monotonic() > deadline):
                break
        return view

    def siblings(self, tree: Tree, progress: Progress = ignore_progress) -> Iterator[Tree]:
        """Refresh and yield the other worktrees, most recently active first. Each is valid only until the next."""
        seen_at = {row.root: row.seen_at for row in tree_rows.list_trees(self.index.db)}
        others = [worktree for worktree in self.worktrees() if worktree.root != str(tree.root)]
        others.sort(key=lambda other: -max(seen_at.get(other.root, 0), self.trees.read_git_activity(other)))
        warm = self._list_warm_trees()
        for worktree in others:
            open_before = set(self.trees.by_key)
            sibling = self.trees.open_root(Path(worktree.root))
            self.refresh(sibling, progress)
            yield sibling
            self.trees.make_room(warm, self.trees.by_key.keys() - open_before)
            self._prune_views()

    def changes(self, tree: Tree, against: Tree | None = None) -> list[PathChange]:
        if against is None and isinstance(tree, DiskTree):
            tree.require_git()
        return compare_trees(against or self.trees.open_commit(tree.head.commit), tree)

    def merge_base(self, tree: Tree, other: Tree) -> Tree | None:
        ours = tree.head.commit
        theirs = other.head.commit
        if not (self.trees.git and ours and theirs):
            return None
        base = ours if ours == theirs else self.trees.git.find_merge_base(ours, theirs)
        return self.trees.open_commit(base) if base else None

    def units_of(self, tree: Tree, path: str, blob: str) -> list[Unit]:
        """Return the symbols of a current or earlier blob, or nothing if it is not source code or is gone."""
        row = self.index_blob(tree, path, blob)
        return blob_rows.read_units(self.index.db, row) if row else []

    def form_of(self, tree: Tree, path: str, blob: str) -> bytes:
        """Return the intermediate representation of a current or earlier blob, or empty bytes if there is none."""
        row = self.index_blob(tree, path, blob)
        return blob_rows.read_form(self.index.db, row) if row else b""

    def index_blob(self, tree: Tree, path: str, blob: str) -> int | None:
        """Return the row id of a current or earlier blob, parsing it if needed, or None if it cannot be parsed."""

        def read(path: str) -> bytes:
            is_current = path in tree.files and tree.files[path].blob == blob
            content = tree.read(path) if is_current else tree.read_blob(blob)
            if content is None:
                raise NotFound(f"the content {blob} of {path} is not stored")
            return content

        key = make_key(path, FileEntry(blob))
        if key and self.indexer.find(key) is None:
            self.indexer.add({key: path}, read, ignore_progress, None)
        row = self.indexer.find(key) if key else None
        return row.id if row and row.summary.language and not row.summary.skip_reason else None

    def tick(self) -> None:
        PARSERS.close_if_idle()

    def work(self) -> bool:
        if self.is_outdated(self.record) or not self.index.is_current():
            return False
        self._chores = self._chores or self._do_chores()
        return any(True for _ in self._chores)

    def make_room(self, needed_mb: float) -> None:
        """Drop caches before a step that needs this much memory, if a large tree has left less."""
        if PROCESS_CACHE.lacks_room(needed_mb):
            self.release_memory()

    def release_memory(self) -> None:
        self.trim_in_use()
        self.work_db.release_memory()
        process_memory.trim()

    def make_room_for_embedder(self) -> None:
        """Free caches and parsers when a long embedding run begins, and suspend cache warming while it lasts."""
        if time.monotonic() > self._embedding_until:
            self.trim()
            PARSERS.close()
        process_memory.trim()  # also release memory that searches have freed since then
        self._embedding_until = time.monotonic() + _EMBEDDING_SECONDS

    def trim(self) -> None:
        self._chores = None
        self._views = dict(list(self._views.items())[-WARM_TREES_MAX:])
        for view in self._views.values():
            view.drop_caches()
        PROCESS_CACHE.clear()
        self.index.db.release_memory()

    def trim_in_use(self) -> None:
        if not self._views:
            self.trim()
            return
        self._chores = None
        self._views = dict(list(self._views.items())[-WARM_TREES_MAX:])
        *others, latest = self._views.values()
        for view in others:
            view.drop_caches()
        latest.keep_only_answers()
        self.index.db.release_memory()

    def close(self) -> None:
        for key in list(self.trees.by_key):
            self.trees.close_tree(key)
        self._release_surplus()
        self.index.close()
        self.work_db.close(force=True)

    def _identify_work_file(self) -> object:
        """Identify the database by inode and schema version, since a restore overwrites it in place."""
        return identify_file(self.folder / work_file.WORK_FILE_NAME), self.work_db.pragma("schema_version")

    def _announce(self, tree: DiskTree, changes: Sequence[SeenChange]) -> None:
        if changes:
            with work_file.translate_errors(self.work_db.filename), unsynced_transaction(self.work_db) as tx:
                work_file.count_revision(tx)
                if row := self.store.find_row(tree):
                    paths = {change.path: change.new is not None for change in changes}
                    recording.record_paths(self.store, tree, row, paths)
                for listener in self.listeners:
                    listener(self, tree, changes)

    def _release_surplus(self) -> None:
        self.trees.close_surplus(self._list_warm_trees())
        self._prune_views()
        self._chores = None

    def _list_warm_trees(self) -> list[Tree]:
        return list(self._views)[-WARM_TREES_MAX:]

    def _prune_views(self) -> None:
        still_open = set(self.trees.by_key.values())
        self._views = {tree: view for tree, view in self._views.items() if tree in still_open}
        for view in list(self._views.values())[:-WARM_TREES_MAX]:
            view.drop_caches()

    def _do_chores(self) -> Iterator[None]:
        """Do background work in short steps. Any job restarts it from the beginning."""
        for view in self._views.values():
            yield from _finish_indexing(view)
        if time.monotonic() < self._embedding_until:
            return
        PARSERS.warm_up()
        if blob_rows.is_collection_due(self.index, int(time.time())):
            yield from collect_garbage(self.index, self.trees, int(time.time()))
        if self._views and self.index.is_current():
            with suppress(ChangedMeanwhile):  # the next query starts with a new resolver anyway
                yield from _warm_resolver(next(reversed(self._views.values())))


def _refresh_tree(
    index: IndexFile,
    trees: OpenTrees,
    tree: DiskTree,
    announce: Callable[[Sequence[SeenChange]], None],
    progress: Progress,
) -> None:
    """Bring a tree up to date with its folder.

    Changes are announced before they are recorded, so a crash may repeat an announcement but never drops one. The
    caller must hold the scan lock, so that processes announce changes in the order in which they happened.
    """

    def record(changes: Sequence[SeenChange]) -> None:
        announce([change for change in changes if change.new or not tree.is_hidden(change.path)])
        tree.apply(changes)
        tree.note_previous(changes)
        with transaction(index.db) as tx:
            tree_rows.save_changes(tx, tree.root, changes, tree.revision)

    row = tree_rows.find_tree(index.db, tree.root)
    if row is None or row.revision != tree.revision:
        _load(index.db, trees, tree, row)
    head = tree.head
    fingerprints = tree.fingerprints
    tree.refresh(record, progress)
    if tree.fingerprints != fingerprints:
        tree_rows.save_fingerprints(index.db, tree.root, tree.fingerprints)
    has_left_base = row is not None and tree.head.commit not in {head.commit, row.base}
    if has_left_base and len(tree.previous) > _DIFFERENCES_MAX:
        _store(index.db, tree, trees.open_commit(tree.head.commit))


def _load(db: Tx, trees: OpenTrees, tree: DiskTree, row: TreeRow | None) -> None:
    """Load the state that any process last saved. A folder without saved state starts from its HEAD."""
    tree.suspect()
    if row is not None:
        with suppress(Unavailable):  # git has pruned the base commit, or git is unavailable
            tree.copy_files(trees.open_commit(row.base))
            differences = tree_rows.read_differences(db, row.id)
            tree.apply(differences)
            tree.note_previous(differences)
            tree.fingerprints = tree_rows.read_fingerprints(db, row.id)
        if tree.revision == row.revision:
            return
    base = trees.open_head(tree)
    if row is not None or not tree.files:
        tree.copy_files(base)
    _store(db, tree, base)


def _store(db: Tx, tree: DiskTree, base: Tree) -> None:
    differences = compare_files(base.files, tree.files)
    tree.previous.clear()
    tree.note_previous(differences)
    with transaction(db):
        tree_rows.start_tree(db, tree.root, base.head.commit)
        tree_rows.save_changes(db, tree.root, differences, tree.revision)


# Background work between queries. Each function yields after a short step, so that a query never waits long.


def _finish_indexing(view: IndexedTree) -> Iterator[None]:
    while view.tree.unindexed:
        deadline = time.monotonic() + _INDEX_STEP_SECONDS
        view.catch_up(ignore_progress, deadline)
        if time.monotonic() < deadline:
            return  # the remaining files cannot be read before the next refresh
        yield


def _warm_resolver(view: IndexedTree) -> Iterator[None]:
    """Refill the resolver's cache. Repeat recent caller queries first, then resolve calls in recently changed files."""
    if _warm_resolver not in view.memo:
        subjects = [
            *reversed(view.resolver.recent_units),
            *reversed(view.tree.previous),
            *islice(view.sources, _WARM_FILES_MAX),
        ]
        view.memo[_warm_resolver] = deque(dict.fromkeys(subjects)), 0.0
    pending, seconds = view.memo[_warm_resolver]
    while seconds < _WARM_SECONDS_MAX and pending:
        started = time.thread_time()
        if _resolve_briefly(view, pending[0]):
            pending.popleft()
        seconds += time.thread_time() - started
        view.memo[_warm_resolver] = pending, seconds
        yield


def _resolve_briefly(view: IndexedTree, subject: UnitId | str) -> bool:
    """Resolve a symbol or a file for one step. Return whether to move on to the next one."""
    resolver = view.resolver
    deadline = time.monotonic() + _WARM_STEP_SECONDS
    if isinstance(subject, UnitId):
        return not resolver.callers(subject, deadline=deadline).partial
    resolver.calls_in(subject, deadline=deadline)
    return True


def collect_garbage(index: IndexFile, trees: OpenTrees, now: int) -> Iterator[None]:
    """Forget the folders that are gone, and delete the blobs that no folder or open tree has used for a while."""
    used = {entry.blob for tree in trees.by_key.values() for entry in tree.files.values()}
    bases = set()
    for row in tree_rows.list_trees(index.db):
        if os.access(row.root, os.F_OK):
            bases.add(row.base)
            used.update(change.new.blob for change in tree_rows.read_differences(index.db, row.id) if change.new)
        else:
            tree_rows.delete_tree(index.db, row.id)
    for base in bases:
        if base and trees.git:
            with suppress(Unavailable):  # git has pruned the commit
                used.update(entry.blob for entry in trees.git.list_commit(base).values())
        yield
    blob_rows.collect_blobs(index, used, now)
