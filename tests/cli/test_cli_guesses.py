"""Commands that users guess before they read the help."""

import json
import re
import shlex
from pathlib import Path

import pytest
from tests.cli.argv import drive


def type_command(line, code=0):
    result, out, err = drive(shlex.split(line))
    assert code == result, out + err
    return (out + err).decode()


def read_fact():
    (fact,) = json.loads(type_command("list --json"))["facts"]
    return fact


def test_add_and_edit_are_aliases():
    type_command("add 'We use Postgres 16'")
    type_command(f"edit {read_fact()['id']} 'We use Postgres 17'")

    assert read_fact()["content"] == "We use Postgres 17"


def test_single_tags_are_added_and_removed():
    type_command("store 'Deploys run on Monday' --tag deploy")
    revise = f"revise {read_fact()['id']}"

    type_command(f"{revise} --add-tag release")
    assert read_fact()["tags"] == ["deploy", "release"]
    assert "no tag 'other'" in type_command(f"{revise} --remove-tag other", 2)
    type_command(f"{revise} --remove-tag deploy --remove-tag release")
    assert read_fact()["tags"] == []


@pytest.mark.parametrize("option", ["", "-o", "--output"])
def test_export_takes_a_file(tmp_path, option):
    type_command("store 'Deploys run on Monday'")
    type_command(f"export {option} {tmp_path / 'facts.csv'}")

    assert '"Deploys run on Monday"' in (tmp_path / "facts.csv").read_text()


@pytest.mark.parametrize(
    ("guess", "advice"),
    [
        ("export notes.md", "`cortex export --format markdown --output notes`"),
        ("export -o a.xlsx", "end the name in .csv"),
        ("export csv", "--format"),
        ("export -", "standard output"),
        ("project rename shop", "`cortex project rename OLD NEW`"),
        ("rm 2", "erases permanently"),
    ],
)
def test_error_gives_the_command(guess, advice):
    assert advice in type_command(guess, 2)


@pytest.mark.parametrize("option", ["", "--private"])
def test_a_folder_follows_the_rename_of_its_project(monkeypatch, option):
    monkeypatch.delenv("CORTEX_PROJECT")
    root = Path.cwd()
    Path(".git").mkdir()
    Path("src").mkdir()
    type_command(f"store 'Deploys run on Monday' {option}")

    for name in ("shop", "store"):
        monkeypatch.chdir(root / "src")
        type_command(f"project rename {read_fact()['project']} {name}")
        monkeypatch.chdir(root)
        assert read_fact()["project"] == name


def test_a_rename_warns_if_a_variable_sets_the_project():
    type_command("store 'Deploys run on Monday'")

    assert "change the project in CORTEX_PROJECT" in type_command("project rename here shop")
    assert not Path(".cortex.toml").exists()


def test_a_rename_does_not_write_through_a_link(tmp_path, monkeypatch):
    monkeypatch.delenv("CORTEX_PROJECT")
    Path(".cortex.toml").symlink_to(tmp_path / "other")
    type_command("store 'Deploys run on Monday'")

    assert "was renamed, but" in type_command(f"project rename {read_fact()['project']} shop", 1)
    assert not (tmp_path / "other").exists()


def test_counts_leave_out_superseded_values():
    type_command("store 'The port is 1' --key port")
    type_command("store 'The port is 2' --key port")

    assert type_command("list --every").count("superseded") == 1
    assert "facts: 1 " in type_command("projects")
    assert "facts 1 " in " ".join(type_command("status").split())


def test_export_says_what_it_left_out():
    type_command("store 'Deploys run on Monday'")
    type_command(f"retract {read_fact()['id']}")
    type_command("store 'The door sticks' --private")

    output = type_command("export")

    assert "1 private fact; add --include-private" in output
    assert "1 retracted or moved fact; add --history" in output
    assert "--all-projects adds" in output
    assert "note:" not in type_command("export --include-private --history --project here")


def test_the_shell_completes_files_to_import(monkeypatch):
    monkeypatch.setenv("_CORTEX_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", "cortex import no")
    monkeypatch.setenv("COMP_CWORD", "2")

    assert type_command("").strip() == "file,no"


def test_a_terminal_is_told_that_a_json_export_has_lines(tmp_path, monkeypatch):
    type_command("store 'Deploys run on Monday'")
    monkeypatch.setattr("cortex.cli.terminal.is_interactive", lambda: True)

    assert "JSON Lines" in type_command(f"export {tmp_path / 'facts.json'}")


def test_history_shows_the_age_of_each_revision(monkeypatch):
    type_command("store 'Deploys run on Monday' --valid-from 2020-01-01")
    fact_id = read_fact()["id"]
    monkeypatch.setattr("cortex.cli.terminal.is_terminal", lambda _: True)

    assert re.search(r"r1 .*, \d+[sm]\)", type_command(f"history {fact_id}"))
