"""Retried requests are applied once and get the same response. Stored responses contain no forgotten text."""

import asyncio
from typing import Any

import httpx2
import pytest
from tests.conftest import MemoryFactory

from cortex.dispatch import idempotency
from cortex.errors import Unavailable
from web import Web

FACT = {"content": "Invoices leave on the 3rd"}
ONCE = {"idempotency-key": "one"}


async def refuse(*_: object) -> None:
    raise Unavailable("the read queue is full", "try again", retry_after_ms=100)


def count(web: Web) -> int:
    return len(web.ask("GET", "/v1/facts").json()["facts"])


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v1/facts", FACT),
        ("/v1/facts/batch", {"facts": [FACT, {"content": "Reminders leave on the 20th"}]}),
        ("/v1/graph/relations", {"subject": "billing", "predicate": "uses", "object": "Postgres"}),
        ("/v1/ledger/checkpoint", {}),
    ],
)
def test_a_request_sent_again_gets_the_same_answer(web: Web, path: str, body: dict[str, Any]) -> None:
    web.memory.store("Invoices leave on the 5th")  # a store names it after its commit

    first = web.ask("POST", path, json=body, headers=ONCE)
    before = web.memory.sql().execute("SELECT sum(size) FROM ledger_log").fetchone()
    again = web.ask("POST", path, json=body, headers=ONCE)

    assert first.is_success
    assert first.status_code == again.status_code
    assert first.json() == again.json()
    assert first.headers.get("location") == again.headers.get("location")
    assert web.memory.sql().execute("SELECT sum(size) FROM ledger_log").fetchone() == before


def test_idempotency_key_needs_no_extra_commit(web: Web) -> None:
    web.memory.hold_background()

    def read_change_seq() -> int:
        return web.memory.sql().execute("SELECT change_seq FROM file_state").fetchone()[0]

    def commits(name: str) -> int:
        before = read_change_seq()
        web.ask("POST", "/v1/facts", json={"content": name}, headers={"idempotency-key": name})
        return read_change_seq() - before

    web.memory.store("Something was there")

    # That a key is in use is written down beside one of them.
    assert min(commits(name) for name in ("one", "two", "three")) == 1


def test_a_fact_that_was_retracted_meanwhile_is_not_stored_again(web: Web) -> None:
    place = web.ask("POST", "/v1/facts", json=FACT, headers=ONCE).headers["location"]
    web.ask("DELETE", place)

    again = web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    assert again.status_code == 201
    assert again.headers["location"] == place
    assert count(web) == 0


def test_idempotency_key_cannot_be_reused_for_another_request(web: Web) -> None:
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    other = web.ask("POST", "/v1/facts", json={"content": "Another"}, headers=ONCE)

    assert other.status_code == 409
    assert other.json()["kind"] == "key_reused"
    assert count(web) == 1


def test_idempotency_keys_are_separate_per_api_key(web: Web) -> None:
    other = web.key(name="other", scopes=["write"]).secret
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    answer = web.ask("POST", "/v1/facts", json={"content": "Another"}, headers=ONCE, key=other)

    assert answer.status_code == 201
    assert answer.json()["content"] == "Another"


def test_concurrent_duplicates_are_applied_once(memory_factory: MemoryFactory) -> None:
    """This also holds for two independent server processes."""
    memory = memory_factory()
    one = Web(memory)
    other = Web(memory, name="other process")
    other.secret = one.secret

    async def post_to_both() -> list[httpx2.Response]:
        asked = [
            web.ask_async("POST", "/v1/facts/batch", json={"facts": [FACT]}, headers=ONCE) for web in [one, other] * 5
        ]
        return await asyncio.gather(*asked)

    answers = memory._runner.run(post_to_both())

    # Another process may ask while the answer is not kept yet: it is told that the change was made.
    assert {200} <= {answer.status_code for answer in answers} <= {200, 409}
    assert len({answer.content for answer in answers if answer.status_code == 200}) == 1
    assert count(one) == 1


def test_refused_request_can_be_retried(web: Web) -> None:
    vote = {"vote": 1}
    fact = web.ask("POST", "/v1/facts", json=FACT).json()["id"]

    refused = web.ask("POST", f"/v1/facts/{fact}/resolve", json={"verdict": "nonsense"}, headers=ONCE)
    web.ask("DELETE", f"/v1/facts/{fact}")
    late = web.ask("POST", f"/v1/facts/{fact}/votes", json=vote, headers=ONCE)

    assert refused.status_code == 400
    assert not late.is_success
    assert web.memory.sql().execute("SELECT count(*) FROM repeat").fetchone()[0] == 0


def test_key_that_lost_its_scope_gets_no_replay(web: Web) -> None:
    writer = web.key(name="writer", scopes=["write"])
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE, key=writer.secret)
    web.memory.sql().execute("UPDATE api_key SET scope = 'read' WHERE id = ?", (writer.id,))

    again = web.ask("POST", "/v1/facts", json=FACT, headers=ONCE, key=writer.secret)

    assert again.status_code == 403


def test_request_returning_a_secret_runs_once_without_storing_it(web: Web) -> None:
    made = web.ask("POST", "/v1/keys", json={"name": "new"}, headers=ONCE)
    again = web.ask("POST", "/v1/keys", json={"name": "new"}, headers=ONCE)

    assert made.status_code == 201
    assert again.status_code == 409
    assert made.json()["secret"].encode() not in web.memory.path.read_bytes() + wal(web)


def test_forgotten_text_is_neither_replayed_nor_stored(web: Web) -> None:
    secret = "Mallory lives at 17 Privet Road"
    made = web.ask("POST", "/v1/facts", json={"content": secret}, headers=ONCE)

    receipt = web.ask("POST", f"{made.headers['location']}/forget", json={})
    again = web.ask("POST", "/v1/facts", json={"content": secret}, headers=ONCE)

    assert receipt.json()["state"] == "scrubbed"
    assert again.status_code == 409
    assert b"Privet" not in again.content
    assert b"Privet" not in web.memory.path.read_bytes() + wal(web)


def test_forgotten_text_cannot_be_guessed_from_stored_digests(web: Web) -> None:
    """Otherwise anyone with the database could try every possible PIN and compare digests."""
    stored = web.ask("POST", "/v1/facts", json={"content": "The PIN is 4711"}, headers=ONCE)
    web.ask("POST", f"/v1/facts/{stored.json()['id']}/forget", json={})
    kept = web.memory.sql().execute("SELECT request FROM repeat").fetchall()

    web.ask("POST", "/v1/facts", json={"content": "The PIN is 4711"}, headers={"idempotency-key": "two"})

    guessed = web.memory.sql().execute("SELECT request FROM repeat ORDER BY id DESC LIMIT 1").fetchone()
    assert len(kept) == 1
    assert guessed not in kept


def test_idempotency_key_expires_after_a_day(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idempotency, "REPEATS_MAX", 3)
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    web.memory.clock.advance(hours=25)
    other = web.ask("POST", "/v1/facts", json={"content": "Another"}, headers=ONCE)
    for number in range(6):
        web.ask("POST", "/v1/facts", json=FACT, headers={"idempotency-key": f"n{number}"})

    assert other.status_code == 201
    assert web.memory.sql().execute("SELECT count(*) FROM repeat").fetchone()[0] <= 4


def wal(web: Web) -> bytes:
    return web.memory.path.with_name(f"{web.memory.path.name}-wal").read_bytes()


@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("/v1/facts", {"content": "Yes", "thread": "chat", "meta": {"role": "user"}}, 201),
        ("/v1/facts/batch", {"facts": [{"content": port, "key": "port"} for port in ("80", "81")]}, 409),
    ],
)
def test_store_that_fails_after_its_commit_is_not_applied_again(
    web: Web, monkeypatch: pytest.MonkeyPatch, path: str, body: dict[str, Any], status: int
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("cortex.memory.ops.facts.write.anchoring.describe_stored", refuse)
        patch.setattr("cortex.memory.ops.facts.write.attach_to_all", refuse)
        assert web.ask("POST", path, json=body, headers=ONCE).status_code == 503
    before = web.memory.sql().execute("SELECT count(*) FROM revision").fetchone()

    again = web.ask("POST", path, json=body, headers=ONCE)

    assert web.memory.sql().execute("SELECT count(*) FROM revision").fetchone() == before
    assert status == again.status_code


def test_vote_that_fails_after_its_commit_is_not_cast_again(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    path = f"/v1/facts/{web.memory.store('Invoices leave on the 5th').id}/votes"
    web.ask("POST", path, json={"vote": 1, "agent": "ana"})
    with monkeypatch.context() as patch:
        patch.setattr("cortex.trust.ops.votes.ballots._add_registration_notes", refuse)
        assert web.ask("POST", path, json={"vote": 1, "agent": "ben"}, headers=ONCE).status_code == 503

    again = web.ask("POST", path, json={"vote": 1, "agent": "ben"}, headers=ONCE)

    assert again.is_success
    assert web.memory.sql().execute("SELECT count(*) FROM vote_ledger WHERE kind = 'vote'").fetchone() == (2,)
