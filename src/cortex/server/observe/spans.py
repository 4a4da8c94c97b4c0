"""OpenTelemetry spans, from a request down to SQLite. Imported only if tracing is enabled."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from opentelemetry import propagate, trace
from opentelemetry.trace import Link, Span, SpanKind, StatusCode, Tracer
from starlette.types import ASGIApp, Receive, Scope, Send

from cortex.server.request_info import decode_headers, request_info


class TracerSpans:
    """A source of child spans for requests. Background work is not traced."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer

    def begin(self, name: str, attributes: dict[str, Any]) -> AbstractContextManager[Any]:
        return nullcontext() if self.current() is None else self._start_span(name, attributes)

    def current(self) -> Span | None:
        span = trace.get_current_span()
        return span if span.get_span_context().is_valid else None

    def record(self, name: str, since_ns: int, within: Sequence[Span], attributes: dict[str, Any]) -> None:
        first, *others = within
        links = [Link(other.get_span_context()) for other in others]
        context = trace.set_span_in_context(first)
        self._tracer.start_span(name, context, attributes=attributes, links=links, start_time=since_ns).end()

    @contextmanager
    def _start_span(self, name: str, attributes: dict[str, Any]) -> Iterator[Span]:
        # Record only the error kind, because an exception's message may quote the caller's data.
        with self._tracer.start_as_current_span(
            name, attributes=attributes, record_exception=False, set_status_on_exception=False
        ) as span:
            try:
                yield span
            except BaseException as error:
                _mark_failed(span, getattr(error, "kind", type(error).__name__))
                raise


class TracedSite:
    """Middleware that wraps each request in a span, continuing the trace from its `traceparent` header."""

    def __init__(self, site: ASGIApp, tracer: Tracer) -> None:
        self._site = site
        self._tracer = tracer

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._site(scope, receive, send)
            return
        info = request_info(scope)
        with self._tracer.start_as_current_span(
            info.method,
            propagate.extract(decode_headers(scope["headers"])),
            kind=SpanKind.SERVER,
            record_exception=False,
            set_status_on_exception=False,
        ) as span:
            info.trace = trace.format_trace_id(span.get_span_context().trace_id)
            await self._site(scope, receive, send)
            # The route is known only now.
            span.update_name(f"{info.method} {info.route}")
            span.set_attributes({
                "http.request.method": info.method,
                "http.route": info.route,
                "http.response.status_code": info.status,
                "cortex.request": info.id,
            })  # fmt: skip
            if info.status >= 500:
                _mark_failed(span, info.error or str(info.status))


def _mark_failed(span: Span, kind: str) -> None:
    span.set_attribute("error.type", kind)
    span.set_status(StatusCode.ERROR)
