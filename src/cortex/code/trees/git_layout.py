"""Finding repositories and their worktrees from git's own files, which is quick and needs no git program."""

import os
import re
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from cortex.base.system.files import read_start
from cortex.code.trees import paths
from cortex.code.trees.blobs import stamp_file

MAIN_TREE_ID = "main"

_FILE_BYTES_MAX = 1 << 16


class GitFolders(NamedTuple):
    """The folder with one worktree's HEAD and index, and the folder that all worktrees of the repository share."""

    private: Path
    common: Path

    @property
    def tree_id(self) -> str:
        """An id of the worktree within its repository that stays the same when the worktree is moved."""
        return MAIN_TREE_ID if self.private == self.common else f"worktrees/{self.private.name}"


def read_text(path: Path) -> str:
    """The text of one of git's small files without its last line end; empty if it cannot be read."""
    try:
        return os.fsdecode(read_start(path, _FILE_BYTES_MAX)).replace("\0", "").rstrip("\r\n")
    except OSError:
        return ""


def real_path(path: Path) -> Path:
    """An absolute path without links. Unlike `Path.resolve`, it does not raise on a loop of links."""
    return Path(os.path.realpath(path))


def find_git_folders(root: Path) -> GitFolders | None:
    """The git folders of the worktree or bare repository at exactly `root`."""
    return _recall_main_folders(root, stamp_file(root / ".git")) or _read_git_folders(root)


@lru_cache(maxsize=64)
def _recall_main_folders(root: Path, stamp: object) -> GitFolders | None:
    """Every job asks several times. For an ordinary checkout the answer holds until its `.git` folder changes."""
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
    """Whether `git worktree add` made this folder, even if its repository has forgotten it since."""
    return Path(read_text(root / ".git")).parent.name == "worktrees"


def name_worktree(root: Path, folders: GitFolders | None) -> str:
    """The folder's name. Codex names all its worktrees like the main one, so those get their parent's name too."""
    is_namesake = folders and folders.tree_id != MAIN_TREE_ID and root.name == folders.common.parent.name
    return paths.printable(f"{root.parent.name}/{root.name}" if is_namesake else root.name)


def is_bare(common: Path) -> bool:
    """Whether a repository has no main worktree."""
    return _read_option(common, "bare").lower() == "true"


def read_branch(folders: GitFolders) -> str | None:
    """The branch that a worktree's HEAD file names. With reftable, that file holds only the placeholder `.invalid`."""
    branch = read_text(folders.private / "HEAD").partition("ref: refs/heads/")[2]
    return paths.printable(branch) if branch not in {"", ".invalid"} else None


def hash_algorithm(common: Path) -> str:
    """The hash function of a repository's object ids."""
    return "sha256" if _read_option(common, "objectformat").lower() == "sha256" else "sha1"


def repository_root(root: Path, folders: GitFolders) -> Path:
    """The folder that stands for the whole repository of the worktree at `root`: its main worktree if it has one."""
    common = folders.common
    if common == root / ".git" == folders.private:
        return root
    for candidate in (common.parent, root, common / _read_option(common, "worktree")):
        if candidate != common and find_git_folders(candidate) == (common, common):
            return real_path(candidate)
    return common


def list_linked_names(common: Path) -> list[str]:
    """The names of the linked worktrees' private folders, which are in `worktrees`."""
    try:
        return sorted(os.listdir(common / "worktrees"))  # noqa: PTH208 (there may be thousands)
    except OSError:
        return []


def read_linked_root(private: Path) -> Path | None:
    """Where git believes a linked worktree is. It may have been removed or moved since."""
    target = read_text(private / "gitdir")
    return real_path(private / target).parent if target else None


def _read_option(common: Path, name: str) -> str:
    match = re.search(rf"(?im)^\s*{name}\s*=\s*(.*?)\s*$", read_text(common / "config"))
    return match[1] if match else ""
