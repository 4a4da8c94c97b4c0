"""The HTTP server of a witness (C2SP tlog-witness), with limits on bytes, time and connections."""

import asyncio
import logging
import re
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from cortex.base import limits
from cortex.server import server
from cortex.server.http1 import Http1Connection
from cortex.trust.witness_server import protocol
from cortex.trust.witness_server.protocol import AcceptedLogs, Reply
from cortex.trust.witness_server.state import WitnessState, open_witness
from cortex.trust.witnesses.cosignature import WitnessSigner

WITNESS_HEAD_BYTES_MAX = 16 << 10
WITNESS_CONNECTIONS_MAX = 32
# The time in which a client must send a complete request, including idle time before it.
WITNESS_REQUEST_SECONDS = 10
WITNESS_CONNECTION_SECONDS = 60

logger = logging.getLogger("cortex.witness.server")

_MONITOR_PATH = re.compile("/([0-9a-f]{64})/checkpoint")
_BUSY = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nRetry-After: 1\r\nConnection: close\r\n\r\n"


def serve(
    state_path: Path,
    logs_path: Path,
    host: str = "127.0.0.1",
    port: int = 0,
    name: str = "cortex-witness",
    ready: Callable[[str], None] = lambda _: None,
) -> None:
    """Serve until SIGTERM or SIGINT. `ready` receives the witness's address in the form `URL VKEY`."""
    state, signer = open_witness(state_path, name)
    with closing(state):
        logs = AcceptedLogs(logs_path)
        logs.check()
        config = server.make_config(
            _WitnessSite(state, logs, signer),
            None,
            http=_WitnessConnection,
            ws="none",
            log_level="error",  # uvicorn would warn about every malformed request
            timeout_graceful_shutdown=limits.HTTP_STOP_SECONDS,
        )
        with server.listen(host, port, dual_stack=True) as listening:
            target = f"{server.get_socket_url(listening, tls=False)} {signer.vkey}"
            # `asyncio.run` waits for its threads, so a write in progress finishes before the state is closed.
            asyncio.run(server.MainServer(config, lambda: ready(target)).serve([listening]))


class _WitnessConnection(Http1Connection):
    """A connection with fixed deadlines. A witness serves anonymous clients, and their requests are small."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._opened_at = self._waiting_since = time.monotonic()
        if len(self.connections) > WITNESS_CONNECTIONS_MAX:
            transport.write(_BUSY)
            transport.close()

    def on_response_complete(self) -> None:
        self._waiting_since = time.monotonic()
        super().on_response_complete()

    def is_overdue(self, now: float, *, crowded: bool) -> bool:
        is_late = not self._is_answering() and now - self._waiting_since > WITNESS_REQUEST_SECONDS
        return is_late or now - self._opened_at > WITNESS_CONNECTION_SECONDS

    def shutdown(self) -> None:
        """Finish a response in progress, but do not wait for the rest of a request."""
        if self._is_answering():
            super().shutdown()
        else:
            self.transport.close()

    def _is_answering(self) -> bool:
        return self.cycle is not None and not self.cycle.more_body and not self.cycle.response_complete


@dataclass(frozen=True)
class _WitnessSite:
    state: WitnessState
    logs: AcceptedLogs
    signer: WitnessSigner

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        refusal = _check_head(request)
        try:
            reply = refusal or await self._answer(request)
        except ClientDisconnect:
            return
        except Exception:  # the client gets a 500 without details, and the log gets the traceback
            logger.exception("a request could not be answered")
            reply = Reply(HTTPStatus.INTERNAL_SERVER_ERROR, "internal error\n")
        # The body of a refused request is never read, so its connection cannot be reused.
        headers = {"content-type": reply.content_type} | ({"connection": "close"} if refusal else {})
        await Response(reply.text.encode(errors="replace"), reply.status, headers)(scope, receive, send)

    async def _answer(self, request: Request) -> Reply:
        if request.method == "POST":
            return await asyncio.to_thread(
                protocol.handle_add_checkpoint, await request.body(), self.state, self.logs, self.signer
            )
        if request.scope["path"] in {"/", "/vkey"}:
            return Reply(HTTPStatus.OK, f"{self.signer.vkey}\n")
        if match := _MONITOR_PATH.fullmatch(request.scope["path"]):
            return await asyncio.to_thread(protocol.answer_monitor, match[1], self.state, self.signer)
        return Reply(HTTPStatus.NOT_FOUND, "not found\n")


def _check_head(request: Request) -> Reply | None:
    """Return the error response if the request must be refused before its body is read."""
    scope = request.scope
    headers = request.headers
    head_bytes = len(scope["raw_path"] + scope["query_string"]) + sum(len(name + value) for name, value in headers.raw)
    if head_bytes > WITNESS_HEAD_BYTES_MAX or len(headers) > limits.HTTP_HEADERS_MAX:
        return Reply(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, "the request headers are too large\n")
    if request.method == "GET":
        has_body = "content-length" in headers or "transfer-encoding" in headers
        return Reply(HTTPStatus.BAD_REQUEST, "a GET request must not have a body\n") if has_body else None
    if request.method != "POST":
        return Reply(HTTPStatus.NOT_IMPLEMENTED, "unsupported method\n")
    if scope["path"] != "/add-checkpoint":
        return Reply(HTTPStatus.NOT_FOUND, "not found\n")
    # httptools has already refused a malformed length, and a length together with Transfer-Encoding.
    if "content-length" not in headers:
        return Reply(HTTPStatus.LENGTH_REQUIRED, "missing Content-Length\n")
    if float(headers["content-length"]) > limits.WITNESS_BODY_BYTES_MAX:  # `int` fails on thousands of leading zeros
        return Reply(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body exceeds {limits.WITNESS_BODY_BYTES_MAX} bytes\n")
    return None
