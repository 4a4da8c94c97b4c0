"""Comparison of two trees as git would see it.

Blob ids on disk are hashes of the exact bytes. With line-ending conversion or Git LFS, an unmodified file has a
different id than in its commit, so such differences are filtered out here.
"""

from collections import defaultdict
from contextlib import suppress

from cortex.code.trees.disk_tree import ChangedMeanwhile, DiskTree
from cortex.code.trees.ignore import GitRules
from cortex.code.trees.tree import Tree
from cortex.errors import Unavailable
from cortex.git import blobs
from cortex.git.model import LINK, FileEntry, PathChange, compare_files


def compare_trees(old: Tree, new: Tree) -> list[PathChange]:
    """Return the files that `new` added, changed or deleted, ordered by path. Both trees must be refreshed."""
    changes = [] if old.revision == new.revision else compare_files(old.files, new.files)
    edited = [change.path for change in changes if change.old and change.new and change.old.blob != change.new.blob]
    for tree in (old, new):
        if isinstance(tree, DiskTree):
            _compute_committed_forms(tree, edited)
    return [change for change in changes if _is_real(change, old, new)]


def _is_real(change: PathChange, old: Tree, new: Tree) -> bool:
    if change.old is None or change.new is None:
        lacking = old if change.old is None else new
        return not (isinstance(lacking, DiskTree) and lacking.is_hidden(change.path))
    if change.old.mode != change.new.mode:
        option = "core.symlinks" if LINK in {change.old.mode, change.new.mode} else "core.filemode"
        if not any(_is_turned_off(tree, change.path, option) for tree in (old, new)):
            return True
    return _list_forms(old, change.path, change.old).isdisjoint(_list_forms(new, change.path, change.new))


def _is_turned_off(tree: Tree, path: str, option: str) -> bool:
    rules = tree.walker.find_repository(path) if isinstance(tree, DiskTree) else None
    return rules is not None and rules.config.get(option) == "false"


def _list_forms(tree: Tree, path: str, entry: FileEntry) -> set[str]:
    forms = tree.committed_forms.get(path, set()) if isinstance(tree, DiskTree) else set()
    return forms | {entry.blob}


def _compute_committed_forms(tree: DiskTree, edited: list[str]) -> None:
    unknown: dict[GitRules, list[str]] = defaultdict(list)
    for path in edited:
        rules = tree.walker.find_repository(path)
        if rules is not None and tree.files[path].mode != LINK and path not in tree.committed_forms:
            unknown[rules].append(path)
    for rules, files in unknown.items():
        try:
            converted = rules.git.hash_as_committed([rules.relative(path) for path in files])
        except Unavailable as error:  # nearly always a file that was deleted since the refresh
            raise ChangedMeanwhile(error.message, error.hint) from None
        for path, blob in zip(files, converted, strict=True):
            forms = tree.committed_forms[path] = {blob}
            with suppress(OSError):  # a file that cannot be read counts as changed
                forms.add(blobs.hash_blob(blobs.make_lfs_pointer(f"{tree.root}/{path}"), tree.algorithm))
