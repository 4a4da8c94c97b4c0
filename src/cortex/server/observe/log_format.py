"""Formatting of server log lines as text or JSON.

Untrusted values are escaped, so they cannot forge a line or control a terminal.
"""

import json
import logging
import time

from structlog.processors import JSONRenderer, format_exc_info
from structlog.typing import EventDict, WrappedLogger

# The attributes of every record, and those that other formatters leave on it. The others came from `extra`.
_STANDARD = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime"})
_QUOTED = frozenset(" \"'=\\")


class LineFormatter(logging.Formatter):
    """A formatter for "text" or "json". structlog's own copies each record, which doubles the cost of a line."""

    def __init__(self, form: str) -> None:
        super().__init__()
        self._render = JSONRenderer() if form == "json" else _render_text

    def format(self, record: logging.LogRecord) -> str:
        at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        event: EventDict = {
            "time": f"{at}.{int(record.msecs):03}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            "event": record.getMessage(),
            **{name: value for name, value in vars(record).items() if name not in _STANDARD and value is not None},
            "exc_info": record.exc_info,
        }
        return str(self._render(None, "", format_exc_info(None, "", event)))


def _render_text(_logger: WrappedLogger, _name: str, event: EventDict) -> str:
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
