"""A client of etcd's JSON gateway, over a Unix socket or over TCP with optional TLS.

A member calls etcd ten times a second when idle and once per batch of votes, so this is a minimal HTTP/1.1 client on
asyncio streams and httptools instead of httpx2, which takes six times as much processor time per call.
"""

import asyncio
import os
import ssl
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import httptools
import msgspec

from cortex.errors import Invalid, Unavailable

CALL_SECONDS = 5.0
RESPONSE_BYTES_MAX = 64 << 20
IDLE_CONNECTIONS_MAX = 4
SOCKET_PATH_BYTES_MAX = 100
CLIENT_PORT = 2379

T = TypeVar("T")
_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class EtcdError(Unavailable):
    """A call failed. `reason` is etcd's own message, or what went wrong on the way."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"etcd: {reason}", "`cortex cluster status` shows which members answer", 500)
        self.reason = reason


@dataclass(frozen=True)
class _Endpoint:
    authority: str
    host: str
    port: int
    tls: ssl.SSLContext | None


class EtcdClient:
    """Calls one endpoint, and moves on to the next after a failure. Use it on one event loop."""

    def __init__(self, address: Path | Sequence[str], tls: ssl.SSLContext | None = None) -> None:
        self._endpoints: list[Path | _Endpoint] = (
            [address] if isinstance(address, Path) else [_parse_endpoint(url, tls) for url in address]
        )
        if not self._endpoints:
            raise Invalid("no endpoint of etcd is given", "give one like https://etcd1:2379")
        self._idle: list[_Streams] = []

    async def call(self, path: str, body: object = None, *, seconds: float = CALL_SECONDS) -> dict[str, Any]:
        """POST `body` as JSON, or GET if it is None. Raises EtcdError; a change may then still take effect."""
        return await self.call_as(dict[str, Any], path, body, seconds=seconds)

    async def call_as(self, kind: type[T], path: str, body: object, *, seconds: float = CALL_SECONDS) -> T:
        """As `call`, decoded as `kind`. The gateway sends bytes as base64 and 64-bit numbers as text."""
        endpoint = self._endpoints[0]
        try:
            async with asyncio.timeout(seconds):
                status, content = await self._exchange(endpoint, _encode_request(endpoint, path, body))
            if status == HTTPStatus.OK:
                return msgspec.json.decode(content, type=kind, strict=False)
            reason = _read_error(status, content)
        except TimeoutError:
            reason = f"no answer within {seconds:.1f} s"
        except OSError as error:
            reason = f"cannot be reached ({error.strerror or error})"
        except (httptools.HttpParserError, httptools.HttpParserUpgrade, msgspec.DecodeError, UnicodeDecodeError):
            reason = "the answer is not that of an etcd"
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
            raise EtcdError(f"an answer of more than {RESPONSE_BYTES_MAX} bytes")
        self._parser.feed_data(data)
        if self.complete:
            self._parser = None  # it refers back to this object, and a node rarely collects cycles

    def on_body(self, part: bytes) -> None:
        self.parts.append(part)

    def on_message_complete(self) -> None:
        self.status, self.keep_alive = self._parser.get_status_code(), self._parser.should_keep_alive()
        self.complete = True


def _parse_endpoint(url: str, tls: ssl.SSLContext | None) -> _Endpoint:
    wrong = Invalid(f"{url[:80]!r} is not an endpoint of etcd", "give one like https://etcd1:2379")
    try:
        parts = urlsplit(url)
        port = parts.port or CLIENT_PORT
        (parts.hostname or "").encode("idna")  # fails for an empty or overlong label, as connecting would
    except ValueError:
        raise wrong from None
    if parts.username is not None:
        raise Invalid("an endpoint of etcd has a user name in it", "use a client certificate instead")
    if parts.scheme not in {"http", "https"} or not parts.hostname or parts.path.strip("/"):
        raise wrong
    context = (tls or ssl.create_default_context()) if parts.scheme == "https" else None
    return _Endpoint(parts.netloc, parts.hostname, port, context)


async def _connect(endpoint: Path | _Endpoint) -> _Streams:
    if isinstance(endpoint, _Endpoint):
        return await asyncio.open_connection(endpoint.host, endpoint.port, ssl=endpoint.tls)
    if sys.platform != "linux" or len(os.fsencode(endpoint)) <= SOCKET_PATH_BYTES_MAX:
        return await asyncio.open_unix_connection(str(endpoint))
    # The address of a socket is short; a descriptor of its folder has a short path.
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
