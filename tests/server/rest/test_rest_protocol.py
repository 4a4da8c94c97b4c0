"""HTTP semantics: methods, content types, ETags, conditional requests and pagination."""

import gzip

import pytest
from tests.conftest import MemoryFactory

from cortex.base import limits
from cortex.db.database import Database
from web import Web


def test_unsupported_method_lists_the_allowed_ones(web: Web) -> None:
    answer = web.ask("PUT", "/v1/facts")

    assert answer.status_code == 405
    assert set(answer.headers["allow"].split(", ")) == {"GET", "HEAD", "POST", "OPTIONS"}


def test_unknown_path_gets_a_problem_response(web: Web) -> None:
    answer = web.ask("GET", "/v1/nothing")

    assert answer.status_code == 404
    assert answer.json()["kind"] == "not_found"
    assert answer.headers["content-type"] == "application/problem+json"


def test_options_needs_no_key_and_lists_the_methods(web: Web) -> None:
    answer = web.ask("OPTIONS", "/v1/facts/0123", key=None)

    assert answer.status_code == 204
    assert answer.content == b""
    assert set(answer.headers["allow"].split(", ")) == {"GET", "HEAD", "PATCH", "DELETE", "OPTIONS"}


def test_head_answers_as_get_without_a_body(web: Web) -> None:
    web.memory.store("Invoices leave on the 3rd")

    same = {"x-request-id": "one"}
    got = web.ask("GET", "/v1/facts", headers=same)
    headed = web.ask("HEAD", "/v1/facts", headers=same)

    assert got.headers == headed.headers
    assert headed.content == b""


@pytest.mark.parametrize(
    "kind", ["text/plain", "application/x-www-form-urlencoded", "application/json; charset=latin-1"]
)
def test_non_json_content_type_is_refused(web: Web, kind: str) -> None:
    answer = web.ask("POST", "/v1/facts", content=b'{"content": "a"}', headers={"content-type": kind})

    assert answer.status_code == 415
    assert answer.headers["accept"] == "application/json"


def test_a_compressed_body_is_refused_before_it_is_read(web: Web) -> None:
    bomb = gzip.compress(b'{"content": "' + b"a" * 50_000_000 + b'"}')

    answer = web.ask("POST", "/v1/facts", content=bomb, headers={"content-encoding": "gzip"})

    assert answer.status_code == 415
    assert answer.headers["accept-encoding"] == "identity"


@pytest.mark.parametrize("said", [True, False])
def test_a_body_beyond_the_limit_is_refused(web: Web, said: bool) -> None:
    body = b" " * (limits.HTTP_BODY_BYTES_MAX + 1)

    async def parts():
        for start in range(0, len(body), 1 << 20):
            yield body[start : start + (1 << 20)]

    answer = web.ask("POST", "/v1/facts", content=body if said else parts())

    assert answer.status_code == 413
    assert answer.json()["kind"] == "too_large"


def test_matching_etag_returns_not_modified(web: Web) -> None:
    web.memory.store("Invoices leave on the 3rd")
    tag = web.ask("GET", "/v1/facts").headers["etag"]

    known = web.ask("GET", "/v1/facts", headers={"if-none-match": f'"other", {tag}'})
    web.memory.store("Reminders leave on the 20th")
    changed = web.ask("GET", "/v1/facts", headers={"if-none-match": tag})

    assert known.status_code == 304
    assert known.content == b""
    assert known.headers["etag"] == tag
    assert changed.status_code == 200


def test_etag_does_not_bypass_authentication(web: Web) -> None:
    web.memory.store("Invoices leave on the 3rd")
    tag = web.ask("GET", "/v1/facts").headers["etag"]

    refused = web.ask("GET", "/v1/facts", key="ctx_wrong", headers={"if-none-match": tag})

    assert refused.status_code == 401
    assert "etag" not in refused.headers


def test_if_match_requires_the_current_revision(web: Web) -> None:
    made = web.ask("POST", "/v1/facts", json={"content": "Invoices leave on the 3rd"})
    place = made.headers["location"]
    first = web.ask("GET", place).headers["etag"]

    changed = web.ask("PATCH", place, json={"content": "Invoices leave on the 4th"}, headers={"if-match": first})
    late = web.ask("PATCH", place, json={"content": "Invoices leave on the 5th"}, headers={"if-match": first})
    strange = web.ask("DELETE", place, headers={"if-match": '"unknown"'})
    gone = web.ask("DELETE", place, headers={"if-match": changed.headers["etag"]})

    assert changed.status_code == 200
    assert late.status_code == 412
    assert late.json()["kind"] == "revision_conflict"
    assert strange.status_code == 412
    assert gone.status_code == 200
    assert gone.json()["revision"] == 2


def test_created_response_has_a_location(web: Web) -> None:
    made = web.ask("POST", "/v1/facts", json={"content": "Invoices leave on the 3rd"})
    again = web.ask("POST", "/v1/facts", json={"content": "Invoices leave on the 3rd"})

    assert made.status_code == 201
    assert made.headers["location"] == f"/v1/facts/{made.json()['id']}"
    assert again.status_code == 200
    assert again.json()["duplicate"] is True


def test_pages_link_to_the_next_until_the_last(web: Web) -> None:
    for number in range(5):
        web.memory.store(f"Fact number {number}", tags=["a b"])
    path = "/v1/facts?tags=a%20b&limit=2"
    seen = []

    while path:
        page = web.ask("GET", path)
        seen += [fact["content"] for fact in page.json()["facts"]]
        path = page.links.get("next", {}).get("url", "")

    assert [f"Fact number {number}" for number in reversed(range(5))] == seen


def test_body_cannot_override_a_path_field(web: Web) -> None:
    made = web.ask("POST", "/v1/facts", json={"content": "Invoices leave on the 3rd"}).headers["location"]

    answer = web.ask("PATCH", made, json={"id": "0123", "content": "No"})

    assert answer.status_code == 400
    assert answer.json()["detail"] == "id is specified twice"


def test_timeout_interrupts_the_read_and_is_reported(
    memory_factory: MemoryFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    web = Web(memory_factory(serve_deadline_ms=100))
    endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"
    read = Database.read
    monkeypatch.setattr(Database, "read", lambda own, _run: read(own, lambda tx: tx.execute(endless).fetchall()))

    answer = web.ask("GET", "/v1/projects")

    assert answer.status_code == 503
    assert answer.json()["kind"] == "unavailable"
    assert answer.headers["retry-after"] == "1"
    # Closing waits for reads that are under way: this one was interrupted.
    web.memory.close()


def test_rate_limited_response_has_retry_after(web: Web) -> None:
    key = web.key(name="slow", per_minute=2).secret

    answers = [web.ask("GET", "/v1/projects", key=key) for _ in range(3)]

    assert [answer.status_code for answer in answers] == [200, 200, 429]
    assert 1 <= int(answers[-1].headers["retry-after"]) <= 30
    assert answers[-1].json()["kind"] == "rate_limited"
