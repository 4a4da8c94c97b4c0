"""A team's server, which records every request and can have an outage."""

import socket
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import unquote_to_bytes, urlsplit

from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from tests.sync.hub.sites import Site

from cortex.db.connect import connect_reader
from cortex.sync.ops.hub.compression import inflate
from cortex.trust.ops.people.api_keys import RevokeKey

_CURRENT_FACTS = """
SELECT r.fact_id, p.name, r.content FROM revision r JOIN project p ON p.id = r.project_id
WHERE r.retired_at IS NULL AND r.valid_until IS NULL
"""


def _decode_request(scope: Scope, body: bytes) -> str:
    """Return a request's path, headers and body, without percent-encoding and compression."""
    if b"content-encoding" in dict(scope["headers"]):
        body = inflate(body)
    lines = [scope["raw_path"] + b"?" + scope["query_string"], *map(b": ".join, scope["headers"]), body]
    return unquote_to_bytes(b"\n".join(lines)).decode()


class TeamServer(Site):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, "node", verify_every_seconds=0, verify_full_seconds=0)
        self.name = folder.name
        self.outage: str | None = None
        self.was_restored = False
        # The requests since the last check.
        self.requests: list[str] = []
        # The markers that this server may receive, and those that it has received.
        self.allowed: set[str] = set()
        self.received: set[str] = set()
        self._revoked_key = self.make_key(name="revoked")
        self.call(RevokeKey(id="revoked"))
        self._reader = connect_reader(self.db, busy_timeout_ms=60_000)
        self._reserved_port = ExitStack()
        self.serve()

    def build_handler(self) -> ASGIApp:
        handle = super().build_handler()

        async def record(scope: Scope, receive: Receive, send: Send) -> None:
            body = await Request(scope, receive).body()  # also the body of a request that will be rejected unread
            self.requests.append(_decode_request(scope, body))
            unread = [{"type": "http.request", "body": body}]

            async def receive_again() -> Message:
                return unread.pop() if unread else await receive()

            if self.outage == "rejecting":
                headers = dict(scope["headers"]) | {b"authorization": f"Bearer {self._revoked_key}".encode()}
                scope["headers"] = list(headers.items())
            await handle(scope, receive_again, send)

        return record

    def start_outage(self, kind: str) -> None:
        self.outage = kind
        if kind == "refusing":
            self.stop_serving()
            # A socket that does not listen refuses connections, and keeps other tests from getting the port.
            placeholder = self._reserved_port.enter_context(socket.socket())
            placeholder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            placeholder.bind(("127.0.0.1", urlsplit(self.url).port))

    def end_outage(self) -> None:
        if self.outage == "refusing":
            self._reserved_port.close()
            self.serve(urlsplit(self.url).port)
        self.outage = None

    def restore(self, backup: Path) -> None:
        self._reader.close()
        super().restore(backup)
        self.was_restored = True
        self._reader = connect_reader(self.db, busy_timeout_ms=60_000)

    def list_facts(self) -> list[tuple[str, str, str]]:
        """Return the id, project and text of each current fact. Reading the file also works during an outage."""
        return self._reader.execute(_CURRENT_FACTS).fetchall()

    def close(self) -> None:
        with self._reserved_port, closing(self._reader):
            super().close()
