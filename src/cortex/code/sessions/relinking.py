"""Reconnecting a session's folder to its repository after one of them was renamed."""

import os
from collections.abc import Iterator
from pathlib import Path

from cortex.git.git_layout import read_linked_root, read_text, real_path
from cortex.git.program import Git


def relink_worktree(git: Git, folder: Path) -> Path | None:
    """Repair the worktree that git registered at `folder`. Return its current location, or None if it is not found."""
    for candidate in _list_candidates(git.root, folder):
        pointer = read_text(candidate / ".git").removeprefix("gitdir: ")
        named = real_path(candidate / pointer)
        private = git.folders.common / "worktrees" / named.name
        # this repository may be a copy of the worktree's own
        is_foreign = named != private and os.access(named, os.F_OK)
        if pointer and not is_foreign and read_linked_root(private) == folder:
            git.run("worktree", "repair", str(candidate))
            return candidate
    return None


def _list_candidates(root: Path, folder: Path) -> Iterator[Path]:
    """Yield possible new locations. A folder inside the repository or below a renamed parent has moved with it."""
    yield folder
    for above in (root, *root.parents):
        yield from (above.joinpath(*folder.parts[start:]) for start in range(1, len(folder.parts)))
    yield from folder.parent.glob("*")
