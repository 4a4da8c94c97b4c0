"""The project `user` is private from its creation, and an earlier release's personal facts become private."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Teammate
from tests.promises.test_private import ana as ana  # noqa: PLC0414 - a fixture
from tests.promises.test_private import connect, has_text, is_shared, sync

import forked
from earlier_releases import COMMITS, use_release
from kills import run_until_step
from nodes import Node, run_server

PERSONAL = "I prefer short answers because of my migraines"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with run_server(tmp_path) as started:
        yield started


def run_earlier(mate: Teammate, *words: str) -> Any:
    with mate.at_work():
        env = os.environ | use_release(COMMITS["0.4.0"]) | {"CORTEX_RESIDENT": "off"}
        command = [sys.executable, "-m", "cortex", *words, "--json"]
        done = subprocess.run(command, env=env, capture_output=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout)


@contextmanager
def serve(host: Teammate, port: str, **variables: str) -> Iterator[str]:
    command = [sys.executable, "-m", "cortex", "serve", "--port", port]
    with host.at_work():
        process = subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE, text=True)
    with process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def list_personal(mate: Teammate) -> list[str]:
    return sorted(fact["content"] for fact in mate.ask("list", "--project", "user")["facts"])


def store_with_key(node: Node, **fields: Any) -> httpx2.Response:
    return httpx2.post(f"{node.url}/v1/facts", json=fields, headers={"Authorization": f"Bearer {node.key}"})


def test_import_of_a_database_names_its_private_file(ana: Teammate, tmp_path: Path) -> None:
    other = str(tmp_path / "other.db")
    ana.store("Deploys are on Tuesday", "--db", other)
    ana.store(PERSONAL, "--db", other)

    assert "other.db.private: import that file with --private" in ana.run("import", other)

    ana.run("import", f"{other}.private", "--private", "--all-projects")
    assert list_personal(ana) == [PERSONAL]


def test_colleague_cannot_read_the_hosts_facts(ana: Teammate, node: Node, tmp_path: Path) -> None:
    host = Teammate(node.db.parents[1], ana.clone)
    host.store(PERSONAL)
    connect(ana, node, "client")
    assert ana.ask("list", "--all-projects")["facts"] == []
    assert list_personal(host) == [PERSONAL]


@pytest.mark.parametrize("role", ["client", "device", "served device"])
def test_personal_facts_stay_on_the_machine(ana: Teammate, node: Node, role: str) -> None:
    connect(ana, node, role)
    ana.store(PERSONAL)
    ana.store("My migraines begin at noon", "--project", "user")
    sync(ana)
    assert not has_text(node.db, "migraines")
    assert len(list_personal(ana)) == 2


def test_api_key_stores_in_user_only_if_the_server_shares_it(ana: Teammate, node: Node) -> None:
    assert store_with_key(node, content=PERSONAL, detect_preference=True).status_code == 403
    ana.run("private", "enable", "--share-user", "--db", str(node.db))
    connect(ana, node, "client")
    ana.run("private", "enable", "--share-user")
    ana.store(PERSONAL)
    assert has_text(node.db, PERSONAL)


def test_server_in_the_home_folder_gives_keys_a_shared_project(tmp_path: Path) -> None:
    with run_server(tmp_path, CORTEX_PROJECT="") as node:
        assert store_with_key(node, content="Deploys are on Tuesday").json()["project"] == "default"


def test_share_user_sends_earlier_facts_but_not_those_marked_private(ana: Teammate, node: Node) -> None:
    ana.store(PERSONAL)
    ana.store("My doctor is Dr. Quokka", "--project", "user", "--private")
    preview = ana.ask("hub", "set", node.url, "--key", node.key, "--share-user", "--dry-run")
    assert preview["leaving"] == {"user": 1}
    connect(ana, node, "device", "--share-user")
    ana.store("I prefer tabs")
    sync(ana)
    assert has_text(node.db, PERSONAL)
    assert has_text(node.db, "I prefer tabs")
    assert not has_text(node.db, "Quokka")
    assert len(list_personal(ana)) == 3


def test_share_user_says_that_it_erases_histories(ana: Teammate) -> None:
    ana.run("revise", ana.store("I prefer long answers"), PERSONAL)
    output = ana.run("private", "enable", "--share-user")
    assert "shared 1 fact of `user` under new ids, and erased any earlier revisions" in output


@pytest.mark.parametrize("is_retracted", [False, True])
def test_erasure_in_user_names_what_the_server_still_has(ana: Teammate, node: Node, is_retracted: bool) -> None:
    ana.run("private", "enable", "--share-user", "--db", str(node.db))
    other_id = store_with_key(node, content="My editor is vim", project="user").json()["id"]
    connect(ana, node, "client")
    ana.run("private", "enable", "--share-user")
    fact_id = ana.store("My shell is fish", "--project", "user")
    if is_retracted:
        ana.run("retract", fact_id)
    ana.run("private", "enable")
    ana.store("I cook fish on Fridays", "--project", "user")
    forget = ("forget", "--containing", "FISH", "--project", "user")

    for options in (["--yes"], ["--yes"], []):
        output = ana.run(*forget, *options, code=1)
        assert fact_id[-8:] in output
        assert other_id[-8:] not in output
        assert list_personal(ana) == []

    ana.run("forget", fact_id)
    ana.run(*forget, "--yes")
    assert not has_text(node.db, "fish")
    assert has_text(node.db, "vim")


@pytest.mark.slow
def test_full_export_after_an_upgrade_has_no_note(ana: Teammate) -> None:
    run_earlier(ana, "store", PERSONAL)
    ana.store("Deploys are on Tuesday")
    ana.run("forget", "--containing", "migraines", "--project", "user", "--yes")
    assert "note:" not in ana.run("export", "--all-projects")


def test_full_export_says_that_it_omits_shared_user_facts(ana: Teammate, node: Node) -> None:
    host = Teammate(node.db.parents[1], ana.clone)
    host.run("private", "enable", "--share-user")
    ana.run("hub", "set", node.url, "--key", node.key, "--share-user")
    host.store(PERSONAL)
    sync(ana)
    ana.run("private", "enable")

    assert "left out the shared database's `user` facts" in ana.run("export", "--all-projects")


def test_mixed_batch_that_replaces_a_private_fact_stores_nothing(ana: Teammate) -> None:
    old_id = ana.store("I drink coffee", "--project", "user")
    ana.store("I drink tea", "--project", "user", "--replaces", old_id)
    facts = [
        {"content": "Deploys are on Tuesday"},
        {"content": "I drink mate", "project": "user", "replaces": [old_id]},
    ]

    assert "store it separately" in ana.run("store-batch", json.dumps(facts), code=2)

    assert not is_shared(ana, "Tuesday")


def test_move_out_of_user_says_how_to_share(ana: Teammate) -> None:
    moved = ana.ask("revise", ana.store(PERSONAL), "--project", "shop")
    assert f"To share it, run `cortex private share {moved['id'][-8:]}`." in moved["notes"]


@pytest.mark.parametrize("role", ["host", "device", "single machine"])
def test_move_into_user_leaves_no_shared_text(ana: Teammate, node: Node, role: str) -> None:
    if role == "host":
        ana = Teammate(node.db.parents[1], ana.clone)
    if role == "device":
        connect(ana, node, role)
    fact_id = ana.store("Bob is on a performance plan")
    if role == "device":
        sync(ana)

    if role == "device":  # the erasure reaches every node
        assert "--erase-source" in ana.run("revise", fact_id, "--project", "user", code=1)
    output = ana.run("revise", fact_id, "--project", "user", *(["--erase-source"] if role == "device" else []))

    assert "Private" in output
    assert "now shares" not in output
    assert list_personal(ana) == ["Bob is on a performance plan"]
    assert not has_text(node.db, "performance")
    assert not has_text(ana.home / ".cortex/cortex.db", "performance")
    assert ana.ask("verify")["ok"]


@pytest.mark.parametrize("forgotten", ["original", "moved"])
def test_either_id_forgets_a_fact_that_moved_into_user(ana: Teammate, forgotten: str) -> None:
    ids = {"original": ana.store("Deploys are on Tuesday")}
    ids["moved"] = ana.ask("revise", ids["original"], "--project", "user")["id"]

    ana.run("forget", ids[forgotten])

    assert list_personal(ana) == []


@pytest.mark.parametrize("has_private_backup", [False, True])
def test_restore_keeps_a_fact_that_moved_into_user(ana: Teammate, tmp_path: Path, has_private_backup: bool) -> None:
    fact_id = ana.store("Bob is on a performance plan")
    if has_private_backup:
        ana.store("I like tea", "--project", "user")
    ana.run("backup", str(tmp_path / "backup.db"))
    ana.run("revise", fact_id, "--project", "user")

    ana.run("restore", str(tmp_path / "backup.db"))

    assert "Bob is on a performance plan" in list_personal(ana)
    assert not is_shared(ana, "performance")
    assert ana.ask("verify")["ok"]


@pytest.mark.parametrize("was_moved", [False, True])
def test_move_into_user_erases_a_history_only_on_request(ana: Teammate, was_moved: bool) -> None:
    fact_id = ana.store("Deploys are on Monday")
    ana.run("revise", fact_id, "Deploys are on Tuesday")
    if was_moved:
        fact_id = ana.ask("revise", fact_id, "--project", "other")["id"]

    assert "--erase-source" in ana.run("revise", fact_id, "--project", "user", code=1)
    assert list_personal(ana) == []

    ana.run("revise", fact_id, "--project", "user", "--erase-source")
    assert list_personal(ana) == ["Deploys are on Tuesday"]
    assert not is_shared(ana, "Deploys")


@pytest.mark.parametrize("is_connected", [False, True])
def test_client_cannot_move_a_servers_fact_into_user(ana: Teammate, node: Node, is_connected: bool) -> None:
    if is_connected:
        ana.run("connect", node.url, "--key", node.key, "--yes")
    else:
        connect(ana, node, "client")
    fact_id = ana.store("Bob is on a performance plan")

    assert "cortex store TEXT --project user" in ana.run("revise", fact_id, "--project", "user", code=2)
    assert list_personal(ana) == []


@pytest.mark.parametrize("selection", [["--containing", "fish"], ["--all"], ["--tag", "food"]], ids=str)
def test_hosts_erasure_in_user_names_the_facts_of_others(ana: Teammate, node: Node, selection: list[str]) -> None:
    host = Teammate(node.db.parents[1], ana.clone)
    host.run("private", "enable", "--share-user")
    connect(ana, node, "device", "--share-user")
    fact_id = ana.store("My shell is fish", "--project", "user", "--tag", "food")
    sync(ana)
    host.store("I fry fish", "--project", "user", "--tag", "food")
    host.run("private", "enable")
    forget = ("forget", *selection, "--project", "user", "--yes")

    assert f"`cortex forget {fact_id[-8:]}`" in host.run(*forget, code=1)
    assert list_personal(host) == []
    host.run("forget", "--containing", "vim", "--project", "user", "--yes")

    host.run("forget", fact_id)
    host.run(*forget)
    assert not has_text(node.db, "fish")


def test_mixed_batch_says_which_part_is_stored(ana: Teammate, node: Node) -> None:
    connect(ana, node, "client")
    old_id = ana.store("Answer briefly", "--type", "preference")
    ana.store("Answer in full", "--type", "preference", "--replaces", old_id)
    facts = [
        {"content": "Deploys are on Tuesday"},
        {"content": "I drink mate", "project": "user"},
        {"content": "Answer in verse", "type": "preference", "replaces": [old_id]},
        {"content": "Invoices are sent on Friday"},
    ]

    output = ana.run("store-batch", json.dumps(facts), code=1)

    assert "only the shared part is stored (facts[0], facts[3])" in output
    assert has_text(node.db, "Invoices")
    assert list_personal(ana) == []


@pytest.mark.slow
def test_upgrade_moves_histories_and_survives_a_restore(ana: Teammate, tmp_path: Path) -> None:
    fact_id = run_earlier(ana, "store", "I prefer long answers", "--tag", "style")["id"]
    run_earlier(ana, "revise", fact_id, PERSONAL)
    run_earlier(ana, "pin", fact_id)
    run_earlier(ana, "retract", run_earlier(ana, "store", "I prefer tabs")["id"])
    before = run_earlier(ana, "show", fact_id)
    run_earlier(ana, "backup", str(tmp_path / "old.backup"))
    assert PERSONAL in json.dumps(ana.start_session("before"))
    ben = Teammate(tmp_path / "ben", ana.clone)
    for mate, command in [(ana, ["list"]), (ana, ["restore"]), (ben, ["restore"])]:
        if command == ["restore"]:
            mate.run("restore", str(tmp_path / "old.backup"))
        assert list_personal(mate) == [PERSONAL]
        after = mate.ask("show", fact_id)
        assert {
            name: after[name] for name in ("revision", "tags", "pinned", "valid_from", "recorded_at")
        }.items() <= before.items()
        assert not is_shared(mate, "I prefer")
        assert has_text(mate.home / ".cortex/cortex.db.private", "I prefer tabs")
        assert mate.ask("verify")["ok"]
    assert PERSONAL in json.dumps(ana.start_session("after"))


@pytest.mark.slow
def test_upgraded_server_moves_them_before_it_serves(ana: Teammate) -> None:
    run_earlier(ana, "store", PERSONAL)
    key = run_earlier(ana, "key", "create", "--name", "ben")["secret"]
    command = [sys.executable, "-m", "cortex", "serve", "--port", "0"]
    with ana.at_work(), forked.Popen(command, stdout=subprocess.PIPE, env=dict(os.environ)) as server:
        try:
            assert server.stdout is not None
            url = server.stdout.readline().decode().strip()
            listed = httpx2.get(f"{url}/v1/facts?all_projects=true", headers={"Authorization": f"Bearer {key}"})
        finally:
            server.terminate()
    assert listed.json()["facts"] == []
    assert list_personal(ana) == [PERSONAL]


@pytest.mark.slow
def test_upgrade_moves_them_for_an_agent_in_a_reviewed_memory(ana: Teammate) -> None:
    run_earlier(ana, "store", PERSONAL)
    run_earlier(ana, "project", "set", "*", "--admit", "reviewed", "--yes")
    ana.variables["CLAUDECODE"] = "1"
    assert list_personal(ana) == [PERSONAL]
    assert not is_shared(ana, PERSONAL)


@pytest.mark.slow
def test_move_can_be_interrupted(ana: Teammate, tmp_path: Path) -> None:
    run_earlier(ana, "store", PERSONAL)
    ana.run("migrate")
    original = shutil.copytree(ana.home / ".cortex", tmp_path / "original")
    assert is_shared(ana, PERSONAL)
    work = partial(list_personal, ana)
    steps = run_until_step(work, None, after="move_user_facts")
    assert steps
    for step in range(0, steps, max(1, steps // 8)):
        shutil.rmtree(ana.home / ".cortex")
        shutil.copytree(original, ana.home / ".cortex")
        run_until_step(work, step, after="move_user_facts")
        assert list_personal(ana) == [PERSONAL]
        assert not is_shared(ana, PERSONAL)
        assert ana.ask("verify")["ok"]


@pytest.mark.slow
def test_processes_can_move_at_once(ana: Teammate, tmp_path: Path) -> None:
    notes = tmp_path / "notes.txt"
    notes.write_text("\n\n".join(f"My habit number {number} is worth noting." for number in range(50)))
    stored = run_earlier(ana, "import", str(notes), "--project", "user")["stored"]
    command = [sys.executable, "-m", "cortex", "list", "--project", "user", "--limit", "100", "--json"]
    with ana.at_work():
        readers = [forked.Popen(command, stdout=subprocess.PIPE, env=dict(os.environ)) for _ in range(3)]
        assert [len(json.loads(reader.communicate()[0])["facts"]) for reader in readers] == [stored] * 3
    assert not is_shared(ana, "habit")
    assert ana.ask("verify")["ok"]


@pytest.mark.slow
def test_upgraded_device_keeps_its_choice_to_share(ana: Teammate, node: Node) -> None:
    run_earlier(ana, "store", PERSONAL)
    run_earlier(ana, "hub", "set", node.url, "--key", node.key, "--share-user")
    ana.store("I prefer tabs")
    sync(ana)
    assert has_text(node.db, PERSONAL)
    assert has_text(node.db, "I prefer tabs")


@pytest.mark.slow
def test_upgrade_erases_nothing_that_a_hub_has(ana: Teammate, tmp_path: Path) -> None:
    hub = Teammate(tmp_path / "hub", tmp_path / "hub" / "work")
    hub.clone.mkdir(parents=True)
    key = run_earlier(hub, "init")["api_key"]
    with serve(hub, "0", **use_release(COMMITS["0.4.0"])) as url:
        run_earlier(ana, "hub", "set", url, "--key", key, "--share-user")
        run_earlier(ana, "store", PERSONAL)
        run_earlier(ana, "hub", "sync")
    run_earlier(ana, "store", "I prefer tabs")
    ana.variables |= {"CORTEX_HUB_URL": url, "CORTEX_HUB_KEY": key}  # such a device never chose to share
    with serve(hub, url.rpartition(":")[2]):
        sync(ana)
    assert list_personal(ana) == [PERSONAL, "I prefer tabs"]
    assert has_text(hub.home / ".cortex/cortex.db", PERSONAL)
    assert not has_text(hub.home / ".cortex/cortex.db", "I prefer tabs")
