"""A connected clone checks that its server's ledgers only grow, and tells people when they do not."""

import json
import shutil
from contextlib import closing

import apsw
import httpx2
import pytest
from msgspec.structs import asdict
from tests.cli.test_cli_project_documents import SHOP, run_hook
from tests.cli.witnessed import MARK, WitnessedCompany, read_state
from tests.sync.hub.sites import wait_for

from cortex.client.history import record
from cortex.memory.ops.facts.write_fates import mark_write
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.votes.log import InitVoteLog

TWO = "Refunds need two approvals"
NONE = "Refunds need no approval"


@pytest.fixture
def company(tmp_path):
    with closing(WitnessedCompany(tmp_path)) as company:
        yield company


def locate_folder(mate):
    (folder,) = (mate.home / ".cortex" / "cortex.db.servers").iterdir()
    return folder


def start_session(mate, name):
    """Run the start hook, wait for its background check, and return the notice and the briefing."""
    before = record.read_history(locate_folder(mate)).attempted_at
    reply = mate.start_session(name)
    wait_for(lambda: record.read_history(locate_folder(mate)).attempted_at != before)
    return reply.get("systemMessage", ""), reply.get("hookSpecificOutput", {}).get("additionalContext", "")


def rewrite(company, mate):
    """Let a clone see one rule, and replace it with another in the same position of the ledger."""
    company.take_snapshot()
    company.server.store(TWO, project=SHOP)
    assert TWO in mate.run("search", "refunds")
    company.return_to_snapshot()
    company.server.store(NONE, project=SHOP)


def test_honest_server_raises_no_alarm(company):
    ana = company.join("ana")
    ana.store(TWO)
    company.restart()
    ana.run("vote", ana.store("Invoices are sent on the 3rd"), "+1")

    report = ana.run("ledger", "verify")

    assert "checked by this clone: the server signs with the pinned key" in report
    assert "and the vote ledger (" in report
    assert f"taken from the server {company.server.url}: the checks of each entry" in report
    assert "checked by this clone" in ana.run("vote-ledger", "verify")
    assert read_state(ana) == "ok"
    assert start_session(ana, "one")[0] == ""
    assert MARK not in ana.run("recall")
    assert "there was nothing to accept" in ana.run("ledger", "accept")


def test_rewritten_history_is_reported_everywhere_until_it_is_accepted(company):
    ana = company.join("ana")
    rewrite(company, ana)

    start_session(ana, "first")
    notice, briefing = start_session(ana, "second")

    assert notice.startswith(f"Cortex: the server {company.server.url} has rewritten its history")
    assert MARK in next(line for line in briefing.splitlines() if NONE in line)
    assert "Do not rely on any fact" in briefing
    assert "WARNING: the server" in ana.run("status")
    assert "has rewritten its history" in ana.run("doctor", code=1)
    assert "FAIL HISTORY_REWRITTEN" in ana.run("ledger", "verify", code=1)
    assert ana.ask("search", "refunds")["hits"][0]["fact"]["caveats"] == [MARK]
    assert MARK in next(line for line in ana.run("recall").splitlines() if NONE in line)
    assert "has rewritten its history" in run_hook(ana, "BeforeAgent", "first", prompt="Hello there")
    assert "has rewritten its history" not in run_hook(ana, "BeforeAgent", "first", prompt="Hello again")
    run_hook(ana, "BeforeAgent", "third", prompt="Hello there")
    assert run_hook(ana, "BeforeAgent", "third", prompt="Do refunds need no approval?").count(MARK) == 2
    assert "warning: the server" in ana.run("connect", company.server.url, "--yes")

    assert "accepted the present history" in ana.run("ledger", "accept")
    assert read_state(ana) == "ok"
    assert MARK not in ana.run("search", "refunds")


def test_private_facts_are_not_marked(company):
    ana = company.join("ana")
    ana.store("Refunds of my test account are free", "--private")
    rewrite(company, ana)
    assert read_state(ana) == "rewritten"

    hits = ana.ask("search", "refunds")["hits"]

    assert {hit["fact"]["content"] for hit in hits if MARK in hit["fact"]["caveats"]} == {NONE}
    assert len(hits) == 2


def test_client_without_hooks_is_warned_in_its_briefing(company):
    ana = company.join("ana")
    rewrite(company, ana)

    briefing = ana.ask("recall")["text"]

    assert "has rewritten its history" in briefing
    assert MARK in next(line for line in briefing.splitlines() if NONE in line)


def test_entry_that_only_a_hook_saw_is_missed(company):
    ana = company.join("ana")
    company.take_snapshot()
    company.server.store(TWO, project=SHOP)
    assert TWO in run_hook(ana, "BeforeAgent", "one", prompt="Do refunds need two approvals?")
    company.return_to_snapshot()

    assert read_state(ana) == "rolled_back"


def test_lost_vote_raises_the_alarm(company):
    company.server.call(InitVoteLog())
    ana = company.join("ana")
    fact_id = ana.store(TWO)
    company.take_snapshot()
    ana.run("vote", fact_id, "-1")
    company.return_to_snapshot()

    assert "entries in its vote ledger" in ana.run("ledger", "verify", code=1)


def test_another_server_at_the_same_url_has_another_key(company):
    ana = company.join("ana")
    rows = company.server.column("SELECT json_array(id, name, hex(hash), scope, created_at, created_by) FROM api_key")
    company.restart(shutil.rmtree)
    with closing(apsw.Connection(str(company.server.db))) as connection:
        insert = "INSERT INTO api_key (id, name, hash, scope, created_at, created_by) VALUES (?, ?, unhex(?), ?, ?, ?)"
        connection.executemany(insert, map(json.loads, rows))
    company.server.store(NONE, project=SHOP)

    assert "nothing was accepted, because this is new" in ana.run("ledger", "accept", code=1)
    assert read_state(ana) == "key_changed"
    assert MARK in ana.run("search", "refunds")


def test_key_rotation_is_told_apart_from_tampering(company):
    ana = company.join("ana")
    ana.store(TWO)
    company.restart(lambda folder: (folder / "memory.db.key").unlink())

    assert read_state(ana) == "key_rotated"
    key = ana.ask("status")["sharing"]["history"]["key"].split("+", 2)[2]
    assert f"has declared a new signing key, {key}" in ana.run("ledger", "verify", code=3)
    assert MARK in ana.run("search", "refunds")
    ana.run("ledger", "accept")
    assert read_state(ana) == "ok"


def test_restore_is_announced_without_marks_and_hides_no_later_rollback(company):
    ana = company.join("ana")
    ana.store("Backups run at night")
    backup = company.back_up()
    company.server.store("Invoices are sent on the 3rd", project=SHOP)
    ana.run("search", "invoices")
    company.server.restore(backup)

    assert read_state(ana) == "restored"
    notice, briefing = start_session(ana, "one")
    assert "was restored from a backup" in notice
    assert "may be back" not in notice
    assert MARK not in briefing

    rewrite(company, ana)
    assert read_state(ana) == "rewritten"


def test_restore_does_not_excuse_what_was_lost_after_it(company):
    ana = company.join("ana")
    company.server.restore(company.back_up())
    rewrite(company, ana)

    assert read_state(ana) == "rewritten"


def test_restore_before_a_clone_connects_is_not_announced(company):
    company.server.restore(company.back_up())

    assert read_state(company.join("ana")) == "ok"


@pytest.mark.parametrize("was_restored", [False, True])
def test_failed_verification_marks_the_facts_until_the_server_passes(company, was_restored):
    if was_restored:
        company.server.restore(company.back_up())
    ana = company.join("ana")
    ana.store(TWO)

    def set_text(text):
        with closing(apsw.Connection(str(company.server.db))) as connection:
            connection.set_busy_timeout(60_000)
            connection.execute("UPDATE revision SET content = ?", (text,))

    set_text(NONE)
    assert not company.server.call(VerifyLedger()).ok
    assert company.server.call(VerifyLedger(text=False)).ok
    assert read_state(ana) == "failed_verification"
    assert MARK in ana.run("list")
    assert "fails its own verification" in ana.run("ledger", "accept", code=1)

    with closing(apsw.Connection(str(company.server.db))) as connection:
        connection.execute("DELETE FROM vote_integrity_checks")
    assert read_state(ana) == "failed_verification"

    set_text(TWO)
    assert company.server.call(VerifyLedger()).ok
    assert read_state(ana) == "ok"


def test_agent_cannot_accept(company):
    ana = company.join("ana")
    rewrite(company, ana)
    assert read_state(ana) == "rewritten"
    ana.variables["CLAUDECODE"] = "1"

    assert "an agent cannot accept" in ana.run("ledger", "accept", code=1)
    assert read_state(ana) == "rewritten"


def test_limited_key_checks_without_learning_of_other_projects(company):
    hidden = mark_write(company.server.store("The merger is called Falcon", project="board/falcon"))
    company.keys["dee"] = company.server.make_key(name="dee", projects=[SHOP])
    dee = company.join("dee")

    assert "only the outcome of its last verification" in dee.run("ledger", "verify")
    asking = {"authorization": f"Bearer {company.keys['dee']}", "cortex-heads": "1"}
    reply = httpx2.post(f"{company.server.url}/v1/ledger/growth", json={"writes": [asdict(hidden)]}, headers=asking)
    assert reply.json()["fates"] == {hidden.id: "missing"}
    assert set(reply.json()) == {"key", "logs", "settled_at", "is_member", "is_intact", "restore", "fates"}
    assert "falcon" not in (reply.text + str(reply.headers)).lower()


@pytest.mark.parametrize("method", ["GET", "OPTIONS"])
def test_heads_need_an_api_key(company, method):
    company.server.store(TWO)

    reply = httpx2.request(method, f"{company.server.url}/v1/facts", headers={"cortex-heads": "1"})

    assert "cortex-heads" not in reply.headers


def test_hooks_make_one_request_before_they_answer(company):
    ana = company.join("ana")
    ana.store(TWO)
    start_session(ana, "first")  # it also asks for the size of the review queue
    company.server.all_paths.clear()

    start_session(ana, "second")
    run_hook(ana, "BeforeAgent", "second", prompt="Do refunds need two approvals?")

    assert company.server.all_paths == ["/v1/hook-facts", "/v1/ledger/growth", "/v1/hook-facts"]


def test_clone_of_an_earlier_release_pins_at_first_contact(company):
    ana = company.join("ana")
    shutil.rmtree(locate_folder(ana))
    rewrite(company, ana)

    assert read_state(ana) == "rewritten"


def test_server_that_evades_the_check_is_reported_after_a_day(company, monkeypatch):
    ana = company.join("ana")
    company.server.dropped_path = "/v1/ledger/growth"
    monkeypatch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", (0,))

    assert "could not check the server's history" in ana.run("ledger", "verify", code=3)
    assert read_state(ana) == "unchecked"
    monkeypatch.setattr("cortex.client.history.notices.UNCHECKED_SECONDS", 0)
    assert "has not let this clone check its history" in ana.run("doctor", code=1)


@pytest.mark.parametrize("content", ["{", '{"notes": {"log": "no checkpoint"}}'])
def test_damaged_record_raises_the_alarm_and_can_be_accepted(company, content):
    ana = company.join("ana")
    (locate_folder(ana) / "history.json").write_text(content)

    assert "history.json is damaged" in ana.run("status")
    ana.run("ledger", "accept")
    assert read_state(ana) == "ok"


def test_disconnect_removes_the_record_and_the_copies(company):
    ana = company.join("ana")
    ana.store(TWO)
    folder = locate_folder(ana)

    ana.run("disconnect")

    assert not folder.exists()


def test_connecting_again_does_not_end_an_alarm(company):
    ana = company.join("ana")
    rewrite(company, ana)
    assert read_state(ana) == "rewritten"

    ana.run("disconnect")
    ana.run("connect", company.server.url, "--key", company.keys["ana"], "--yes")

    assert read_state(ana) == "rewritten"


def test_alarm_that_only_a_background_check_saw_is_shown_before_it_is_accepted(company):
    ana = company.join("ana")
    rewrite(company, ana)
    assert start_session(ana, "one")[0] == ""

    assert "has rewritten its history" in ana.run("ledger", "accept", code=1)
    ana.run("ledger", "accept")


def test_new_key_behind_an_alarm_is_shown_before_it_is_accepted(company):
    ana = company.join("ana")
    rewrite(company, ana)
    assert read_state(ana) == "rewritten"
    company.restart(lambda folder: (folder / "memory.db.key").unlink())

    assert "signs with another key" in ana.run("ledger", "accept", code=1)


def test_one_failed_check_is_not_reported_later(company, monkeypatch):
    ana = company.join("ana")
    monkeypatch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", (0,))
    monkeypatch.setattr("cortex.client.history.notices.UNCHECKED_SECONDS", 0)
    company.server.dropped_path = "/v1/ledger/growth"

    assert "has not let this clone" not in ana.run("status")


def test_restore_with_an_impossible_date_fails_the_check(company):
    ana = company.join("ana")
    with closing(apsw.Connection(str(company.server.db))) as connection:
        connection.set_busy_timeout(60_000)
        connection.execute("INSERT INTO restore VALUES ('log', ?1, ?1, 0)", ("2999-13-01T00:00:00.000000Z",))

    assert read_state(ana) == "unchecked"
