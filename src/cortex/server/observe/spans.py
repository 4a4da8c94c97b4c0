"""Spans as OpenTelemetry has them, from a request down to SQLite. Imported only where traces are sent somewhere."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from opentelemetry import propagate, trace
from opentelemetry.trace import Link, Span, SpanKind, StatusCode, Tracer
from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.server.headers import headers_of
from cortex.server.request_info import request_info


class TracerSpans:
    """Makes spans within those of requests. What a process does by itself has none."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer

    def begin(self, name: str, attributes: dict[str, Any]) -> AbstractContextManager[Any]:
        return nullcontext() if self.current() is None else self._within(name, attributes)

    def current(self) -> Span | None:
        found = trace.get_current_span()
        return found if found.get_span_context().is_valid else None

    def record(self, name: str, since_ns: int, within: Sequence[Span], attributes: dict[str, Any]) -> None:
        first, *others = within
        links = [Link(other.get_span_context()) for other in others]
        context = trace.set_span_in_context(first)
        self._tracer.start_span(name, context, attributes=attributes, links=links, start_time=since_ns).end()

    @contextmanager
    def _within(self, name: str, attributes: dict[str, Any]) -> Iterator[Span]:
        # An exception's message may quote what a caller sent: its kind is told alone.
        with self._tracer.start_as_current_span(
            name, attributes=attributes, record_exception=False, set_status_on_exception=False
        ) as span:
            try:
                yield span
            except BaseException as error:
                _fail(span, getattr(error, "kind", type(error).__name__))
                raise


class TracedSite:
    """A span round each request, which goes on with the trace that a `traceparent` names."""

    def __init__(self, site: ASGIApp, tracer: Tracer) -> None:
        self._site = site
        self._tracer = tracer

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._site(scope, receive, send)
            return
        seen = request_info(scope)
        with self._tracer.start_as_current_span(
            seen.method,
            propagate.extract(headers_of(scope["headers"])),
            kind=SpanKind.SERVER,
            record_exception=False,
            set_status_on_exception=False,
        ) as span:
            seen.trace = trace.format_trace_id(span.get_span_context().trace_id)
            await self._site(scope, receive, send)
            # The route is known only now.
            span.update_name(f"{seen.method} {seen.route}")
            span.set_attributes({
                "http.request.method": seen.method,
                "http.route": seen.route,
                "http.response.status_code": seen.status,
                "cortex.request": seen.id,
            })  # fmt: skip
            if seen.status >= 500:
                _fail(span, seen.error or str(seen.status))


def _fail(span: Span, kind: str) -> None:
    span.set_attribute("error.type", kind)
    span.set_status(StatusCode.ERROR)
