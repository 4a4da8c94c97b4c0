"""Validation and inspection of the paths that a write changes. Links are never followed."""

import ntpath
import os
import re
import stat
import sys
from collections.abc import Collection, Container, Iterator, Sequence
from pathlib import Path

from cortex.base.system.name_folding import find_fold
from cortex.code.trees.model import quote_path
from cortex.code.trees.spelling import FoldedPaths
from cortex.errors import Invalid, OutOfScope
from cortex.git import blobs, paths
from cortex.git.model import FileEntry, PathChange

NAME_BYTES_MAX = 255

_JUNCTION = 1 << 29  # the "name surrogate" bit of a Windows reparse tag
# Every spelling that some file system reads as `.git`. HFS+ skips the invisible characters.
_GIT_NAME = re.compile(r"(\.git|git~1)[. ]*(:.*)?", re.IGNORECASE | re.DOTALL)
_INVISIBLE = re.compile("[\u200c-\u200f\u202a-\u202e\u206a-\u206f\ufeff]")


def check_path(path: str) -> None:
    """Raise OutOfScope or Invalid unless this is a normalised path inside a tree and outside `.git`."""
    if re.search("[\0\ud800-\udfff]", path):
        raise Invalid(f"invalid path {path!a}: it contains a NUL or is not UTF-8")
    for name in re.split(r"[/\\]", path):
        if name in {"", ".", ".."} or (sys.platform == "win32" and ":" in name):
            raise OutOfScope(f"{path!r} is not a path inside the tree", "use a path relative to the root")
        if _GIT_NAME.fullmatch(_INVISIBLE.sub("", name)) or name.lower().startswith(paths.STAGING_PREFIX):
            raise OutOfScope(f"{quote_path(path)} is reserved for git or Cortex", "choose another path")
        if sys.platform == "win32" and ntpath.isreserved(name):
            raise Invalid(f"Windows does not allow the name {name!r} in {quote_path(path)}", "choose another name")
        if len(name.encode()) > NAME_BYTES_MAX:
            raise Invalid(f"a name in {quote_path(path)} has more than {NAME_BYTES_MAX} bytes")


def check_paths(changes: Sequence[PathChange]) -> None:
    """Validate each path. Also check that no new file is the parent folder of another."""
    assert len({change.path for change in changes}) == len(changes), "one change per path"
    written = {change.path for change in changes if change.new}
    for change in changes:
        check_path(change.path)
        if change.new and paths.is_below(change.path, written):
            raise Invalid(f"cannot write {quote_path(change.path)}: one of its parent folders is a file")


def read_status(path: Path) -> os.stat_result | None:
    try:
        return path.lstat()
    except FileNotFoundError, NotADirectoryError:
        return None


def is_folder(path: Path) -> bool:
    """Check whether a path is a real folder, and not a link or Windows junction to one."""
    status = read_status(path)
    return status is not None and stat.S_ISDIR(status.st_mode) and not getattr(status, "st_reparse_tag", 0) & _JUNCTION


def list_missing_folders(root: Path, path: str) -> list[str]:
    """Return a path's ancestors, outermost first, starting at the first one that is not a folder on disk."""
    folders = list(paths.ancestors(path))[-2::-1]
    return next((folders[depth:] for depth, folder in enumerate(folders) if not is_folder(root / folder)), [])


def read_file(root: Path, path: str, algorithm: str) -> tuple[FileEntry | None, bytes | None]:
    """Return the entry and content of a file or link, even an ignored one. The content is None if it is too large."""
    status = None if list_missing_folders(root, path) else read_status(root / path)
    if status is None or (mode := blobs.file_mode(status)) is None:
        return None, None
    content = blobs.read_content(str(root / path), mode)
    blob = blobs.make_placeholder_blob(status, algorithm) if content is None else blobs.hash_blob(content, algorithm)
    return FileEntry(blob, mode), content


def find_obstacle(root: Path, path: str, deleted: Container[str]) -> str | None:
    """Return a path that would still be in the way of a new file after the `deleted` files are gone, or None."""
    if missing := list_missing_folders(root, path):
        return missing[0] if read_status(root / missing[0]) and missing[0] not in deleted else None
    return next((file for file in walk_files(root, path) if file not in deleted), None)


def walk_files(root: Path, path: str) -> Iterator[str]:
    pending = [path]
    while pending:
        if is_folder(root / (current := pending.pop())):
            pending += (f"{current}/{child.name}" for child in (root / current).iterdir())
        elif read_status(root / current):
            yield current


def list_unexpected(root: Path, changes: Collection[PathChange], algorithm: str) -> list[str]:
    """Return the paths whose state on disk differs from the old state that `changes` expect."""
    deleted = FoldedPaths((change.path for change in changes if change.new is None), find_fold(root))
    unexpected = []
    for change in changes:
        if change.old is None:
            unexpected.append(find_obstacle(root, change.path, deleted))
        elif read_file(root, change.path, algorithm)[0] != change.old:
            unexpected.append(change.path)
    return sorted({paths.printable(path) for path in unexpected if path})
