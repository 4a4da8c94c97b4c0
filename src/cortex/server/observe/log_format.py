"""Formatting of server log lines as text or JSON.

Untrusted values are escaped, so they cannot forge a line or control a terminal.
"""

import json
import logging
import time

# The attributes of every record, and those that other formatters leave on it. The others came from `extra`.
_STANDARD = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime"})
_QUOTED = frozenset(" \"'=\\")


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
