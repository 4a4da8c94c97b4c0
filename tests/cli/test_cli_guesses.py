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
        ("export csv", "--format"),
        ("export -", "standard output"),
        ("project rename shop", "`cortex project rename OLD NEW`"),
        ("rm 2", "erases permanently"),
    ],
)
def test_error_gives_the_command(guess, advice):
    assert advice in type_command(guess, 2)


def test_renaming_the_folders_project_explains_how_to_keep_using_it(tmp_path, monkeypatch):
    monkeypatch.delenv("CORTEX_PROJECT", raising=False)
    (tmp_path / "app").mkdir()
    monkeypatch.chdir(tmp_path / "app")
    type_command("store 'Deploys run on Monday'")

    output = type_command(f"project rename {read_fact()['project']} shop")
    line, file, command = re.search(r"put `(.*)` in (\S+), and run `cortex (.*)`", output).groups()
    Path(file).write_text(line)
    type_command(command)

    assert read_fact()["project"] == "shop"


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
