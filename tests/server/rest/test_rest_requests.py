"""Parsing requests from the path, the query string and the body."""

import pytest

from web import Web


def test_query_string_supports_lists_numbers_and_booleans(web: Web) -> None:
    for number in range(3):
        web.memory.store(f"Invoice {number} is late", tags=["billing", "late"])

    found = web.ask("GET", "/v1/search?query=late&tags=billing&tags=late&top_k=2&explain=true").json()

    assert len(found["hits"]) == 2
    assert found["hits"][0]["explain"]


def test_query_string_and_body_are_equivalent(web: Web) -> None:
    web.memory.store("Grüße gehen an alle", tags=["Büro"])

    by_query = web.ask("GET", "/v1/search", params={"query": "Grüße", "tags": "Büro", "mode": "text"})
    by_body = web.ask("POST", "/v1/search", json={"query": "Grüße", "tags": ["Büro"], "mode": "text"})

    assert len(by_query.json()["hits"]) == 1
    assert by_query.json() == by_body.json()


@pytest.mark.parametrize(
    ("path", "told"),
    [
        ("/v1/search?query=a&query=b", "query is specified twice"),
        ("/v1/search?query=%ff", "the query is not percent-encoded UTF-8"),
        ("/v1/search?query=a&top_k=many", "top_k cannot be the text 'many'"),
        ("/v1/search?query=a&topk=3", "memory.search has no field 'topk'"),
    ],
)
def test_invalid_query_gets_a_readable_error(web: Web, path: str, told: str) -> None:
    answer = web.ask("GET", path)

    assert answer.status_code == 400
    assert told == answer.json()["detail"]


@pytest.mark.parametrize(
    ("body", "told"),
    [
        (b"{", "the body is not JSON"),
        (b"[]", "the body is not an object"),
        (b"\xff", "the body is not JSON"),
        (b'{"content": 3}', "content cannot be 3"),
        (b"", "content is missing"),
        (b'{"content": "a", "valid_from": "2026-01-32"}', "valid_from"),
        (b'{"content": "a", "meta": ' + b'{"a": ' * 5000 + b"1" + b"}" * 5001, "nested"),
    ],
)
def test_invalid_body_gets_a_readable_error(web: Web, body: bytes, told: str) -> None:
    answer = web.ask("POST", "/v1/facts", content=body)

    assert answer.status_code == 400
    assert told in answer.json()["detail"]


def test_fact_type_is_the_type_of_a_fact_and_filters_by_it(web: Web) -> None:
    web.memory.store("Invoices are blue")
    web.ask("POST", "/v1/facts", json={"content": "Invoices go by mail", "fact_type": "decision", "batch": False})
    web.ask("POST", "/v1/facts/batch", json={"facts": [{"content": "Invoices are in euros", "fact_type": "decision"}]})
    asked = {"query": "invoices", "fact_type": "decision", "use_cache": False}

    for found in (web.ask("GET", "/v1/search", params=asked), web.ask("POST", "/v1/search", json=asked)):
        assert [hit["fact"]["type"] for hit in found.json()["hits"]] == ["decision"] * 2


def test_a_store_with_batch_stores_the_list_in_its_content_once(web: Web) -> None:
    sent = {"content": '["One", {"content": "Two", "project": "own"}]', "project": "shared", "batch": True}

    first, again = (web.ask("POST", "/v1/facts", json=sent, headers={"idempotency-key": "k"}).json() for _ in range(2))

    assert [(fact["content"], fact["project"]) for fact in first["facts"]] == [("One", "shared"), ("Two", "own")]
    assert first == again


def test_batch_store_of_plain_text_stores_one_fact(web: Web) -> None:
    for text in (
        "Plain",
        "[WIP] Lions wait",
        "{name} is replaced",
        '["-x"] are the flags',
        '{"port": 80}',
        "[1]",
        "[]",
    ):
        assert text == web.ask("POST", "/v1/facts", json={"content": text, "batch": True}).json().get("content")
