"""Fingerprints taken from git's index, so that the first scan of a worktree need not read its clean files.

An entry of the index pairs a file's stat data with the blob that git would commit for it. That blob is the file's exact
content on two conditions: git did not convert the file, and any later write would have changed its stat data.
"""

import re
import threading
from array import array
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from cortex.code.trees.ignore import GitRules
from cortex.errors import Unavailable
from cortex.git import blobs
from cortex.git.git_layout import GitFolders
from cortex.git.program import Git

# Reading fewer files than this is quicker than starting git twice.
TRACKED_FILES_MIN = 200

_CACHED_INDEXES = 4
# These conversions can preserve a file's size. Line-ending conversion cannot, so comparing sizes always detects it.
_UNFILTERED_FILES = ":(attr:!filter !ident !working-tree-encoding)"
# Matches a regular file without a conflict, `assume-unchanged` or `skip-worktree`. Git may change the format of
# `--debug`. In that case nothing matches, and all files are read.
_ENTRY = re.compile(
    r"^H (100644|100755) ([0-9a-f]+) 0\t[^\0]*\0  ctime: (\d+):(\d+)\n  mtime: (\d+):(\d+)\n"
    r"  dev: \d+\tino: (\d+)\n.*\n  size: (\d+)\t",
    re.MULTILINE,
)
# A query and the watcher may scan a new worktree at the same time. The second waits for the first's result.
_reading = threading.Lock()


def read_clean_fingerprints(rules: GitRules) -> array[int]:
    """Return fingerprints for the files whose exact content git's index identifies, or nothing if git fails."""
    git = rules.git
    if len(rules.tracked.files) >= TRACKED_FILES_MIN:
        with suppress(OSError, Unavailable), _reading:
            index = (git.folders.private / "index").stat()
            shares_clock = index.st_dev == git.root.stat().st_dev
            return _read_index(git.root, git.folders, index.st_mtime_ns, shares_clock)
    return array("q")


@lru_cache(_CACHED_INDEXES)
def _read_index(root: Path, folders: GitFolders, written_ns: int, shares_clock: bool) -> array[int]:
    """Read fingerprints from git's index. Caching is safe, since an outdated fingerprint matches nothing."""
    git = Git(root, folders)
    fingerprints = array("q")
    for (mode, blob, ctime, ctime_ns, mtime, mtime_ns, inode, size), blob_size in _list_entries(git):
        changed_ns = int(ctime) * 1_000_000_000 + int(ctime_ns)
        # A file changed in the index's own clock tick may have been written again without getting new times.
        is_settled = changed_ns < written_ns if shares_clock else blobs.has_tick_passed(changed_ns, written_ns)
        if is_settled and blob_size == int(size) <= blobs.CONTENT_BYTES_MAX:
            modified_ns = int(mtime) * 1_000_000_000 + int(mtime_ns)
            file_mode = int(mode, 8)
            fingerprints.append(
                blobs.combine_fingerprint(blob, file_mode, (file_mode, int(inode), int(size), modified_ns, changed_ns))
            )
    return fingerprints


def _list_entries(git: Git) -> Iterator[tuple[tuple[str, ...], int | None]]:
    """Yield the fields of each usable index entry, with the size of its blob."""
    for part in git.stream("ls-files", "--stage", "-v", "--debug", "-z", "--", _UNFILTERED_FILES, separator=b"\nH "):
        entries = _ENTRY.findall(part)
        yield from zip(entries, git.read_sizes([entry[1] for entry in entries]), strict=True)
