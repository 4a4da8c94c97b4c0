"""Where spans begin. Nothing is imported or made until a node sends its traces somewhere (`serving/observe`).

Names and attributes are ours: never what a caller sent.
"""

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Protocol


class Spans(Protocol):
    """What makes spans while traces are sent."""

    def begin(self, name: str, attributes: dict[str, Any]) -> AbstractContextManager[Any]:
        """A span within the one of this task, for as long as a block lasts; none where this task has none."""

    def current(self) -> Any:
        """The span of this task, to be given to `record_span`; None where it has none."""

    def record(self, name: str, since_ns: int, within: Sequence[Any], attributes: dict[str, Any]) -> None:
        """A span that ends now and belongs to several others."""


_spans: Spans | None = None
_NOTHING = nullcontext()


def set_tracer(spans: Spans | None) -> None:
    """Let spans be made by `spans`; None for no more."""
    global _spans  # noqa: PLW0603 - a process sends its traces to one place, as it logs to one
    _spans = spans


def span(name: str, **attributes: Any) -> AbstractContextManager[Any]:
    """A span for as long as a block lasts."""
    return _NOTHING if _spans is None else _spans.begin(name, attributes)


def current_span() -> Any:
    """The span of this task; None where it has none."""
    return None if _spans is None else _spans.current()


def record_span(name: str, since_ns: int, within: Sequence[Any], **attributes: Any) -> None:
    """Tell of work that began at `since_ns` (of `time.time_ns`) and ends now, done for the spans `within` together."""
    if _spans is not None and (told := [span for span in within if span is not None]):
        _spans.record(name, since_ns, told, attributes)
