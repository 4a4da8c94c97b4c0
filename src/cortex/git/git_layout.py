"""Finding repositories and their worktrees from git's own files, which is quick and needs no git program."""

import os
import re
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from cortex.base.system.files import read_start
from cortex.base.system.name_folding import resolve_spelling
from cortex.git import paths
from cortex.git.blobs import stamp_file

MAIN_TREE_ID = "main"
PARTIAL_CLONE_HINT = "Cortex never contacts a remote: complete the partial clone with `git fetch --refetch --no-filter`"

_FILE_BYTES_MAX = 1 << 16


class GitFolders(NamedTuple):
    """The folder with one worktree's HEAD and index, and the folder that all worktrees of the repository share."""

    private: Path
    common: Path

    @property
    def tree_id(self) -> str:
        """An id for the worktree within its repository, which stays the same if the worktree is moved."""
        return MAIN_TREE_ID if self.private == self.common else f"worktrees/{self.private.name}"


def read_text(path: Path) -> str:
    """Return the text of a small git file without its final line ending, or "" if it cannot be read."""
    try:
        return os.fsdecode(read_start(path, _FILE_BYTES_MAX)).replace("\0", "").rstrip("\r\n")
    except OSError:
        return ""


def real_path(path: Path) -> Path:
    """Return the one name of a path: absolute, without links, and spelled as on disk. This never raises for a loop."""
    return resolve_spelling(path)


def has_no_links(path: Path) -> bool:
    return Path(os.path.realpath(path)) == path


def find_git_folders(root: Path) -> GitFolders | None:
    return _recall_main_folders(root, stamp_file(root / ".git")) or _read_git_folders(root)


@lru_cache(maxsize=64)
def _recall_main_folders(root: Path, stamp: object) -> GitFolders | None:
    """Cache the git folders of an ordinary checkout until its `.git` changes. Every job needs them several times."""
    folders = _read_git_folders(root) if stamp is not None and (root / ".git").is_dir() else None
    return folders if folders == (root / ".git", root / ".git") else None


def _read_git_folders(root: Path) -> GitFolders | None:
    pointer = read_text(root / ".git")
    for private in (root / pointer.removeprefix("gitdir: ") if pointer else root / ".git", root):
        if read_text(private / "HEAD"):
            common = private / read_text(private / "commondir")
            if os.access(common / "objects", os.F_OK):
                return GitFolders(real_path(private), real_path(common))
    return None


def is_linked_worktree(root: Path) -> bool:
    """Check whether `git worktree add` created this folder, even if its repository no longer lists it."""
    return Path(read_text(root / ".git")).parent.name == "worktrees"


def name_worktree(root: Path, folders: GitFolders | None) -> str:
    """Return the folder's name. If the main worktree has the same name, as with Codex, add the parent folder's name."""
    has_main_name = folders and folders.tree_id != MAIN_TREE_ID and root.name == folders.common.parent.name
    return paths.printable(f"{root.parent.name}/{root.name}" if has_main_name else root.name)


def is_bare(common: Path) -> bool:
    return _read_option(common, "bare").lower() == "true"


def is_partial_clone(common: Path) -> bool:
    return _read_option(common, "promisor").lower() == "true"


def read_branch(folders: GitFolders) -> str | None:
    """Return the branch in a worktree's HEAD file, or None. With reftable, the file only has the name `.invalid`."""
    branch = read_text(folders.private / "HEAD").partition("ref: refs/heads/")[2]
    return paths.printable(branch) if branch not in {"", ".invalid"} else None


def read_hash_algorithm(common: Path) -> str:
    return "sha256" if _read_option(common, "objectformat").lower() == "sha256" else "sha1"


def find_repository_root(root: Path, folders: GitFolders) -> Path:
    """Return the folder that identifies the repository of a worktree: its main worktree, if it has one."""
    common = folders.common
    if common == root / ".git" == folders.private:
        return root
    for candidate in (common.parent, root, common / _read_option(common, "worktree")):
        if candidate != common and find_git_folders(candidate) == (common, common):
            return real_path(candidate)
    return common


def list_linked_names(common: Path) -> list[str]:
    try:
        # Avoid Path objects, since there may be thousands of worktrees.
        return sorted(os.listdir(common / "worktrees"))  # noqa: PTH208
    except OSError:
        return []


def read_linked_root(private: Path) -> Path | None:
    """Return the location that git has recorded for a linked worktree. It may have been removed or moved since."""
    target = read_text(private / "gitdir")
    return real_path(private / target).parent if target else None


def _read_option(common: Path, name: str) -> str:
    match = re.search(rf"(?im)^\s*{name}\s*=\s*(.*?)\s*$", read_text(common / "config"))
    return match[1] if match else ""
