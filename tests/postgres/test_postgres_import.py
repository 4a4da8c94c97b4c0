"""What is special about importing mem0's users into PostgreSQL. tests/client/test_user_import.py has the rest."""

import json
import os
import subprocess
import sys
import uuid

import psycopg
import pytest

import forked
from earlier_releases import use_release
from postgres_servers import SIGNING_KEY, needs_postgres, run_sql, wait_for_sessions, wait_until
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]

USERS = ("ana", "bob", "cy")


@pytest.fixture
def export(tmp_path):
    """A file as the guide writes it, with one line for each user."""
    with (tmp_path / "mem0.jsonl").open("w") as file:
        for user in USERS:
            rows = [{"id": str(uuid.uuid4()), "memory": f"Likes {what}", "user_id": user} for what in ("tea", "chess")]
            print(json.dumps({"results": rows}), file=file)
    return file.name


@pytest.fixture
def environment(database_url):
    return os.environ | {"CORTEX_DB": database_url, "CORTEX_SIGNING_KEY": SIGNING_KEY, "CORTEX_EMBEDDER_KIND": "none"}


def count_facts(memory):
    return [len(memory.for_user(user).export()) for user in USERS]


def test_serving_host_sees_the_import(open_host, export):
    ana = open_host().for_user("ana")
    ana.show(ana.store("Lives in Leeds").id)

    report = open_host().import_files([export])

    assert report.stored == 6
    assert report.pending == 0
    assert ana.search("chess", mode="semantic")[0].fact.content == "Likes chess"
    ana.retract(ana.search("tea")[0].fact.id)
    assert ana.verify().ok


def test_killed_import_is_finished_by_the_next(open_host, export, environment, database_url):
    memory = open_host()
    bob = memory.for_user("bob")
    bob.add("Hello")
    command = [sys.executable, "-m", "cortex", "import", export]
    with psycopg.connect(database_url) as blocker:
        blocker.execute("SELECT 1 FROM cortex.chain WHERE project = %s FOR UPDATE", (bob.project,))
        with forked.Popen(command, env=environment) as process:
            wait_until(lambda: memory.for_user("ana").export())  # this host's embedding may wait for the lock too
            wait_for_sessions(database_url, "wait_event_type = 'Lock'")
            process.kill()
    assert count_facts(memory) == [2, 1, 0]

    forked.run(command, env=environment, check=True)

    assert count_facts(memory) == [2, 3, 2]


def test_damaged_user_does_not_stop_the_others(open_host, export, database_url):
    memory = open_host(embedder=None, embedder_kind="none")
    project = memory.for_user("bob").store("Lives in Leeds").project
    run_sql(database_url, "UPDATE cortex.chain SET checkpoint = '', stamp = 1 WHERE project = %s", project)

    report = memory.import_files([export])

    assert report.stored == 4
    assert report.lost == 2
    assert project in report.files[0].skips[0].reason


def test_memories_without_a_user_and_other_formats_are_reported(open_host, tmp_path):
    (tmp_path / "agent.json").write_text('{"results": [{"id": "m1", "memory": "Be brief", "agent_id": "a1"}]}')
    (tmp_path / "notes.md").write_text("# Notes\n\nBe brief.\n")

    agent, notes = open_host().import_files([str(tmp_path / "agent.json"), str(tmp_path / "notes.md")]).files

    assert agent.lost == 1
    assert "no `user_id`" in agent.skips[0].reason
    assert "cannot keep users apart" in notes.error


def test_users_of_the_last_release_get_their_memories(open_host, export, environment):
    program = "import cortex; cortex.open().for_user('ana').add('I live in Leeds')"
    subprocess.run([sys.executable, "-c", program], env=environment | use_release("2f9b56ae"), check=True)
    memory = open_host()

    memory.import_files([export])

    assert count_facts(memory) == [3, 2, 2]
    assert memory.for_user("ana").verify().ok
