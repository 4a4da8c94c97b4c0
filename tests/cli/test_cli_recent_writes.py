"""A clone keeps its recent writes, and offers those that a restore of its server has lost."""

import json
import os
import time
from contextlib import closing

import apsw
import pytest
from tests.cli.test_cli_project_documents import SHOP
from tests.cli.witnessed import WitnessedCompany, has_text, list_offers, read_state

from cortex.errors import NotFound
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.trust.ops.admission.project_policy import SetProject

OLD = "Invoices are sent on the 3rd"
NEW = "Invoices are sent on the 5th"
ZEBRA = "The staging cluster is called zebrafinch"


@pytest.fixture
def company(tmp_path):
    with closing(WitnessedCompany(tmp_path)) as company:
        yield company


def list_texts(company):
    return sorted(fact.content for fact in company.server.call(ListFacts(project=SHOP)).facts)


def share_offers(mate):
    for item in mate.ask("review", "--kind", "unshared")["items"]:
        mate.run("private", "share", item["facts"][0]["fact"]["id"])


def test_lost_writes_are_offered_and_not_resent(company):
    ben = company.join("ben")
    ben.store(OLD)
    backup = company.back_up()
    ben.store(ZEBRA, "--type", "decision", "--tag", "ops")
    ben.run("store-batch", json.dumps([{"content": "Backups run at night"}]))
    ben.run("private", "share", ben.store("Deploys wait for the queue", "--private"))
    company.server.restore(backup)

    assert "It lacks 3 facts that you stored" in ben.run("status")
    assert "the server lacks 3 facts that you stored" in ben.run("ledger", "accept")
    assert list_offers(ben) == ["Backups run at night", "Deploys wait for the queue", ZEBRA]
    assert list_texts(company) == [OLD]

    share_offers(ben)
    (fact,) = (fact for fact in company.server.call(ListFacts(project=SHOP)).facts if fact.content == ZEBRA)
    assert (fact.type, fact.tags) == ("decision", ["ops"])
    assert len(list_texts(company)) == 4


@pytest.mark.parametrize("admit", ["open", "reviewed"])
def test_erasure_of_a_fact_that_was_shared_again_outlasts_a_later_backup(company, admit):
    company.server.store(OLD, project=SHOP)
    company.server.call(SetProject(project=SHOP, admit=admit, yes=True))
    ben = company.join("ben")
    early = company.back_up()
    lost_id = ben.store(ZEBRA)
    late = company.server.back_up(company.team.folder / "late.db")
    company.server.restore(early)
    ben.run("ledger", "accept")
    share_offers(ben)
    (shared,) = (fact for fact in ben.ask("list")["facts"] if fact["content"] == ZEBRA)
    company.server.call(ForgetFact(id=shared["id"]))

    company.server.restore(late)

    with pytest.raises(NotFound, match="was forgotten"):
        company.server.call(ShowFact(id=lost_id))


def test_naming_a_colleagues_lost_fact_does_not_erase_it(company):
    ana = company.join("ana")
    early = company.back_up()
    lost_id = ana.store(ZEBRA)
    late = company.server.back_up(company.team.folder / "late.db")
    company.server.restore(early)
    ben = company.join("ben")
    ben.run("forget", ben.store(OLD, "--meta", json.dumps({"cortex.lost_id": lost_id})))

    company.server.restore(late)

    assert list_texts(company) == [ZEBRA]


@pytest.mark.parametrize("is_reachable", [True, False])
def test_disconnect_revives_nothing_that_the_team_removed(company, is_reachable):
    ben = company.team.join("ben", follow=False)
    ben.store("The port is 80", "--key", "port")
    ben.store("The port is 8080", "--key", "port")
    ben.store(ZEBRA)
    ben.store(OLD)
    ben.run("connect", company.server.url, "--key", company.keys["ben"], "--yes")
    ids = {fact.content: fact.id for fact in company.server.call(ListFacts(project=SHOP)).facts}
    company.server.call(ForgetFact(id=ids[ZEBRA]))
    company.server.call(RetractFact(id=ids["The port is 8080"]))
    if not is_reachable:
        ben.run("recall")
        company.server.stop_serving()

    report = ben.run("disconnect", code=0 if is_reachable else 1)

    assert [fact["content"] for fact in ben.ask("list")["facts"]] == [OLD]
    assert not has_text(ben, "zebrafinch")
    assert ("may include facts that the team has recently removed" in report) != is_reachable
    assert "erased or ended on this machine: 2" in report
    assert "nothing was deleted" not in report


def test_ended_copy_is_not_uploaded_again(company):
    ben = company.team.join("ben", follow=False)
    ben.store(OLD)
    connect = ("connect", company.server.url, "--key", company.keys["ben"], "--yes")
    ben.run(*connect)
    (upload,) = company.server.call(ListFacts(project=SHOP)).facts
    company.server.call(ReviseFact(id=upload.id, content=NEW))
    ben.run("disconnect")

    ben.run(*connect)

    assert [fact["content"] for fact in ben.ask("list")["facts"]] == [NEW]


def test_upload_of_connect_is_offered(company):
    backup = company.back_up()
    ben = company.team.join("ben", follow=False)
    ben.store(ZEBRA)
    ben.run("connect", company.server.url, "--key", company.keys["ben"], "--yes")
    company.server.restore(backup)

    ben.run("ledger", "accept")

    assert list_offers(ben) == [ZEBRA]


@pytest.mark.parametrize("way", ["revise", "replace", "replace twice"])
def test_correction_that_a_lost_disk_undid_replaces_the_old_text_again(company, way):
    ben = company.join("ben")
    fact_id = company.server.store(OLD, project=SHOP).id
    backup = company.back_up()
    if way == "revise":
        ben.run("revise", fact_id, NEW)
    else:
        if way == "replace twice":
            fact_id = ben.store("Invoices are sent on the 4th", "--replaces", fact_id)
        ben.store(NEW, "--replaces", fact_id)
    company.lose_database(backup)

    assert "Facts that were corrected, retracted or forgotten may be back" in ben.run("status")
    ben.run("ledger", "accept")
    assert list_offers(ben) == [NEW]
    share_offers(ben)
    assert list_texts(company) == [NEW]


@pytest.mark.parametrize(
    "recall",
    [
        lambda fact_id: ForgetFact(id=fact_id),
        lambda fact_id: RetractFact(id=fact_id),
        lambda fact_id: ReviseFact(id=fact_id, content="The staging cluster is called heron"),
    ],
    ids=["forget", "retract", "revise"],
)
@pytest.mark.parametrize("is_restored", [False, True])
def test_copy_goes_when_a_colleague_recalls_the_fact(company, recall, is_restored):
    ben = company.join("ben")
    backup = company.back_up()
    fact_id = ben.store(ZEBRA)
    assert has_text(ben, "zebrafinch")
    company.server.call(recall(fact_id))
    if is_restored:
        company.server.restore(backup)

    ben.run("ledger", "accept")

    assert list_offers(ben) == []
    assert not has_text(ben, "zebrafinch")


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("by_text", [False, True])
def test_own_erasure_reaches_the_copy_at_once(company, is_lost, by_text):
    company.keys["ben"] = company.server.make_key(name="ben-admin", scopes=["admin"])
    ben = company.join("ben")
    ben.store(OLD)
    backup = company.back_up()
    fact_id = ben.store(ZEBRA)
    if is_lost:
        company.server.restore(backup)

    words = ["--containing", "zebrafinch"] if by_text else [fact_id]
    if is_lost and by_text:
        assert "run `cortex ledger accept` first" in ben.run("forget", *words, "--yes", code=1)
        ben.run("ledger", "accept")
    ben.run("forget", *words, "--yes", code=int(is_lost and not by_text))

    assert not has_text(ben, "zebrafinch")


def test_own_retraction_is_not_offered_after_a_lost_disk(company):
    ben = company.join("ben")
    backup = company.back_up()
    ben.run("retract", ben.store(ZEBRA))
    company.lose_database(backup)

    ben.run("ledger", "accept")

    assert list_offers(ben) == []


def test_rollback_offers_the_lost_writes_too(company):
    ben = company.join("ben")
    company.take_snapshot()
    ben.store(ZEBRA)
    company.return_to_snapshot()
    assert read_state(ben) == "rolled_back"

    ben.run("ledger", "accept")

    assert list_offers(ben) == [ZEBRA]


@pytest.mark.parametrize("is_lost", [False, True])
def test_copy_expires_unless_it_waits_to_be_offered(company, is_lost):
    ben = company.join("ben")
    backup = company.back_up()
    ben.store(ZEBRA)
    (path,) = (ben.home / ".cortex").glob("cortex.db.servers/*/writes/*")
    long_ago = time.time() - 31 * 86_400
    os.utime(path, (long_ago, long_ago))
    if is_lost:
        company.server.restore(backup)

    ben.run("status")

    assert has_text(ben, "zebrafinch") == is_lost


def test_lost_import_is_named(company):
    ben = company.join("ben")
    backup = company.back_up()
    (ben.clone / "notes.txt").write_text(ZEBRA)
    ben.run("import", "notes.txt")
    company.server.restore(backup)

    assert f"import {ben.clone / 'notes.txt'} again" in ben.run("ledger", "accept")


def test_fact_that_only_another_api_key_reaches_is_not_lost(company):
    company.keys["dee"] = company.server.make_key(name="dee", projects=[SHOP])
    dee = company.join("dee")
    other = company.server.make_key(name="dee-stock", projects=["acme/stock"])
    dee.run("connect", company.server.url, "--key", other, "--projects", "acme/stock", "--yes")
    dee.store(OLD, "--project", "acme/stock")
    backup = company.back_up()
    dee.store(ZEBRA, "--project", "acme/stock")
    company.server.restore(backup)

    assert "the server lacks 1 fact that you stored" in dee.run("ledger", "accept")
    assert ZEBRA in dee.run("review", "--kind", "unshared", "--project", "acme/stock")


def test_tampered_text_does_not_withdraw_the_true_copy(company):
    ben = company.join("ben")
    ben.store(ZEBRA)
    with closing(apsw.Connection(str(company.server.db))) as connection:
        connection.set_busy_timeout(60_000)
        connection.execute("UPDATE revision SET content = ?", (NEW,))

    ben.run("status")

    assert has_text(ben, "zebrafinch")


def test_contributors_repeat_changes_nothing_in_a_reviewed_project(company):
    admitted = company.server.store(OLD, project=SHOP, key="invoices")
    company.server.call(SetProject(project=SHOP, admit="reviewed", yes=True))
    ben = company.join("ben")

    repeat = ben.ask("store", OLD)

    assert (repeat["id"], repeat["actor"]) == (admitted.id, admitted.actor)
    assert (repeat["revision"], repeat["repeated_at"], repeat["caveats"]) == (1, None, [])


def test_contributor_cannot_forget_an_admitted_value_that_replaced_another(company):
    company.server.store(OLD, project=SHOP, key="invoices")
    ben = company.join("ben")
    fact_id = ben.store(NEW, "--key", "invoices")
    company.server.call(SetProject(project=SHOP, admit="reviewed", yes=True))

    assert "has replaced another" in ben.run("forget", fact_id, code=1)

    assert list_texts(company) == [NEW]


def test_lost_proposal_keeps_its_key_and_what_it_replaces(company):
    old = company.server.store(OLD, project=SHOP)
    company.server.store("The port is 80", project=SHOP, key="port")
    company.server.call(SetProject(project=SHOP, admit="reviewed", yes=True))
    company.keys["ana"] = company.server.make_key(name="lead", scopes=["admin"])
    ben = company.join("ben")
    backup = company.back_up()
    ben.run("revise", old.id, NEW)
    ben.store("The port is 8080", "--key", "port")
    company.server.restore(backup)

    ben.run("ledger", "accept")
    share_offers(ben)
    ana = company.join("ana")
    for item in ana.ask("review", "--kind", "unconfirmed")["items"]:
        ana.run("review", item["id"], "--decide", "accept")

    assert list_texts(company) == [NEW, "The port is 8080"]


def test_copies_follow_a_server_that_is_restored_at_another_url(company, monkeypatch):
    monkeypatch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", (0,))
    ben = company.join("ben")
    backup = company.back_up()
    ben.store(ZEBRA)
    company.lose_database(backup)
    company.server.stop_serving()
    assert "kept the record of" in ben.run("disconnect")
    company.server.serve()

    assert "was restored from a backup" in ben.run("connect", company.server.url, "--key", company.keys["ben"], "--yes")
    ben.run("ledger", "accept")

    assert list_offers(ben) == [ZEBRA]
    assert len(list((ben.home / ".cortex" / "cortex.db.servers").iterdir())) == 1


def test_disconnecting_one_project_removes_only_its_copies(company):
    ben = company.join("ben")
    ben.run("connect", company.server.url, "--projects", "acme/stock", "--yes")
    ben.store(OLD)
    ben.store(ZEBRA, "--project", "acme/stock")

    ben.run("disconnect", "--projects", "acme/stock")

    assert has_text(ben, OLD)
    assert not has_text(ben, "zebrafinch")


@pytest.mark.parametrize("is_shared", [False, True])
def test_erasure_reaches_an_offer_until_it_is_shared(company, is_shared):
    ben = company.join("ben")
    original = company.server.store(OLD, project=SHOP)
    backup = company.back_up()
    ben.run("revise", original.id, ZEBRA)
    company.lose_database(backup)
    ben.run("ledger", "accept")
    if is_shared:
        share_offers(ben)
    company.server.call(ForgetFact(id=original.id))

    assert "nothing to accept" in ben.run("ledger", "accept")

    assert list_texts(company) == ([ZEBRA] if is_shared else [])
    assert has_text(ben, "zebrafinch") == is_shared


def test_disconnecting_one_project_in_an_outage_keeps_its_copies(company, monkeypatch):
    monkeypatch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", (0,))
    ben = company.join("ben")
    ben.run("connect", company.server.url, "--projects", "acme/stock", "--yes")
    ben.store(ZEBRA, "--project", "acme/stock")
    company.server.stop_serving()

    assert "it could not be checked" in ben.run("disconnect", "--projects", "acme/stock")
    assert has_text(ben, "zebrafinch")
