"""A team's server behind a relay that records all requests, and that can hang or refuse connections."""

import selectors
import socket
import socketserver
import threading
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from tests.sync.hub.sites import Site

from cortex.trust.ops.people.api_keys import CreateKey, RevokeKey

TEAM_FACT = "Invoices are numbered by the billing service."
FAULTS = ("refuse", "hang", "revoke")


class _Relay(socketserver.BaseRequestHandler):
    server: Team

    def handle(self) -> None:
        team = self.server
        team.connections += 1
        with (
            suppress(OSError),
            socket.create_connection(("127.0.0.1", urlsplit(team.site.url).port)) as upstream,
            selectors.DefaultSelector() as selector,  # `select` fails in a process with many open files
        ):
            selector.register(self.request, selectors.EVENT_READ)
            selector.register(upstream, selectors.EVENT_READ)
            while ready := selector.select(60):
                sender = ready[0][0].fileobj
                if not (data := sender.recv(1 << 16)):
                    return
                if sender is upstream:
                    self.request.sendall(data)
                elif not team.is_hanging:
                    team.received += data
                    upstream.sendall(data)


class Team(socketserver.ThreadingTCPServer):
    """A server that has a colleague's fact in the project `here`."""

    daemon_threads = True

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Relay)
        self.site = Site(folder, project="here").serve()
        self.fact = self.site.store(TEAM_FACT, type="decision")
        self.key = self.site.call(CreateKey(name="laptop", scopes=["write"]))
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.connections = 0
        self.received = b""
        self.is_hanging = False
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def fail(self, fault: str) -> None:
        if fault == "hang":
            self.is_hanging = True
        elif fault == "revoke":
            self.site.call(RevokeKey(id=self.key.id))
        else:
            self.shutdown()
            self.server_close()

    def close(self) -> None:
        self.fail("refuse")
        self.site.close()
