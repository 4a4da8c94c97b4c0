"""Commands work on a database that a server has open, and each sees the other's changes."""

import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from tests.cli.argv import run

from cortex.bench.cluster.local_node import wait_for
from nodes import Node, run_server

# The key of each request to the embedder. The node and the commands have different ones.
ASKED_BY: list[str] = []
EMBEDDED: list[str] = []

pytestmark = pytest.mark.xdist_group("beside_node")


class Embedder(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        ASKED_BY.append(self.headers["authorization"].removeprefix("Bearer "))
        texts = json.loads(self.rfile.read(int(self.headers["content-length"])))["input"]
        EMBEDDED.extend(texts)
        if "slowly" in texts[0]:
            time.sleep(0.3)  # longer than the server waits between its looks for new facts
        data = [{"index": n, "embedding": [text.count(c) + 0.5 for c in "aeioustn"]} for n, text in enumerate(texts)]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"data": data}).encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def embedder() -> Iterator[dict[str, str]]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Embedder) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/v1/embeddings"
        yield {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": url, "CORTEX_EMBEDDER_MODEL": "letters"}
        server.shutdown()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, embedder: dict[str, str]) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("beside"), CORTEX_EMBEDDER_KEY="node", **embedder) as node:
        yield node


@pytest.fixture(autouse=True)
def _beside_node(home: Path, node: Node, embedder: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    for name, value in (embedder | {"CORTEX_DB": str(node.db), "CORTEX_EMBEDDER_KEY": "command"}).items():
        monkeypatch.setenv(name, value)
    ASKED_BY.clear()


def cortex(*words: str) -> Any:
    return run(["--json", *words]).body


def list_hits(*options: str) -> list[str]:
    return [hit["fact"]["content"] for hit in cortex(*options, "search", "van", "--mode", "semantic")["hits"]]


def test_commands_and_the_server_find_each_others_facts(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_KEY", node.key)
    Path("notes.md").write_text("# Van\nThe van is parked behind the old mill, next to the gate\n")

    assert cortex("import", "notes.md")["pending"] == 0
    cortex("--url", node.url, "store", "Invoices are sent on the 3rd, and reminders two weeks later")
    cortex("store", "Backups run at night")
    hits = list_hits()

    assert len(hits) == 3
    assert "command" in ASKED_BY
    assert list_hits("--url", node.url) == hits


def test_server_embeds_a_commands_fact() -> None:
    cortex("store", "Parcels to Malta take nine days")

    wait_for("the fact's vector", lambda: cortex("status")["pending"] == 0)

    assert set(ASKED_BY) == {"node"}


def test_import_and_the_server_embed_no_text_twice() -> None:
    Path("slow.md").write_text("".join(f"# Part {n}\nMachine {n} starts slowly in hall {n * 7}\n" for n in range(200)))

    assert cortex("import", "slow.md", "--project", "slow")["pending"] == 0

    texts = [text for text in EMBEDDED if "slowly" in text]
    assert len(texts) == 200


def test_personal_preference_is_recognised() -> None:
    stored = cortex("store", "I prefer short answers")
    cortex("retract", stored["id"])  # the other tests would find it from their projects

    assert stored["project"] == "user"


def test_local_setting_applies_when_the_server_lacks_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_STORE_PERSONAL", "refuse")

    assert run(["--json", "store", "Ana's address is ana.berger@gmail.com"]).error_kind == "sensitive"
