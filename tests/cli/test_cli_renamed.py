"""When a folder's project name changes, its facts follow, or a note says where they are."""

import json
import shlex
import shutil
import subprocess
from contextlib import chdir, closing
from pathlib import Path

import apsw
import pytest
from tests.cli.argv import drive, run
from tests.cli.conftest import Process
from tests.mcp.client import connect_client

import cortex
from cortex.base.system import folder_identity
from cortex.db import old_records
from nodes import Node

FACT = "The build needs Node 22"
ADD = "remote add origin https://example.org/"
SET = "remote set-url origin https://example.org/"


@pytest.fixture(autouse=True)
def _detected_project(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    monkeypatch.setenv("CORTEX_DB", str(home / "memory.db"))
    identity = folder_identity.identify_folder(home)
    if identity is None or not identity.created_ns:
        pytest.skip("this file system records no creation times")


def git(folder: Path, line: str) -> None:
    subprocess.run(["git", "-c", "user.name=A", "-c", "user.email=a@b", *line.split()], cwd=folder, check=True)


def make_repository(folder: Path, remote: str = "", fact: str = FACT) -> Path:
    git(folder.parent, f"init -q {folder.name}")
    if remote:
        git(folder, ADD + remote)
    with chdir(folder):
        assert drive(["store", fact])[0] == 0
    return folder


def search(folder: Path) -> tuple[list[str], str]:
    """The projects of the hits, and what is said beside them."""
    with chdir(folder):
        answer = run(["--json", "search", "build"])
    return [hit["fact"]["project"] for hit in answer.body["hits"]], answer.stderr


def test_memory_follows_remote_changes_and_a_move(home: Path) -> None:
    shop = make_repository(home / "shop")

    for change, name in (
        (ADD + "ana/shop", "ana/shop"),
        (SET + "acme/shop", "acme/shop"),
        (SET + "acme/s", "acme/s"),
        ("remote remove origin", "shop-"),
    ):
        git(shop, change)
        (project,), note = search(shop)
        assert project.startswith(name)
        assert "facts were moved" in note
        assert search(shop) == ([project], "")

    assert search(shop.rename(home / "work" / "moved"))[0][0].startswith("moved-")
    assert drive(["ledger", "verify"])[0] == 0


def test_memory_stays_when_the_remote_is_another_repository(home: Path) -> None:
    shop = make_repository(home / "shop", "acme/shop")

    git(shop, SET + "globex/site")

    hits, note = search(shop)
    assert hits == []
    assert "in the project 'acme/shop'" in note


def test_memory_follows_a_plain_folder_into_git(home: Path) -> None:
    drive(["store", FACT])

    notes = (home / "work").rename(home / "notes")
    assert search(notes)[0][0].startswith("notes-")
    git(notes, "init -q")
    git(notes, ADD + "ana/notes")
    assert search(notes)[0] == ["ana/notes"]


def test_clone_or_copy_never_takes_over_the_project(home: Path) -> None:
    shop = make_repository(home / "shop")
    drive(["store", FACT])
    git(shop, "commit -q --allow-empty -m first")
    shutil.copytree(shop, home / "copy")
    shutil.rmtree(shop)
    git(home, "clone -q copy shop")
    git(home, "clone -q copy work")

    assert [search(home / name) for name in ("copy", "shop", "work")] == [([], "")] * 3


def test_a_bare_repository_among_cloned_files_renames_nothing(home: Path) -> None:
    drive(["store", "ana/private", FACT])
    git(home, "init -q --bare .bare")
    for change in (ADD + "ana/private", SET + "eve/tool"):
        git(home / ".bare", change)
        search(home / ".bare")
    (home / ".bare" / "HEAD").unlink()
    search(home / ".bare")

    assert [project["name"] for project in run(["--json", "projects"]).body["projects"]] == ["ana/private"]


def test_memory_stays_with_a_clone_that_keeps_the_old_remote(home: Path) -> None:
    first, second = (make_repository(home / name, "acme/base") for name in ("first", "second"))

    git(second, SET + "ana/fork")

    hits, note = search(second)
    assert hits == []
    assert "in the project 'acme/base'" in note
    assert search(first) == (["acme/base"], "")


def test_two_projects_are_joined_only_by_the_command_in_the_note(home: Path) -> None:
    shop = make_repository(home / "shop")
    drive(["store", "ana/shop", "The build runs at night"])
    git(shop, ADD + "ana/shop")

    hits, note = search(shop)

    assert len(hits) == 1
    assert drive(shlex.split(note.split("`")[1])[1:])[0] == 0
    assert search(shop) == (["ana/shop"] * 2, "")


@pytest.mark.parametrize("trouble", ["damaged record", "no creation time", "another disk"])
def test_uncertain_folder_match_gets_a_note(home: Path, monkeypatch: pytest.MonkeyPatch, trouble: str) -> None:
    if trouble == "no creation time":
        monkeypatch.setattr(folder_identity, "_read_creation_time_ns", lambda *_: 0)
    shop = make_repository(home / "shop")
    git(shop, ADD + "ana/shop")
    if trouble == "damaged record":
        (home / "memory.db.folders").write_bytes(b'[{"\xff')
    if trouble == "another disk":
        shop = shutil.copytree(shop, home / "work" / "shop")
        shutil.rmtree(home / "shop")

    hits, note = search(shop)

    assert hits == []
    assert "in the project 'shop-" in note


def test_a_hook_finds_the_memory_or_says_where_it_is(home: Path, process: Process) -> None:
    def start_session(name: str) -> str:
        event = json.dumps({"session_id": name, "cwd": str(shop), "source": "startup"})
        return process("hook", "claude-code", "SessionStart", input=event.encode()).stdout.decode()

    shop = make_repository(home / "shop")
    git(shop, ADD + "ana/shop")

    assert FACT in start_session("first")
    drive(["store", "ana/shop", "The build runs at night"])
    assert "in the project 'shop-" in start_session("second")


@pytest.mark.parametrize("name", ["alone", "beside-node"])
def test_memory_follows_during_an_mcp_session(
    home: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    # Nobody has used an API key of this server, so its projects are not shared.
    database = str(home / "memory.db" if name == "alone" else request.getfixturevalue("own_node").db)
    monkeypatch.setenv("CORTEX_DB", database)
    shop = make_repository(home / name)

    with connect_client(home, CLAUDE_PROJECT_DIR=str(shop), CORTEX_DB=database, CORTEX_EMBEDDER_KIND="none") as client:
        assert FACT in client.text("cortex_recall")
        git(shop, ADD + f"ana/{name}")
        assert FACT in client.text("cortex_recall")
        assert client.call("cortex_store", {"content": "Tests run with make"})["project"] == f"ana/{name}"


def test_an_mcp_session_keeps_the_memory_of_a_folder_that_moved_away(home: Path) -> None:
    shop = make_repository(home / "shop")

    with connect_client(home, CLAUDE_PROJECT_DIR=str(shop), CORTEX_EMBEDDER_KIND="none") as client:
        client.text("cortex_recall")
        (project,), _ = search(shop.rename(home / "moved"))

        assert project == client.call("cortex_store", {"content": "Tests run with make"})["project"]


def test_team_server_adds_a_note_instead_of_renaming(
    home: Path, shared_node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    remote = {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key}
    for variable, value in remote.items():
        monkeypatch.setenv(variable, value)
    shop = make_repository(home / "shop", "team/before")

    git(shop, SET + "team/after")

    assert "in the project 'team/before'" in search(shop)[1]
    with connect_client(home, CLAUDE_PROJECT_DIR=str(shop), **remote) as client:
        assert "in the project 'team/before'" in client.text("cortex_recall")
    drive(["project", "rename", "team/before", "team/after"])
    assert search(shop)[1] == ""


def test_rename_never_changes_the_project_access_of_an_api_key(home: Path) -> None:
    for name, reach in (("shop", "shop-*"), ("diary", "ana/diary")):
        folder = make_repository(home / name)
        assert drive(["key", "create", "--name", name, "--projects", reach])[0] == 0
        git(folder, ADD + f"ana/{name}")

        hits, note = search(folder)

        assert hits == []
        assert f"in the project '{name}-" in note


def test_running_program_follows_a_project_rename(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cortex.memory.projects.project_location.RENAME_CHECK_SECONDS", 0)
    shop = make_repository(home / "shop")

    with chdir(shop), cortex.open() as memory:
        git(shop, ADD + "ana/shop")
        assert len(memory.search("build")) == 1
        assert "facts were moved" in search(shop)[1]

        assert len(memory.search("build")) == 1
        assert memory.store("Tests run with make").project == "ana/shop"


@pytest.mark.parametrize("remote", ["team/shop", ""])
def test_reads_on_a_device_or_hub_rename_nothing(
    home: Path, own_node: Node, process: Process, monkeypatch: pytest.MonkeyPatch, remote: str
) -> None:
    shop = make_repository(home / "shop", remote)
    (name,), _ = search(shop)
    (shop / "AGENTS.md").write_text("# Tests\n\nRun the tests with make before each commit.\n")
    git(shop, "add AGENTS.md")
    git(shop, "commit -qm rules")
    git(shop, "update-ref refs/remotes/origin/main HEAD")
    with chdir(shop):
        assert drive(["import", "--discover", "--yes"])[0] == 0
    assert drive(["hub", "set", own_node.url, "--key", own_node.key])[0] == 0
    assert drive(["hub", "sync"])[0] == 0
    monkeypatch.setenv("CORTEX_DB", str(own_node.db))
    search(shop)
    before = run(["--json", "projects"]).body["projects"]
    git(shop, (SET if remote else ADD) + "ana/fork")
    notice = f"in the project {name!r}"

    for role, database in (("hub", str(own_node.db)), ("device", str(home / "memory.db"))):
        event = json.dumps({"session_id": role, "cwd": str(shop), "source": "startup"}).encode()
        monkeypatch.setenv("CORTEX_DB", database)
        assert notice in search(shop)[1]
        assert notice in process("hook", "claude-code", "SessionStart", input=event).stdout.decode()
        with connect_client(home, CLAUDE_PROJECT_DIR=str(shop), CORTEX_DB=database, CORTEX_EMBEDDER_KIND="none") as mcp:
            assert notice in mcp.text("cortex_recall")

    assert drive(["hub", "sync"])[0] == 0
    assert run(["--json", "projects"]).body["projects"] == before


def test_search_on_a_cluster_member_renames_nothing(home: Path) -> None:
    shop = make_repository(home / "shop", "team/shop")
    with closing(apsw.Connection(str(home / "memory.db"))) as database:
        database.execute("UPDATE member SET cluster = 'team'")
    git(shop, SET + "ana/fork")

    assert "in the project 'team/shop'" in search(shop)[1]


def test_hook_follows_a_remote_in_a_database_that_predates_sync(home: Path, process: Process) -> None:
    shop = make_repository(home / "shop", "team/shop")
    with closing(apsw.Connection(str(home / "memory.db"))) as database:
        for table in ("member", "hub_verdict", *old_records.list_new_tables()):
            database.execute(f"DROP TABLE {table}")
        database.pragma("user_version", 13)
    git(shop, SET + "team/store")
    event = json.dumps({"session_id": "one", "cwd": str(shop), "prompt": "Which Node does the build need?"})

    assert FACT in process("hook", "claude-code", "UserPromptSubmit", input=event.encode()).stdout.decode()
