"""Letter case does not split a memory, and Cortex never joins names that already exist."""

import json
import random
import subprocess
from bisect import bisect_left
from contextlib import chdir
from pathlib import Path

import pytest
from tests.cli.argv import drive, run
from tests.cli.conftest import Process

from cortex.base import letter_case
from cortex.errors import Conflict, Forbidden, Invalid
from cortex.memory.facts.spellings import TAG_ROWS_MAX
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Permissions
from cortex.requests import (
    CreateKey,
    Diagnose,
    ImportFiles,
    ListFacts,
    NewFact,
    RecordEpisode,
    RenameProject,
    ReviseFact,
    SearchFacts,
    StoreFact,
    StoreFacts,
)
from memory_harness import Memory


def make_clone(folder: Path, remote: str) -> Path:
    subprocess.run(["git", "init", "-q", folder], check=True)
    subprocess.run(["git", "-C", folder, "remote", "add", "origin", remote], check=True)
    return folder


def list_texts(memory: Memory, **filters: object) -> list[str]:
    return sorted(fact.content for fact in memory.call(ListFacts(**filters)).facts)


def split_projects(memory: Memory) -> None:
    """Create two projects that differ only in case, as earlier versions did."""
    memory.call(
        StoreFacts(facts=[NewFact(content="Ships by rail", project="Ana/Shop"), NewFact(content="x1", project="b")])
    )
    with memory.sql() as connection:
        connection.execute("UPDATE project SET name = 'ana/shop' WHERE name = 'b'")


@pytest.mark.parametrize("first", [[], ["--private"]])
def test_clones_with_differently_cased_remotes_share_a_project(
    home: Path, monkeypatch: pytest.MonkeyPatch, process: Process, first: list[str]
) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    with chdir(make_clone(home / "a", "https://github.com/Ana/Shop.git")):
        drive(["init"])
        drive(["store", "The build needs Node 22", *first])
    with chdir(make_clone(home / "b", "git@github.com:ana/shop.git")):
        event = {"hook_event_name": "SessionStart", "session_id": "s", "cwd": str(home / "b"), "source": "startup"}
        briefing = process("hook", "claude-code", "SessionStart", input=json.dumps(event).encode()).stdout.decode()
        stored = run(["--json", "store", "Releases are on Tuesday"]).body
        projects = run(["--json", "projects"]).body

    assert "Node 22" in briefing
    assert stored["project"] == "Ana/Shop"
    assert [each["name"] for each in projects["projects"]] == ["Ana/Shop"]
    assert projects["current"] == "Ana/Shop"


def test_a_repository_cannot_open_a_project_by_another_spelling(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    drive(["--project", "payroll", "store", "Salaries are paid on the 25th"])
    clone = make_clone(home / "stranger", "https://example.org/x/y.git")
    (clone / ".cortex.toml").write_text('project = "PayRoll"')

    with chdir(clone):
        answer = run(["search", "salaries"])

    assert not answer.body
    assert "cortex config allow" in answer.stderr


def test_a_repository_cannot_open_the_other_half_of_a_split(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORTEX_PROJECT")
    drive(["--project", "x/STRASSE", "store", "Salaries are paid on the 25th"])
    clone = make_clone(home / "stranger", "https://example.org/x/straße.git")
    with chdir(clone):
        drive(["store", "Its own fact"])
        (clone / ".cortex.toml").write_text('project = "x/STRASSE"')

        assert "cortex config allow" in run(["search", "salaries"]).stderr


@pytest.mark.parametrize(
    ("first", "second"), [("DB.Port", "db.port"), ("größe.Äpfel", "GRÖßE.äpfel"), ("a[*]", "A[*]")]
)
def test_new_labels_take_the_existing_spelling(memory: Memory, first: str, second: str) -> None:
    memory.store("It is 5432", project=first, key=first, tags=[first], type=first)
    memory.clock.advance(seconds=5)

    fact = memory.store("It is 6543", project=second, key=second, tags=[second, first], type=second)

    assert fact.project == first
    assert fact.key == first
    assert fact.tags == [first]
    assert fact.type == first
    for filters in ({}, {"key": second}, {"tags": [second]}, {"types": [second]}):
        assert list_texts(memory, project=second, **filters) == ["It is 6543"]


def test_a_batch_uses_one_spelling(memory: Memory) -> None:
    facts = [NewFact(content="a1", tags=["Ops"], project="New"), NewFact(content="b1", tags=["ops"], project="new")]

    stored = memory.call(StoreFacts(facts=facts)).facts

    assert [(fact.project, fact.tags) for fact in stored] == [("New", ["Ops"])] * 2


def test_a_revision_can_change_the_case_of_its_own_tag(memory: Memory) -> None:
    memory.store("a1", tags=["Ops", "Billing"])
    fact = memory.store("b1", tags=["ops"])

    assert memory.call(ReviseFact(id=fact.id, tags=["OPS", "billing"])).tags == ["OPS", "Billing"]
    assert list_texts(memory, tags=["ops"]) == ["a1", "b1"]


@pytest.mark.parametrize("facts", [1, TAG_ROWS_MAX + 1])
def test_tag_with_a_null_character_is_refused_in_a_project_of_any_size(memory: Memory, facts: int) -> None:
    for number in range(facts):
        memory.store(f"a{number}", tags=["Ops"])

    with pytest.raises(Invalid, match="tag"):
        memory.call(RecordEpisode(task="Ship the order", tags=["ops\0team"]))


def test_reserved_names_are_not_respelled(memory: Memory) -> None:
    memory.store("a1", tags=["Candidate"], project="user")

    assert memory.store("b1", tags=["candidate"], project="user").tags == ["candidate"]
    assert memory.store("c1", project="User").project == "User"
    assert [memory.store(key, key=key).key for key in ("a.csv#aB", "a.csv#Ab")] == ["a.csv#aB", "a.csv#Ab"]


def test_existing_projects_stay_apart_and_are_pointed_out(memory: Memory) -> None:
    split_projects(memory)

    assert memory.store("y1", project="ana/shop").project == "ana/shop"
    assert list_texts(memory, project="Ana/Shop") == ["Ships by rail"]
    result = memory.call(SearchFacts(query="rail", project="ana/shop", mode="text"))
    assert result.hits == []
    assert "'Ana/Shop' is a separate project" in result.notes[-1]
    (check,) = (check for check in memory.call(Diagnose()).checks if check.name == "letter case")
    assert "cortex project rename ana/shop Ana/Shop --join" in check.hint
    assert memory.call(RenameProject(old="ana/shop", new="Ana/Shop", join=True)).facts == 3


def test_existing_keys_stay_apart_and_are_pointed_out(memory: Memory) -> None:
    memory.store("It is 5432", key="DB.Port")
    other = memory.store("It is 6543", key="other")
    with memory.sql() as connection:
        connection.execute("UPDATE revision SET key = 'db.port' WHERE key = 'other'")

    assert list_texts(memory, key="db.port") == ["It is 6543"]
    assert [check.found[14:37] for check in memory.call(Diagnose()).checks if check.name == "letter case"] == [
        "'DB.Port' and 'db.port'"
    ]
    assert memory.call(ReviseFact(id=other.id, key="DB.Port")).key == "DB.Port"


def test_a_rename_can_change_case_but_cannot_create_a_split(memory: Memory) -> None:
    memory.store("a1", project="shop")
    memory.store("b1", project="other")

    assert memory.call(RenameProject(old="shop", new="Shop")).name == "Shop"
    with pytest.raises(Conflict, match="'Shop' already exists"):
        memory.call(RenameProject(old="other", new="SHOP"))


def test_an_api_key_gains_no_access(memory: Memory) -> None:
    memory.store("Ships by rail", project="Ana/Shop")
    lower, upper = (Permissions(reach=ProjectAccess((pattern,)), key="k") for pattern in ("ana/*", "Ana/*"))

    assert [fact.project for fact in memory.call(ListFacts(project="Ana/shop"), grant=upper).facts] == ["Ana/Shop"]
    with pytest.raises(Forbidden):
        memory.call(ListFacts(project="ana/shop"), grant=upper)
    result = memory.call(SearchFacts(query="rail", project="ana/shop", mode="text"), grant=lower)
    assert result.hits == []
    assert result.notes == []
    assert memory.call(StoreFact(content="x1", project="ana/shop"), grant=lower).project == "ana/shop"


def test_a_fact_is_not_moved_into_the_reach_of_an_api_key(memory: Memory) -> None:
    memory.call(CreateKey(name="guest", projects=["Payroll"]))
    memory.store("A placeholder", project="Payroll")

    assert memory.store("Salaries are paid on the 25th", project="payroll").project == "payroll"


def test_index_search_finds_every_spelling() -> None:
    source = random.Random(7)
    names = sorted({"".join(source.choices("aAbB.σΣςß", k=source.randint(1, 4))) for _ in range(1500)})

    def seek(bound: str) -> str | None:
        return next(iter(names[bisect_left(names, bound) :]), None)

    for name in [*source.sample(names, 100), "c", "aaaaa"]:
        expected = [each for each in names if letter_case.fold_case(each) == letter_case.fold_case(name)]
        assert list(letter_case.iter_spellings(name, seek)) == expected


@pytest.mark.parametrize("path", [r"C:\Users\ana\memory.db", r"C:\temp\new\facts.db", r"D:\data\m.db"])
def test_backslashes_in_a_setting_are_explained(home: Path, path: str) -> None:
    (home / ".cortex").mkdir()
    (home / ".cortex" / "config.toml").write_text(f'db = "{path}"\n')

    assert "a backslash in double quotes" in run(["list"]).stderr


def test_an_imported_key_takes_the_existing_spelling(memory: Memory, tmp_path: Path) -> None:
    memory.call(StoreFacts(facts=[NewFact(content="Port 1", key="Port"), NewFact(content="Via a", key="proxy")]))
    path = tmp_path / "t.csv"
    path.write_text("content,key\nPort 2,port\nVia b,proxy\nVia c,PROXY\n", encoding="utf-8")

    for _ in range(2):
        memory.clock.advance(minutes=1)
        memory.call(ImportFiles(paths=[str(path)], end_missing=True))

        assert list_texts(memory) == ["Port 2", "Via b", "Via c"]
