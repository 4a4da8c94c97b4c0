"""Every erasure keeps the same promises, whether it concerns one database, two, or a server."""

import json
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Teammate

from nodes import Node

TEXT = "The quokka service deploys from the amber branch."
TAGGED = "---\ntags: [old]\n---\n"
FILES = {
    "n.md": f"{TAGGED}## Deploys\n\n{TEXT}\n",
    "n.txt": TEXT,
    "n.csv": f"name,rule\nDeploys,{TEXT}\n",
    "n.jsonl": json.dumps({"content": TEXT}),
    "chat.json": json.dumps([{"role": "user", "content": TEXT}]),
}
COMMANDS = ["forget", "forget-many", "forget-tagged", "project delete"]


@pytest.fixture(params=["local", "client"])
def ana(request: pytest.FixtureRequest, tmp_path: Path) -> Teammate:
    mate = Teammate(tmp_path / "ana", tmp_path / "ana/shop", {"CORTEX_PROJECT": uuid4().hex})
    mate.clone.mkdir(parents=True)
    if request.param == "client":
        node: Node = request.getfixturevalue("shared_node")
        mate.variables |= {"CORTEX_URL": node.url, "CORTEX_KEY": node.key}
    return mate


def import_file(mate: Teammate, name: str, text: str, *options: str) -> None:
    (mate.clone / name).write_text(text, "utf-8")
    mate.run("import", name, *options)


def erase(mate: Teammate, command: str) -> Any:
    arguments = {
        "forget": [mate.list_facts()[0]["id"]],
        "forget-many": ["--containing", "quokka"],
        "forget-tagged": ["old"],
        "project delete": [mate.variables["CORTEX_PROJECT"]],
    }
    return mate.ask(*command.split(), *arguments[command], "--yes")


@pytest.mark.parametrize(
    ("command", "name"), [*((command, "n.md") for command in COMMANDS[:-1]), *((COMMANDS[-1], name) for name in FILES)]
)
def test_private_import_holds_back_erased_text(ana: Teammate, command: str, name: str) -> None:
    import_file(ana, name, FILES[name])
    erase(ana, command)

    import_file(ana, name, FILES[name], "--private")

    assert ana.list_texts() == []


@pytest.mark.parametrize("command", COMMANDS[1:])
def test_receipt_names_the_files_of_both_stores(ana: Teammate, command: str) -> None:
    import_file(ana, "1. Team.md", FILES["n.md"])
    import_file(ana, "1. Diary.md", f"{TAGGED}## Monday\n\nI saw a quokka at the zoo today.\n", "--private")

    note = erase(ana, command)["note"]

    assert "1. Team.md" in note
    assert "1. Diary.md" in note
    assert note.count("Earlier backups") == 1


@pytest.mark.parametrize("was_private", [False, True])
def test_backup_with_the_text_is_named(ana: Teammate, *, was_private: bool) -> None:
    fact_id = ana.store(TEXT, *["--private"] * was_private)
    ana.run("backup", "monday.db")
    if was_private:
        fact_id = ana.ask("private", "share", fact_id)["facts"][0]["id"]

    receipt = ana.ask("forget", fact_id)

    assert receipt["state"] == "erased"
    assert "monday.db" in receipt["note"]


def test_the_private_project_is_not_deleted_while_its_database_is_lost(ana: Teammate, tmp_path: Path) -> None:
    ana.run("private", "enable")
    ana.store(TEXT, "--project", "user")
    for path in tmp_path.rglob("cortex.db.private*"):
        if path.is_file():
            path.unlink()

    assert "is missing or empty" in ana.run("project", "delete", "user", "--yes", code=3)
