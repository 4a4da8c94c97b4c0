"""`cortex recall` names the lines that a client reads in its own files, which its hook leaves out."""

import json
from pathlib import Path

import pytest
from tests.hooks.homes import Home

RULES = "# Money\n\nAmounts are integer cents.\n\n# Tests\n\nRun the linter before each commit.\n"


@pytest.fixture
def machine(tmp_path: Path) -> Home:
    (tmp_path / "user").mkdir()
    machine = Home(tmp_path / "user")
    for client in (".claude", ".codex"):
        (machine.folder / client).mkdir()
    return machine


def import_rules(machine: Home, name: str, text: str = RULES) -> None:
    (machine.work / name).write_text(text)
    machine.start("import", name).communicate(timeout=60)


def read_notes(machine: Home, *options: str) -> list[str]:
    return machine.start("recall", *options, PATH="").communicate(timeout=60)[1].decode().splitlines()


def find_id(machine: Home, words: str) -> str:
    facts = json.loads(machine.run("recall", "--json"))["facts"]
    return next(fact["id"][-8:] for fact in facts if words in fact["content"])


def test_note_names_what_the_hook_leaves_out(machine: Home) -> None:
    import_rules(machine, "CLAUDE.md")
    machine.store("Invoices go out on the 5th", type="decision")

    others = find_id(machine, "Invoices")
    assert read_notes(machine) == [
        f"Claude Code gets these from its own files, not from hooks: every fact except {others}"
    ]
    assert "integer cents" not in machine.answer("claude-code", "SessionStart", source="startup")
    assert "integer cents" in machine.answer("codex", "SessionStart", source="startup", session_id="2")


def test_clients_with_the_same_files_share_a_line(machine: Home) -> None:
    import_rules(machine, "AGENTS.md")

    assert read_notes(machine) == [
        "Claude Code, Codex get these from their own files, not from hooks: every fact above"
    ]
    assert read_notes(machine, "--json") == []


def test_stored_copy_is_named_and_a_correction_is_not(machine: Home) -> None:
    import_rules(machine, "CLAUDE.md", "# Money\n\nAmounts are integer cents.\n")
    machine.run("revise", find_id(machine, "cents"), "Money: Amounts are decimals.")
    assert read_notes(machine) == []

    machine.store("Amounts are integer cents.", type="decision")
    assert read_notes(machine)[0].endswith(f": {find_id(machine, 'cents')}")


def test_rule_file_that_is_too_long_to_show_is_named(machine: Home) -> None:
    sections = (f"# Part {number}\n\n{f'Rule {number} is a long one. ' * 40}\n" for number in range(20))
    import_rules(machine, "CLAUDE.md", "\n".join(sections))

    assert read_notes(machine) == ['Claude Code gets these from its own files, not from hooks: "~/work/CLAUDE.md"']
