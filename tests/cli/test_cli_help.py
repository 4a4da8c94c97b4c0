"""`cortex help`: the overview, areas, groups, hidden commands and examples."""

import re
import shlex
from pathlib import Path

import click
import pytest
from argv import drive

from cortex.cli import help_texts
from cortex.cli.command_tree import find, list_command_specs
from cortex.cli.operation_command import OperationCommand
from cortex.dispatch.invoke import decode

COMMANDS = [" ".join(spec.words) for spec in list_command_specs()]
EXAMPLES = [(command, example) for command in help_texts.EXAMPLES for example in help_texts.list_examples(command)]


def read_help(*words: str) -> str:
    code, out, err = drive(["help", *words])
    assert code == 0
    assert err == b""
    return out.decode()


def list_rows(text: str) -> list[str]:
    return re.findall(r"(?m)^  (\S+(?: \S+)?)  ", text)


def test_overview_lists_everyday_commands_then_areas() -> None:
    rows = [row for row in list_rows(read_help()) if not row.startswith("-")]

    assert [*help_texts.EVERYDAY, *help_texts.AREAS] == rows
    assert set(help_texts.EVERYDAY) <= set(COMMANDS)


def test_every_command_is_in_one_area() -> None:
    first_words = [word for area in help_texts.AREAS.values() for word in area.commands.split()]

    assert sorted({spec.words[0] for spec in list_command_specs()}) == sorted(first_words)


def test_area_names_do_not_shadow_commands() -> None:
    for name, area in help_texts.AREAS.items():
        assert name not in {spec.words[0] for spec in list_command_specs()} or (
            name in help_texts.GROUPS and name == area.commands
        )


def test_all_lists_every_visible_command_once() -> None:
    assert sorted(set(COMMANDS) - set(help_texts.HIDDEN)) == sorted(list_rows(read_help("--all")))


def test_area_lists_only_its_commands() -> None:
    assert {row.split()[0] for row in list_rows(read_help("sessions"))} == {"session", "lock", "command", "merge-file"}


def test_area_used_as_a_command_points_to_its_help() -> None:
    code, _, err = drive(["sessions"])

    assert code == 2
    assert b"`cortex help sessions`" in err


def test_every_group_states_its_purpose() -> None:
    assert {spec.words[0] for spec in list_command_specs() if len(spec.words) > 1} == set(help_texts.GROUPS)
    for group, purpose in help_texts.GROUPS.items():
        assert "".join(purpose.split()) in "".join(read_help(group).split())
        assert read_help(group).encode() == drive([group, "--help"])[1]


@pytest.mark.parametrize(("hidden", "visible"), help_texts.HIDDEN.items())
def test_hidden_command_is_named_by_a_visible_one(hidden: str, visible: str) -> None:
    *group, word = hidden.split()
    context, parent = find(group)

    assert isinstance(parent, click.Group)
    assert word not in parent.list_commands(context)
    assert word not in list_rows(read_help(*group))
    assert read_help(*hidden.split()).startswith(f"Usage: cortex {hidden} ")
    assert f"`cortex {hidden}`" in help_texts.NOTES[visible]
    assert "".join(help_texts.NOTES[visible].split()) in "".join(read_help(*visible.split()).split())


@pytest.mark.parametrize(("name", "example"), EXAMPLES)
def test_example_is_shown_and_valid(name: str, example: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for file in ("README.md", "memory-copy.db"):
        (tmp_path / file).touch()
    _, command = find(name.split())
    arguments = shlex.split(example.removeprefix(f"cortex {name}"))

    with command.make_context(name, arguments) as context:
        # Subclasses add options that are not fields of the request.
        if type(command) is OperationCommand:
            decode(command.operation, command.read(context))

    assert name in COMMANDS
    assert f"\n  {example}\n" in read_help(*name.split())
