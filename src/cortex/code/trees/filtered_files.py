"""Matching files on disk with their committed form when a git filter, such as encryption, converts them.

Cortex never runs a filter. Git's index shows which blob a file was checked out from, as long as it is not edited.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from itertools import batched

from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.tree import Tree

_PATHS_PER_COMMAND = 100
# An entry of `git ls-files --stage --debug -z`. If git changes this format, no file is matched.
_ENTRY = re.compile(r"\d+ (\w+) 0\t([^\0]*)\0.*\n  mtime: (\d+):(\d+)\n.*\n.*\n  size: (\d+)\t")


def select_checked_out(tree: Tree, commit: Tree, paths: Iterable[str]) -> set[str]:
    """Return the paths whose content in a worktree differs from the commit's only because of a filter."""
    rules = tree.walker.repositories.get("") if isinstance(tree, DiskTree) else None
    if rules is None or not any(name.startswith("filter.") for name in rules.config):
        return set()
    differing = [
        path for path in paths if path in tree.files and commit.files.get(path) not in {None, tree.files[path]}
    ]
    names = "".join(f"{path}\0" for path in differing).encode()
    fields = rules.git.run("check-attr", "-z", "--stdin", "filter", stdin=names).split("\0") if names else []
    filtered = [path for path, name in zip(fields[:-1:3], fields[2::3], strict=True) if name != "unspecified"]
    unedited = set()
    for batch in batched(filtered, _PATHS_PER_COMMAND):
        listing = rules.git.run("--literal-pathspecs", "ls-files", "--stage", "--debug", "-z", "--", *batch)
        for blob, path, seconds, nanoseconds, size in _ENTRY.findall(listing):
            with suppress(OSError):
                status = (rules.git.root / path).lstat()
                indexed_ns = int(seconds) * 1_000_000_000 + int(nanoseconds)
                is_unedited = (status.st_mtime_ns, status.st_size) == (indexed_ns, int(size))
                if is_unedited and path in commit.files and commit.files[path].blob == blob:
                    unedited.add(path)
    return unedited
