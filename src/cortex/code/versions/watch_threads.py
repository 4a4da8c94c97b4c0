"""The worker's watcher threads, one per workspace. A small file in each workspace lets the next worker resume."""

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.system.files import replace_atomically
from cortex.code import work_file
from cortex.code.journal import recovery
from cortex.code.storage import identify_file
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.trees.origins import FolderOrigin
from cortex.code.versions import coverage
from cortex.code.versions.store import TreeStore
from cortex.code.versions.watcher import POLL_SECONDS, WorktreeWatcher
from cortex.git.git_layout import find_git_folders, real_path

# A workspace is in use for this long after its last job or change.
IN_USE_SECONDS = 24 * 3_600
# The maximum number of workspaces to watch because they are in use. `cortex vfs watch` is not limited by it.
WATCHED_MAX = 12

_ORDER_FILE_NAME = "watch.json"
_SAVE_SECONDS = 600
_RETRY_SECONDS = 5
_STOP_SECONDS = 5
_POLLS_BETWEEN_CHECKS = 10

logger = logging.getLogger("cortex.code.worker")


class WatchOrder(Struct, frozen=True):
    """The watch settings of a workspace. With `always`, the worker does not exit when idle."""

    budget_mb: int = 0
    always: bool = False
    used_at: float = 0.0


class WatchThread(threading.Thread):
    """A thread that watches the workspace in `folder` until it is stopped, or the workspace is unused or deleted."""

    def __init__(self, folder: Path, order: WatchOrder) -> None:
        super().__init__(name="cortex-code-watcher", daemon=True)
        self.order = order
        self.used_at = order.used_at
        self.watcher: WorktreeWatcher | None = None
        self.failure: str | None = None
        self.has_polled = threading.Event()
        self.stopping = threading.Event()
        self._is_job_running = threading.Event()
        self._path = folder / work_file.WORK_FILE_NAME
        self._heartbeat_at = time.monotonic()

    def start(self) -> None:
        if self._is_wanted():
            coverage.note_start(self._path.parent)
        super().start()

    @contextmanager
    def prefer_job(self) -> Iterator[None]:
        """Postpone non-urgent scans while a job runs, since the two threads would slow each other down."""
        self._is_job_running.set()
        try:
            yield
        finally:
            self._is_job_running.clear()

    def run(self) -> None:
        while self._is_wanted() and self._path.exists():
            try:
                self._watch()
            except Exception as error:  # shown by `vfs status`; a full disk must not stop the watcher
                logger.exception("watching %s failed", self._path.parent.name)
                self.failure = str(error)
                self.has_polled.set()
                self.stopping.wait(_RETRY_SECONDS)
        if self.watcher and not self.failure:
            coverage.note_heartbeat(self._path.parent, has_ended=True)
        self.has_polled.set()

    def _is_wanted(self) -> bool:
        is_in_use = self.order.always or time.time() - self.used_at < IN_USE_SECONDS
        return is_in_use and self.order.budget_mb > 0 and not self.stopping.is_set()

    def _watch(self) -> None:
        """Watch until the workspace database is replaced, or the root moves or becomes a repository."""
        identity = identify_file(self._path)
        code_folder = real_path(self._path.parents[1])
        with closing(work_file.open_work_file(self._path)) as db:
            root = work_file.read_record(db, "").root
            trees = OpenTrees(Path(root), code_folder, partial(work_file.read_content, db), watch=False)
            store = TreeStore(db, trees, self.order.budget_mb)
            with closing(WorktreeWatcher(store, code_folder)) as self.watcher:
                while (
                    self._is_wanted()
                    and (identify_file(self._path), find_git_folders(trees.root)) == (identity, trees.git_folders)
                    and work_file.read_record(db, "").root == root
                ):
                    self._poll(self.watcher, store)

    def _poll(self, watcher: WorktreeWatcher, store: TreeStore) -> None:
        for _ in range(_POLLS_BETWEEN_CHECKS):
            store.budget.megabytes = self.order.budget_mb
            recovery.recover_write(self._path.parent, store.db)
            watcher.poll(self._is_job_running.is_set)
            if time.monotonic() - self._heartbeat_at > coverage.HEARTBEAT_SECONDS:
                coverage.note_heartbeat(self._path.parent)
                self._heartbeat_at = time.monotonic()
            self.used_at = max(self.used_at, watcher.changed_at)
            self.failure = None
            self.has_polled.set()
            if self.stopping.wait(POLL_SECONDS):
                return


class WatchThreads:
    """The watcher threads of this process, by workspace folder."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._threads: dict[Path, WatchThread] = {}

    def resume(self, code_folder: Path) -> None:
        folders = [path.parent for path in code_folder.glob(f"[!.]*/{_ORDER_FILE_NAME}")]
        orders = {folder: _read_order(folder) for folder in folders if not FolderOrigin(folder).is_elsewhere()}
        with self._lock:
            for place, folder in enumerate(sorted(orders, key=lambda folder: -orders[folder].used_at)):
                if place < WATCHED_MAX or orders[folder].always:
                    self._start(folder, orders[folder])

    def watch(self, folder: Path, budget_mb: int, *, always: bool | None = None) -> WatchThread:
        """Mark a workspace as in use, and watch it. If `always` is None, its saved value is kept."""
        with self._lock:
            thread = self._threads.get(folder)
            saved = thread.order if thread else _read_order(folder)
            order = WatchOrder(budget_mb, saved.always if always is None else always, time.time())
            is_same = (saved.budget_mb, saved.always) == (order.budget_mb, order.always)
            if not is_same or order.used_at - saved.used_at > _SAVE_SECONDS:
                saved = order
                with suppress(OSError):  # this worker can watch even if the file cannot be saved
                    replace_atomically(folder / _ORDER_FILE_NAME, msgspec.json.encode(order))
            if thread is None or not thread.is_alive():
                thread = self._start(folder, saved)
            thread.order, thread.used_at = saved, order.used_at
            optional = [(other.used_at, key) for key, other in self._threads.items() if not other.order.always]
            if len(optional) > WATCHED_MAX:
                self._threads.pop(min(optional)[1]).stopping.set()
            return thread

    def is_needed(self, idle_seconds: float) -> bool:
        """Check whether the worker must keep running, because of `always` or recent file changes."""
        with self._lock:
            running = [thread for thread in self._threads.values() if thread.is_alive()]
        return any(thread.order.always or time.time() - thread.used_at < idle_seconds for thread in running)

    def stop(self, folder: Path | None = None) -> None:
        with self._lock:
            stopped = [self._threads.pop(key) for key in list(self._threads) if folder in {None, key}]
        for thread in stopped:
            thread.stopping.set()
        for thread in stopped:
            thread.join(_STOP_SECONDS)

    def _start(self, folder: Path, order: WatchOrder) -> WatchThread:
        thread = self._threads[folder] = WatchThread(folder, order)
        thread.start()
        return thread


def _read_order(folder: Path) -> WatchOrder:
    try:
        return msgspec.json.decode((folder / _ORDER_FILE_NAME).read_bytes(), type=WatchOrder)
    except OSError, msgspec.DecodeError:
        return WatchOrder()


WATCHERS = WatchThreads()
