"""A blocking HTTP POST with a total deadline and a size limit. It follows no redirects and returns failures as values.

Hooks and other synchronous code use this module, because httpx2 (see `http_client`) takes much longer to import.
"""

import functools
import http.client
import re
import socket
import ssl
import threading
import time
import urllib.request
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Any, Literal
from urllib.error import URLError

from msgspec import Struct

from cortex.base import limits
from cortex.base.urls import is_loopback_url, parse_host
from cortex.base.version import __version__

# The maximum number of concurrent requests in one process.
POSTS_MAX = 64

TEXT = "text/plain; charset=utf-8"
JSON = "application/json"

_SECONDS = re.compile(r"[0-9]+(\.[0-9]+)?")
_PART_BYTES = 1 << 16
_DROPS = (ConnectionResetError, ConnectionAbortedError, BrokenPipeError, ssl.SSLEOFError, http.client.IncompleteRead)
_free_slots = threading.BoundedSemaphore(POSTS_MAX)


class HttpReply(Struct, frozen=True):
    """An HTTP response with any status, including a redirect."""

    status: int
    body: bytes
    # The value of the Retry-After header, or None if it is missing or invalid.
    retry_after_seconds: float | None = None
    # The value of the header that the caller asked for.
    header: str | None = None

    def format_body_excerpt(self) -> str:
        text = self.body[: 4 * limits.WITNESS_SAID_CHARS].decode(errors="replace")
        return ascii(" ".join(text.split())[: limits.WITNESS_SAID_CHARS])


class HttpFailure(Struct, frozen=True):
    """A request that timed out, could not connect, or got too large a response. `why` never includes the URL."""

    kind: Literal["slow", "unreachable", "large"]
    why: str = ""
    # Whether the server accepted the connection, and ended it before its response was complete.
    was_dropped: bool = False


def post(
    url: str,
    body: bytes,
    *,
    kind: str,
    max_bytes: int,
    seconds: float,
    headers: Mapping[str, str] | None = None,
    trust: ssl.SSLContext | None = None,
    read_header: str | None = None,
) -> HttpReply | HttpFailure:
    """Send `body` with the content type `kind`, and read at most `max_bytes` of the response within `seconds`.

    The URL must pass `parse_host`. `trust` replaces the system's trusted certificates. `read_header` names a
    header of the response to return.

    Socket timeouts apply to each step separately, so a thread sends the request and its connection is aborted at the
    deadline. A DNS lookup cannot be aborted and may take longer, so at most POSTS_MAX threads run at once.
    """
    assert parse_host(url) is not None, "callers validate the URL"
    deadline = time.monotonic() + seconds
    if not _free_slots.acquire(timeout=max(0.0, seconds)):
        return HttpFailure("slow")
    handler = _AbortableHandler(trust)
    all_headers = {"Content-Type": kind, "User-Agent": f"cortex/{__version__}", **(headers or {})}
    outcomes: list[HttpReply | HttpFailure] = []

    def send_request() -> None:
        try:
            request = urllib.request.Request(url, body, all_headers)  # noqa: S310 - HTTP only
            outcomes.append(_send(handler, request, max_bytes, deadline, read_header))
        finally:
            handler.abort()
            _free_slots.release()

    thread = threading.Thread(target=send_request, name="cortex-post", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        _free_slots.release()
        return HttpFailure("unreachable", "no thread could be started")
    try:
        thread.join(max(0.0, deadline - time.monotonic()))
        # Read the outcome before aborting, because the abort itself makes the thread report a failure.
        return outcomes[0] if outcomes else HttpFailure("slow")
    finally:
        handler.abort()


class _AbortableHandler(urllib.request.AbstractHTTPHandler):
    """A handler that opens one request's connection and lets another thread abort it."""

    http_request = https_request = urllib.request.AbstractHTTPHandler.do_request_

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__()
        self._tls = tls
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self._is_aborted = False

    def http_open(self, request: urllib.request.Request) -> http.client.HTTPResponse:
        return self.do_open(_Connection, request, track=self._track)

    def https_open(self, request: urllib.request.Request) -> http.client.HTTPResponse:
        return self.do_open(
            _SecureConnection, request, track=self._track, context=self._tls or _load_default_tls_context()
        )

    def abort(self) -> None:
        with self._lock:
            self._is_aborted = True
            if self._socket is not None:
                with suppress(OSError), self._socket:  # the connection may already be closed
                    self._socket.shutdown(socket.SHUT_RDWR)

    def _track(self, connected: socket.socket) -> None:
        with self._lock:
            if self._is_aborted:
                raise TimeoutError
            # Keep a duplicate. TLS detaches the original socket before the handshake, which must be abortable too.
            self._socket = self._socket or connected.dup()


class _Connection(http.client.HTTPConnection):
    """A connection that passes its socket to `track` before a proxy tunnel or TLS is set up."""

    def __init__(self, host: str, /, **options: Any) -> None:
        self._track = options.pop("track")
        super().__init__(host, **options)

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        if name == "sock" and value is not None:
            self._track(value)


class _SecureConnection(_Connection, http.client.HTTPSConnection):
    pass


def _send(
    handler: _AbortableHandler, request: urllib.request.Request, max_bytes: int, deadline: float, header: str | None
) -> HttpReply | HttpFailure:
    # Avoid `build_opener`: it follows redirects, opens file and FTP URLs, and raises on error statuses.
    opener = urllib.request.OpenerDirector()
    proxies = urllib.request.ProxyHandler({} if is_loopback_url(request.full_url) else None)
    for each in (proxies, handler, urllib.request.UnknownHandler()):
        opener.add_handler(each)
    try:
        with opener.open(request, timeout=max(0.001, deadline - time.monotonic())) as response:
            if (body := _read_body(response, max_bytes, deadline)) is None:
                return HttpFailure("large")
            value = header and response.headers.get(header)
            return HttpReply(response.status, body, read_retry_after(response.headers), value)
    except TimeoutError:
        return HttpFailure("slow")
    except URLError as error:
        if isinstance(error.reason, TimeoutError):
            return HttpFailure("slow")
        if isinstance(error.reason, ssl.SSLCertVerificationError):  # its text has the cause last, where it would be cut
            return HttpFailure("unreachable", f"{error.reason.reason}: {error.reason.verify_message}")
        return HttpFailure("unreachable", str(error.reason)[:100], isinstance(error.reason, _DROPS))
    except (OSError, http.client.HTTPException, ValueError) as error:
        return HttpFailure("unreachable", type(error).__name__, isinstance(error, _DROPS))


def read_retry_after(headers: http.client.HTTPMessage | Mapping[str, str]) -> float | None:
    """Parse Retry-After (RFC 9110, 10.2.3). A date is compared with the server's clock, which may differ from ours."""
    value = headers.get("Retry-After", "").strip()
    if _SECONDS.fullmatch(value):
        return float(value)
    until = _parse_date(value)
    return None if until is None else max(0.0, until - (_parse_date(headers.get("Date", "")) or time.time()))


def _parse_date(value: str) -> float | None:
    try:
        date = parsedate_to_datetime(value)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return None


def _read_body(response: http.client.HTTPResponse, max_bytes: int, deadline: float) -> bytes | None:
    parts: list[bytes] = []
    size = 0
    while part := response.read1(_PART_BYTES):
        parts.append(part)
        size += len(part)
        if size > max_bytes:
            return None
        if time.monotonic() > deadline:
            raise TimeoutError
    if response.length:  # read1 does not notice that the connection ended before Content-Length
        raise http.client.IncompleteRead(b"".join(parts), response.length)
    return b"".join(parts)


@functools.cache
def _load_default_tls_context() -> ssl.SSLContext:
    """Return a TLS context that trusts the system's certificates. It is cached, since loading them is slow."""
    context = ssl.create_default_context()
    context.set_alpn_protocols(["http/1.1"])
    return context
