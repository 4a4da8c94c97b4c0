"""Repeated options, `--output` for a path, and a missing API key."""

import json
from pathlib import Path

import pytest
from tests.cli.argv import drive, run

from nodes import Node


@pytest.mark.parametrize(
    "line",
    [
        "store x --type decision --type=knowledge",
        "store x --project a --project b",
        "--project a store x --project b",
        "--db a.db --db b.db store x",
        "ledger --db a.db verify --db b.db",
        "search x --explain --no-explain",
        "serve --port x --port y",
    ],
)
def test_conflicting_repeated_option_is_reported(line: str) -> None:
    assert b"was passed more than once" in drive(line.split())[2]


def test_value_passed_as_argument_and_option_is_reported() -> None:
    assert b"path was passed twice" in drive(["ledger", "export", "a.json", "--output", "b.json"])[2]


def test_a_script_can_override_an_option() -> None:
    assert run(["--json", "--project", "a", "store", "x", "--project", "b"]).body["project"] == "b"


def test_lists_equal_values_and_option_like_values_are_not_repeats() -> None:
    line = "--json --project a store --json --project=a --tag x --tag --type --type decision -- --type"

    answer = run(line.split())

    fact = answer.body
    assert answer.stderr == ""
    assert fact["project"] == "a"
    assert set(fact["tags"]) == {"x", "--type"}
    assert fact["content"] == "--type"


@pytest.mark.parametrize("ledger", ["ledger", "vote-ledger"])
def test_an_export_takes_its_path_as_an_option(ledger: str) -> None:
    drive(["init"])

    assert drive([ledger, "export", "--format", "json", "--output", "out"])[0] == 0
    assert json.loads(Path("out").read_text())
    without_path = drive([ledger, "export"])[0], Path("votes.json").exists()
    assert ((2, False) if ledger == "ledger" else (0, True)) == without_path


@pytest.mark.parametrize("line", ["search x", "export", "mcp start"])
def test_missing_api_key_error_names_the_variable(shared_node: Node, line: str) -> None:
    code, _, error = drive([*line.split(), "--url", shared_node.url])

    assert code == 1
    assert b"CORTEX_KEY" in error
    assert b"Authorization" not in error


def test_recall_takes_its_query_as_argument_or_option() -> None:
    drive(["store", "Invoices go by mail"])
    drive(["store", "Lions wait"])

    for question in (["invoices"], ["--query", "invoices"]):
        assert [fact["content"] for fact in run(["--json", "recall", *question]).body["facts"]] == [
            "Invoices go by mail"
        ]
