"""History shows which API key made a change, and verification notices when that record is edited."""

from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import apsw
import httpx2
import pytest
from sites import Site, Sites

from cortex.cli.output import facts
from cortex.cli.terminal import Screen
from cortex.errors import NotFound
from cortex.ledger import checkpoint
from cortex.requests import ForgetFact, ReadHistory, ReadLedgerHistory, ReviseFact, VerifyLedger


def send(hub: Site, key: str, method: str, path: str, **body: Any) -> Any:
    headers = {"authorization": f"Bearer {key}", "cortex-agent": "alice", "idempotency-key": f"{path} {body}"}
    reply = httpx2.request(method, hub.url + path, headers=headers, json=body or None, timeout=120)
    assert reply.is_success, reply.text
    return reply.json()


def authors(site: Site, fact_id: str) -> list[tuple[str, str, str | None]]:
    entries = site.call(ReadLedgerHistory(fact=fact_id)).entries
    return [(entry.kind, entry.actor, entry.api_key and entry.api_key.describe()) for entry in entries]


def edit(site: Site, sql: str, *bindings: str) -> None:
    with closing(apsw.Connection(str(site.db))) as connection:
        connection.set_busy_timeout(120_000)
        connection.execute(sql, bindings)


def findings(site: Site, **options: Any) -> list[str]:
    return [finding.code for finding in site.call(VerifyLedger(**options)).findings]


@pytest.fixture
def key(hub: Site) -> str:
    """An API key that has stored three facts on the hub."""
    secret = hub.make_key(name="ci")
    for number in range(3):
        send(hub, secret, "POST", "/v1/facts", content=f"fact {number}")
    return secret


def test_history_names_the_key_next_to_the_claimed_name(hub: Site) -> None:
    first = hub.make_key(name="first")
    second = hub.make_key(name="second")
    fact_id = send(hub, first, "POST", "/v1/facts", content="one")["id"]
    hub.call(ReviseFact(id=fact_id, content="two"))
    send(hub, second, "DELETE", f"/v1/facts/{fact_id}")

    history = hub.call(ReadHistory(id=fact_id))

    changes = [(one.kind, one.revision, one.actor, one.api_key and one.api_key.name) for one in history.changes]
    assert changes == [("fact", 1, "alice", "first"), ("revise", 2, "hub", None), ("retract", None, "alice", "second")]
    assert (
        "alice, with API key second"
        in list(facts.render_history(history, Screen(None, color=False, now=datetime.now(UTC))))[-1]
    )


def test_an_erasure_keeps_its_key(hub: Site) -> None:
    fact_id = hub.store("to be erased").id

    send(hub, hub.make_key(name="mallory", scopes=["admin"]), "POST", f"/v1/facts/{fact_id}/forget")

    assert authors(hub, fact_id) == [("fact", "hub", None), ("erase", "alice", "with API key mallory")]
    with pytest.raises(NotFound, match="by alice, with API key mallory"):
        hub.call(ReadHistory(id=fact_id))
    assert findings(hub) == []


def test_the_hub_records_the_devices_key_and_passes_it_on(sites: Sites, hub: Site, laptop: Site) -> None:
    # What the laptop says of its own API keys does not count on the hub.
    fact_id = send(laptop.serve(), laptop.make_key(name="boss"), "POST", "/v1/facts", content="from a laptop")["id"]
    laptop.sync()
    laptop.call(ForgetFact(id=fact_id))
    phone = sites("phone").join(hub)
    phone.sync()

    expected = [("fact", "alice", "synced with API key laptop"), ("erase", "laptop", "synced with API key laptop")]
    assert [authors(site, fact_id) for site in (hub, phone)] == [expected] * 2
    assert [findings(site) for site in (hub, laptop, phone)] == [[]] * 3


@pytest.mark.parametrize(
    "sql",
    [
        "UPDATE attribution SET key_name = 'other' WHERE seq = 2",
        "UPDATE attribution SET key_id = 'other' WHERE seq = 3",
        "UPDATE attribution SET first = 0 WHERE seq = 1",
        "UPDATE attribution SET entry_hash = x'00' WHERE seq = 1",
        "DELETE FROM attribution WHERE seq = 2",
        "DELETE FROM attribution WHERE seq = 3",
        "DELETE FROM attribution",
        "INSERT INTO attribution SELECT 4, origin, 0, last, entry_hash, 'a', 'b', 0 FROM attribution LIMIT 1",
        "UPDATE file_state SET attribution_head = NULL",
        "DELETE FROM attribution; UPDATE file_state SET attribution_head = 'none'",
        "UPDATE file_state SET attribution_head = substr(attribution_head, 1, instr(attribution_head, char(10)))",
        "UPDATE file_state SET attribution_head = replace(attribution_head, ' 3 ', ' ' || hex(zeroblob(3000)) || ' ')",
        "DELETE FROM attribution WHERE seq = 3; UPDATE file_state SET attribution_head = replace(attribution_head, ' 3 ', ' 2 ')",
    ],
)
def test_an_edit_is_found_also_after_later_writes(hub: Site, key: str, sql: str) -> None:
    edit(hub, sql)
    assert findings(hub) == ["KEY_RECORD"]

    send(hub, key, "POST", "/v1/facts", content="later")

    assert findings(hub) == ["KEY_RECORD"]


@pytest.mark.parametrize("incremental", [False, True])
def test_removing_records_and_head_is_found_against_the_last_verification(
    hub: Site, key: str, incremental: bool
) -> None:
    assert findings(hub) == []
    send(hub, key, "POST", "/v1/facts", content="later")
    assert findings(hub, incremental=incremental) == []

    edit(hub, "DELETE FROM attribution; UPDATE file_state SET attribution_head = NULL")

    assert findings(hub, incremental=incremental) == ["KEY_RECORD"]


def test_a_write_does_not_verify_its_own_nodes_signature(hub: Site, key: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.delattr(checkpoint, "verify_text")
        send(hub, key, "POST", "/v1/facts", content="later")

    assert findings(hub) == []


def test_a_device_cannot_sign_the_hubs_records(hub: Site, laptop: Site) -> None:
    laptop.store("a fact")
    laptop.sync()
    text = checkpoint.split_note(hub.column("SELECT attribution_head FROM file_state")[0])[0]
    signer = laptop.app.context.node_key.load_signer(laptop.column("SELECT origin FROM ledger_log WHERE active")[0])

    edit(hub, "UPDATE file_state SET attribution_head = ?", checkpoint.sign_text(text, signer))

    assert findings(hub) == ["KEY_RECORD"]
    laptop.store("a later fact")
    laptop.sync()
    assert findings(hub) == ["KEY_RECORD"]


def test_a_copy_without_the_signing_key_continues_the_records(
    sites: Sites, hub: Site, key: str, tmp_path: Path
) -> None:
    (tmp_path / "copy").mkdir()
    edit(hub, "VACUUM INTO ?", str(tmp_path / "copy" / "memory.db"))
    copy = sites("copy").serve()

    fact_id = send(copy, key, "POST", "/v1/facts", content="on the copy")["id"]

    assert authors(copy, fact_id) == [("fact", "alice", "with API key ci")]
    assert findings(copy) == []
