"""The team's URL: a reverse proxy that records every exchange, whichever server is behind it."""

import http.client
import threading
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

_TIMEOUT_SECONDS = 120
_POLL_SECONDS = 0.01
# Without `accept-encoding`, the recorded response is plain text.
_UNFORWARDED_HEADERS = {"accept-encoding", "connection", "content-length", "transfer-encoding"}


@dataclass(frozen=True)
class Exchange:
    path: str
    request: str
    # None if the server was away.
    response: str | None


class _Forwarder(BaseHTTPRequestHandler):
    server: Gateway
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def _forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        request = unquote(f"{self.requestline}\n{self.headers}{body.decode()}")
        path = urlsplit(self.path).path
        if self.server.is_down:
            self.server.exchanges.append(Exchange(path, request, None))
            self._respond(HTTPStatus.BAD_GATEWAY, [], b"")
            return
        headers = {name: value for name, value in self.headers.items() if name.lower() not in _UNFORWARDED_HEADERS}
        address = urlsplit(self.server.target).netloc
        with closing(http.client.HTTPConnection(address, timeout=_TIMEOUT_SECONDS)) as connection:
            connection.request(self.command, self.path, body, headers)
            response = connection.getresponse()
            content = response.read()
        self.server.exchanges.append(Exchange(path, request, f"{response.headers}{content.decode()}"))
        self._respond(response.status, response.getheaders(), content)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _forward  # noqa: N815 - the names of `http.server`

    def _respond(self, status: int, headers: list[tuple[str, str]], content: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in _UNFORWARDED_HEADERS:
                self.send_header(name, value)
        self.send_header("content-length", str(len(content)))
        self.send_header("connection", "close")
        self.end_headers()
        if content:  # otherwise the client may already have left
            self.wfile.write(content)


class Gateway(ThreadingHTTPServer):
    """Each request gets a new connection to `target`, so that a server's workers take turns."""

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), _Forwarder)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.target = target
        self.is_down = False
        self.exchanges: list[Exchange] = []
        threading.Thread(target=self.serve_forever, args=(_POLL_SECONDS,), daemon=True).start()

    def take_exchanges(self) -> list[Exchange]:
        exchanges = self.exchanges
        self.exchanges = []
        return exchanges

    def close(self) -> None:
        self.shutdown()
        self.server_close()
