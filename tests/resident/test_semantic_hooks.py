"""Followed notes are embedded without the user's help, and `doctor` reports prompts that got only full-text search."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.resident.machines import Machine, wait_until

import local_model

pytestmark = local_model.needs_model


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with closing(Machine(tmp_path, model=True)) as machine:
        (machine.work / "notes.md").write_text("# Billing\n\nInvoices are sent on the 3rd of each month\n")
        yield machine


def find_check(machine: Machine) -> dict[str, Any] | None:
    checks = machine.run("doctor", "--json", fresh=False).read_json()["checks"]
    return next((check for check in checks if check["name"] == "prompt matching"), None)


@pytest.mark.parametrize("options", [[], ["--private"]])
def test_follow_embeds_like_a_plain_import(machine: Machine, options: list[str]) -> None:
    report = machine.run_alone("import", "--follow", "notes.md", "--json", *options).read_json()

    assert report["stored"] == 1
    assert report["pending"] == 0


@pytest.mark.parametrize("words", [["notes.md"], ["notes.md", "--follow"], ["--discover", "--yes"]])
def test_import_says_why_facts_are_not_embedded(machine: Machine, words: list[str]) -> None:
    (machine.work / ".git").mkdir()
    (machine.work / "CLAUDE.md").write_text("Never deploy on a Friday\n")

    outcome = machine.run_alone("import", *words, env={"CORTEX_EMBEDDER_FOLDER": str(machine.folder / "empty")})

    assert outcome.code == 0
    assert b"1 fact not embedded" in outcome.out
    assert b"cortex model pull" in outcome.out


def test_import_says_nothing_if_embedding_is_off(machine: Machine) -> None:
    assert b"embed" not in machine.run_alone("import", "notes.md", env={"CORTEX_EMBEDDER_KIND": "none"}).out


@pytest.mark.parametrize("before", ["nothing", "resident", "list"])
def test_session_start_embeds_changed_notes(machine: Machine, before: str) -> None:
    machine.run_alone("import", "--follow", "notes.md")
    if before == "resident":
        machine.start_resident()
    with (machine.work / "notes.md").open("a") as file:
        file.writelines(f"\n## Shop {number}\n\nShop {number} opens at noon\n" for number in range(50))
    if before == "list":
        machine.run_alone("list")

    machine.hook("SessionStart")

    assert wait_until(lambda: machine.run_alone("status", "--json").read_json()["vectors"] > 50)


def test_first_prompt_after_session_start_is_matched_semantically(machine: Machine) -> None:
    machine.run_alone("import", "--follow", "notes.md")
    machine.hook("SessionStart")
    wait_until(machine.find_pid)

    outcome = machine.hook_in_time("UserPromptSubmit", prompt="when do invoices get mailed out?")  # one shared word

    assert b"Invoices" in outcome.out
    assert find_check(machine) is None


def test_doctor_reports_a_cold_prompt_without_failing(machine: Machine) -> None:
    machine.run_alone("import", "notes.md")

    outcome = machine.hook("UserPromptSubmit", prompt="when are invoices sent each month?")

    assert b"full-text" not in outcome.out
    check = find_check(machine)
    assert check["warning"]
    assert "full-text search only" in check["found"]
    wait_until(machine.find_pid)
    machine.hook_in_time("UserPromptSubmit", prompt="when are invoices sent each month?")
    assert not find_check(machine).get("warning")


def test_doctor_reports_nothing_if_embedding_is_off(machine: Machine) -> None:
    machine.run_alone("import", "notes.md")

    machine.hook("UserPromptSubmit", prompt="when are invoices sent?", env={"CORTEX_EMBEDDER_KIND": "none"})

    assert find_check(machine) is None
