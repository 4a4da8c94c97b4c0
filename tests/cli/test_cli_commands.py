"""Commands generated from the catalog, and CLI-only commands."""

import json
from typing import Any

import pytest
from argv import drive, run

from cortex.cli.command_tree import SYNONYMS, build_root, list_command_specs
from cortex.cli.main import main
from cortex.cli.operation_command import OperationCommand
from cortex.cli.usage import parse_usage
from cortex.dispatch.catalog import OPERATIONS
from cortex.settings import SETTINGS

LINES = [(operation, line) for operation in OPERATIONS for line in operation.cli]


@pytest.mark.parametrize(("operation", "line"), LINES, ids=[line.usage for _, line in LINES])
def test_the_help_of_a_command_names_every_field(operation: Any, line: Any) -> None:
    command = OperationCommand(operation, line)
    words = parse_usage(line.usage).words

    code, out, err = drive([*words, "--help"])

    text = out.decode()
    assert code == 0
    assert err == b""
    assert text.startswith(f"Usage: cortex {' '.join(words)}")
    for name in command.fields:
        places = [place.shown for place in command.usage.positionals if place.field == name]
        assert (places[0] if places else "--project" if name == "project" else command.format_option(name)) in text
    assert all(option in text for option in ("--db", "--project", "--json"))


@pytest.mark.parametrize("words", [" ".join(line.words) for line in list_command_specs()])
def test_help_command_matches_help_option(words: str) -> None:
    assert drive([*words.split(), "--help"]) == drive(["help", *words.split()])


def test_global_options_are_accepted_anywhere(tmp_path: Any) -> None:
    place = str(tmp_path / "other.db")
    run(["store", "there", "--db", place, "--json"])

    answers = [
        run(["--db", place, "--project", "here", "--json", "list"]).body,
        run(["--json", "list", "--db", place, "--project", "here"]).body,
        run(["list", "--db=" + place, "--json"]).body,
    ]

    assert [answer["facts"][0]["content"] for answer in answers] == ["there"] * 3


def test_global_options_are_accepted_before_a_subcommand() -> None:
    run(["store", "x", "--project", "old", "--json"])

    assert run(["project", "--json", "rename", "old", "new"]).body["name"] == "new"


def test_project_option_falls_back_to_the_setting() -> None:
    drive(["init"])

    assert run(["projects", "--project", "elsewhere", "--json"]).body["current"] == "elsewhere"


def test_config_show_says_where_each_value_comes_from(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_READERS", "7")

    body = run(["config", "show", "--json", "--db", "x.db"]).body
    _, out, _ = drive(["config", "show"])

    shown = {setting["name"]: setting for setting in body["settings"]}
    assert [setting.key for setting in SETTINGS] == [*shown]
    assert shown["readers"]["value"] == 7
    assert shown["readers"]["origin"] == "CORTEX_READERS"
    assert shown["db"]["origin"] == "flag --db"
    assert len(SETTINGS) == len(out.splitlines())


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_prints_a_script(shell: str) -> None:
    code, out, err = drive(["completion", shell])

    assert code == 0
    assert err == b""
    assert b"_CORTEX_COMPLETE" in out


@pytest.mark.parametrize(
    ("words", "completed"),
    [
        ("cortex proj", ["projects", "project"]),
        ("cortex project ren", ["rename"]),
        ("cortex store --ta", ["--tag"]),
        ("cortex store x --confidence in", ["inferred"]),
        ("cortex store x --meta - --valid-f", ["--valid-from"]),
        ("cortex completion z", ["zsh"]),
        ("cortex nosuch x", []),
    ],
)
def test_a_shell_completes_commands_options_and_choices(
    words: str, completed: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("_CORTEX_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", words)
    monkeypatch.setenv("COMP_CWORD", str(len(words.split()) - 1))

    main([])

    offered = [line.partition(",")[2] for line in capsys.readouterr().out.splitlines() if line]
    assert completed == offered


def test_mistyped_command_suggests_the_closest() -> None:
    assert drive(["storre"])[2] == b"error (invalid): no such command: 'storre'\n  did you mean `cortex store`?\n"
    assert b"did you mean `cortex project rename`?" in drive(["project", "renam"])[2]


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("delete x", "`cortex retract` or `cortex forget`"),
        ("key delete x", "`cortex key revoke`"),
        ("continue", "`cortex recall continue`"),
        ("handover", "`cortex recall continue`"),
        ("why is this so", "`cortex search why did we drop Redis`"),
        ("impact", "`cortex code impact`"),
        ("secrets", "`cortex audit`"),
        ("unfinished", "`cortex recall`"),
        ("sessions", "`cortex activity` or `cortex help sessions`"),
    ],
)
def test_command_synonym_suggests_the_command(words: str, meant: str) -> None:
    assert f"  did you mean {meant}?".encode() in drive(words.split())[2]


def test_help_mentions_the_hand_over() -> None:
    assert b"hand-over" in drive(["--help"])[1]
    assert b"cortex recall continue" in drive(["recall", "--help"])[1]


def test_every_synonym_maps_to_an_existing_command() -> None:
    there = {name for line in list_command_specs() for name in (" ".join(line.words), line.words[-1])}

    assert there >= {command for commands in SYNONYMS.values() for command in commands}


def test_unrelated_word_gets_no_suggestion() -> None:
    assert b"did you mean" not in drive(["frobnicate"])[2]


def test_commands_are_unique() -> None:
    words = [line.words for line in list_command_specs()]

    assert len(words) == len(set(words))
    assert build_root().name == "cortex"


def test_export_streams_facts_and_prints_the_count_to_stderr() -> None:
    drive(["store", "one"])
    drive(["store", "two"])

    code, out, err = drive(["export"])

    assert code == 0
    assert [json.loads(line)["content"] for line in out.splitlines()] == ["one", "two"]
    assert b"2" in err
