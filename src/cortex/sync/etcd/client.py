"""A client for etcd's JSON gateway, over a Unix socket or over TCP with optional TLS.

A member calls etcd ten times a second when idle, and once per batch of votes. To keep that cheap, this is a minimal
HTTP/1.1 client built on asyncio streams and httptools, because httpx2 takes six times as much CPU time per call.
"""

import asyncio
import os
import ssl
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httptools
import msgspec

from cortex.errors import Invalid, Unavailable

CALL_SECONDS = 5.0
RESPONSE_BYTES_MAX = 64 << 20
IDLE_CONNECTIONS_MAX = 4
SOCKET_PATH_BYTES_MAX = 100
CLIENT_PORT = 2379

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class EtcdError(Unavailable):
    """A failed etcd call. `detail` is etcd's own message or a description of the network error."""

    def __init__(self, detail: str) -> None:
        hint = "run `cortex cluster status` to see which members are reachable"
        if "database space exceeded" in detail:
            hint = "etcd has raised its NOSPACE alarm: compact and defragment it, then run `etcdctl alarm disarm`"
        super().__init__(f"etcd: {detail}", hint, 500)
        self.detail = detail


@dataclass(frozen=True)
class _Endpoint:
    authority: str
    host: str
    port: int
    tls: ssl.SSLContext | None


class EtcdClient:
    """A client that uses one endpoint and fails over to the next after an error. Use it on one event loop."""

    def __init__(self, address: Path | Sequence[str], tls: ssl.SSLContext | None = None) -> None:
        self._endpoints: list[Path | _Endpoint] = (
            [address] if isinstance(address, Path) else [_parse_endpoint(url, tls) for url in address]
        )
        if not self._endpoints:
            raise Invalid("no etcd endpoint is configured", "use a URL such as https://etcd1:2379")
        self._idle: list[_Streams] = []

    async def call(self, path: str, body: object = None, *, seconds: float = CALL_SECONDS) -> dict[str, Any]:
        """POST `body` as JSON, or GET if it is None. Raises EtcdError, but a write may still take effect."""
        return await self.call_as(dict[str, Any], path, body, seconds=seconds)

    async def call_as[T](self, kind: type[T], path: str, body: object, *, seconds: float = CALL_SECONDS) -> T:
        """Like `call`, but decode the response as `kind`. The gateway sends bytes as base64 and int64 as strings."""
        endpoint = self._endpoints[0]
        try:
            async with asyncio.timeout(seconds):
                status, content = await self._exchange(endpoint, _encode_request(endpoint, path, body))
            if status == HTTPStatus.OK:
                return msgspec.json.decode(content, type=kind, strict=False)
            reason = _read_error(status, content)
        except TimeoutError:
            reason = f"no response within {seconds:.1f} s"
        except OSError as error:
            reason = f"cannot be reached ({error.strerror or error})"
        except httptools.HttpParserError, httptools.HttpParserUpgrade, msgspec.DecodeError, UnicodeDecodeError:
            reason = "the server did not send a valid etcd response"
        if self._endpoints[0] is endpoint:
            self.close()
            self._endpoints.append(self._endpoints.pop(0))
        raise EtcdError(reason)

    def close(self) -> None:
        """Close idle connections. A later call opens a new one."""
        while self._idle:
            _, writer = self._idle.pop()
            writer.transport.abort()

    async def _exchange(self, endpoint: Path | _Endpoint, request: bytes) -> tuple[int, bytes]:
        if any(reader.at_eof() or writer.is_closing() for reader, writer in self._idle):
            self.close()
        reader, writer = self._idle.pop() if self._idle else await _connect(endpoint)
        response = _Response()
        try:
            if not writer.is_closing():
                writer.write(request)
            while not response.complete:
                response.feed(await reader.read(1 << 20))
        finally:
            if response.keep_alive and endpoint is self._endpoints[0] and len(self._idle) < IDLE_CONNECTIONS_MAX:
                self._idle.append((reader, writer))
            else:
                writer.transport.abort()
        return response.status, b"".join(response.parts)


class _Response:
    """One HTTP response as httptools parses it."""

    def __init__(self) -> None:
        self._parser: Any = httptools.HttpResponseParser(self)
        self._size = 0
        self.status = 0
        self.parts: list[bytes] = []
        self.complete = self.keep_alive = False

    def feed(self, data: bytes) -> None:
        if not data:
            raise ConnectionError("the connection was closed")
        self._size += len(data)
        if self._size > RESPONSE_BYTES_MAX:
            raise EtcdError(f"the response is larger than {RESPONSE_BYTES_MAX} bytes")
        self._parser.feed_data(data)
        if self.complete:
            self._parser = None  # Break the reference cycle, because a node rarely runs the garbage collector.

    def on_body(self, part: bytes) -> None:
        self.parts.append(part)

    def on_message_complete(self) -> None:
        self.status, self.keep_alive = self._parser.get_status_code(), self._parser.should_keep_alive()
        self.complete = True


def _parse_endpoint(url: str, tls: ssl.SSLContext | None) -> _Endpoint:
    invalid = Invalid(f"invalid etcd endpoint {url[:80]!r}", "use a URL such as https://etcd1:2379")
    try:
        parts = urlsplit(url)
        port = parts.port or CLIENT_PORT
        # Reject a host name with an empty or overlong DNS label.
        (parts.hostname or "").encode("idna")
    except ValueError:
        raise invalid from None
    if parts.username is not None:
        raise Invalid("an etcd endpoint must not contain a user name", "use a client certificate instead")
    if parts.scheme not in {"http", "https"} or not parts.hostname or parts.path.strip("/"):
        raise invalid
    context = (tls or ssl.create_default_context()) if parts.scheme == "https" else None
    return _Endpoint(parts.netloc, parts.hostname, port, context)


async def _connect(endpoint: Path | _Endpoint) -> _Streams:
    if isinstance(endpoint, _Endpoint):
        return await asyncio.open_connection(endpoint.host, endpoint.port, ssl=endpoint.tls)
    if sys.platform == "win32":
        raise OSError("Windows cannot connect to a Unix socket")
    if sys.platform != "linux" or len(os.fsencode(endpoint)) <= SOCKET_PATH_BYTES_MAX:
        return await asyncio.open_unix_connection(str(endpoint))
    # Socket paths have a length limit, so reach the socket through a descriptor for its folder.
    folder = os.open(endpoint.parent, os.O_RDONLY)
    try:
        return await asyncio.open_unix_connection(f"/proc/self/fd/{folder}/{endpoint.name}")
    finally:
        os.close(folder)


def _encode_request(endpoint: Path | _Endpoint, path: str, body: object) -> bytes:
    host = "localhost" if isinstance(endpoint, Path) else endpoint.authority
    if body is None:
        return f"GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode()
    content = msgspec.json.encode(body)
    head = f"POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\nContent-Length: {len(content)}"
    return head.encode() + b"\r\n\r\n" + content


def _read_error(status: int, content: bytes) -> str:
    try:
        error = msgspec.json.decode(content, type=dict[str, Any])
    except msgspec.DecodeError:
        error = {}
    text = error.get("message") or error.get("error") or f"HTTP {status} {content[:200].decode('ascii', 'replace')}"
    return " ".join(str(text).split())[:300]
