"""`status` and `doctor` on PostgreSQL."""

import json

import pytest

from cortex.base import times
from cortex.cli.main import main
from cortex.postgres import overview
from postgres_servers import PASSWORD, SIGNING_KEY, needs_postgres, run_sql
from suites import needs_package

pytestmark = [needs_package("psycopg"), needs_postgres]


@pytest.fixture
def command(database_url, monkeypatch, capfd):
    monkeypatch.setenv("CORTEX_DB", database_url)
    monkeypatch.setenv("CORTEX_SIGNING_KEY", SIGNING_KEY)
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")

    def run(*arguments):
        code = main(list(arguments))
        output = "".join(capfd.readouterr())
        assert PASSWORD not in output
        return code, output

    return run


def list_failures(diagnosis):
    return [check.name for check in diagnosis.checks if not check.ok]


def test_status_of_an_empty_database(command):
    code, output = command("status")

    assert code == 0
    assert output.split()[:4] == ["users", "0", "facts", "0"]


def test_status_counts_users_and_facts(command, open_host):
    memory = open_host(embedder=None, embedder_kind="none")
    for user in ("ana", "bob", "cy"):
        memory.for_user(user).store("Likes tea")
    memory.for_user("bob").store("Lives in Leeds")
    memory.for_user("cy").erase()

    status = json.loads(command("status", "--json")[1])

    assert status["projects"] == 2
    assert status["facts"] == 3
    assert status["forgotten"] == 1
    assert status["pending"] == 3
    assert "3 texts" in command("status")[1]


def test_dialogue_windows_of_format_2_are_not_pending(command, open_host, database_url):
    project = open_host(embedder=None, embedder_kind="none").for_user("ana").store("Likes tea").project
    run_sql(database_url, "UPDATE cortex.pending SET task = 2 WHERE project = %s", project)

    assert json.loads(command("status", "--json")[1])["pending"] == 0


def test_status_estimates_large_tables(open_host, monkeypatch):
    memory = open_host(embedder=None, embedder_kind="none")
    memory.for_user("ana").add([f"Message {number} " + "tea " * 100 for number in range(1_000)])
    monkeypatch.setattr(overview, "COUNTED_ENTRIES_MAX", 600)

    assert 600 < memory.status().facts < 1_400


def test_doctor_passes(command):
    code, output = command("doctor")

    assert code == 0
    assert "all checks passed" in output


def test_doctor_reports_another_signing_key(command, open_host, monkeypatch):
    open_host()
    monkeypatch.setenv("CORTEX_SIGNING_KEY", "another-key-that-is-long-enough-too")

    code, output = command("doctor")

    assert code == 1
    assert "another signing key" in output


def test_doctor_reports_a_read_only_database(open_host, database_url):
    memory = open_host()
    run_sql(database_url, "ALTER ROLE CURRENT_USER SET default_transaction_read_only = on")
    memory.close()

    assert list_failures(open_host().doctor()) == ["database"]


def test_doctor_reports_a_wrong_clock(open_host, monkeypatch):
    memory = open_host()
    monkeypatch.setattr(times, "now", lambda: "2020-01-01T00:00:00.000000Z")

    assert list_failures(memory.doctor()) == ["clock"]


def test_doctor_reports_an_expiring_api_key(open_host):
    memory = open_host()
    memory.create_key(name="app", scopes=["write"], expires="1d")

    assert list_failures(memory.doctor()) == ["API keys"]
