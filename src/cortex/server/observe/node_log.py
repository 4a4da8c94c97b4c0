"""A node's log: what any part of Cortex or of the server logs, one line each, as text or JSON on standard error.

Lines are written by a thread of their own, so that no request waits for whoever reads them.
"""

import importlib
import logging
import queue
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from logging.handlers import QueueHandler, QueueListener
from typing import Any, TextIO

from cortex.server.request_info import CURRENT
from cortex.settings import Settings

LOG_LINES_WAITING_MAX = 10_000
LOG_STOP_SECONDS = 2

# What others log below this may hold URLs with their queries, or whole messages of a WebSocket.
_LEVEL_OF_OTHERS = logging.WARNING


@contextmanager
def log_to(settings: Settings, stream: TextIO | None = None) -> Iterator[None]:
    """Write the log to `stream`, else to standard error, until the end of the block."""
    output = logging.StreamHandler(sys.stderr if stream is None else stream)
    output.setFormatter(_Lines(settings.log_format))
    waiting: queue.Queue[Any] = queue.Queue(LOG_LINES_WAITING_MAX)
    handing, listener = _Handing(waiting), QueueListener(waiting, output)
    root, own = logging.getLogger(), logging.getLogger("cortex")
    before = root.level, own.level
    level = logging.getLevelNamesMapping()[settings.log_level.upper()]
    root.setLevel(max(level, _LEVEL_OF_OTHERS))
    own.setLevel(level)
    root.addHandler(handing)
    listener.start()
    try:
        yield
    finally:
        root.removeHandler(handing)
        root.setLevel(before[0])
        own.setLevel(before[1])
        # Nobody may read the log any more; the process ends all the same.
        ending = threading.Thread(target=listener.stop, name="cortex-log-end", daemon=True)
        ending.start()
        ending.join(LOG_STOP_SECONDS)


class _Handing(QueueHandler):
    """Hands records to the thread that writes them. Where that is behind, they are dropped, and their number told."""

    def __init__(self, waiting: "queue.Queue[Any]") -> None:
        super().__init__(waiting)
        self._dropped = 0

    def prepare(self, record: logging.LogRecord) -> logging.LogRecord:
        # The text is made here: what it speaks of may change until it is written.
        record.msg, record.args = record.getMessage(), None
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


class _Lines(logging.Formatter):
    """What writes the lines is loaded with the first one: until then a node has better things to do."""

    def __init__(self, form: str) -> None:
        super().__init__()
        self._form = form
        self._written: logging.Formatter | None = None

    def format(self, record: logging.LogRecord) -> str:
        if self._written is None:
            self._written = importlib.import_module("cortex.server.observe.log_format").formatter(self._form)
        return self._written.format(record)
