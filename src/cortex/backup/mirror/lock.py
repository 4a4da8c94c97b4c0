"""Locks that limit the mirror to one process at a time. A follower gives way to any waiting process."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cortex.base.system import private_files
from cortex.base.system.file_lock import hold_lock, try_lock

WAIT_SECONDS = 120


@contextmanager
def hold_mirror(folder: Path) -> Iterator[None]:
    """Hold the mirror's lock. Raises Unavailable if it is not free within WAIT_SECONDS."""
    with ExitStack() as stack:
        handle = stack.enter_context(_open_lock(folder / "using.lock"))
        with _open_lock(folder / "waiting.lock") as waiting, hold_lock(waiting, folder, seconds=WAIT_SECONDS):
            stack.enter_context(hold_lock(handle, folder, seconds=WAIT_SECONDS))
        yield


def is_awaited(folder: Path) -> bool:
    with _open_lock(folder / "waiting.lock") as handle, try_lock(handle) as is_free:
        return not is_free


@contextmanager
def try_following(folder: Path) -> Iterator[bool]:
    """Try to become the mirror's only follower. Two followers would pass the lock back and forth forever."""
    with _open_lock(folder / "following.lock") as handle, try_lock(handle) as is_ours:
        yield is_ours


@contextmanager
def _open_lock(path: Path) -> Iterator[int]:
    handle = private_files.open_private(path, os.O_RDWR | os.O_CREAT, "check the database's folder")
    try:
        yield handle
    finally:
        os.close(handle)
