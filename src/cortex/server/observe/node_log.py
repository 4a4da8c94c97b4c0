"""The server log, written to standard error as one line of text or JSON per record.

A background thread writes the lines, so that a slow log reader never blocks a request.
"""

import json
import logging
import queue
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from logging.handlers import QueueHandler, QueueListener
from typing import Any, TextIO

from cortex.server.request_info import CURRENT
from cortex.settings import Settings

LOG_LINES_WAITING_MAX = 10_000
LOG_STOP_SECONDS = 2

# Below this level, third-party libraries may log URLs with their queries, or whole WebSocket messages.
_LEVEL_OF_OTHERS = logging.WARNING

# The attributes of every record, and those that other formatters leave on it. The others came from `extra`.
_STANDARD = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime"})
_QUOTED = frozenset(" \"'=\\")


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


# Formatting of server log lines as text or JSON. Untrusted values are escaped, so they cannot forge a line or control a
# terminal.


class LineFormatter(logging.Formatter):
    """A formatter for "text" or "json". structlog would do the same, but importing it takes 5 MB of a small server."""

    def __init__(self, form: str) -> None:
        super().__init__()
        self._render = _render_json if form == "json" else _render_text

    def format(self, record: logging.LogRecord) -> str:
        at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        event: dict[str, object] = {
            "time": f"{at}.{int(record.msecs):03}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            "event": record.getMessage(),
            **{name: value for name, value in vars(record).items() if name not in _STANDARD and value is not None},
        }
        if record.exc_info and record.exc_info[0] is not None:
            event["exception"] = self.formatException(record.exc_info)
        return self._render(event)


def _render_json(event: dict[str, object]) -> str:
    return json.dumps(event, default=repr)


def _render_text(event: dict[str, object]) -> str:
    """Render `time level logger message name=value …`, followed by any traceback, indented."""
    prefix = [str(event.pop(name)) for name in ("time", "level", "logger")]
    message = event.pop("event")
    traceback = event.pop("exception", "")
    line = " ".join(
        [*prefix, _make_printable(message), *(f"{name}={_quote_value(value)}" for name, value in event.items())]
    )
    return "\n".join([line, *(f"    {_make_printable(below)}" for below in str(traceback).splitlines())])


def _make_printable(value: object) -> str:
    text = str(value)
    return text if text.isprintable() else _escape(text)[1:-1]


def _quote_value(value: object) -> str:
    text = str(value)
    plain = text.isprintable() and text and _QUOTED.isdisjoint(text)
    return text if plain else _escape(text)


def _escape(text: str) -> str:
    # JSON does not escape DEL.
    return json.dumps(text).replace("\x7f", "\\u007f")
