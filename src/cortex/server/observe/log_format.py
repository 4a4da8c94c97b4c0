"""Formatting of server log lines as text or JSON.

Untrusted values are escaped, so they cannot forge a line or control a terminal.
"""

import json
import logging
import time
from typing import Any

import structlog
from structlog.typing import EventDict, WrappedLogger


def make_formatter(form: str) -> logging.Formatter:
    finishing: list[Any] = [
        structlog.stdlib.ProcessorFormatter.remove_processors_meta,
        structlog.processors.format_exc_info,
        structlog.processors.JSONRenderer() if form == "json" else _render_text,
    ]
    return structlog.stdlib.ProcessorFormatter(
        foreign_pre_chain=[structlog.stdlib.ExtraAdder(), _add_record_fields], processors=finishing
    )


def _add_record_fields(_logger: WrappedLogger, _name: str, event: EventDict) -> EventDict:
    record: logging.LogRecord = event["_record"]
    at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
    described = {"time": f"{at}.{int(record.msecs):03}Z", "level": record.levelname.lower(), "logger": record.name}
    # Drop None values and the attributes that other formatters left on the record.
    fields = {name: value for name, value in event.items() if name not in {"message", "asctime"}}
    return described | {name: value for name, value in fields.items() if value is not None}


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
    plain = text.isprintable() and text and not set(text) & set(" \"'=\\")
    return text if plain else _escape(text)


def _escape(text: str) -> str:
    # JSON does not escape DEL.
    return json.dumps(text).replace("\x7f", "\\u007f")
