"""Background work between queries. Each function yields after a short step, so that a query never waits long."""

import os
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from cortex.base.progress import ignore_progress
from cortex.code.index import blob_rows, tree_rows
from cortex.code.index.index_file import IndexFile
from cortex.code.index.view import IndexedTree
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.units import UnitId
from cortex.errors import Unavailable

_INDEX_STEP_SECONDS = 0.5
_WARM_STEP_SECONDS = 0.05
# Every edit empties the resolver's cache. This limits the background CPU time spent refilling it after one edit.
_WARM_SECONDS_MAX = 2.0
_WARM_FILES_MAX = 5_000


def finish_indexing(view: IndexedTree) -> Iterator[None]:
    while view.tree.unindexed:
        deadline = time.monotonic() + _INDEX_STEP_SECONDS
        view.catch_up(ignore_progress, deadline)
        if time.monotonic() < deadline:
            return  # the remaining files cannot be read before the next refresh
        yield


def warm_resolver(view: IndexedTree) -> Iterator[None]:
    """Refill the resolver's cache. Repeat recent caller queries first, then resolve calls in recently changed files."""
    if warm_resolver not in view.memo:
        subjects = [
            *reversed(view.resolver.recent_units),
            *reversed(view.tree.previous),
            *islice(view.sources, _WARM_FILES_MAX),
        ]
        view.memo[warm_resolver] = deque(dict.fromkeys(subjects)), 0.0
    pending, seconds = view.memo[warm_resolver]
    while seconds < _WARM_SECONDS_MAX and pending:
        started = time.thread_time()
        if _resolve_briefly(view, pending[0]):
            pending.popleft()
        seconds += time.thread_time() - started
        view.memo[warm_resolver] = pending, seconds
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
