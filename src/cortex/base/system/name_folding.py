"""File names on disks that ignore letter case or Unicode form, as the usual disks of macOS and Windows do."""

import os
import sys
import time
import unicodedata
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from pathlib import Path

# Returns the same text for all spellings that a disk takes for one name.
type Fold = Callable[[str], str]

# A folder that changed more recently than this may change again without getting a new time.
_CLOCK_TICK_SECONDS_MAX = 2.5


def fold_form(name: str) -> str:
    return unicodedata.normalize("NFD", name)


def fold_name(name: str) -> str:
    """Remove the differences of letter case and Unicode form from a name or path."""
    return name.lower() if name.isascii() else fold_form(fold_form(name).casefold())


def find_fold(folder: Path) -> Fold | None:
    """Return how a folder compares names, or None if it compares them exactly. The folder need not exist."""
    if _ignores_case(folder):
        return str.lower if sys.platform == "win32" else fold_name
    return fold_form if sys.platform == "darwin" else None  # even a case-sensitive APFS ignores the form


def is_same_file(one: str, other: str) -> bool:
    """Check whether two paths name one existing file, without following a link at their end."""
    try:
        return os.path.samestat(os.lstat(one), os.lstat(other))
    except OSError, ValueError:
        return False


def resolve_spelling(path: Path) -> Path:
    """Return an absolute path with links resolved and with each existing name spelled as its folder lists it."""
    resolved = os.path.realpath(path)
    if sys.platform == "win32":  # there `realpath` does both
        return Path(resolved)
    spelled = ""
    for name in filter(None, resolved.split("/")):
        is_ambiguous = not name.isascii() or (
            name != (other := name.swapcase()) and os.path.lexists(f"{spelled}/{other}")
        )
        spelled += "/" + (find_stored_name(spelled or "/", name) if is_ambiguous else name)
    return path if spelled == str(path) else Path(spelled or resolved)  # parsing a path is slow


def find_stored_path(root: Path, path: str) -> str:
    """Return a path below `root` with each existing name spelled as its folder lists it."""
    names: list[str] = []
    for name in path.split("/"):
        names.append(find_stored_name("/".join([str(root), *names]), name))
    return "/".join(names)


def find_stored_name(folder: str, name: str) -> str:
    """Return the spelling under which a folder lists the file that `name` opens, or `name` if it opens none."""
    if not os.path.lexists(f"{folder}/{name}"):
        return name
    try:
        status = os.stat(folder)  # noqa: PTH116
        is_settled = time.time() - status.st_mtime > _CLOCK_TICK_SECONDS_MAX
        listed = _list_names(
            folder, (status.st_ino, status.st_mtime_ns, status.st_ctime_ns) if is_settled else object()
        )
    except OSError:
        return name
    folded = fold_name(name)
    return name if name in listed else next((stored for stored in listed if fold_name(stored) == folded), name)


@lru_cache(64)
def _list_names(folder: str, _stamp: object) -> frozenset[str]:
    return frozenset(os.listdir(folder))  # noqa: PTH208


def _ignores_case(folder: Path) -> bool:
    """Open a file of the folder under another spelling. If it has no suitable file, ask its parent."""
    for place in (folder, *folder.parents):
        with suppress(OSError, ValueError), os.scandir(place) as entries:
            for name in chain([".git"], (entry.name for entry in entries)):
                if name.isascii() and name != name.swapcase() and os.path.lexists(f"{place}/{name}"):
                    return is_same_file(f"{place}/{name}", f"{place}/{name.swapcase()}")
    return False
