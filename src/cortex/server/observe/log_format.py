"""The lines of a node's log, as text or JSON.

What comes in from outside is quoted: it cannot begin a line, nor move a terminal's cursor.
"""

import json
import logging
import time
from typing import Any

import structlog
from structlog.typing import EventDict, WrappedLogger


def formatter(form: str) -> logging.Formatter:
    """What makes a line of a record, in the form that the setting `log.format` names."""
    finishing: list[Any] = [
        structlog.stdlib.ProcessorFormatter.remove_processors_meta,
        structlog.processors.format_exc_info,
        structlog.processors.JSONRenderer() if form == "json" else _as_text,
    ]
    return structlog.stdlib.ProcessorFormatter(
        foreign_pre_chain=[structlog.stdlib.ExtraAdder(), _described], processors=finishing
    )


def _described(_logger: WrappedLogger, _name: str, event: EventDict) -> EventDict:
    """When and by whom a record was made, before what it says."""
    record: logging.LogRecord = event["_record"]
    at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
    described = {"time": f"{at}.{int(record.msecs):03}Z", "level": record.levelname.lower(), "logger": record.name}
    # What formatters of others left on the record is no part of what was said; None is said by silence.
    said = {name: value for name, value in event.items() if name not in {"message", "asctime"}}
    return described | {name: value for name, value in said.items() if value is not None}


def _as_text(_logger: WrappedLogger, _name: str, event: EventDict) -> str:
    """`time level logger message name=value …`; the lines of a traceback stand below, indented."""
    told = [str(event.pop(name)) for name in ("time", "level", "logger")]
    message, traceback = event.pop("event"), event.pop("exception", "")
    line = " ".join([*told, _shown(message), *(f"{name}={_quoted(value)}" for name, value in event.items())])
    return "\n".join([line, *(f"    {_shown(below)}" for below in str(traceback).splitlines())])


def _shown(value: object) -> str:
    """Text in which nothing is left that a terminal or a reader of lines acts upon."""
    text = str(value)
    return text if text.isprintable() else _escaped(text)[1:-1]


def _quoted(value: object) -> str:
    text = str(value)
    plain = text.isprintable() and text and not set(text) & set(" \"'=\\")
    return text if plain else _escaped(text)


def _escaped(text: str) -> str:
    # JSON leaves this one sign as it is.
    return json.dumps(text).replace("\x7f", "\\u007f")
