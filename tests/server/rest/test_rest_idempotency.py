"""Requests that are sent again: made once, answered the same, and nothing that was forgotten in what is kept."""

import asyncio
from typing import Any

import httpx2
import pytest
from tests.conftest import Opening

from cortex.ops import idempotency
from web import Web

FACT = {"content": "Invoices leave on the 3rd"}
ONCE = {"idempotency-key": "one"}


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
    assert (first.status_code, first.json()) == (again.status_code, again.json())
    assert first.headers.get("location") == again.headers.get("location")
    assert before == web.memory.sql().execute("SELECT sum(size) FROM ledger_log").fetchone()


def test_a_name_costs_no_commit_of_its_own(web: Web) -> None:
    web.memory.hold_background()

    def written() -> int:
        return web.memory.sql().execute("SELECT change_seq FROM file_state").fetchone()[0]

    def commits(name: str) -> int:
        before = written()
        web.ask("POST", "/v1/facts", json={"content": name}, headers={"idempotency-key": name})
        return written() - before

    web.memory.store("Something was there")

    # That a key is in use is written down beside one of them.
    assert 1 == min(commits(name) for name in ("one", "two", "three"))


def test_a_fact_that_was_retracted_meanwhile_is_not_stored_again(web: Web) -> None:
    place = web.ask("POST", "/v1/facts", json=FACT, headers=ONCE).headers["location"]
    web.ask("DELETE", place)

    again = web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    assert (201, place) == (again.status_code, again.headers["location"])
    assert 0 == count(web)


def test_one_name_is_for_one_request(web: Web) -> None:
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    other = web.ask("POST", "/v1/facts", json={"content": "Another"}, headers=ONCE)

    assert (409, "key_reused") == (other.status_code, other.json()["kind"])
    assert 1 == count(web)


def test_keys_do_not_share_names(web: Web) -> None:
    other = web.key(name="other", scopes=["write"]).secret
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    answer = web.ask("POST", "/v1/facts", json={"content": "Another"}, headers=ONCE, key=other)

    assert (201, "Another") == (answer.status_code, answer.json()["content"])


def test_two_at_once_have_one_effect(opening: Opening) -> None:
    """Also where two processes answer, which know nothing of each other."""
    memory = opening()
    one, other = Web(memory), Web(memory, name="other process")
    other.secret = one.secret

    async def both() -> list[httpx2.Response]:
        asked = [web.asked("POST", "/v1/facts/batch", json={"facts": [FACT]}, headers=ONCE) for web in [one, other] * 5]
        return await asyncio.gather(*asked)

    answers = memory._runner.run(both())

    # Another process may ask while the answer is not kept yet: it is told that the change was made.
    assert {200} <= {answer.status_code for answer in answers} <= {200, 409}
    assert 1 == len({answer.content for answer in answers if answer.status_code == 200})
    assert 1 == count(one)


def test_what_was_refused_may_be_right_the_next_time(web: Web) -> None:
    vote = {"vote": 1}
    fact = web.ask("POST", "/v1/facts", json=FACT).json()["id"]

    refused = web.ask("POST", f"/v1/facts/{fact}/resolve", json={"verdict": "nonsense"}, headers=ONCE)
    web.ask("DELETE", f"/v1/facts/{fact}")
    late = web.ask("POST", f"/v1/facts/{fact}/votes", json=vote, headers=ONCE)

    assert 400 == refused.status_code
    assert not late.is_success
    assert 0 == web.memory.sql().execute("SELECT count(*) FROM repeat").fetchone()[0]


def test_a_key_that_lost_its_scope_gets_nothing_again(web: Web) -> None:
    writer = web.key(name="writer", scopes=["write"])
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE, key=writer.secret)
    web.memory.sql().execute("UPDATE api_key SET scope = 'read' WHERE id = ?", (writer.id,))

    again = web.ask("POST", "/v1/facts", json=FACT, headers=ONCE, key=writer.secret)

    assert 403 == again.status_code


def test_a_secret_is_never_kept_and_its_request_made_once(web: Web) -> None:
    made = web.ask("POST", "/v1/keys", json={"name": "new"}, headers=ONCE)
    again = web.ask("POST", "/v1/keys", json={"name": "new"}, headers=ONCE)

    assert (201, 409) == (made.status_code, again.status_code)
    assert made.json()["secret"].encode() not in web.memory.path.read_bytes() + wal(web)


def test_what_was_forgotten_is_not_answered_again_nor_kept(web: Web) -> None:
    secret = "Mallory lives at 17 Privet Road"
    made = web.ask("POST", "/v1/facts", json={"content": secret}, headers=ONCE)

    receipt = web.ask("POST", f"{made.headers['location']}/forget", json={})
    again = web.ask("POST", "/v1/facts", json={"content": secret}, headers=ONCE)

    assert "scrubbed" == receipt.json()["state"]
    assert 409 == again.status_code
    assert b"Privet" not in again.content
    assert b"Privet" not in web.memory.path.read_bytes() + wal(web)


def test_what_was_forgotten_cannot_be_told_by_trying_from_what_is_kept(web: Web) -> None:
    """Whoever has the file could ask for every PIN there is, and compare."""
    stored = web.ask("POST", "/v1/facts", json={"content": "The PIN is 4711"}, headers=ONCE)
    web.ask("POST", f"/v1/facts/{stored.json()['id']}/forget", json={})
    kept = web.memory.sql().execute("SELECT request FROM repeat").fetchall()

    web.ask("POST", "/v1/facts", json={"content": "The PIN is 4711"}, headers={"idempotency-key": "two"})

    guessed = web.memory.sql().execute("SELECT request FROM repeat ORDER BY id DESC LIMIT 1").fetchone()
    assert 1 == len(kept)
    assert guessed not in kept


def test_a_name_is_known_for_a_day(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idempotency, "REPEATS_MAX", 3)
    web.ask("POST", "/v1/facts", json=FACT, headers=ONCE)

    web.memory.clock.advance(hours=25)
    other = web.ask("POST", "/v1/facts", json={"content": "Another"}, headers=ONCE)
    for number in range(6):
        web.ask("POST", "/v1/facts", json=FACT, headers={"idempotency-key": f"n{number}"})

    assert 201 == other.status_code
    assert 4 >= web.memory.sql().execute("SELECT count(*) FROM repeat").fetchone()[0]


def wal(web: Web) -> bytes:
    return web.memory.path.with_name(f"{web.memory.path.name}-wal").read_bytes()
