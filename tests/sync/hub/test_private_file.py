"""Personal facts stay on their machine, and every operation works on the right file."""

import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from sites import Site, Sites

import cortex
import forked
from cortex import requests as ask
from cortex.backup import back_up_all
from cortex.backup.full_restore import restore_all
from cortex.backup.restore_database import restore
from cortex.base.progress import ignore_progress
from cortex.dispatch.catalog import OPERATIONS
from cortex.errors import Conflict, Forbidden, Invalid, NotFound
from cortex.hooks import events, recall
from cortex.memory.ops.facts.write import NewFact
from cortex.memory.ops.private import moving

MINE = "I prefer quokka tea in the morning"
SHARED = "The office orders tea on Mondays"
SHARED_ONLY = {
    "activity": "list",  # it looks its facts up by an operation that has a route
    "admin": "lock rotate show unlock",
    "agent": "add history key list revoke rotate show trust",
    "cluster": "check conflicts init join leave nodes rejoin settle status token",
    "code": "callees callers cycles dependencies embed graph hierarchy impact index list_units map outline"
    " paths references search show similar status stop tests unused",
    "command": "list results run set unset",
    "edge": "health invalidate metrics",
    "event": "submit",
    "fact": "dismissals",
    "flush": "preview resolve run",
    "hub": "admit info set status sync unset verdicts",
    "item": "namespaces search",
    "key": "create info list revoke update",
    "ledger": "accept checkpoint checkpoints export verify_external",
    "lock": "list release take",
    "message": "expire forget learn list threads unread",
    "model": "pull status",
    "node": "backup health init repair_clock",  # a backup copies the private database without opening it for requests
    "people": "add allow list remove set",
    "policy": "confirm_clock set",
    "private": "enable",
    "project": "list_users set",
    "search": "semantic",
    "memory": "candidates",  # a client ranks its private facts itself
    "session": "abandon clean diff extend list merge preview resolve show start status update use",
    "team": "read update",
    "vfs": "copy create_file delete diff drop edit forget history list move read restore snapshot status"
    " update_file watch write",
    "transfer": "read_followed update_followed",
    "vote": "check_history",
    "vote_ledger": "accept checkpoint export exports init prove resubmit verify",
    "workspace": "create delete fork import list show verify",
}


def raw(site: Site) -> bytes:
    return b"".join(path.read_bytes() for path in (site.db, Path(f"{site.db}-wal")) if path.exists())


def search(site: Site, query: str = "tea") -> set[str]:
    return {hit.fact.content for hit in site.call(ask.SearchFacts(query=query)).hits}


def test_every_operation_is_routed_or_known_to_be_shared() -> None:
    """A new operation gets a route, or is listed above as one that has nothing to do with private facts."""
    shared_only = {f"{group}.{name}" for group, names in SHARED_ONLY.items() for name in names.split()}
    naming = {one.name for one in OPERATIONS if {"id", "ids", "fact", "project"} & set(one.request.__struct_fields__)}

    shared_only |= {"project.include", "project.feed", "project.subscribe", "project.unsubscribe", "ledger.growth"}
    assert {
        one.name
        for one in OPERATIONS
        if not (one.private.route or one.private.reads_sources or one.steps.removes == "erase" or one.access.for_user)
    } == shared_only
    not_facts = {"key.revoke", "key.update", "cluster.settle", "command.results"}  # their `id` is not a fact's
    refusing_private = {"team.read", "team.update"}  # they refuse `user`, the only private project
    published = {"transfer.read_followed", "transfer.update_followed"}  # only shared documents are published
    others = {"memory.candidates", "fact.dismissals", "project.set", "activity.list", "ledger.verify_external"}
    others.add("project.feed")  # private facts are never published
    others.add("vote.check_history")  # private facts take no votes
    assert not_facts | refusing_private | published | others == naming & shared_only


def test_hub_set_moves_facts_with_their_history(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop")
    laptop.call(ask.EnablePrivate(share_user=True))
    fact = laptop.store("I prefer quokka coffee", project="user", tags=["drinks"], key="drink")
    gone = laptop.store("I like quokka juice", project="user")
    laptop.call(ask.ReviseFact(id=fact.id, content=MINE))
    laptop.call(ask.RetractFact(id=gone.id))
    laptop.store(SHARED)
    before = [laptop.call(ask.ReadHistory(id=one.id)) for one in (fact, gone)]

    laptop.join(hub).sync()

    assert hub.texts() == [SHARED]
    assert b"quokka" not in raw(hub) + raw(laptop)
    assert [laptop.call(ask.ReadHistory(id=one.id[-8:])) for one in (fact, gone)] == before
    assert search(laptop) == {MINE, SHARED}
    assert laptop.call(ask.VerifyLedger()).ok
    assert hub.call(ask.VerifyLedger()).ok
    assert laptop.call(ask.Diagnose()).ok


def test_an_interrupted_move_sets_no_hub_and_is_finished_later(
    sites: Sites, hub: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    laptop = sites("laptop")
    laptop.call(ask.EnablePrivate(share_user=True))
    laptop.store(MINE, project="user")
    with monkeypatch.context() as patch:
        patch.setattr(moving.CopiedFactsErased, "apply", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            laptop.join(hub, name="first")
    assert not laptop.settings.hub_file.exists()

    laptop.join(hub).sync()

    assert [fact.content for fact in laptop.call(ask.ListFacts(project="user")).facts] == [MINE]
    assert b"quokka" not in raw(hub)


def test_running_server_notices_hub_and_hides_others_private_facts(sites: Sites, hub: Site) -> None:
    hub.call(ask.EnablePrivate(share_user=True))
    hub.store("I prefer green tea", project="user")
    server = sites("laptop", face="mcp")
    server.store(SHARED)
    laptop = sites("laptop").join(hub)

    assert server.store(MINE).project == "user"
    laptop.sync()

    assert hub.texts() == ["I prefer green tea", SHARED]
    assert search(server) == {MINE, SHARED}
    assert {fact.content for fact in server.call(ask.Recall()).facts} == {MINE, SHARED}
    event = events.read("codex", "SessionStart", json.dumps({"cwd": str(laptop.folder)}).encode(), {})
    with closing(recall.HookFiles(laptop.settings)) as files:
        found = recall._select(files, event, recall.HookQuery(project="work"))
    assert [fact.content for fact in found.facts] == [MINE, SHARED]


def test_an_existing_device_keeps_sharing_until_it_is_changed(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop")
    laptop.call(ask.SetHub(url=hub.url, key=hub.make_key(name="laptop"), share_user=True))
    laptop.join(hub, name="second")
    sent = laptop.store("I prefer green tea", project="user")
    laptop.sync()
    laptop.store(MINE, project="user")

    result = laptop.call(ask.EnablePrivate())
    laptop.sync()

    assert result.moved == 1
    assert result.copied == 1
    assert hub.texts() == ["I prefer green tea"]
    assert search(laptop) == {MINE, "I prefer green tea"}
    laptop.call(ask.ForgetFact(id=sent.id))
    assert hub.texts() == []


def test_forget_by_tag_erases_only_own_copies_on_the_hub(sites: Sites, hub: Site) -> None:
    hub.call(ask.EnablePrivate(share_user=True))
    hub.store("I prefer green tea", project="user", tags=["t"])
    laptop = sites("laptop")
    laptop.call(ask.SetHub(url=hub.url, key=hub.make_key(name="laptop"), share_user=True))
    laptop.store(MINE, project="user", tags=["t"])
    laptop.sync()
    laptop.call(ask.EnablePrivate())

    assert laptop.call(ask.ForgetFacts(tags=["t"], project="user", yes=True)).facts == 1

    assert ["I prefer green tea"] == hub.texts() == laptop.texts()
    assert set() == search(laptop)


def test_forgetting_by_type_erases_no_other_copies_on_the_hub(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop")
    laptop.call(ask.SetHub(url=hub.url, key=hub.make_key(name="laptop"), share_user=True))
    laptop.store(MINE, project="user")
    laptop.store("Buy tea", project="user", type="task")
    laptop.sync()
    laptop.call(ask.EnablePrivate())

    assert laptop.call(ask.ForgetFacts(types=["task"], project="user", yes=True)).facts == 1

    assert [MINE] == hub.texts() == laptop.texts()


def test_api_keys_never_reach_the_private_file(laptop: Site, hub: Site, tmp_path: Path) -> None:
    fact = laptop.store(MINE, project="user")
    key = laptop.make_key(scopes=["admin"])
    with cortex.open(laptop.serve().url, key=key, project="work") as visitor:
        visitor.enable_private(share_user=True)
        assert visitor.search("tea", all_projects=True) == []
        with pytest.raises(NotFound):
            visitor.show(fact.id)
        visitor.backup(str(tmp_path / "copy.db"))
        with pytest.raises(Forbidden, match="private"):
            visitor.store("I like wombat soup", project="user")
    laptop.sync()

    assert b"quokka" not in (tmp_path / "copy.db").read_bytes()
    assert b"wombat" not in raw(hub)
    assert hub.call(ask.VerifyLedger()).ok


def test_a_private_fact_about_a_shared_project(sites: Sites, hub: Site, tmp_path: Path) -> None:
    laptop = sites("laptop").join(hub, scopes=["admin"])
    stored = [laptop.store(f"Note {n} on tea", private=n % 2 == 0, tags=["t"]) for n in range(5)]
    laptop.sync()
    assert hub.texts() == ["Note 1 on tea", "Note 3 on tea"]
    with pytest.raises(Invalid, match=r"cannot vote on fact .*: it is private"):
        laptop.call(ask.CastVote(id=stored[0].id, vote=1))

    listed = []
    cursor = None
    for _ in range(3):
        page = laptop.call(ask.ListFacts(limit=2, cursor=cursor))
        listed = listed + [fact.id for fact in page.facts]
        cursor = page.next
    assert listed == [fact.id for fact in reversed(stored)]
    assert cursor is None
    for form in ("jsonl", "csv", "markdown"):
        assert laptop.call(ask.ExportFacts(output=str(tmp_path / form), format=form, all_projects=True)).facts == 5
    assert len((tmp_path / "csv").read_text().splitlines()) == 6
    assert laptop.call(ask.ReadStatus()).private_facts == 3
    assert laptop.call(ask.RenameProject(old="work", new="job")).facts == 5

    preview = laptop.call(ask.ForgetFacts(ids=[stored[0].id, stored[1].id]))
    with pytest.raises(Conflict):
        laptop.call(ask.ForgetFacts(ids=[stored[0].id], yes=True, if_digest=preview.digest))
    assert laptop.call(ask.ForgetFacts(ids=[stored[0].id, stored[1].id], yes=True, if_digest=preview.digest)).facts == 2
    assert b"Note 0" not in laptop.settings.private_db.read_bytes()
    assert len(laptop.call(ask.ListFacts(project="job")).facts) == 3


@pytest.mark.parametrize("form", ["jsonl", "csv", "markdown"])
def test_private_facts_stay_private_through_an_export(sites: Sites, hub: Site, tmp_path: Path, form: str) -> None:
    hub.store("I prefer green tea", project="user")
    laptop = sites("laptop").join(hub)
    other = sites("other").join(hub)
    note = 'My "wombat" tea,\r\naccount'
    fact = laptop.store("An earlier wombat", private=True, meta={"page": 3})
    note = laptop.call(ask.ReviseFact(id=fact.id, content=note)).content
    laptop.store(MINE, project="user")
    laptop.store(SHARED)
    laptop.sync()
    target = str(tmp_path / f"all.{form}")
    assert laptop.call(ask.ExportFacts(output=target, format=form, all_projects=True)).facts == 3

    first, again = (other.call(ask.ImportFiles(paths=[target], all_projects=True)) for _ in range(2))

    assert first.stored == 3
    assert first.exit_code == 0
    assert again.stored == 0
    assert again.duplicates == 3
    assert search(other) == {MINE, SHARED, note}
    assert not any(word in raw(other) for word in (b"wombat", b"quokka"))
    assert b"cortex_private" not in other.settings.private_db.read_bytes()
    with cortex.open(hub.url, key=hub.make_key(), project="work") as client, pytest.raises(Invalid, match="private"):
        client.import_files([target])


def test_imported_user_facts_never_enter_the_shared_file(laptop: Site, tmp_path: Path) -> None:
    lines = [{"content": MINE, "project": "user"}, {"content": SHARED, "project": "work"}]
    (tmp_path / "all.jsonl").write_text("\n".join(map(json.dumps, lines)))

    assert laptop.call(ask.ImportFiles(paths=[str(tmp_path / "all.jsonl")], all_projects=True)).stored == 2

    assert search(laptop) == {MINE, SHARED}
    assert b"quokka" not in raw(laptop)


def test_a_write_key_suffices_to_move_and_forget_many_private_facts(sites: Sites, hub: Site) -> None:
    laptop = sites("laptop")
    laptop.call(ask.StoreFacts(facts=[NewFact(content=f"quokka {n}", project="user", tags=["t"]) for n in range(300)]))

    laptop.join(hub).sync()

    assert laptop.call(ask.ReadHubStatus()).in_step
    assert b"quokka" not in raw(hub)
    assert laptop.call(ask.ForgetFacts(tags=["t"], all_projects=True, yes=True)).facts == 300


@pytest.mark.parametrize("encrypted", [False, True])
def test_a_backup_holds_both_files(sites: Sites, laptop: Site, tmp_path: Path, encrypted: bool) -> None:
    laptop.store(MINE, project="user")
    laptop.store(SHARED)
    other = sites("other")
    target = tmp_path / "backup"
    if encrypted:
        back_up_all(laptop.settings, str(target), "a long passphrase", ignore_progress)
        restore_all(other.settings, target, "a long passphrase", ignore_progress)
    else:
        laptop.call(ask.Backup(target=str(target)))
        restore(other.settings, target, ignore_progress)

    assert search(other) == {MINE, SHARED}
    assert b"quokka" not in raw(other)


@pytest.mark.parametrize("encrypted", [False, True])
def test_a_damaged_private_file_is_left_out_of_a_backup(sites: Sites, tmp_path: Path, encrypted: bool) -> None:
    laptop = sites("laptop")
    other = sites("other")
    target = tmp_path / "backup"
    laptop.store(SHARED)
    laptop.settings.private_db.write_bytes(b"damaged" * 1_000)

    if encrypted:
        result = back_up_all(laptop.settings, str(target), "a long passphrase", ignore_progress)
        restore_all(other.settings, target, "a long passphrase", ignore_progress)
    else:
        result = laptop.call(ask.Backup(target=str(target)))
        restore(other.settings, target, ignore_progress)

    assert result.exit_code == 1
    assert "memory.db.private" in str(result.private_error)
    assert other.texts() == [SHARED]


def test_a_restore_keeps_user_private_and_forgotten_facts_gone(sites: Sites, hub: Site, tmp_path: Path) -> None:
    laptop = sites("laptop")
    fact = laptop.store("My wombat tea account", private=True)
    laptop.call(ask.Backup(target=str(tmp_path / "backup")))
    laptop.join(hub).call(ask.ForgetFact(id=fact.id))

    restore(laptop.settings, tmp_path / "backup", ignore_progress)
    laptop = sites("laptop")
    laptop.store(MINE, project="user")

    assert search(laptop) == {MINE}
    assert b"quokka" not in raw(laptop)


def test_a_backup_of_a_node_holds_the_private_file_of_the_client(sites: Sites, hub: Site, tmp_path: Path) -> None:
    hub.store(SHARED)
    with cortex.open(hub.url, key=hub.make_key(scopes=["admin"]), project="work") as client:
        client.store(MINE, private=True)
        client.backup(str(tmp_path / "backup"))
    other = sites("other")

    restore(other.settings, tmp_path / "backup", ignore_progress)

    assert search(other) == {MINE, SHARED}


def test_a_client_of_a_node(hub: Site, tmp_path: Path) -> None:
    hub.store("I prefer green tea", project="user")
    hub.store(SHARED)
    environ = {"HOME": str(tmp_path), "CORTEX_URL": hub.url, "CORTEX_KEY": hub.make_key(), "CORTEX_PROJECT": "work"}
    command = [sys.executable, "-m", "cortex"]
    forked.run([*command, "private", "enable"], env=environ, cwd=tmp_path, check=True)
    (tmp_path / "all.jsonl").write_text(json.dumps({"content": MINE, "project": "user"}))
    imported = forked.run([*command, "import", "all.jsonl", "--all-projects"], env=environ, cwd=tmp_path, check=False)
    assert imported.returncode == 2

    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "t", "version": "1"}}
    calls = [
        ("initialize", hello),
        ("tools/call", {"name": "cortex_store", "arguments": {"content": MINE}}),
        ("tools/call", {"name": "cortex_search", "arguments": {"query": "tea"}}),
    ]
    pipe = subprocess.PIPE
    with forked.Popen([*command, "mcp", "start"], env=environ, cwd=tmp_path, stdin=pipe, stdout=pipe) as server:
        assert server.stdin is not None
        assert server.stdout is not None
        for number, (method, params) in enumerate(calls):
            line = json.dumps({"jsonrpc": "2.0", "id": number, "method": method, "params": params})
            server.stdin.write(f"{line}\n".encode())
            server.stdin.flush()
            answer = server.stdout.readline().decode()

    assert MINE in answer
    assert SHARED in answer
    assert "green" not in answer
    assert b"quokka" not in raw(hub)
