"""Tracing spans, which do nothing until a server is configured to export traces.

Span names and attributes never contain data that a caller sent.
"""

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Protocol


class Spans(Protocol):
    """The tracer that creates spans while traces are exported."""

    def begin(self, name: str, attributes: dict[str, Any]) -> AbstractContextManager[Any]:
        """Open a child of the current task's span for the duration of a block. Do nothing if the task has no span."""

    def current(self) -> Any:
        """Return the current task's span, to pass to `record_span`, or None."""

    def record(self, name: str, since_ns: int, within: Sequence[Any], attributes: dict[str, Any]) -> None:
        """Record a span that ends now and is attached to every span in `within`."""


_spans: Spans | None = None
_NOTHING = nullcontext()


def set_tracer(spans: Spans | None) -> None:
    global _spans  # noqa: PLW0603  # a process has one tracer
    _spans = spans


def start_span(name: str, **attributes: Any) -> AbstractContextManager[Any]:
    return _NOTHING if _spans is None else _spans.begin(name, attributes)


def get_current_span() -> Any:
    return None if _spans is None else _spans.current()


def record_span(name: str, since_ns: int, within: Sequence[Any], **attributes: Any) -> None:
    """Record work shared by all the spans in `within`. It began at `since_ns` (`time.time_ns`) and ends now."""
    if _spans is not None and (parents := [span for span in within if span is not None]):
        _spans.record(name, since_ns, parents, attributes)
