"""Git's merge of three versions of a file. Loads no grammar.

`git merge` compares lines with the histogram algorithm and `git merge-file` with Myers', so their results can differ.
`git merge-file` can choose the algorithm only since git 2.44, so the histogram merge runs in a temporary repository.
"""

import hashlib
import os
import re
import sys
import zlib
from pathlib import Path
from typing import NamedTuple

from cortex.base.system.git_program import find_git, read_neutral_environment
from cortex.base.system.git_runner import run_git
from cortex.base.system.temporary_folders import make_temporary_folder
from cortex.code.merge.versions import VERSION_NAMES, Three
from cortex.errors import Unavailable

# The line that replaces a conflict in `GitMerge.outline`. No text file contains it.
CONFLICT_LINE = b"\0"

_GIT_SECONDS_MAX = 30
# Git treats a file as binary if it has a NUL among its first bytes.
_SNIFFED_BYTES = 8000
_FILE = "file"
_REPOSITORY_FILES = {
    "HEAD": b"ref: refs/heads/main\n",
    # These take precedence over the user's attributes, which might name a filter or Cortex's own driver.
    "info/attributes": b"* merge=text conflict-marker-size=7 -text -ident !filter !working-tree-encoding\n",
}


class GitMerge(NamedTuple):
    """`results` has the distinct clean results of `git merge` and `git merge-file`.

    If `git merge` would stop, `outline` is its output with `CONFLICT_LINE` in place of each conflict.
    """

    results: tuple[bytes, ...]
    outline: bytes | None


def merge_with_git(contents: Three[bytes]) -> GitMerge | None:
    """Merge with git's default settings. Return None if git is not installed. Raises OSError if it fails."""
    if (merged := contents.merge_trivially()) is not None:
        return GitMerge((merged,), None)
    if find_git() is None:
        return None
    if any(b"\0" in content[:_SNIFFED_BYTES] for content in contents):
        return GitMerge((), CONFLICT_LINE)
    with make_temporary_folder() as folder:
        base, ours, theirs = _create_repository(folder, contents)
        _run_step(folder, "read-tree", "--reset", "-u", ours)
        _run_step(folder, "merge-recursive", "--histogram", base, "--", ours, theirs)
        by_histogram = (folder / _FILE).read_bytes()
        _run_step(folder, "merge-file", "-L", ours, "-L", base, "-L", theirs, "ours", "base", "theirs")
        by_myers = (folder / "ours").read_bytes()
    # The markers are labelled with the trees' hashes, so they cannot be mistaken for markers that the file contains.
    conflict = re.compile(f"(?s)<<<<<<< {ours}.*?>>>>>>> {theirs}".encode())
    results = dict.fromkeys(result for result in (by_histogram, by_myers) if not conflict.search(result))
    return GitMerge(tuple(results), None if by_histogram in results else conflict.sub(CONFLICT_LINE, by_histogram))


def _create_repository(folder: Path, contents: Three[bytes]) -> Three[str]:
    """Write each version as a file and as a tree, and return the trees' hashes. Git would need seven processes."""
    git_folder = folder / ".git"
    for name in ("info", "objects", "refs"):
        (git_folder / name).mkdir(parents=True)
    for name, content in _REPOSITORY_FILES.items():
        (git_folder / name).write_bytes(content)
    for name, content in zip(VERSION_NAMES, contents, strict=True):
        (folder / name).write_bytes(content)
    blobs = contents.map(lambda content: _write_object(git_folder, "blob", content))
    return blobs.map(lambda blob: _write_object(git_folder, "tree", f"100644 {_FILE}\0".encode() + bytes.fromhex(blob)))


def _write_object(git_folder: Path, kind: str, content: bytes) -> str:
    stored = f"{kind} {len(content)}\0".encode() + content
    digest = hashlib.sha1(stored, usedforsecurity=False).hexdigest()
    path = git_folder / "objects" / digest[:2] / digest[2:]
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(zlib.compress(stored, level=0))
    return digest


def _run_step(folder: Path, *words: str) -> None:
    """Run git without the user's settings. Raises OSError for a failure, but not for conflicts."""
    environment = {name: value for name, value in read_neutral_environment().items() if "GIT_CONFIG" not in name}
    environment |= {"GIT_DIR": ".git", "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1", "LC_ALL": "C"}
    try:
        done = run_git(
            folder,
            *words,
            env=environment,
            is_detached=sys.platform == "win32",  # otherwise each call could open a window
            timeout_seconds=_GIT_SECONDS_MAX,
            ok_codes=None,
        )
    except Unavailable as error:
        raise OSError(error.message) from None
    # The exit code alone is not enough: conflicts use codes up to 127, and it is always 0 if SIGCHLD is ignored.
    message = done.stderr.decode(errors="replace").strip()
    if not 0 <= done.returncode < 128 or (message and done.returncode) or message.startswith(("fatal:", "error:")):
        raise OSError(f"git {words[0]} failed: {message or done.returncode}")
