"""Trace export as configured by the `OTEL_…` variables. Without them, OpenTelemetry is not imported."""

import importlib
import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from starlette.types import ASGIApp

from cortex.base import tracing
from cortex.base.version import __version__
from cortex.errors import advise_extra

TRACES_STOP_SECONDS = 5

logger = logging.getLogger("cortex.serving.traces")

_ENDPOINTS = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_PROTOCOLS = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")

Wrap = Callable[[ASGIApp], ASGIApp]


@contextmanager
def enable_tracing(environ: Mapping[str, str] = os.environ) -> Iterator[Wrap]:
    """Yield a function that adds tracing to an ASGI app, or returns it unchanged if tracing is off."""
    exporter = _create_exporter(environ)
    if exporter is None:
        yield lambda site: site
        return
    provider = _create_provider(environ, exporter)
    with use_tracer_provider(provider) as wrap:
        yield wrap
    # Shut down with a timeout, so that an unresponsive collector does not delay the exit.
    ending = threading.Thread(target=provider.shutdown, name="cortex-traces-end", daemon=True)
    ending.start()
    ending.join(TRACES_STOP_SECONDS)


@contextmanager
def use_tracer_provider(provider: Any) -> Iterator[Wrap]:
    from cortex.server.observe import spans  # it needs the optional OpenTelemetry

    tracer = provider.get_tracer("cortex", __version__)
    tracing.set_tracer(spans.TracerSpans(tracer))
    try:
        yield lambda site: spans.TracedSite(site, tracer)
    finally:
        tracing.set_tracer(None)


def _create_exporter(environ: Mapping[str, str]) -> Any:
    """Return the configured exporter, or None. Logs a warning if it is unsupported or not installed."""
    to = next((value for name in _ENDPOINTS if (value := environ.get(name))), None)
    kind = environ.get("OTEL_TRACES_EXPORTER") or ("otlp" if to else "none")
    if kind == "none" or environ.get("OTEL_SDK_DISABLED", "").lower() == "true":
        return None
    protocol = next((value for name in _PROTOCOLS if (value := environ.get(name))), "http/protobuf")
    if kind not in {"otlp", "console"} or (kind == "otlp" and protocol != "http/protobuf"):
        logger.warning("tracing is disabled: the supported exporters are otlp (over http/protobuf) and console")
        return None
    try:
        if kind == "console":
            return importlib.import_module("opentelemetry.sdk.trace.export").ConsoleSpanExporter(out=sys.stderr)
        return importlib.import_module("opentelemetry.exporter.otlp.proto.http.trace_exporter").OTLPSpanExporter()
    except ImportError:
        logger.warning("tracing is disabled, because OpenTelemetry is not installed; %s", advise_extra("otel"))
        return None


def _create_provider(environ: Mapping[str, str], exporter: Any) -> Any:
    sdk = importlib.import_module("opentelemetry.sdk.trace")
    export = importlib.import_module("opentelemetry.sdk.trace.export")
    resources = importlib.import_module("opentelemetry.sdk.resources")
    named = "OTEL_SERVICE_NAME" in environ or "service.name=" in environ.get("OTEL_RESOURCE_ATTRIBUTES", "")
    about = {"service.version": __version__} | ({} if named else {"service.name": "cortex"})
    provider = sdk.TracerProvider(resource=resources.Resource.create(about), shutdown_on_exit=False)
    provider.add_span_processor(export.BatchSpanProcessor(exporter))
    return provider
