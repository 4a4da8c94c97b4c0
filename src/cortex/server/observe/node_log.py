"""The server log, written to standard error as one line of text or JSON per record.

A background thread writes the lines, so that a slow log reader never blocks a request.
"""

import logging
import queue
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from logging.handlers import QueueHandler, QueueListener
from typing import Any, TextIO

from cortex.server.observe.log_format import LineFormatter
from cortex.server.request_info import CURRENT
from cortex.settings import Settings

LOG_LINES_WAITING_MAX = 10_000
LOG_STOP_SECONDS = 2

# Below this level, third-party libraries may log URLs with their queries, or whole WebSocket messages.
_LEVEL_OF_OTHERS = logging.WARNING


@contextmanager
def log_to(settings: Settings, stream: TextIO | None = None) -> Iterator[None]:
    output = logging.StreamHandler(sys.stderr if stream is None else stream)
    output.setFormatter(LineFormatter(settings.log_format))
    waiting: queue.Queue[Any] = queue.Queue(LOG_LINES_WAITING_MAX)
    handler = _DroppingQueueHandler(waiting)
    listener = QueueListener(waiting, output)
    root = logging.getLogger()
    own = logging.getLogger("cortex")
    before = root.level, own.level
    level = logging.getLevelNamesMapping()[settings.log_level.upper()]
    root.setLevel(max(level, _LEVEL_OF_OTHERS))
    own.setLevel(level)
    root.addHandler(handler)
    listener.start()
    try:
        yield
    finally:
        root.removeHandler(handler)
        root.setLevel(before[0])
        own.setLevel(before[1])
        # Stop with a timeout, so that the process exits even if the log reader is stuck.
        ending = threading.Thread(target=listener.stop, name="cortex-log-end", daemon=True)
        ending.start()
        ending.join(LOG_STOP_SECONDS)


class _DroppingQueueHandler(QueueHandler):
    """A queue handler that drops records while the queue is full, and reports their number in the next record."""

    def __init__(self, waiting: queue.Queue[Any]) -> None:
        super().__init__(waiting)
        self._dropped = 0

    def prepare(self, record: logging.LogRecord) -> logging.LogRecord:
        # Format the message now, because its arguments may change before the thread writes it.
        record.msg = record.getMessage()
        record.args = None
        if (seen := CURRENT.get()) is not None and not hasattr(record, "request"):
            record.request = seen.id
            if seen.trace is not None:
                record.trace = seen.trace
        if self._dropped:
            record.dropped = self._dropped
        return record

    def enqueue(self, record: logging.LogRecord) -> None:
        try:
            self.queue.put_nowait(record)
        except queue.Full:
            self._dropped += 1
        else:
            self._dropped = 0
