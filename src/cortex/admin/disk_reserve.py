"""Disk space set aside next to the database, so that access can be revoked when the disk is full."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from cortex.memory.runtime.resource_guard import is_disk_full

# Enough for SQLite's shared memory file and a few dozen small commits.
RESERVE_BYTES = 1 << 20


def _locate_reserve(database: Path) -> Path:
    return database.with_name(f"{database.name}.reserve")


def fill_reserve(database: Path) -> None:
    with suppress(OSError):  # The reserve is only a precaution.
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | getattr(os, "O_NOFOLLOW", 0)
        with os.fdopen(os.open(_locate_reserve(database), flags, 0o600), "ab", buffering=0) as file:
            # Use random bytes, because some file systems compress zeros.
            file.write(os.urandom(max(0, RESERVE_BYTES - os.fstat(file.fileno()).st_size)))


def release_reserve(database: Path) -> None:
    """Free the space if the disk is nearly full."""
    if is_disk_full(database.parent):
        with suppress(OSError):  # If the disk is still full, the next write reports it.
            _locate_reserve(database).unlink()


@asynccontextmanager
async def use_reserve(database: Path) -> AsyncIterator[None]:
    await asyncio.to_thread(release_reserve, database)
    try:
        yield
    finally:
        await asyncio.to_thread(fill_reserve, database)
