"""A cancelled network call stops reading the database. A call whose stream disconnects keeps running."""

import json
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx2
import pytest
from network_clients import ACCEPT_HEADER, INITIALIZE, begin_session, events, headers, message

import forked
from client import environment

SLOW = Path(__file__).with_name("slow_server.py")
READ = {"name": "cortex_wait", "arguments": {}}
HOLD = {"name": "cortex_hold", "arguments": {}, "_meta": {"progressToken": 1}}
RELEASE = {"name": "cortex_hold", "arguments": {"release": True}}


class Slow:
    """A node whose tool `cortex_wait` reads without end, and says on standard error when it begins and stops."""

    def __init__(self, process: subprocess.Popen[str], key: str) -> None:
        assert process.stdout is not None
        self._process = process
        self.url = process.stdout.readline().strip()
        self.key = key

    def wait_for_line(self, word: str) -> bool:
        """Wait until it says so."""
        assert self._process.stderr is not None
        return any(word in line for line in self._process.stderr)


@pytest.fixture(scope="module")
def slow(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slow]:
    own = environment(tmp_path_factory.mktemp("slow"), CORTEX_SERVE_PORT="0", CORTEX_EMBEDDER_KIND="none")
    made = forked.run([sys.executable, "-m", "cortex", "init", "--json"], env=own, capture_output=True, check=True)
    with subprocess.Popen(
        [sys.executable, str(SLOW), "node"], env=own, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            yield Slow(process, json.loads(made.stdout)["api_key"])
        finally:
            process.kill()


def test_a_cancelled_call_stops_its_read(slow: Slow) -> None:
    with httpx2.Client(headers=headers(slow.key), timeout=60) as http, ThreadPoolExecutor(1) as aside:
        named = ACCEPT_HEADER | {"mcp-session-id": begin_session(http, slow.url)}
        calling = aside.submit(http.post, f"{slow.url}/mcp", json=message("tools/call", 7, READ), headers=named)
        assert slow.wait_for_line("reading")

        http.post(f"{slow.url}/mcp", json=message("notifications/cancelled", None, {"requestId": 7}), headers=named)

        assert slow.wait_for_line("interrupted")
        assert calling.result().json()["id"] == 7


def test_a_call_outlives_its_stream_and_its_answer_is_resumed(slow: Slow) -> None:
    with httpx2.Client(base_url=slow.url, headers=headers(slow.key), timeout=60) as http:
        named = ACCEPT_HEADER | {"mcp-session-id": begin_session(http, slow.url)}
        with http.stream("POST", "/mcp", json=message("tools/call", 7, HOLD), headers=named) as cut:
            last = next(line[4:] for line in cut.iter_lines() if line.startswith("id: "))

        same_id = http.post("/mcp", json=message("ping", 7), headers=named)
        http.post("/mcp", json=message("tools/call", 8, RELEASE), headers=named)
        resumed = [events(http.get("/mcp", headers=named | {"last-event-id": last}).text) for _ in range(2)]

        assert same_id.status_code == 409
        assert [(one["id"], one["result"]["structuredContent"]) for [one] in resumed] == [(7, {"done": 1})] * 2


def test_a_call_outlives_the_stream_of_the_older_transport(slow: Slow) -> None:
    with httpx2.Client(base_url=slow.url, headers=headers(slow.key), timeout=60) as http:
        with http.stream("GET", "/sse") as cut:
            data = (line[6:] for line in cut.iter_lines() if line.startswith("data: "))
            place = next(data)
            for sent in (message("initialize", 0, INITIALIZE), message("tools/call", 7, HOLD)):
                http.post(place, json=sent)
                next(data)
        while http.post(place, json=message("notifications/initialized")).status_code != 404:
            pass  # until the node has seen the cut

        named = ACCEPT_HEADER | {"mcp-session-id": begin_session(http, slow.url)}
        released = http.post("/mcp", json=message("tools/call", 8, RELEASE), headers=named)

        assert released.json()["result"]["structuredContent"] == {"done": 1}


def test_the_end_of_a_session_stops_its_read(slow: Slow) -> None:
    with (
        httpx2.Client(base_url=slow.url, headers=headers(slow.key), timeout=60) as http,
        ThreadPoolExecutor(1) as aside,
    ):
        named = ACCEPT_HEADER | {"mcp-session-id": begin_session(http, slow.url)}
        aside.submit(http.post, "/mcp", json=message("tools/call", 7, READ), headers=named)
        assert slow.wait_for_line("reading")

        http.delete("/mcp", headers=named)

        assert slow.wait_for_line("interrupted")


def test_a_batch_is_answered_though_one_of_its_calls_is_cancelled(slow: Slow) -> None:
    with httpx2.Client(base_url=slow.url, headers=headers(slow.key), timeout=60) as http:
        named = ACCEPT_HEADER | {"mcp-session-id": begin_session(http, slow.url, "2025-03-26")}
        batch = [message("tools/call", 1, HOLD), message("ping", 2)]
        with http.stream("POST", "/mcp", json=batch, headers=named) as stream:
            http.post("/mcp", json=message("notifications/cancelled", None, {"requestId": 1}), headers=named)
            answers = json.loads(stream.read().rpartition(b"data: ")[2])

        assert {answer["id"]: "error" in answer for answer in answers} == {1: True, 2: False}
