"""An embedder behind HTTP, against a real server on this machine."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import pytest

from cortex.errors import Invalid, Unavailable
from cortex.memory.embed import http
from cortex.memory.embed.embedder import embed_texts
from cortex.memory.embed.http import EndpointEmbedder
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts
from embedding_server import Server, vectors
from memory_harness import Memory

KEY = "sk-very-secret-0123456789"
QUICK_RETRIES = http.RETRIES._replace(first_pause_seconds=0, pause_seconds_max=0.2)


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setenv("no_proxy", "*")
    running = Server()
    yield running
    running.close()


def open_embedder(server: Server, timeout_ms: int = 5_000) -> EndpointEmbedder:
    return EndpointEmbedder(server.url, "small-model", KEY, timeout_ms=timeout_ms, retries=QUICK_RETRIES)


def test_request_uses_the_openai_format_and_preserves_order(server: Server) -> None:
    found = open_embedder(server).embed(["a", "bbb", "é"])

    assert [row[0] for row in found] == [1.0, 3.0, 1.0]
    assert server.asked == [{"model": "small-model", "input": ["a", "bbb", "é"], "encoding_format": "float"}]
    assert server.headers[0]["Authorization"] == f"Bearer {KEY}"


def test_without_a_key_no_authorization_is_sent(server: Server) -> None:
    EndpointEmbedder(server.url, "small-model").embed(["a"])

    assert "Authorization" not in server.headers[0]


def test_empty_and_invalid_texts_are_still_sent(server: Server) -> None:
    assert embed_texts(open_embedder(server), ["", "\ud800"]).shape == (2, 8)


def test_the_model_is_the_embedders_name(server: Server) -> None:
    assert open_embedder(server).name == "small-model"


REFUSALS = {
    400: "check embedder.url and embedder.model",
    401: "check embedder.key",
    402: "add credit",
    403: "check the account's access",
    404: "check embedder.url and embedder.model",
    429: "try again later",
    500: "try again later",
    599: "try again later",
}


@pytest.mark.parametrize("status", REFUSALS)
def test_http_error_has_status_and_hint_but_not_the_key(server: Server, status: int) -> None:
    server.reply = lambda body: (status, f"the key {KEY} is wrong".encode())

    with pytest.raises(Unavailable, match=str(status)) as caught:
        open_embedder(server).embed(["a"])

    assert REFUSALS[status] in caught.value.hint
    assert KEY not in str(caught.value)
    assert (caught.value.retry_after_ms is not None) == (status in {429, 500, 599})


@pytest.mark.parametrize("status", [301, 302, 307, 308])
def test_a_redirect_is_not_followed(server: Server, status: int) -> None:
    server.extra = {"Location": server.url.replace("embeddings", "elsewhere")}
    server.reply = lambda body: (status, b"")

    with pytest.raises(Unavailable, match="redirects"):
        open_embedder(server).embed(["a"])

    assert len(server.asked) == 1


@pytest.mark.parametrize(("indexes", "order"), [([2, None, 1], [1, 2, 0]), ([None] * 3, [0, 1, 2]), ([None], [0])])
def test_index_may_be_omitted_if_zero_or_for_all_items(
    server: Server, indexes: list[int | None], order: list[int]
) -> None:
    data = [{"embedding": [at] * 8} | ({"index": index} if index else {}) for at, index in enumerate(indexes)]
    server.reply = lambda body: json.dumps({"data": data}).encode()

    assert [row[0] for row in open_embedder(server).embed(["a"] * len(indexes))] == order


@pytest.mark.parametrize("status", [429, 503])
def test_a_short_pause_is_waited_out(server: Server, status: int) -> None:
    times: list[float] = []
    server.extra = {"Retry-After": "0.1"}
    server.reply = lambda body: times.append(time.monotonic()) or (vectors(body) if times[1:] else (status, b""))

    assert len(open_embedder(server, 60_000).embed(["a"])) == 1
    assert times[1] - times[0] >= 0.1


@pytest.mark.parametrize(
    ("value", "seconds"),
    [("900", 900), ("Mon, 02 Mar 2020 09:15:00 GMT", 900), ("Mon Mar  2 09:15:00 2020", 900), ("9" * 400, 3_600)],
    ids=["seconds", "a date", "a date without a zone", "for ever"],
)
def test_no_request_is_sent_during_a_long_pause(server: Server, value: str, seconds: int) -> None:
    server.extra = {"Retry-After": value, "Date": "Mon, 02 Mar 2020 09:00:00 GMT"}
    server.reply = lambda body: (429, b"")
    embedder = open_embedder(server, 60_000)

    for _ in range(2):
        with pytest.raises(Unavailable, match="asks for a pause") as caught:
            embedder.embed(["a"])

    assert len(server.asked) == 1
    assert 1000 * seconds == pytest.approx(caught.value.retry_after_ms, abs=300_000)


@pytest.mark.parametrize("value", ["soon", "-5", "nan", "é", "0"])
def test_invalid_or_zero_pause_causes_no_request_flood(server: Server, value: str) -> None:
    server.extra = {"Retry-After": value}
    server.reply = lambda body: (429, b"")

    with pytest.raises(Unavailable, match="429"):
        open_embedder(server, 60_000).embed(["a"])

    assert len(server.asked) == http.RETRIES.attempts


def test_embedding_resumes_after_a_pause(server: Server, memory_factory: Callable[..., Memory]) -> None:
    server.extra = {"Retry-After": str(QUICK_RETRIES.pause_seconds_max + 0.5)}
    server.reply = lambda body: (429, b"") if len(server.asked) == 3 else vectors(body)
    memory = memory_factory(embedder=open_embedder(server, 60_000))
    memory.hold_background()  # it could get the refusal instead of the command
    memory.call(StoreFacts(facts=[NewFact(content=f"Box {n} is full") for n in range(70)]))

    embedded = memory.call(EmbedFacts())

    assert embedded.vectors == 70
    assert embedded.pending == 0


def test_long_pause_aborts_embed_and_search_falls_back_to_full_text(
    server: Server, memory_factory: Callable[..., Memory]
) -> None:
    server.extra = {"Retry-After": "900"}
    server.reply = lambda body: (429, b"")
    memory = memory_factory(embedder=open_embedder(server, 60_000))
    memory.hold_background()  # its request could leave before the first answer is in
    memory.store("a red boat")

    with pytest.raises(Unavailable, match="again later"):
        memory.call(EmbedFacts())

    assert len(memory.call(SearchFacts(query="boat")).hits) == 1
    assert len(server.asked) == 1


def rows(*found: Any) -> bytes:
    return json.dumps({"data": [{"index": i, "embedding": row} for i, row in enumerate(found)]}).encode()


JUNK = {
    "html": b"<html>hello</html>",
    "nothing": b"",
    "not UTF-8": b"\xff\xfe",
    "a string that is not UTF-8": b'{"data": "\xff"}',
    "no data": b"{}",
    "another shape": b'{"data": [1, 2]}',
    "too few": rows([1.0] * 8),
    "too many": rows([1.0] * 8, [1.0] * 8, [1.0] * 8),
    "the same index twice": b'{"data": [{"index": 0, "embedding": [1]}, {"index": 0, "embedding": [1]}]}',
    "no index beside 0": json.dumps({"data": [{"index": 0, "embedding": [1] * 8}, {"embedding": [1] * 8}]}).encode(),
    "text for numbers": rows(["1"] * 8, ["1"] * 8),
    "nulls": rows([None] * 8, [1.0] * 8),
    "NaN": rows([float("nan")] * 8, [1.0] * 8),
    "infinity": rows([1e300] * 8, [1.0] * 8),
    "zeros": rows([0.0] * 8, [1.0] * 8),
    "lengths that differ": rows([1.0] * 8, [1.0] * 9),
    "hardly a dimension": rows([1.0], [1.0]),
    "deep nesting": b"[" * 100_000,
}


@pytest.mark.parametrize("junk", JUNK.values(), ids=JUNK.keys())
def test_junk_is_refused(server: Server, junk: bytes) -> None:
    server.reply = lambda body: junk

    with pytest.raises(Unavailable, match="returned"):
        embed_texts(open_embedder(server), ["a", "b"])


def test_an_endless_answer_is_cut_off(server: Server) -> None:
    server.reply = lambda body: iter(lambda: b" " * (1 << 20), None)

    with pytest.raises(Unavailable, match="more than 32 MiB"):
        open_embedder(server, 60_000).embed(["a"])


def test_silent_server_times_out(server: Server) -> None:
    waited: list[bool] = []
    server.reply = lambda body: (waited.append(server.released.wait(60)), b"")[1]

    with pytest.raises(Unavailable, match="did not reply in time"):
        open_embedder(server, 200).embed(["a"])

    assert waited == []


def test_slow_response_times_out(server: Server) -> None:
    def drops() -> Iterator[bytes]:
        while not server.released.wait(0.02):
            yield b" "

    server.reply = lambda body: drops()

    with pytest.raises(Unavailable, match="did not reply in time"):
        open_embedder(server, 300).embed(["a"])


def test_unreachable_server_is_reported(server: Server) -> None:
    server.close()

    with pytest.raises(Unavailable, match=r"the embedder at 127\.0\.0\.1:\d+ cannot be reached") as caught:
        open_embedder(server).embed(["a"])

    assert KEY not in str(caught.value)


def test_concurrent_threads_can_embed(server: Server) -> None:
    embedder = open_embedder(server)
    found = []
    threads = [threading.Thread(target=lambda n=n: found.append(embedder.embed(["x" * n])[0][0])) for n in range(8)]

    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert list(range(8)) == sorted(np.array(found).tolist())


@pytest.mark.parametrize(
    "url", ["file:///etc/passwd", "ftp://host/x", "http://?secret", "http://a b/", "http://u:p@host/", "http://[", "x"]
)
def test_only_urls_of_http_without_a_password_are_taken(url: str) -> None:
    with pytest.raises(Invalid) as caught:
        EndpointEmbedder(url, "m")

    assert url not in str(caught.value)


def test_key_invalid_in_a_header_is_refused_and_hidden(server: Server) -> None:
    with pytest.raises(Invalid) as caught:
        EndpointEmbedder(server.url, "m", "abc\r\nHost: other")

    assert "abc" not in str(caught.value)
