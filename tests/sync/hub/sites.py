"""Hubs and devices for tests: real files, and real HTTP on loopback served by a thread."""

import asyncio
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import uvicorn
from msgspec import Struct
from starlette.responses import Response
from starlette.types import ASGIApp
from tests.cli.argv import drive
from tests.server.cached_routes import reuse_routes

from cortex import settings
from cortex.admin.database_file import Backup
from cortex.app import open_app
from cortex.db.connect import create_file
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import StoreFact
from cortex.ops.operation import Request
from cortex.server.authentication import Authenticator
from cortex.server.observe.middleware import AccessLog, RequestObserver
from cortex.server.rest.app import Rest
from cortex.sync.ops.hub.hub import HubSynced, SetHub, SyncHub
from cortex.trust.ops.people.api_keys import CreateKey
from memory_harness import empty_file

POLL_SECONDS = 0.02


class QuickServer(uvicorn.Server):
    """Uvicorn without the two pauses of up to 0.1 s that it makes when it stops."""

    async def main_loop(self) -> None:
        while not await self.on_tick(0):  # noqa: ASYNC110 - another thread sets `should_exit`
            await asyncio.sleep(POLL_SECONDS)

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        for server in self.servers:
            server.close()
        while True:
            await asyncio.sleep(0.001)  # a connection that was just accepted must be listed first
            for connection in list(self.server_state.connections):
                connection.shutdown()
            if not self.server_state.connections and not self.server_state.tasks:
                return


class Site:
    """A hub or device in its own folder. With `face="cli"` it syncs only on request."""

    def __init__(self, folder: Path, face: str = "cli", embedder: Any = None, **options: Any) -> None:
        self.folder = folder
        self.db = folder / "memory.db"
        if not self.db.exists():
            create_file(self.db)
            self.db.write_bytes(empty_file())
        flags = {"db": self.db, "project": "work", "agent": folder.name, "embedder_kind": "none", **options}
        self.settings = settings.load(
            flags=flags, environ={"HOME": str(folder), "CORTEX_HOME": str(folder)}, cwd=folder
        )
        self.app = open_app(self.settings, face=face, embedder=embedder)
        self._face = face
        self.url = ""
        self.online = True
        # Requests to this path are processed, but their responses are dropped.
        self.dropped_path = ""
        self._server: tuple[uvicorn.Server, threading.Thread] | None = None

    def build_handler(self) -> ASGIApp:
        with reuse_routes():
            return RequestObserver(Rest(self.app, Authenticator(self.app)), AccessLog())

    def serve(self, port: int = 0, **tls: Any) -> Site:
        site = self.build_handler()

        async def proxy(scope: Any, receive: Any, send: Any) -> None:
            if self.online and scope["path"] != self.dropped_path:
                return await site(scope, receive, send)
            if self.online:
                await site(scope, receive, lambda _: asyncio.sleep(0))
            return await Response(status_code=502)(scope, receive, send)

        listener = socket.create_server(("127.0.0.1", port))
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{listener.getsockname()[1]}"
        config = uvicorn.Config(proxy, lifespan="off", ws="none", log_config=None, timeout_keep_alive=600, **tls)
        server = QuickServer(config)
        self._server = server, threading.Thread(target=lambda: asyncio.run(server.serve([listener])), daemon=True)
        self._server[1].start()
        wait_for(lambda: server.started)
        return self

    def join(self, hub: Site, **key: Any) -> Site:
        self.call(SetHub(url=hub.url, key=hub.make_key(**{"name": self.folder.name, **key})))
        return self

    def make_key(self, **fields: Any) -> str:
        return self.call(CreateKey(**{"name": "test", "scopes": ["write"], **fields})).secret

    def call[R: Struct](self, request: Request[R]) -> R:
        return asyncio.run(self.app.call(request))

    def store(self, content: str, **fields: Any) -> StoredFact:
        return self.call(StoreFact(content=content, **fields))

    def sync(self) -> HubSynced:
        return self.call(SyncHub())

    def column(self, query: str) -> list[Any]:
        return asyncio.run(self.app.context.database.read(lambda tx: [row[0] for row in tx.execute(query)]))

    def texts(self) -> list[str]:
        return self.column("SELECT content FROM revision WHERE retired_at IS NULL ORDER BY 1")

    def back_up(self, path: Path) -> Path:
        self.call(Backup(target=str(path)))
        return path

    def restore(self, backup: Path) -> None:
        """Stop the server, restore a backup as its operator would, and serve on the same port."""
        self.stop_serving()
        self.app.close()
        with pytest.MonkeyPatch.context() as patch:
            for name in ("HOME", "USERPROFILE", "CORTEX_HOME"):
                patch.setenv(name, str(self.folder))
            patch.chdir(self.folder)
            code, out, err = drive(["restore", str(backup), "--db", str(self.db)])
        assert code == 0, (out + err).decode()
        self.app = open_app(self.settings, face=self._face)
        self.serve(urlsplit(self.url).port)

    def stop_serving(self) -> None:
        if self._server is not None:
            self._server[0].should_exit = True
            self._server[1].join(60)

    def close(self) -> None:
        self.stop_serving()
        self.app.close()


Sites = Callable[..., Site]


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "it did not happen"
        time.sleep(POLL_SECONDS)
