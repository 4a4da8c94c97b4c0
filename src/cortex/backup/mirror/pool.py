"""A connection pool for SurrealDB servers, which uses their RPC protocol (CBOR over WebSocket).

Only the SDK's codec is used, because its WebSocket client has no size limit and logs the password at debug level.
"""

import logging
import socket
import threading
import time
from collections import deque
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from typing import Any

from surrealdb import SurrealError
from surrealdb.data import cbor
from websockets import Subprotocol, WebSocketException
from websockets.sync.client import connect
from websockets.uri import parse_uri

from cortex.backup.mirror.protocol import bind_value, read_response, read_results
from cortex.base.system.circuit_breaker import compute_backoff
from cortex.errors import CortexError, Invalid, Unauthenticated, Unavailable
from cortex.settings import Settings

ANSWER_BYTES_MAX = 256 << 20
RETRY_SECONDS = 0.1
RETRY_SECONDS_MAX = 5.0
# A failed endpoint is skipped for this long, provided that another one works.
REST_SECONDS = 30.0

# Network errors, and the errors from decoding a response that is not SurrealDB's.
_FAILURES = (OSError, WebSocketException, SurrealError, ValueError, LookupError, TypeError, AttributeError)

# At debug level, websockets would log the frames, including the password.
_frame_logger = logging.getLogger("cortex.mirror.frames")
_frame_logger.disabled = True


class _Session:
    """One WebSocket, signed in and with the database selected."""

    def __init__(self, url: str, settings: Settings) -> None:
        self._settings = settings
        self._seconds = settings.surreal_timeout_ms / 1000
        self._requests = 0
        rpc_url = ("ws" + url.removeprefix("http").removeprefix("ws")).rstrip("/").removesuffix("/rpc") + "/rpc"
        address = parse_uri(rpc_url)
        with ExitStack() as stack:
            # Open the socket here, so that no proxy or redirect can send the password elsewhere.
            stream = stack.enter_context(socket.create_connection((address.host, address.port), self._seconds))
            stream.settimeout(None)
            self._websocket = stack.enter_context(
                connect(
                    rpc_url,
                    sock=stream,
                    subprotocols=[Subprotocol("cbor")],
                    compression=None,
                    open_timeout=self._seconds,
                    close_timeout=1,
                    max_size=ANSWER_BYTES_MAX,
                    logger=_frame_logger,
                )
            )
            if settings.surreal_user is not None:
                self._sign_in(url)
            self.call("use", settings.surreal_namespace, settings.surreal_database)
            self.close = stack.pop_all().close

    def call(self, method: str, *parameters: Any) -> Any:
        self._requests += 1
        request = cbor.encode({"id": str(self._requests), "method": method, "params": parameters})
        return read_response(cbor.decode(self._exchange(request)))

    def _exchange(self, request: bytes) -> bytes:
        # `send` has no timeout, and blocks if the server stops reading.
        watchdog = threading.Timer(self._seconds, self._abort)
        watchdog.start()
        try:
            self._websocket.send(request)
        finally:
            watchdog.cancel()
        try:
            return self._websocket.recv(self._seconds, decode=False)
        except TimeoutError:
            self._abort()
            raise

    def _abort(self) -> None:
        with suppress(OSError):
            self._websocket.socket.shutdown(socket.SHUT_RDWR)

    def _sign_in(self, url: str) -> None:
        settings = self._settings
        credentials = {"user": settings.surreal_user, "pass": str(settings.surreal_password or "")}
        if settings.surreal_auth_level != "root":
            credentials["ns"] = settings.surreal_namespace
        if settings.surreal_auth_level == "database":
            credentials["db"] = settings.surreal_database
        try:
            self.call("signin", credentials)
        except Invalid:  # Drop the server's message, because it may quote the credentials.
            hint = "check surreal.user, surreal.password and surreal.auth_level"
            raise Unauthenticated(f"{url} refused the user {settings.surreal_user}", hint) from None


@dataclass
class _Endpoint:
    url: str
    session: _Session | None = None
    resting_until: float = 0.0

    def disconnect(self) -> None:
        if self.session is not None:
            self.session.close()
            self.session = None


class SurrealPool:
    """A `SurrealConnection` that keeps a session per endpoint and uses them round-robin. It is not thread-safe."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._endpoints = deque(_Endpoint(url) for url in settings.surreal_url)

    def query(self, text: str, parameters: Mapping[str, Any], *, repeatable: bool = True) -> list[Any]:
        bound = bind_value(parameters)
        failures = {}
        # The first attempt on each endpoint does not count as a retry.
        for retry in range(-len(self._endpoints), self._settings.surreal_retries):
            if retry >= 0:
                time.sleep(compute_backoff(RETRY_SECONDS, retry, RETRY_SECONDS_MAX))
            endpoint = self._choose_endpoint()
            is_reused = endpoint.session is not None
            try:
                endpoint.session = endpoint.session or _Session(endpoint.url, self._settings)
                return read_results(endpoint.session.call("query", text, bound))
            except (CortexError, *_FAILURES) as error:
                has_expired = is_reused and "expired" in str(error)
                if isinstance(error, Invalid | Unauthenticated) and not has_expired:
                    raise
                failures[endpoint.url] = f"{endpoint.url}: {error}"
                was_sent = endpoint.session is not None
                endpoint.disconnect()
                endpoint.resting_until = time.monotonic() + REST_SECONDS
                if was_sent and not repeatable:
                    break
        hint = "check the server, surreal.url and surreal.timeout_ms"
        raise Unavailable(f"no valid response from SurrealDB ({'; '.join(sorted(failures.values()))})", hint)

    def close(self) -> None:
        for endpoint in self._endpoints:
            endpoint.disconnect()

    def _choose_endpoint(self) -> _Endpoint:
        """Return the next endpoint that has not failed recently, or else the one that failed longest ago."""
        now = time.monotonic()
        chosen = min(self._endpoints, key=lambda endpoint: max(endpoint.resting_until, now))
        self._endpoints.remove(chosen)
        self._endpoints.append(chosen)
        return chosen
