"""A mock of an embedding API on loopback."""

import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class Server:
    """Answers with what `reply` makes of the request's JSON: bytes, or a status and bytes; keeps what was asked."""

    def __init__(self) -> None:
        self.reply: Callable[[dict[str, Any]], Any] = vectors
        self.asked: list[dict[str, Any]] = []
        self.headers: list[dict[str, str]] = []
        self.released = threading.Event()
        self.extra: dict[str, str] = {}
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                outer.asked.append(body)
                outer.headers.append(dict(self.headers))
                answer = outer.reply(body)
                status, data = answer if isinstance(answer, tuple) else (200, answer)
                self.send_response_only(status)
                for name, value in outer.extra.items():
                    self.send_header(name, value)
                self.end_headers()
                try:
                    for part in data if isinstance(data, Iterator) else [data]:
                        self.wfile.write(part)
                        self.wfile.flush()
                except OSError:
                    pass  # the client has gone

            def log_message(self, *told: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self._server.server_port}/v1/embeddings"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))
        self._thread.start()

    def close(self) -> None:
        self.released.set()
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


def vectors(body: dict[str, Any]) -> bytes:
    """An answer as it should be, in the opposite order: the index says which is which."""
    rows = [{"object": "embedding", "index": i, "embedding": [len(t), 1.0] * 4} for i, t in enumerate(body["input"])]
    return json.dumps({"object": "list", "data": rows[::-1], "model": "m", "usage": {"total_tokens": 3}}).encode()
