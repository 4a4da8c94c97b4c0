"""Waiting for the readers that keep the write-ahead log from being emptied."""

import time
from contextlib import suppress

import apsw

from cortex.db import litestream
from cortex.db.connect import Tx

# Litestream's reader never leaves. This short wait is for other readers, in case Litestream is not running.
REPLICATED_WAIT_SECONDS = 0.1
_POLL_SECONDS = 0.005


def wait_for_readers(connection: Tx, seconds: float) -> bool:
    """Copy all earlier commits from the log to the file. Return False if a reader still prevents that after `seconds`.

    Call this before a forced checkpoint, which blocks all writers while it waits. That could also empty the log in the
    moment in which Litestream renews its snapshot, and the replica would then miss commits.
    """
    if not litestream.is_replicated(connection):
        return _copy_log(connection, seconds)
    if not _copy_log(connection, REPLICATED_WAIT_SECONDS):
        return False
    # This may be that moment. If so, Litestream now commits a row, and its new snapshot is in the way again.
    time.sleep(REPLICATED_WAIT_SECONDS)
    return _copy_log(connection, REPLICATED_WAIT_SECONDS)


def _copy_log(connection: Tx, seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    wanted = None
    while True:
        with suppress(apsw.BusyError):  # another checkpoint is running
            frames, copied = connection.wal_checkpoint("main", apsw.SQLITE_CHECKPOINT_PASSIVE)
            if wanted is None:
                wanted = frames
            if copied >= wanted or frames < wanted:  # a log restarts only after all of it was copied
                return True
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_SECONDS)
