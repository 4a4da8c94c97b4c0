"""Recovery after the other side of a shared folder has crashed. A takeover takes longer than a hook may run."""

import glob
from pathlib import Path

from cortex.db import mount_lock
from cortex.db.mount_record import SUFFIX, read_record
from cortex.hooks import background, save_queue
from cortex.settings import Settings


def start_if_unanswered(config: Settings) -> None:
    """Take the shared and the private database over in the background, if a knock on their locks got no answer."""
    locks = list(config.db.parent.glob(f"{glob.escape(config.db.name)}*{SUFFIX}"))
    if any(read_record(str(lock)).has_knock for lock in locks):
        databases = [str(lock.absolute()).removesuffix(SUFFIX) for lock in locks]
        background.start_command(config.home, "hook", "--waiting", save_queue.TAKE_OVER, *databases)


def take_over(databases: list[str]) -> None:
    for database in databases:
        mount_lock.acquire(Path(database)).release()
