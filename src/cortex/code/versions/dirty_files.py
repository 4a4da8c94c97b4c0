"""Saving a worktree's uncommitted files from the calling process, without the worker or the index."""

import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

from cortex.base import times
from cortex.base.system.files import stat_or_none
from cortex.code import work_file
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.trees.walker import FolderWalker, is_in_tool_folder
from cortex.code.versions import coverage, recording
from cortex.code.versions.model import StoredTree
from cortex.code.versions.store import TreeStore
from cortex.errors import TimedOut
from cortex.git import paths
from cortex.git.git_layout import real_path
from cortex.git.program import Git

_BATCH_FILES = 50
# A file is not read again if it last changed at least this long before its latest version was recorded.
_SETTLED_MICROS = 3_000_000


def keep_dirty_files(folder: Path, root: Path, budget_mb: int, deadline: float) -> None:
    """Record the uncommitted files of the tree `root` in the workspace at `folder`. Raises TimedOut at the deadline."""
    path = folder / work_file.WORK_FILE_NAME
    own = real_path(folder.parent)
    with work_file.translate_errors(path), closing(work_file.open_work_file(path)) as db:
        workspace_root = Path(work_file.read_record(db, "").root)
        trees = OpenTrees(workspace_root, own, partial(work_file.read_content, db), watch=False)
        store = TreeStore(db, trees, budget_mb)
        with closing(DiskTree(FolderWalker(root, own, watch=False), trees.algorithm, trees.read_blob)) as tree:
            if tree.git_folders:
                git = Git(root, tree.git_folders)
                tree.head = git.read_head()
                if tree.fold:
                    tree.walker.open_repository()
                names = [tree.walker.spell(name) for name in _list_dirty(git) if not (root / name).is_relative_to(own)]
            else:
                names = [name for name, _ in tree.walker.walk({""})]
            row = store.find_row(tree)
            cause, row = ("seen", row) if row else ("found", recording.register_tree(store, tree))
            changed = _select_changed(store, row, root, names)
            for start in range(0, len(changed), _BATCH_FILES):
                if start and time.monotonic() > deadline:
                    raise TimedOut(f"{len(changed) - start:,} uncommitted files of {root} were not saved in time")
                batch = dict.fromkeys(changed[start : start + _BATCH_FILES], True)
                recording.record_paths(store, tree, row, batch, cause)
    coverage.note_hook(folder)


def _list_dirty(git: Git) -> Iterator[str]:
    # After `git rm --cached`, git lists the file again as untracked, unless it is ignored.
    for path, is_tracked in git.list_dirty(with_staged_deletions=False):
        if submodule := git.open_submodule(path) if is_tracked else None:
            yield from (f"{path}/{inner}" for inner in _list_dirty(submodule))
        elif is_tracked or not (path.endswith("/") or is_in_tool_folder(git.root, path)):
            yield path


def _select_changed(store: TreeStore, row: StoredTree, root: Path, names: list[str]) -> list[str]:
    """Return the files that may differ from their latest version, most recently written first."""
    written = {}
    for name in names:
        if paths.printable(name) == name and (status := stat_or_none(root / name)):
            latest = store.read_latest(row, name)
            micros = max(status.st_ctime_ns, status.st_mtime_ns) // 1_000
            if latest.size != status.st_size or micros > times.to_micros(latest.at) - _SETTLED_MICROS:
                written[name] = micros
    return sorted(written, key=lambda name: -written[name])
