"""The output for a user with one machine, no server and no votes."""

import json
from pathlib import Path

import pytest
from tests.cli.test_cli_guesses import read_fact, type_command

UNUSED_FEATURES = ("cluster", "vote", "admin key", "origin", "ledger", "checkpoint", "unscrubbed", "write-ahead")


@pytest.fixture
def fact_id():
    type_command("store 'Deploys run on Monday'")
    return read_fact()["id"]


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_unused_features_are_shown_only_with_full(fact_id, command):
    output = type_command(command)

    assert [word for word in UNUSED_FEATURES if word in output] == []
    assert "vote ledger" in type_command(f"{command} --full")
    assert "vote ledger" in type_command(f"{command} -v")


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_votes_are_shown_once_they_are_used(fact_id, command):
    type_command(f"vote {fact_id} 1")

    assert "1 vote" in type_command(command)


def test_doctor_says_that_no_client_is_connected(fact_id):
    assert "clients: none was connected" in type_command("doctor")


def test_doctor_lists_every_check_in_json(fact_id):
    checks = json.loads(type_command("doctor --json"))["checks"]

    assert {"cluster", "votes", "admin key"} <= {check["name"] for check in checks}


def test_doctor_shows_a_routine_check_that_fails(fact_id):
    database = json.loads(type_command("status --json"))["path"]
    Path(f"{database}.key").unlink()

    assert "WRONG  signing key" in type_command("doctor", 1)


@pytest.mark.parametrize("word", ["diff", "timeline"])
def test_guess_shows_changes(fact_id, word):
    type_command(f"revise {fact_id} 'Deploys run on Friday'")

    assert type_command(f"{word} --json") == type_command("list --changes --json")
    assert type_command(f"{word} {fact_id} --json") == type_command(f"history {fact_id} --json")


@pytest.mark.parametrize(
    ("guess", "advice"),
    [
        ("diff pay.py", "`cortex vfs diff PATH`"),
        ("timeline deploys", "`cortex list --changes`"),
        ("related", "`cortex graph ENTITY`"),
        ("related deploys", "`cortex search TEXT`"),
    ],
)
def test_ambiguous_guess_names_the_commands(guess, advice):
    assert advice in type_command(guess, 2)


def test_myst_label_is_not_imported():
    Path("guide.md").write_text("(contributing)=\n\n# Contributing\n\nRun the tests before you push.\n")

    type_command("import guide.md")

    assert "Run the tests" in read_fact()["content"]
