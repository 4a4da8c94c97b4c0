"""The author and date of a commit. Team files and the sections of documents follow the same rules."""

import time
from pathlib import Path

from cortex.base import limits
from cortex.documents.formats.items import sanitize_label


def read_cut_off(common: Path) -> set[str]:
    """Return the first commits of a shallow clone. They seem to add every file, so they are the origin of none."""
    from cortex.git import git_layout  # the memory starts without code memory

    return set(git_layout.read_text(common / "shallow").split())


def is_partial(common: Path) -> bool:
    """Check whether a clone lacks earlier files, which git would try to fetch."""
    return any(common.glob("objects/pack/*.promisor"))


def format_author(name: str) -> str:
    return sanitize_label(name)[: limits.AGENT_CHARS_MAX]


def choose_seconds(written: int, committed: int) -> int:
    """Return the time of a commit. A wrong clock must not hide the fact, or put it after every later one."""
    return max(0, committed if written > time.time() else written)
