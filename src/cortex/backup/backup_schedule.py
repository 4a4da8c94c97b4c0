"""Scheduled backups, which a server runs every `backup.every_seconds`."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from cortex.admin.backup_status import read_backup_status
from cortex.backup.stored_backup import back_up_all
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.settings import Settings

START_DELAY_SECONDS = 60
RETRY_SECONDS = 600
STOP_SECONDS = 2

logger = logging.getLogger("cortex.backup")


@contextmanager
def schedule_backups(settings: Settings) -> Iterator[None]:
    """Run backups in a thread while the block runs. Raises Invalid immediately if a required setting is missing."""
    if settings.backup_target is None or settings.backup_passphrase is None:
        raise Invalid(
            "backup.every_seconds needs a target and a passphrase",
            "set backup.target and CORTEX_BACKUP_PASSPHRASE, or set backup.every_seconds to 0",
        )
    stop = threading.Event()
    arguments = (settings, settings.backup_target, settings.backup_passphrase, stop)
    # A daemon thread, so that a hung server or mount cannot delay the exit. An abandoned backup never gets its final
    # file name.
    thread = threading.Thread(target=_repeat_backups, args=arguments, name="cortex-backup", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(STOP_SECONDS)


def _repeat_backups(settings: Settings, target: str, passphrase: str, stop: threading.Event) -> None:
    def abort_if_stopped(_done: int, _total: int, _label: str) -> None:
        if stop.is_set():
            raise Unavailable("the server was stopped during the backup")

    interval = settings.backup_every_seconds
    status = read_backup_status(settings)
    age = None if status is None or status.error else status.measure_age_seconds()
    # Only this first wait depends on the wall clock, and no wait is longer than the interval.
    delay = START_DELAY_SECONDS if age is None or age < 0 else max(START_DELAY_SECONDS, interval - age)
    while not stop.wait(min(delay, interval)):
        delay = RETRY_SECONDS
        try:
            result = back_up_all(settings, target, passphrase, abort_if_stopped)
            logger.info("backed up to %s", result.path)
            for problem in result.list_errors():
                logger.warning("the backup is incomplete: %s", problem)
            delay = interval
        except CortexError as error:
            logger.warning("the backup failed: %s", error)
        except Exception:  # One unexpected failure must not stop all later backups.
            logger.exception("the backup failed")
