"""Commands use the server that has their database open, give the same results without it, and survive its crash."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.cli.argv import run

from cortex.client.client import Client
from cortex.server import node_file
from nodes import run_server

# The key of each request to the embedder. The node and the commands have different ones.
ASKED_BY: list[str] = []

pytestmark = pytest.mark.xdist_group("beside_node")


class Embedder(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        ASKED_BY.append(self.headers["authorization"].removeprefix("Bearer "))
        texts = json.loads(self.rfile.read(int(self.headers["content-length"])))["input"]
        data = [{"index": n, "embedding": [text.count(c) + 0.5 for c in "aeioustn"]} for n, text in enumerate(texts)]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"data": data}).encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def variables(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Embedder) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/v1/embeddings"
        shared = {"CORTEX_EMBEDDER_KIND": "http", "CORTEX_EMBEDDER_URL": url, "CORTEX_EMBEDDER_MODEL": "letters"}
        with run_server(tmp_path_factory.mktemp("beside"), CORTEX_EMBEDDER_KEY="node", **shared) as node:
            yield shared | {"CORTEX_DB": str(node.db), "CORTEX_EMBEDDER_KEY": "command"}
        server.shutdown()


@pytest.fixture(autouse=True)
def _beside_node(home: Path, variables: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    ASKED_BY.clear()


def cortex(*words: str) -> Any:
    return run(["--json", *words]).body


def test_server_embeds_and_results_match_direct_access(monkeypatch: pytest.MonkeyPatch) -> None:
    def ask() -> tuple[list[Any], list[Any]]:
        return cortex("search", "van", "--mode", "semantic")["hits"], cortex("recall")["facts"]

    monkeypatch.setenv("CORTEX_RECALL_TOKENS", "64")
    Path("notes.md").write_text("# Van\nThe van is parked behind the old mill, next to the gate\n")
    assert cortex("import", "notes.md")["pending"] == 0
    stored = cortex("store", "Invoices are sent on the 3rd, and reminders two weeks later")
    with_node = ask()
    assert set(ASKED_BY) == {"node"}
    assert len(with_node[0]) == 2

    monkeypatch.setattr(node_file, "find_node", lambda _: None)

    assert with_node == ask()
    assert "command" in ASKED_BY
    alone = cortex("store", "Backups run at night")
    assert alone["actor"] == stored["actor"]
    assert alone["project"] == stored["project"]


def test_personal_preference_is_recognised_through_the_server() -> None:
    stored = cortex("store", "I prefer short answers")
    cortex("retract", stored["id"])  # the other tests would find it from their projects

    assert stored["project"] == "user"


def test_local_setting_applies_when_the_server_lacks_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_STORE_PERSONAL", "refuse")

    assert run(["--json", "store", "Ana's address is ana.berger@gmail.com"]).error_kind == "sensitive"


@pytest.mark.parametrize("committed", [False, True])
def test_unanswered_store_is_applied_once(monkeypatch: pytest.MonkeyPatch, *, committed: bool) -> None:
    exchange = Client._send_once

    async def cut_off(*given: Any) -> None:
        if committed:
            await exchange(*given)
        raise httpx2.ConnectError("Connection refused")

    monkeypatch.setattr(Client, "_send_once", cut_off)

    answer = run(["--json", "store", "Invoices are sent on the 3rd"])

    assert "without the local server" in answer.stderr
    assert [fact["id"] for fact in cortex("list")["facts"]] == [answer.body["id"]]
