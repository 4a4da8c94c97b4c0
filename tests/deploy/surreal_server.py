"""A stand-in for a SurrealDB server: its RPC protocol on loopback, with queries answered by the real embedded engine."""

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from surrealdb.data import cbor
from surrealdb_embedded import SyncEmbeddedDB
from websockets import ConnectionClosed
from websockets.sync.server import ServerConnection, serve

PASSWORD = "correct horse battery"


class SurrealServer:
    """`fault` may answer a query with: drop (before it runs), lose (its answer), hang, junk or expire."""

    def __init__(self, engine: SyncEmbeddedDB | None = None) -> None:
        self.engine = engine or SyncEmbeddedDB("mem://")
        self.engine.connect()
        self.fault: Callable[[str], str | None] = lambda _: None
        self.queries: list[list[Any]] = []
        self.sign_ins: list[dict[str, str]] = []
        self._server = serve(self._serve, "127.0.0.1", 0, subprotocols=["cbor"], max_size=16 << 20, compression=None)
        self.url = f"ws://127.0.0.1:{self._server.socket.getsockname()[1]}"
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()

    def _serve(self, socket: ServerConnection) -> None:
        assert socket.request.path == "/rpc"
        is_signed_in = False
        with suppress(ConnectionClosed):
            for message in socket:
                request = cbor.decode(message)
                if request["method"] == "signin":
                    self.sign_ins += request["params"]
                    is_signed_in = request["params"][0]["pass"] == PASSWORD
                if not is_signed_in:
                    socket.send(encode_error(request, f"There was a problem with authentication: {request}"))
                elif request["method"] == "signin":
                    socket.send(cbor.encode({"id": request["id"], "result": "token"}))
                elif request["method"] == "query":
                    self._answer_query(socket, request, message)
                else:
                    socket.send(self.engine.execute(message))

    def _answer_query(self, socket: ServerConnection, request: dict[str, Any], message: bytes) -> None:
        self.queries.append(request["params"])
        match self.fault(request["params"][0]):
            case "drop":
                socket.close()
            case "lose":
                self.engine.execute(message)
                socket.close()
            case "junk":
                socket.send(b"<html>")
            case "expire":
                socket.send(encode_error(request, "The session has expired"))
            case None:
                try:
                    socket.send(self.engine.execute(message))
                except RuntimeError as error:
                    socket.send(encode_error(request, str(error)))


def encode_error(request: dict[str, Any], message: str) -> bytes:
    return cbor.encode({"id": request["id"], "error": {"code": -32000, "message": message}})
