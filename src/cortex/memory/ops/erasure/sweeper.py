"""The thread that starts a sweep in a long-running process, for erasures that did not wait or were interrupted."""

import asyncio
import json
import logging
import threading

from cortex.base import times
from cortex.db.backup import UNSCRUBBED
from cortex.db.connect import Tx, query_value
from cortex.memory.background import index_merge
from cortex.ops.context import Context

# An erasure waits this long for others to share its sweep. Each process also checks at this interval.
SWEEP_AFTER_SECONDS = 60
_STOP_SECONDS = 1

logger = logging.getLogger("cortex.erasure")


class Sweeper:
    """The sweeping thread of one open database. It also merges large indexes, which keeps erasures fast."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="cortex-sweep", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        """Stop checking. A sweep that is still running stops when the database closes, and its facts keep waiting."""
        self._ending.set()
        self._thread.join(_STOP_SECONDS)

    def _run(self) -> None:
        database = self._context.database
        while not self._ending.is_set():
            try:
                if database.try_read_now(_is_due) and database.writable:
                    from cortex.memory.ops.erasure import scrub  # most processes never erase

                    asyncio.run(scrub.sweep_unless_running(self._context))
                if database.try_read_now(index_merge.is_large) and database.writable:
                    asyncio.run(index_merge.merge_if_due(database))
            except Exception as error:  # noqa: BLE001  # logged; the next check tries again
                if not self._ending.is_set():
                    logger.warning(json.dumps({"event": "sweep", "why": str(error)}))
            self._ending.wait(SWEEP_AFTER_SECONDS)


def _is_due(tx: Tx) -> bool:
    """Check for an erasure that is old enough, or that is dated in the future by a clock that was ahead."""
    now = times.now()
    recent = (times.add_seconds(now, seconds=-SWEEP_AFTER_SECONDS), times.add_seconds(now, seconds=SWEEP_AFTER_SECONDS))
    query = f"SELECT 1 FROM fact WHERE {UNSCRUBBED} AND erased_at NOT BETWEEN ? AND ? LIMIT 1"
    return query_value(tx, query, recent) is not None
