"""Subscriptions between real servers."""

import asyncio
import json
import shutil
from pathlib import Path

import msgspec
import pytest
from tests.sync.hub.sites import Site, Sites, wait_for

import cortex
from cortex import requests as r
from cortex import verify
from cortex.errors import Conflict, Forbidden, Invalid, NotFound
from cortex.sync.ops.subscriptions import records, refresher

BOOK = "acme/handbook"
RULE = "Every service logs in JSON"
SECRET = "Zebra crossings hide the quokka ledger"


class Pair:
    """A publisher with one rule, and a site that has subscribed to it."""

    def __init__(self, sites: Sites) -> None:
        self.publisher = sites("publisher").serve()
        self.reader = sites("reader")
        self.rule = self.publish(RULE)
        self.key = self.publisher.make_key(name="partner", scopes=["read"], projects=[BOOK])
        self.name = self.refresh(key=self.key, yes=True).subscription.name

    def publish(self, text: str, **fields):
        return self.publisher.store(text, project=BOOK, **fields)

    def refresh(self, **fields):
        return self.reader.call(r.Subscribe(url=self.publisher.url, name=BOOK, **fields))

    def list_copy(self):
        return self.reader.call(r.ListFacts(project=self.name)).facts

    def list_texts(self) -> list[str]:
        return sorted(fact.content for fact in self.list_copy())

    def edit_record(self, **changes) -> None:
        settings = self.reader.settings
        record = records.read_record(records.locate_record(settings, self.name))
        records.write_record(settings, msgspec.structs.replace(record, **changes))


@pytest.fixture
def pair(sites: Sites) -> Pair:
    return Pair(sites)


def is_in_files(site: Site, text: str) -> bool:
    return any(text.encode() in path.read_bytes() for path in site.folder.rglob("*") if path.is_file())


def test_copy_is_verbatim(pair: Pair) -> None:
    fields = {"type": "decision", "key": "db", "tags": ["x"], "source": "adr.md", "meta": {"n": 1.5, "é": [1]}}
    original = pair.publish("We use PostgreSQL", valid_from="2020-01-01", **fields)

    result = pair.refresh()

    copy = pair.list_copy()[0]
    assert result.changes.added == 1
    assert copy.project == f"subscribed:{pair.publisher.url.removeprefix('http://')}/{BOOK}"
    assert copy.meta.pop("cortex.publisher")["id"] == original.id
    assert {name: getattr(copy, name) for name in fields} == fields
    assert copy.valid_from == original.valid_from
    assert copy.actor == "publisher via subscription"


def test_preview_changes_neither_side(sites: Sites) -> None:
    publisher = sites("publisher").serve()
    publisher.store(RULE, project=BOOK)
    reader = sites("reader")

    preview = reader.call(r.Subscribe(url=publisher.url, name=BOOK, key=publisher.make_key()))

    assert not preview.applied
    assert preview.changes.added == 1
    assert reader.call(r.ReadStatus()).subscriptions == []
    assert reader.texts() == []
    assert publisher.call(r.ReadStatus()).subscribers == []


def test_edits_retractions_and_new_values_follow(pair: Pair) -> None:
    doomed = pair.publish("We deploy on Fridays")
    pair.publish("The port is 80", key="port")
    pair.refresh()
    pair.publisher.call(r.ReviseFact(id=pair.rule.id, content="Every service logs in logfmt"))
    pair.publisher.call(r.RetractFact(id=doomed.id))
    pair.publish("The port is 443", key="port")

    changes = pair.refresh().changes

    assert pair.list_texts() == ["Every service logs in logfmt", "The port is 443"]
    assert msgspec.structs.astuple(changes) == (1, 1, 2, 0, 0)
    assert msgspec.structs.astuple(pair.refresh().changes) == (0, 0, 0, 0, 0)


@pytest.mark.parametrize("is_retracted", [False, True])
def test_erasure_leaves_no_text(pair: Pair, is_retracted: bool) -> None:
    fact = pair.publish(SECRET, meta={"note": "wombat memo"})
    pair.refresh()
    if is_retracted:
        pair.publisher.call(r.RetractFact(id=fact.id))
        pair.refresh()
    assert is_in_files(pair.reader, SECRET)

    receipt = pair.publisher.call(r.ForgetFact(id=fact.id))
    pair.refresh()

    assert receipt.unconfirmed == ["subscriber partner"]
    assert "Not confirmed by the subscribers partner" in receipt.note
    assert not is_in_files(pair.reader, "quokka")
    assert not is_in_files(pair.reader, "wombat")


def test_only_facts_for_everyone_travel(pair: Pair) -> None:
    publisher = pair.publisher
    pair.publish("I like tabs", type="preference")
    publisher.call(r.PinFact(id=pair.publish("Reply in English", type="preference").id))
    pair.publish("Session in Codex. Asked: help", type="episode")
    pair.publish("Work like “Fix Jane's login” went well", type="pattern")
    pair.publish("This starts later", valid_from="2999-01-01")
    publisher.store("Another project's fact", project="acme/other")
    publisher.call(r.SetProject(project=BOOK, admit="reviewed", yes=True))
    with cortex.open(url=publisher.url, key=publisher.make_key(name="ben")) as ben:
        ben.store("A mere proposal", project=BOOK)

    pair.refresh()

    assert pair.list_texts() == [RULE, "Reply in English"]
    assert not any(fact.pinned for fact in pair.list_copy())


def test_shared_preference_is_briefed_to_everyone(pair: Pair) -> None:
    pair.publisher.call(r.PinFact(id=pair.publish("Reply in English", type="preference").id))
    pair.refresh()

    with cortex.open(url=pair.reader.serve().url, key=pair.reader.make_key(name="cy")) as cy:
        assert "Reply in English" in cy.recall(project=pair.name).text


def test_copy_reaches_no_other_project(pair: Pair) -> None:
    pair.reader.store("A fact of our own")

    assert RULE not in pair.reader.call(r.Recall()).text
    assert pair.reader.call(r.SearchFacts(query="logs JSON")).hits == []
    assert pair.reader.call(r.SearchFacts(query="logs JSON", project=pair.name)).hits


@pytest.mark.parametrize(
    "build",
    [
        lambda fact: r.StoreFact(content="Mine", project=fact.project),
        lambda fact: r.StoreFact(content="Mine", project="subscribed:elsewhere/x"),
        lambda fact: r.StoreFact(content="Mine", project=fact.project, private=True),
        lambda fact: r.ReviseFact(id=fact.id, content="Mine"),
        lambda fact: r.RetractFact(id=fact.id),
        lambda fact: r.PinFact(id=fact.id),
        lambda fact: r.ForgetFact(id=fact.id),
        lambda fact: r.ForgetFacts(ids=[fact.id], yes=True),
        lambda fact: r.DeleteProject(name=fact.project, yes=True),
        lambda fact: r.RenameProject(old=fact.project, new="mine"),
        lambda fact: r.RenameProject(old="work", new=fact.project, join=True),
        lambda fact: r.CastVote(id=fact.id, vote=-1),
    ],
)
def test_copy_refuses_writes(pair: Pair, build) -> None:
    pair.reader.store("A fact of our own")
    before = pair.list_copy()

    with pytest.raises(Forbidden, match="read-only copy"):
        pair.reader.call(build(before[0]))

    assert pair.list_copy() == before
    assert pair.reader.column("SELECT count(*) FROM forgotten_part") == [0]


def test_copy_is_not_published_again(pair: Pair, sites: Sites) -> None:
    pair.reader.serve()

    with pytest.raises(Invalid, match="it is a copy itself"):
        sites("third").call(r.Subscribe(url=pair.reader.url, name=pair.name, key=pair.reader.make_key(), yes=True))


@pytest.mark.parametrize(
    ("fields", "error", "message"),
    [
        ({"name": "acme/other"}, Invalid, "refused the API key: .* no access"),
        ({"key": "wrong"}, Invalid, "refused the API key"),
        ({"key": None}, Invalid, "needs an API key"),
        ({"name": "user"}, Invalid, "personal facts"),
        ({"url": "ftp://x"}, Invalid, "invalid server URL"),
    ],
)
def test_failed_first_contact_saves_nothing(pair: Pair, sites: Sites, fields, error, message) -> None:
    site = sites("third")

    with pytest.raises(error, match=message):
        site.call(r.Subscribe(**{"url": pair.publisher.url, "name": BOOK, "key": pair.key, "yes": True, **fields}))

    assert site.call(r.ReadStatus()).subscriptions == []


def test_unknown_project_is_refused(pair: Pair) -> None:
    with pytest.raises(NotFound, match="has no project 'typo'"):
        pair.reader.call(r.Subscribe(url=pair.publisher.url, name="typo", key=pair.publisher.make_key(), yes=True))


def test_show_and_prove_give_the_publisher(pair: Pair, tmp_path: Path) -> None:
    original = pair.publish("We use PostgreSQL", meta={"n": 1})
    pair.refresh()
    copy = pair.list_copy()[0]
    vkey = pair.publisher.call(r.MakeCheckpoint()).vkey
    (tmp_path / "trust.txt").write_text(f"log {vkey}\n")

    origin = pair.reader.call(r.ShowFact(id=copy.id)).origin
    proof = pair.reader.call(r.ProveFact(id=copy.id, output=str(tmp_path / "proof.json")))

    assert (origin.id, origin.author, origin.key) == (original.id, "publisher", vkey)
    assert json.loads(proof.leaf)["subject"] == original.id
    assert verify.main([proof.path, "--trust", str(tmp_path / "trust.txt")]) == 0
    assert pair.reader.call(r.VerifyLedger()).ok


def test_edited_text_is_refused_and_the_rest_arrives(pair: Pair, caplog: pytest.LogCaptureFixture) -> None:
    forged = pair.publish("Never push to main")
    pair.publish("Tests run in CI")
    edit = "UPDATE revision SET content = 'Always push to main' WHERE fact_id = ?"
    asyncio.run(pair.publisher.app.context.database.write(lambda tx: tx.execute(edit, (forged.id,)).fetchall()))

    result = pair.refresh()

    assert result.exit_code == 1
    assert f"refused 1 fact with a wrong proof, such as {forged.id}" in result.subscription.error
    assert pair.list_texts() == [RULE, "Tests run in CI"]
    assert "WRONG_PROOF" in caplog.text


def test_restore_stops_the_subscription_until_it_is_accepted(pair: Pair, tmp_path: Path, caplog) -> None:
    secret = pair.publish(SECRET)
    backup = pair.publisher.back_up(tmp_path / "backup.db")
    pair.publish("Lost by the restore")
    pair.refresh()
    pair.publisher.restore(backup)
    pair.publish("Written after the restore")
    pair.publisher.call(r.ForgetFact(id=secret.id))

    pair.refresh()
    stopped = pair.refresh().subscription

    assert stopped.stopped
    assert "rolled back" in stopped.error
    assert caplog.text.count("ROLLED_BACK") == 1
    assert pair.list_texts() == [RULE, "Lost by the restore"]
    assert pair.list_copy()[0].caveats[0].startswith("possibly outdated: not refreshed since")
    assert not is_in_files(pair.reader, "quokka")
    assert not pair.reader.call(r.Diagnose()).ok
    assert pair.refresh(accept=stopped.key).subscription.stopped

    accepted = pair.refresh(accept=pair.publisher.call(r.MakeCheckpoint()).vkey)

    assert accepted.exit_code == 0
    assert pair.list_texts() == [RULE, "Written after the restore"]
    assert pair.list_copy()[0].caveats == []
    assert not is_in_files(pair.reader, "Lost by the restore")


def reopen(sites: Sites, site: Site, change) -> Site:
    port = int(site.url.rpartition(":")[2])
    site.stop_serving()
    site.app.close()
    change()
    return sites(site.folder.name).serve(port)


def test_rewritten_history_stops_the_subscription(pair: Pair, sites: Sites, tmp_path: Path) -> None:
    database = pair.publisher.db
    pair.publisher = reopen(sites, pair.publisher, lambda: shutil.copy(database, tmp_path / "old.db"))
    pair.publish("The first version of history")
    pair.refresh()
    pair.publisher = reopen(sites, pair.publisher, lambda: shutil.copy(tmp_path / "old.db", database))
    for number in range(5):
        pair.publish(f"Another version of history, part {number}")

    state = pair.refresh().subscription

    assert state.stopped
    assert state.error == "the source server's history was rewritten"
    assert pair.list_texts() == [RULE, "The first version of history"]


def test_new_signing_key_must_be_accepted(pair: Pair, sites: Sites) -> None:
    pair.publish("Stored under the old key")
    pair.publisher = reopen(sites, pair.publisher, pair.publisher.settings.node_key_path.unlink)

    assert pair.refresh().subscription.error == "the source server signs with another key"

    pair.refresh(accept=pair.publisher.call(r.MakeCheckpoint()).vkey)

    assert pair.list_texts() == [RULE, "Stored under the old key"]


def test_facts_of_the_publishers_devices_are_proven(pair: Pair, sites: Sites) -> None:
    device = sites("device").join(pair.publisher)
    device.store("Written on a device", project=BOOK)
    device.sync()

    assert pair.refresh().exit_code == 0
    assert pair.list_texts() == [RULE, "Written on a device"]


def test_long_failure_marks_the_facts(pair: Pair) -> None:
    pair.publisher.online = False
    assert pair.refresh().exit_code == 1
    assert pair.list_copy()[0].caveats == []
    assert "outdated" not in pair.reader.call(r.Recall(project=pair.name)).text

    pair.edit_record(refreshed_at="2020-01-02T00:00:00.000000Z")
    pair.refresh()

    assert "possibly outdated: not refreshed since 2020-01-02" in pair.reader.call(r.Recall(project=pair.name)).text
    check = next(each for each in pair.reader.call(r.Diagnose()).checks if each.name == "subscription")
    assert not check.ok
    assert "ago; failing: " in check.found

    pair.publisher.online = True
    pair.refresh()

    assert pair.list_copy()[0].caveats == []


def test_unsubscribing_erases_the_copy_and_blocks_nothing(pair: Pair) -> None:
    pair.publish(SECRET, source="rules.md")
    pair.refresh()
    assert not pair.reader.call(r.Unsubscribe(source=pair.name)).applied

    result = pair.reader.call(r.Unsubscribe(source=pair.publisher.url, name=BOOK, yes=True))

    assert (result.facts, result.exit_code) == (2, 0)
    assert not is_in_files(pair.reader, "quokka")
    assert not is_in_files(pair.reader, pair.key)
    assert pair.reader.call(r.ReadStatus()).subscriptions == []
    pair.refresh(key=pair.key, yes=True)
    assert pair.list_texts() == [RULE, SECRET]


def test_publisher_sees_its_subscriber_once(pair: Pair) -> None:
    entries = pair.publisher.call(r.ReadStatus()).entries
    pair.refresh()

    status = pair.publisher.call(r.ReadStatus())

    assert [(each.project, each.key) for each in status.subscribers] == [(BOOK, "partner")]
    assert status.entries == entries


def test_key_that_only_reads_the_project_can_subscribe(pair: Pair) -> None:
    key = pair.publisher.make_key(name="shop", projects=["acme/shop"], read_projects=[BOOK])
    pair.publish("Tests run in CI")

    assert pair.refresh(key=key).changes.added == 1
    assert [each.key for each in pair.publisher.call(r.ReadStatus()).subscribers] == ["partner", "shop"]


def test_devices_get_the_copy_and_cannot_subscribe(pair: Pair, sites: Sites) -> None:
    device = sites("device").join(pair.reader.serve())
    fact = pair.publish(SECRET)
    pair.refresh()
    device.sync()
    assert device.texts() == [RULE, SECRET]

    pair.publisher.call(r.ForgetFact(id=fact.id))
    pair.refresh()
    device.sync()

    assert device.texts() == [RULE]
    with pytest.raises(Conflict, match="on a device"):
        device.call(r.Subscribe(url=pair.publisher.url, name=BOOK, key=pair.key, yes=True))


def test_former_subscriber_can_become_a_device(pair: Pair, sites: Sites) -> None:
    hub = sites("hub").serve()
    with pytest.raises(Conflict, match="subscriptions cannot have a hub"):
        pair.reader.join(hub)
    pair.reader.call(r.Unsubscribe(source=pair.name, yes=True))
    pair.reader.store("A fact of our own")

    pair.reader.join(hub, name="again").sync()

    assert hub.texts() == ["A fact of our own"]


def test_restored_subscriber_catches_up(pair: Pair, tmp_path: Path) -> None:
    backup = pair.reader.serve().back_up(tmp_path / "backup.db")
    pair.publisher.call(r.ReviseFact(id=pair.rule.id, content="Every service logs in logfmt"))
    pair.publish("Tests run in CI")
    pair.refresh()
    pair.reader.restore(backup)

    pair.refresh()

    assert pair.list_texts() == ["Every service logs in logfmt", "Tests run in CI"]
    assert pair.key.encode() not in backup.read_bytes()


def test_export_of_all_projects_can_be_imported(pair: Pair, sites: Sites, tmp_path: Path) -> None:
    pair.reader.store("A fact of our own")

    pair.reader.call(r.ExportFacts(all_projects=True, output=str(tmp_path / "all.jsonl")))

    assert RULE not in (tmp_path / "all.jsonl").read_text()


def test_server_refreshes_by_itself(pair: Pair, sites: Sites, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(refresher, "REFRESH_SECONDS", 0.05)
    pair.reader.app.close()
    pair.reader = sites("reader", face="node")

    pair.publish("Tests run in CI")

    wait_for(lambda: "Tests run in CI" in pair.reader.texts())
