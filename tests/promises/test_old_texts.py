"""Whoever corrects an imported fact is told which file and line still has the old text."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Team, Teammate
from tests.hooks.homes import Home
from tests.mcp.client import connect_client
from tests.server.dashboard.dashboard_client import Visitor

import cortex
from cortex.base.system.client_folders import locate_claude_notes
from cortex.documents.old_texts import NOTES_MAX
from cortex.requests import ImportFiles, ListFacts
from memory_harness import Memory
from web import Web

OLD = "We deploy on Fridays."
NEW = "We deploy on Mondays."
GUIDE = f"# Guide\n\n## Deploy\n\n{OLD}\n"
PREFACE = "# Preface\n\nRead this first.\n\n"
FOLLOW = "--follow-memory"
STILL = "still has the old text"
REPLACES = "A later change of that entry replaces the correction."


@pytest.fixture
def ana(tmp_path: Path) -> Teammate:
    return Team(tmp_path).join("ana", follow=False)


def import_text(mate: Teammate, name: str = "guide.md", text: str = GUIDE, *options: str) -> str:
    (mate.clone / name).write_text(text)
    mate.run("import", name, *options)
    return next(fact["id"] for fact in reversed(mate.list_facts()) if "Fridays" in fact["content"])


def import_guide(memory: Memory, path: Path) -> str:
    path.write_text(GUIDE)
    memory.call(ImportFiles(paths=[str(path)]))
    path.write_text(PREFACE + GUIDE)
    return memory.call(ListFacts()).facts[0].id


@pytest.mark.parametrize(
    ("name", "write", "line"),
    [
        ("guide.md", lambda above: f"{'# Preface\n\nRead this.\n\n' * above}{GUIDE}", 7),
        ("notes.txt", lambda above: f"{'Read this.\n\n' * above}{OLD}\n", 3),
        ("rows.csv", lambda above: f"text,city\n{'Read this.,Oslo\n' * above}{OLD},Rome\n", 3),
        ("ids.csv", lambda above: f"id,text\n{'9,Read this.\n' * above}1,{OLD}\n2,{OLD}\n", 3),
        ("rows.jsonl", lambda above: f"{'\n' * above}{json.dumps({'content': OLD})}\n", 2),
        ('say "hi".txt', lambda above: f"{'\n' * above}{OLD}\n", 2),
    ],
)
def test_command_names_the_present_line(ana: Teammate, name: str, write: Callable[[int], str], line: int) -> None:
    fact_id = import_text(ana, name, write(0))
    (ana.clone / name).write_text(write(1))
    output = ana.run("revise", fact_id, NEW)
    assert f"{json.dumps(name)} (line {line}) {STILL}" in output
    assert "As of" not in output
    assert REPLACES in output


@pytest.mark.parametrize(
    "command",
    [
        ("store", NEW, "--replaces", "ID"),
        ("store", NEW, "--replaces", "ID", "--private"),
        ("store", NEW, "--key", "guide.md#guide/deploy"),
        ("store-batch", json.dumps([{"content": NEW, "replaces": ["ID"]}, {"content": "Other"}]), "--json"),
        ("retract", "ID"),
        ("retract-many", "ID", "--yes"),
    ],
)
def test_ending_says_that_the_entry_can_return(ana: Teammate, command: tuple[str, ...]) -> None:
    fact_id = import_text(ana)
    output = ana.run(*(word.replace("ID", fact_id) for word in command))
    assert output.count(f"(line 3) {STILL}") == 1
    assert "can import it again" in output


def test_review_names_the_line_after_a_revert(ana: Teammate) -> None:
    ana.run("revise", import_text(ana), NEW)
    import_text(ana, "guide.md", PREFACE + GUIDE.replace("Fridays", "Fridays at noon"))
    (item,) = (item for item in ana.ask("review")["items"] if item["kind"] == "changed")
    assert f'"guide.md" (line 7) {STILL}' in ana.run("review", item["id"], "--decide", "revert")


def test_no_note_unless_the_file_has_another_text(ana: Teammate) -> None:
    fact_id = import_text(ana)
    assert STILL not in ana.run("revise", fact_id, "--tag", "release")
    ana.run("revise", fact_id, NEW)
    assert STILL not in ana.run("revise", fact_id, f"Guide > Deploy: {OLD}")
    (ana.clone / "guide.md").write_text(PREFACE)
    assert STILL not in ana.run("revise", fact_id, NEW)


@pytest.mark.parametrize("is_corrected", [False, True])
def test_no_note_after_an_import_missed_the_entry(ana: Teammate, *, is_corrected: bool) -> None:
    fact_id = import_text(ana, "guide.md", PREFACE + GUIDE)
    if is_corrected:
        ana.run("revise", fact_id, NEW)
    (ana.clone / "guide.md").write_text(PREFACE)
    ana.run("import", "guide.md", "--end-missing")
    (ana.clone / "guide.md").unlink()
    assert STILL not in ana.run("revise", fact_id, "We deploy daily.")


def test_no_note_for_an_export(ana: Teammate) -> None:
    ana.store(OLD, "--project", "other")
    ana.run("export", "--project", "other", "--output", "export.jsonl")
    ana.run("import", "export.jsonl", "--project", "copy")
    fact_id = ana.ask("list", "--project", "copy")["facts"][0]["id"]
    assert STILL not in ana.run("revise", fact_id, NEW)


def test_line_is_of_the_import_if_it_cannot_be_checked(ana: Teammate) -> None:
    fact_id = import_text(ana, "notes.txt", f"\n{OLD}\n")
    (ana.clone / "notes.txt").unlink()
    assert f'As of its import, "notes.txt" (line 2) {STILL}' in ana.run("revise", fact_id, NEW)


def test_row_that_was_read_with_options_is_named(ana: Teammate) -> None:
    fact_id = import_text(ana, "rows.csv", f"text,remark\nSee the remark.,{OLD}\n", "--column", "content=remark")
    assert f'"rows.csv" {STILL}' in ana.run("revise", fact_id, NEW)


def test_notes_are_limited(ana: Teammate) -> None:
    import_text(ana, "notes.txt", "".join(f"Team {number} deploys on Fridays.\n\n" for number in range(NOTES_MAX + 1)))
    output = ana.run("retract-many", *(fact["id"] for fact in ana.list_facts()), "--yes")
    assert output.count(STILL) == NOTES_MAX
    assert "More of these facts" in output


def test_team_file_has_a_line(ana: Teammate) -> None:
    ana.write("deploy.md", f"---\ntype: decision\n---\n{OLD}\n")
    ana.push()
    ana.run("share", "--follow")
    output = ana.run("revise", ana.list_facts()[0]["id"], NEW)
    assert f'deploy.md" (line 4) {STILL}: run `cortex share' in output
    assert REPLACES in output


def test_python_names_the_line(ana: Teammate) -> None:
    fact_id = import_text(ana)
    (ana.clone / "guide.md").write_text(PREFACE + GUIDE)
    with ana.at_work(), cortex.open() as memory:
        notes = memory.revise(fact_id, content=NEW).notes
    assert notes == [f'"guide.md" (line 7) {STILL}: edit it there too. {REPLACES}']


def test_mcp_names_the_line(memory: Memory, tmp_path: Path) -> None:
    fact_id = import_guide(memory, tmp_path / "guide.md")
    with connect_client(tmp_path, CORTEX_PROJECT="work") as client:
        assert f'guide.md" (line 7) {STILL}' in client.text("cortex_revise", {"id": fact_id, "content": NEW})


def test_api_key_gets_no_private_path_and_no_disk_read(memory: Memory, tmp_path: Path) -> None:
    fact_id = import_guide(memory, tmp_path / "guide.md")
    notes = Web(memory).ask("PATCH", f"/v1/facts/{fact_id}", json={"content": NEW}).json()["notes"]
    assert notes == [f"As of its import, a file outside the repository (line 3) {STILL}: edit it there too. {REPLACES}"]


def test_dashboard_shows_the_note(memory: Memory, tmp_path: Path) -> None:
    fact_id = import_guide(memory, tmp_path / "guide.md")
    visitor = Visitor(memory).enter()
    answer = visitor.post(f"/facts/{fact_id}", action="edit", revision="1", content=NEW)
    assert f"(line 3) {STILL}" in visitor.read(answer.headers["location"])


def test_no_note_for_an_application_user(tmp_path: Path) -> None:
    path = tmp_path / "mem0.json"
    path.write_text(json.dumps({"results": [{"id": "1", "memory": OLD, "hash": "ad2b", "user_id": "ana"}]}))
    with cortex.open(tmp_path / "app.db", home=tmp_path, project="app") as memory:
        memory.import_files([str(path)], user_prefix="users")
        user = memory.for_user("ana")
        (fact,) = user.list_facts()
        assert STILL not in str(user.revise(fact.id, content=NEW).notes)


@pytest.mark.parametrize(
    ("name", "text", "line"),
    [
        ("MEMORY.md", f"# Releases\n\n- Tags are signed.\n- **{OLD}**\n", 4),
        ("deploy.md", f"---\ndescription: Release calendar rules\ntype: project\n---\n\n{OLD}\n", 6),
    ],
)
def test_note_of_a_client_has_a_line(tmp_path: Path, name: str, text: str, line: int) -> None:
    (tmp_path / "user").mkdir()
    machine = Home(tmp_path / "user")
    folder = locate_claude_notes(machine.folder / ".claude", machine.work.resolve())
    folder.mkdir(parents=True)
    (folder / name).write_text(text)
    machine.answer("claude-code", "Stop", FOLLOW)
    machine.save()
    fact_id = next(fact.id for fact in machine.private_facts() if OLD in fact.content)
    assert f'{name}" (line {line}) {STILL}' in machine.run("revise", fact_id, NEW)
    (folder / name).write_text("- Tags are signed.\n")
    assert STILL not in machine.run("revise", fact_id, "We deploy daily.")
