"""Imports after `cortex project rename`."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.cli.test_cli_guesses import type_command

RULES = "# Deploys\n\nDeploy the shop to production on Monday.\n\n# Tests\n\nRun pytest first.\n\n# Style\n\nIndent with tabs.\n"


def create_repository(folder, name):
    subprocess.run(["git", "init", "-q", folder], check=True)
    subprocess.run(["git", "-C", folder, "remote", "add", "origin", f"https://example.com/{name}"], check=True)
    Path(folder, "AGENTS.md").write_text(RULES)


def list_sources():
    return {fact["source"]: fact["id"] for fact in json.loads(type_command("list --json"))["facts"]}


@pytest.fixture(autouse=True)
def repository(home, monkeypatch):
    monkeypatch.delenv("CORTEX_PROJECT")
    create_repository(".", "ann/shop")


@pytest.mark.parametrize("arguments", ["--discover --yes", "AGENTS.md", ".", "AGENTS.md --private", ". --follow"])
def test_documents_continue_after_renames(arguments):
    type_command(f"import {arguments}")
    type_command(f"retract {list_sources()['AGENTS.md#tests']}")
    type_command(f"forget {list_sources()['AGENTS.md#style']} --yes")

    for names, day in (("ann/shop store", "Tuesday"), ("store market", "Friday")):
        before = list_sources()
        type_command(f"project rename {names}")
        type_command(f"import {arguments}")
        assert list_sources() == before

        Path("AGENTS.md").write_text(RULES.replace("Monday", day))
        type_command(f"import {arguments}")
        assert list(list_sources()) == ["AGENTS.md#deploys"]
        assert day in type_command("list")
        assert "Monday" in type_command(f"history {list_sources()['AGENTS.md#deploys']}")


def test_prefixed_names_stay():
    Path(".cortex.toml").write_text('project = "store"\n')
    type_command("import AGENTS.md")
    before = list_sources()
    type_command("project rename store market")
    type_command("import AGENTS.md")

    assert "ann/shop:AGENTS.md#tests" in before
    assert list_sources() == before


def test_a_copied_settings_file_does_not_share_names():
    type_command("import AGENTS.md")
    type_command("project rename ann/shop store")
    create_repository("../other", "ann/other")
    shutil.copy(".cortex.toml", "../other")
    Path("../other/AGENTS.md").write_text("# Tests\n\nUse jest.\n")
    type_command("import ../other/AGENTS.md")

    assert list_sources().keys() >= {"AGENTS.md#tests", "ann/other:AGENTS.md#tests"}


@pytest.mark.parametrize("arguments", ["--discover --yes", "AGENTS.md --private", ". --follow"])
def test_an_unrecorded_rename_stops_the_import(arguments):
    type_command(f"import {arguments}")
    before = list_sources()
    type_command("project rename ann/shop store --join")

    line = type_command(f"import {arguments}", 1).split("`")[1]
    Path(".cortex.toml").write_text(f'project = "store"\n{line}\n')
    type_command(f"import {arguments}")
    assert list_sources() == before


def test_navigation_properties_are_not_facts():
    Path("index.md").write_text("---\nhas_children: true\n---\n# Decisions\n\nAll records are listed here.\n")
    type_command("import index.md")

    assert "has_children" not in type_command("list")
