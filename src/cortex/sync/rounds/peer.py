"""Another node, and the HTTP connection to it."""

import ssl
from dataclasses import dataclass, field
from typing import cast

import httpx2
from msgspec import Struct

from cortex.base import limits, metrics
from cortex.base.protocol import build_project_header
from cortex.base.system.http_client import open_client, read_body
from cortex.base.urls import is_loopback_url
from cortex.base.version import __version__
from cortex.dispatch.catalog import BY_REQUEST
from cortex.errors import Invalid, TooLarge, Unavailable
from cortex.ops.client import http, responses
from cortex.ops.operation import Request
from cortex.sync.ops.hub import compression

CONNECT_SECONDS = 5
# The read timeouts. A large message gets more time, because the peer stores it before it responds.
SILENCE_SECONDS = 15
LARGE_SILENCE_SECONDS = 120
LARGE_BYTES = 32 << 10

_DROPS = (httpx2.ReadError, httpx2.WriteError, httpx2.RemoteProtocolError)
_KEPT_HINT = "changes are kept here and will be sent when it is reachable again"


@dataclass(frozen=True)
class Peer:
    """Another node's address. `tls` is required for https, and a hub also requires an API `key`."""

    name: str
    url: str
    tls: ssl.SSLContext | None = None
    key: str | None = field(default=None, repr=False)


class PeerConnection:
    """A connection to one peer. Use it on one event loop."""

    def __init__(self, peer: Peer) -> None:
        self.peer = peer
        headers = {"user-agent": f"cortex/{__version__}", "accept-encoding": "deflate"} | build_project_header()
        if peer.key is not None:
            headers["authorization"] = f"Bearer {peer.key}"
        # Members connect to each other directly, but a device may need its network's proxy.
        use_proxy = peer.key is not None and not is_loopback_url(peer.url)
        self._http = open_client(peer.tls, use_proxy=use_proxy, base_url=peer.url, headers=headers)

    async def exchange(self, deflated: bytes) -> bytes:
        silence = LARGE_SILENCE_SECONDS if len(deflated) > LARGE_BYTES else SILENCE_SECONDS
        request = self._http.build_request(
            "POST",
            "/v1/sync",
            content=deflated,
            headers={"content-type": "application/json", "content-encoding": "deflate"},
            timeout=httpx2.Timeout(silence, connect=CONNECT_SECONDS),
        )
        return await self._send(request)

    async def call[R: Struct](self, request: Request[R]) -> R:
        operation = BY_REQUEST[type(request)]
        call = http.to_http(operation, request)
        body = await self._send(
            self._http.build_request(
                call.method,
                call.path,
                params=tuple(http.encode_query(call.fields)) if call.bodiless else None,
                json=None if call.bodiless else call.fields,
                timeout=httpx2.Timeout(SILENCE_SECONDS, connect=CONNECT_SECONDS),
            )
        )
        return cast("R", responses.decode_result(httpx2.codes.OK, body, operation.response, self.peer.name))

    async def close(self) -> None:
        await self._http.aclose()

    def make_bad_response_error(self, why: str) -> Unavailable:
        return Unavailable(f"invalid response from {self.peer.name}: {why}", "check its URL")

    async def _send(self, request: httpx2.Request) -> bytes:
        try:
            response = await self._http.send(request, stream=True)
            try:
                body = await _read_body(response)
            finally:
                await response.aclose()
        except (httpx2.HTTPError, OSError) as error:
            hint = _KEPT_HINT
            if isinstance(error, _DROPS) and len(request.content) >= responses.UPLOAD_BYTES_MIN:
                hint = f"{hint}; {responses.DROPPED_UPLOAD_HINT}"
            why = str(error) or ("the connection was closed" if isinstance(error, _DROPS) else "timed out")
            raise Unavailable(f"{self.peer.name} cannot be reached ({why})", hint) from None
        except (Invalid, TooLarge) as error:
            raise self.make_bad_response_error(error.message) from None
        metrics.SYNC_BYTES.labels("sent").inc(len(request.content))
        if response.is_server_error and "json" not in response.headers.get("content-type", ""):
            problem = f"{self.peer.name} cannot be reached (its proxy returned status {response.status_code})"
            raise Unavailable(problem, _KEPT_HINT)
        if not response.is_success:
            refusal = responses.decode_error(response.status_code, body, self.peer.name)
            # Name the peer, so that its full disk or halted vote ledger is not mistaken for this node's.
            is_peers_fault = response.is_server_error and responses.decode_problem(body) is not None
            if is_peers_fault and not refusal.message.startswith(f"{self.peer.name} "):
                refusal.message = f"{self.peer.name} reports: {refusal.message}"
            raise refusal
        return body


async def _read_body(response: httpx2.Response) -> bytes:
    """Read the raw bytes, because the client's own decompression has no limit."""
    body = await read_body(response.aiter_raw(), limits.CLIENT_ANSWER_BYTES_MAX, "it")
    metrics.SYNC_BYTES.labels("received").inc(len(body))
    compressed = response.headers.get("content-encoding") in compression.CODINGS
    return compression.inflate(body) if compressed else body
