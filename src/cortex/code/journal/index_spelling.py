"""Staging renames that change only letter case. If the disk ignores case, git sees them in no other way."""

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from cortex.base.system.name_folding import Fold
from cortex.code.journal.branch_moves import format_index_entries, read_index
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.spelling import Spellings, pair_spellings
from cortex.errors import Unavailable
from cortex.git import paths
from cortex.git.git_layout import find_git_folders
from cortex.git.model import FileEntry, PathChange
from cortex.git.program import Git


def plan_respellings(tree: DiskTree, changes: Sequence[PathChange]) -> dict[str, str]:
    """Return the renames in git's index that the tree needs in order to list the added files under their own names."""
    added = [change.path for change in changes if change.new and not change.old]
    if not (tree.fold and added):
        return {}
    deleted = {change.path for change in changes if not change.new}
    tracked = {paths.join(top, path) for top, rules in tree.walker.repositories.items() for path in rules.tracked.files}
    return pair_renamed(tracked - (tree.files.keys() - deleted), added, tree.fold)


def pair_renamed(gone: Collection[str], added: Collection[str], fold: Fold) -> dict[str, str]:
    """Map tracked files that are gone to the spelling of the added files, or at least to that of their folders."""
    spellings = Spellings(added, fold)
    return {path: new for path in gone if (new := spellings.respell_file(path)) != path}


def respell_tracked(root: Path, renames: Mapping[str, str]) -> None:
    """Rename entries in the indexes of a worktree and its submodules. Raises Unavailable."""
    remaining = dict(renames)
    for top in sorted(paths.list_folders(renames), reverse=True):  # submodules first
        if folders := find_git_folders(root / top):
            inside = [old for old in remaining if paths.is_at_or_below(old, top)]
            start = len(top) + bool(top)
            rename_entries(Git(root / top, folders), {old[start:]: remaining.pop(old)[start:] for old in inside})


def rename_entries(git: Git, renames: Mapping[str, str]) -> None:
    """Rename entries of git's index and keep their staged content, as `git mv` does. Raises Unavailable."""
    index = read_index(git) if renames else {}
    entries: list[tuple[str, FileEntry | None]] = []
    for old, new in renames.items():
        if old in index and new not in index and index[old][0] == "H":  # an ordinary entry without a conflict
            entries += [(old, None), (new, index[old][1])]
    if entries:
        records = format_index_entries(entries, next(iter(index.values()))[1].blob)
        try:
            git.run(
                "-c", f"core.hooksPath={os.devnull}", "update-index", "-z", "--index-info", stdin=records, writing={}
            )
        except Unavailable as error:
            message = f"cannot stage the new spelling of {name_some(sorted(renames))}: {error.message}"
            raise Unavailable(message, error.hint) from None


@contextmanager
def unstage_respellings(git: Git, committed: Sequence[str], fold: Fold | None) -> Iterator[None]:
    """Give these files their committed spelling in git's index during the block, so that git can update them."""
    tracked = git.list_tracked().files if fold and committed else set()
    staged = pair_spellings(set(committed) - tracked, tracked, fold) if fold else {}
    rename_entries(git, {new: old for old, new in staged.items()})
    try:
        yield
    finally:
        rename_entries(git, staged)
