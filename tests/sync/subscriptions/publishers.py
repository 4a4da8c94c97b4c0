"""Stand-ins for a publisher, on loopback: a proxy that records a real one's traffic, and a mock that can go wrong."""

import http.client
import json
import threading
import uuid
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec
from tests.sync.subscriptions.servers import BOOK

from cortex.ledger import checkpoint, encoding, merkle
from cortex.sync.exchange.messages import WireText
from cortex.sync.subscriptions import feed

ORIGIN = "mock.invalid/transactions"
SINCE = "2020-01-01T00:00:00.000000Z"
WAIT_SECONDS = 120

Json = dict[str, Any]


def encode_head(status: int = 200, **headers: object) -> bytes:
    lines = [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
    return "\r\n".join([f"HTTP/1.1 {status} Status", "connection: close", *lines, "", ""]).encode()


def encode_response(body: bytes, status: int = 200, **headers: object) -> bytes:
    return encode_head(status, content_length=len(body), **headers) + body


class RecordedRequest(NamedTuple):
    """A request. `head` is its first line and its headers."""

    head: str
    body: bytes


class LoopbackServer:
    """An HTTP server that records each request, and sends the raw bytes that `respond` yields."""

    def __init__(self) -> None:
        self.requests: list[RecordedRequest] = []
        self.is_closed = threading.Event()
        server = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                request = RecordedRequest(f"{self.requestline}\n{self.headers}", body)
                server.requests.append(request)
                with suppress(ConnectionError):  # the subscriber has given up
                    for part in server.respond(request):
                        self.wfile.write(part)

            def do_GET(self) -> None:
                self.do_POST()

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        self.copy_name = f"subscribed:127.0.0.1:{self._server.server_port}/{BOOK}"
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def respond(self, request: RecordedRequest) -> Iterable[bytes]:
        raise NotImplementedError

    def list_wanted(self) -> list[str]:
        """List the ids of the facts that the recorded requests ask for."""
        return [fact_id for request in self.requests for fact_id in json.loads(request.body).get("facts_wanted", ())]

    def close(self) -> None:
        self.is_closed.set()
        self._server.shutdown()
        self._server.server_close()


class RecordingProxy(LoopbackServer):
    def __init__(self, target: str) -> None:
        super().__init__()
        self.responses: list[str] = []
        self._target = urlsplit(target).netloc

    def respond(self, request: RecordedRequest) -> Iterable[bytes]:
        first, *lines = request.head.strip().splitlines()
        method, path, _ = first.split()
        headers = dict(line.split(": ", 1) for line in lines) | {"Host": self._target}
        with closing(http.client.HTTPConnection(self._target, timeout=WAIT_SECONDS)) as connection:
            connection.request(method, path, request.body, headers)
            response = connection.getresponse()
            body = response.read()
        self.responses.append(f"{response.headers}{body.decode()}")
        return [encode_response(body, response.status)]

    def clear(self) -> None:
        self.requests.clear()
        self.responses.clear()


class MockPublisher(LoopbackServer):
    """A publisher that signs any text. `edit` changes its replies, and `send` how it sends them."""

    def __init__(self) -> None:
        super().__init__()
        self.signer = checkpoint.Signer(ORIGIN, bytes(range(32)))
        self.facts: dict[str, Json] = {}
        self.erased: list[str] = []
        self.is_hanging = threading.Event()
        self._hashes: list[bytes] = [merkle.hash_leaf(b"the first entry")]
        self.repair()

    def repair(self) -> None:
        self.edit: Callable[[Json], object] = lambda _: None
        self.send: Callable[[bytes], Iterable[bytes]] = lambda body: [encode_response(body)]

    def hang(self, _: bytes) -> Iterable[bytes]:
        """Send nothing until the test ends."""
        self.is_hanging.set()
        self.is_closed.wait()
        return []

    def publish(self, content: str, *, revises: str | None = None, kind: str = "fact", **fields: Any) -> str:
        """Record a text in the log, and offer it. Return its id."""
        fact_id = revises or str(uuid.uuid4())
        text = WireText(content, "knowledge", "[]", None, None, None, "stated", SINCE, None, None, None, "5a" * 16)
        text = text._replace(**fields)
        index = len(self._hashes)
        digest = encoding.compute_fact_digest(bytes.fromhex(text.salt), text[:-1]).hex()
        leaf = encoding.encode(("ana", index, 1, digest, index, kind, None, "0" * 64, BOOK, None, fact_id, SINCE, 1))
        self._hashes.append(merkle.hash_leaf(leaf))
        labels = {"author": "ana", "verdict": "none", "briefed": True}
        proven = {"text": text, "origin": ORIGIN, "leaf": leaf.decode()}
        self.facts[fact_id] = {"id": fact_id, "stamp": str(index), "labels": labels, **proven}
        return fact_id

    def erase(self, fact_id: str) -> None:
        del self.facts[fact_id]
        self.erased.append(fact_id)

    def format_checkpoint(self) -> str:
        head = checkpoint.Checkpoint(ORIGIN, len(self._hashes), merkle.compute_root(self._hashes))
        return checkpoint.format_body(head)

    def prove(self, fact_id: str) -> Json:
        fact = self.facts[fact_id]
        path = merkle.build_inclusion_proof(int(fact["stamp"]), len(self._hashes), self._read_node)
        return {**fact, "path": b"".join(path)}

    def respond(self, request: RecordedRequest) -> Iterable[bytes]:
        asked = json.loads(request.body)
        log: Json = {"note": checkpoint.sign_text(self.format_checkpoint(), self.signer)}
        if known := asked.get("logs", {}).get(ORIGIN):
            log["consistency"] = b"".join(merkle.build_consistency_proof(known, len(self._hashes), self._read_node))
        wanted = asked.get("facts_wanted", [])
        reply = {
            "key": self.signer.key.vkey,
            "logs": {ORIGIN: log},
            "exists": True,
            "erasures": str(len(self.erased)),
            "buckets": {} if wanted else self._compare(asked.get("buckets", {})),
            "facts": [self.prove(fact_id) for fact_id in wanted if fact_id in self.facts],
            "absent": {fact_id: "erased" for fact_id in wanted if fact_id in self.erased},
        }
        self.edit(reply)
        return self.send(msgspec.json.encode(reply))

    def _compare(self, digests: dict[str, str]) -> Json:
        buckets = feed.sort_into_buckets({fact_id: fact["stamp"] for fact_id, fact in self.facts.items()})
        own = feed.digest_buckets(buckets)
        return {name: buckets.get(name, {}) for name in own | digests if own.get(name) != digests.get(name)}

    def _read_node(self, level: int, index: int) -> bytes:
        return merkle.compute_root(self._hashes[index << level : (index + 1) << level])
