"""Repeated queries are served from the cache, but never with data from before a commit."""

import asyncio
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import apsw
import httpx2
import pytest

import cortex
from cortex.base import limits
from cortex.base.system.files import locate_restore_plan
from cortex.dispatch.catalog import OPERATIONS
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.permissions import EVERYTHING
from cortex.server import node_file
from cortex.server.request_info import request_info
from cortex.server.rest import response_cache
from cortex.server.rest.response_cache import ResponseCache
from cortex.server.rest.responses import EncodedResponse
from cortex.server.rest.routes import build_routes
from cortex.trust.ops.people.api_key_cache import ApiKeyAccess
from memory_harness import Clock, Memory
from nodes import Node, run_server

ROUTE = next(route for route in build_routes(OPERATIONS) if route.path == "/v1/search" and route.method == "GET")
GUEST = ApiKeyAccess("guest", replace(EVERYTHING, key="guest"), None)
SCOPE = {"type": "http", "method": "GET", "raw_path": b"/v1/search", "query_string": b"", "headers": []}


@pytest.fixture
def client(shared_node: Node) -> Iterator[httpx2.Client]:
    key = {"authorization": f"Bearer {shared_node.key}"}
    with httpx2.Client(base_url=shared_node.url, headers=key) as opened:
        yield opened


def contents(client: httpx2.Client, query: str, **headers: str) -> list[str]:
    """What a search finds, asked for in both ways."""
    asked = {"query": query, "project": "p", "mode": "text"}
    answers = (
        client.get("/v1/search", params=asked, headers=headers),
        client.post("/v1/search", json=asked, headers=headers),
    )
    assert [found.status_code for found in answers] == [200, 200]
    one, other = ([hit["fact"]["content"] for hit in found.json()["hits"]] for found in answers)
    assert one == other
    return one


def store(client: httpx2.Client, content: str, **fields: str) -> str:
    stored = client.post("/v1/facts", json={"content": content, "project": "p", **fields})
    assert stored.status_code in {200, 201}
    return str(stored.json()["id"])


def test_each_change_is_in_the_next_answer(client: httpx2.Client) -> None:
    for number in range(5):
        store(client, f"heron {number}")
        for _ in range(4):
            assert number + 1 == len(contents(client, "heron"))


def test_forgotten_fact_is_in_no_response(client: httpx2.Client) -> None:
    fact = store(client, "a kingfisher by the weir")
    for _ in range(4):
        assert contents(client, "kingfisher") == ["a kingfisher by the weir"]

    assert client.post(f"/v1/facts/{fact}/forget").status_code == 200

    assert contents(client, "kingfisher") == []


def test_key_revoked_by_another_process_gets_no_cached_response(shared_node: Node, client: httpx2.Client) -> None:
    made = client.post("/v1/keys", json={"name": "guest", "scopes": ["read"]}).json()
    guest = {"authorization": f"Bearer {made['secret']}"}
    store(client, "a wren in the ivy")
    for _ in range(4):
        assert len(contents(client, "wren", **guest)) == 1

    with apsw.Connection(str(shared_node.db)) as other:
        other.set_busy_timeout(limits.BUSY_TIMEOUT_MS)
        other.execute("UPDATE api_key SET revoked_at = '2026-01-01T00:00:00.000000Z' WHERE id = ?", (made["id"],))

    refused = client.get("/v1/search", params={"query": "wren", "project": "p", "mode": "text"}, headers=guest)
    assert refused.status_code == 401


def test_cache_key_covers_the_whole_chunked_body(client: httpx2.Client) -> None:
    store(client, "a grebe on its nest")
    asked = json.dumps({"query": "grebe", "project": "p", "mode": "text"}).encode()
    headers = {"content-type": "application/json"}
    for _ in range(4):
        assert len(client.post("/v1/search", content=asked, headers=headers).json()["hits"]) == 1

    in_parts = client.post("/v1/search", content=iter([asked, b" and more"]), headers=headers)
    compressed = client.post("/v1/search", content=asked, headers={**headers, "content-encoding": "gzip"})
    as_text = client.post("/v1/search", content=asked, headers={"content-type": "text/plain"})

    assert [refused.status_code for refused in (in_parts, compressed, as_text)] == [400, 415, 415]


def test_cache_is_separate_per_key_project_and_agent(client: httpx2.Client) -> None:
    made = client.post("/v1/keys", json={"name": "limited", "scopes": ["read"], "projects": ["other"]}).json()
    store(client, "a bittern in the reeds")
    params = {"query": "bittern", "mode": "text"}

    for _ in range(4):
        found = client.get("/v1/search", params=params, headers={"cortex-project": "p"}).json()
        missing = client.get("/v1/search", params=params, headers={"cortex-project": "other"}).json()
        limited = client.get("/v1/search", params=params, headers={"authorization": f"Bearer {made['secret']}"}).json()
        assert [len(answer["hits"]) for answer in (found, missing, limited)] == [1, 0, 0]


def test_conditional_request_always_gets_304(client: httpx2.Client) -> None:
    store(client, "a dipper on a stone")
    params = {"query": "dipper", "project": "p", "mode": "text"}
    tag = client.get("/v1/search", params=params).headers["etag"]

    statuses = [client.get("/v1/search", params=params, headers={"if-none-match": tag}).status_code for _ in range(4)]

    assert statuses == [304] * 4


def test_cached_responses_count_against_the_rate_limit(client: httpx2.Client) -> None:
    made = client.post("/v1/keys", json={"name": "slow", "scopes": ["read"], "per_minute": 5}).json()
    params = {"query": "heron", "project": "p", "mode": "text"}

    headers = {"authorization": f"Bearer {made['secret']}"}
    statuses = [client.get("/v1/search", params=params, headers=headers).status_code for _ in range(7)]

    assert statuses[-1] == 429


def test_query_size_counts_against_the_cache_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(response_cache, "REPLIES_BYTES_MAX", 10_000)
    route = next(route for route in build_routes(OPERATIONS) if route.path == "/v1/search" and route.method == "GET")
    caller = ApiKeyAccess("guest", replace(EVERYTHING, key="guest"), None)
    asked = SearchFacts(query="heron", mode="text")

    async def ask(memory: Memory) -> int:
        repeated = ResponseCache(memory.app.context)
        for number in range(100):
            headers = [(b"if-none-match", b"%1000d" % number)]
            scope = {"method": "GET", "raw_path": b"/v1/search", "query_string": b"", "headers": headers}
            answer = await memory.app.call(asked)
            repeated.put(scope, b"", caller, route, answer, EncodedResponse(304, [], b""))
        return len(repeated)

    with Memory(tmp_path / "a.db", tmp_path / "home", Clock()) as memory:
        memory.store("a heron")
        memory.app.context.semantic_index.close()  # nothing is to be committed meanwhile
        kept = asyncio.run(ask(memory))

    assert 0 < kept < 11


def test_owner_finds_the_first_private_fact(tmp_path: Path) -> None:
    with run_server(tmp_path) as node, httpx2.Client(base_url=node.url) as owner:
        address = node_file.find_node(node.db)
        assert address is not None
        owner.headers["authorization"] = f"Bearer {address.secret}"
        for _ in range(4):
            assert contents(owner, "quokka") == []

        with cortex.open(node.db, home=node.db.parent, project="p", embedder_kind="none") as memory:
            memory.store("a quokka in the garden", private=True)

        assert contents(owner, "quokka") == ["a quokka in the garden"]


def test_search_response_outlives_only_unrelated_commits(tmp_path: Path) -> None:
    reply = EncodedResponse(200, [], b"a heron")

    with Memory(tmp_path / "a.db", tmp_path / "home", Clock()) as memory:
        memory.app.context.semantic_index.links_before_reads = False
        memory.app.context.semantic_index.close()
        memory.store("a heron")
        cache = ResponseCache(memory.app.context)
        asked = SearchFacts(query="heron", mode="text")
        memory.call(asked)
        cache.put(SCOPE, b"", GUEST, ROUTE, memory.call(asked), reply, lambda: True)

        memory.store("a wren")
        assert cache.get(SCOPE, b"", request_info({**SCOPE})) is reply

        memory.store("two herons")
        memory.call(asked)  # the query cache now has a newer result
        assert cache.get(SCOPE, b"", request_info({**SCOPE})) is None


def test_key_that_loses_a_project_gets_no_cached_response(shared_node: Node, client: httpx2.Client) -> None:
    made = client.post("/v1/keys", json={"name": "narrowed", "scopes": ["read"]}).json()
    guest = {"authorization": f"Bearer {made['secret']}"}
    store(client, "an avocet on the mud")
    for _ in range(4):
        assert len(contents(client, "avocet", **guest)) == 1

    with apsw.Connection(str(shared_node.db)) as other:
        other.set_busy_timeout(limits.BUSY_TIMEOUT_MS)
        other.execute("UPDATE api_key SET projects = ? WHERE id = ?", ('["other"]', made["id"]))

    response = client.get("/v1/search", params={"query": "avocet", "project": "p", "mode": "text"}, headers=guest)
    assert "on the mud" not in response.text


def test_new_result_replaces_only_an_outdated_response(tmp_path: Path) -> None:
    with Memory(tmp_path / "a.db", tmp_path / "home", Clock()) as memory:
        memory.app.context.semantic_index.links_before_reads = False
        memory.app.context.semantic_index.close()
        cache = ResponseCache(memory.app.context)

        def search_and_read_cache(*, then_store: str | None = None) -> bytes | None:
            result = memory.call(SearchFacts(query="heron", mode="text"))
            if then_store:
                memory.store(then_store)
            cache.put(
                SCOPE, b"", GUEST, ROUTE, result, EncodedResponse(200, [], b"%d" % len(result.hits)), lambda: True
            )
            cached = cache.get(SCOPE, b"", request_info({**SCOPE}))
            return cached and cached.body

        memory.store("a heron")
        assert search_and_read_cache() is None
        assert search_and_read_cache() == b"1"

        memory.store("two herons")
        assert search_and_read_cache() == b"2"

        memory.store("three herons")
        assert search_and_read_cache(then_store="four herons") is None


def test_files_are_checked_again_in_the_next_loop_iteration(tmp_path: Path) -> None:
    reply = EncodedResponse(200, [], b"a heron")

    with Memory(tmp_path / "a.db", tmp_path / "home", Clock()) as memory:
        memory.app.context.semantic_index.links_before_reads = False
        memory.app.context.semantic_index.close()
        memory.store("a heron")
        cache = ResponseCache(memory.app.context)
        asked = SearchFacts(query="heron", mode="text")
        memory.call(asked)
        cache.put(SCOPE, b"", GUEST, ROUTE, memory.call(asked), reply, lambda: True)

        begin_restore = Path(locate_restore_plan(memory.path)).touch

        async def read_around_a_restore() -> list[EncodedResponse | None]:
            before = cache.get(SCOPE, b"", request_info({**SCOPE}))
            begin_restore()
            await asyncio.sleep(0)
            return [before, cache.get(SCOPE, b"", request_info({**SCOPE}))]

        assert memory.run(read_around_a_restore()) == [reply, None]
