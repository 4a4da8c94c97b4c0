"""A database knows which fact came from which entry, wherever the facts go, and a restored entry gets its fact back."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest
from tests.cli.teams import run_git
from tests.promises.test_imported_files import FILES, OTHER, each_format
from tests.promises.test_releases import Installation
from tests.sync.hub.sites import Site

import cortex
from cortex.documents.imports.document_updates import DocumentUpdate

WITHOUT_OFFICE = {
    "a.md": f"## Billing\n\n{OTHER}\n",
    "a.txt": f"{OTHER}\n",
    "ids.csv": f"id,text\n2,{OTHER}\n",
    "rows.csv": f"date,text\n2024-01-02,{OTHER}\n",
    "a.json": f'[{{"id": 2, "text": "{OTHER}"}}]',
}


@pytest.fixture
def memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "laptop"))
    monkeypatch.setenv("CORTEX_PROJECT", "shop")
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    (tmp_path / "notes").mkdir()
    monkeypatch.chdir(tmp_path / "notes")
    with cortex.open() as opened:
        yield opened


@pytest.fixture
def second(memory: Any, tmp_path: Path) -> Iterator[Any]:
    """Another device of the same hub."""
    with closing(Site(tmp_path / "hub", "node").serve()) as hub, cortex.open(home=tmp_path / "desktop") as desktop:
        memory.set_hub(hub.url, key=hub.make_key(name="laptop", scopes=["admin"]))
        desktop.set_hub(hub.url, key=hub.make_key(name="desktop", scopes=["admin"]))
        yield desktop
        memory.close()


def take(memory: Any, name: str, text: str, **options: Any) -> tuple[int, int, int]:
    """Import a file, and return the numbers of stored, revised and ended facts."""
    Path(name).write_text(text, "utf-8")
    report = memory.import_files([name], name=name, end_missing=True, **options)
    assert report.complete
    return report.stored, report.revised, report.ended


def list_office(memory: Any, **options: Any) -> list[Any]:
    return [fact for fact in memory.list_facts(**options) if "office" in fact.content]


def pin_and_vote(memory: Any) -> tuple[object, ...]:
    (fact,) = list_office(memory)
    memory.pin(fact.id)
    memory.vote(fact.id, 1)
    return describe_office(memory)


def describe_office(memory: Any) -> tuple[object, ...]:
    (fact,) = list_office(memory)
    votes = [(vote.agent, vote.vote) for vote in memory.votes(fact.id).votes]
    assert votes
    return fact.id, fact.content, fact.pinned, fact.verdict, fact.consensus_score, votes


def sync(*devices: Any) -> None:
    for device in devices:
        device.sync_hub()


def read_entries(home: Path) -> list[Any]:
    query = (
        "SELECT p.name, e.document, e.fact_id, r.number, e.hash = r.fingerprint FROM entry AS e"
        " LEFT JOIN project AS p ON p.id = e.project_id LEFT JOIN revision AS r ON r.id = e.revision_id ORDER BY 3, 4, 2"
    )
    with closing(apsw.Connection(str(home / "cortex.db"), flags=apsw.SQLITE_OPEN_READONLY)) as connection:
        connection.set_busy_timeout(60_000)
        return connection.execute(query).fetchall()


def import_and_correct(memory: Any) -> None:
    for name in FILES:
        take(memory, name, build_own_text(name))
    for fact in list_office(memory):
        memory.revise(fact.id, content=fact.content.replace("is ill", "is well"))


def build_own_text(name: str) -> str:
    """Return a file that has no entry in common with the others."""
    number = list(FILES).index(name)
    return FILES[name].replace("at 8", f"at {number}").replace("third", f"day {number}")


def check_files_are_known(memory: Any, project: str = "shop") -> None:
    """Check that the unchanged files change nothing, and that a deleted entry ends its fact."""
    before = memory.list_facts(project=project)
    assert len(before) == 2 * len(FILES)
    assert sorted(one.name for one in memory.documents(project=project).documents) == sorted(FILES)
    for name in FILES:
        assert take(memory, name, build_own_text(name), project=project) == (0, 0, 0)
    assert memory.list_facts(project=project) == before
    assert take(memory, "a.txt", build_own_text("a.txt").partition("\n")[0] + "\n", project=project) == (0, 0, 1)


@each_format
@pytest.mark.parametrize("is_corrected", [False, True])
def test_a_restored_entry_gets_its_id_pin_and_votes_back(memory: Any, name: str, is_corrected: bool) -> None:
    take(memory, name, FILES[name])
    if is_corrected:
        memory.revise(list_office(memory)[0].id, content="The office is closed")
    before = pin_and_vote(memory)

    for _ in range(3):
        take(memory, name, WITHOUT_OFFICE[name])
        assert len(list_office(memory)) == is_corrected
        take(memory, name, FILES[name])
        assert describe_office(memory) == before


@pytest.mark.parametrize("is_file_deleted", [False, True])
def test_a_followed_section_returns_with_git_revert(memory: Any, is_file_deleted: bool) -> None:
    folder = Path.cwd()
    run_git(folder, "init", "--initial-branch", "main")
    Path("a.md").write_text(FILES["a.md"], "utf-8")
    Path("other.md").write_text("## Lunch\n\nAt noon\n", "utf-8")
    run_git(folder, "add", ".")
    run_git(folder, "commit", "-m", "Add notes", GIT_AUTHOR_DATE="2024-03-01T12:00:00Z")
    memory.import_files(["."], follow=True)
    before = pin_and_vote(memory)

    for _ in range(3):
        Path("a.md").write_text(WITHOUT_OFFICE["a.md"], "utf-8")
        if is_file_deleted:
            Path("a.md").unlink()
        run_git(folder, "commit", "-am", "Drop the office")
        assert list_office(memory) == []
        run_git(folder, "revert", "--no-edit", "HEAD")
        assert describe_office(memory) == before


@pytest.mark.parametrize("name", ["a.md", "a.txt", "ids.csv"])
def test_an_entry_is_restored_on_a_second_device(memory: Any, second: Any, name: str) -> None:
    take(memory, name, FILES[name])
    pin_and_vote(memory)
    sync(memory, second)
    before = describe_office(memory)

    for deleting, restoring in ((memory, second), (second, memory), (second, second)):
        take(deleting, name, WITHOUT_OFFICE[name])
        sync(deleting, memory, second)
        assert list_office(restoring) == []
        take(restoring, name, FILES[name])
        sync(restoring, memory, second)
        assert describe_office(memory) == before
        assert describe_office(second) == before


def test_a_new_device_knows_the_entries(memory: Any, second: Any, tmp_path: Path) -> None:
    import_and_correct(memory)

    sync(memory, second)

    assert read_entries(tmp_path / "desktop") == read_entries(tmp_path / "laptop")
    check_files_are_known(second)


def test_a_restored_backup_knows_the_entries(memory: Any, tmp_path: Path) -> None:
    import_and_correct(memory)
    memory.backup(str(tmp_path / "backup.db"))
    restored = Installation(tmp_path / "restored")
    restored.environment["CORTEX_HOME"] = str(restored.home)

    restored.run("restore", tmp_path / "backup.db")

    assert read_entries(restored.home) == read_entries(tmp_path / "laptop")
    with cortex.open(home=restored.home) as opened:
        check_files_are_known(opened)


@pytest.mark.parametrize("is_merged", [False, True])
def test_entries_follow_their_project(memory: Any, second: Any, tmp_path: Path, is_merged: bool) -> None:
    import_and_correct(memory)
    if is_merged:
        memory.retract(memory.store("The shop has moved", project="store").id)
    sync(memory, second)

    memory.rename_project("shop", "store", join=is_merged)
    sync(memory, second)

    entries = read_entries(tmp_path / "laptop")
    assert {(project, has_hash) for project, *_, has_hash in entries} == {("store", True)}
    assert read_entries(tmp_path / "desktop") == entries
    check_files_are_known(second, "store")


def test_reindexing_keeps_the_entries(memory: Any, tmp_path: Path) -> None:
    import_and_correct(memory)
    before = read_entries(tmp_path / "laptop")

    memory.reindex()

    assert read_entries(tmp_path / "laptop") == before
    check_files_are_known(memory)


def test_forget_leaves_no_entry(memory: Any, second: Any, tmp_path: Path) -> None:
    import_and_correct(memory)
    sync(memory, second)
    assert read_entries(tmp_path / "desktop")

    for fact in memory.list_facts():
        memory.forget(fact.id)
    sync(memory, second)

    assert read_entries(tmp_path / "laptop") == []
    assert read_entries(tmp_path / "desktop") == []


def import_text(memory: Any, name: str, text: str, **options: Any) -> list[str]:
    """Import a file, and return the current texts."""
    Path(name).write_text(text, "utf-8")
    assert memory.import_files([name], end_missing=True, **options).complete
    return sorted(fact.content for fact in memory.list_facts())


def find_id(memory: Any, words: str) -> str:
    (fact_id,) = (fact.id for fact in memory.list_facts() if words in fact.content)
    return fact_id


OFFICE = "## Office\n\nThe office opens at eight. Visitors sign in at the desk.\n"
BILLING = f"## Billing\n\n{OTHER}\n\n"


@pytest.mark.parametrize(
    ("table", "name", "later"),
    [
        (
            "date,text\n2024-01-02,The backup of the database failed\n",
            "a.csv",
            "2025-06-07,The backup of the database failed\n",
        ),
        ("name,manager\nAnna,Bob\n", "a.csv", "Bob,Anna\n"),
        ("id,text\n1,Done\n", "b.csv", "id,text,status\n1,Migrate the billing database,Done\n"),
    ],
    ids=["another day", "swapped values", "another file's id"],
)
def test_a_retracted_row_hides_no_other_row(memory: Any, table: str, name: str, later: str) -> None:
    import_text(memory, "a.csv", table)
    memory.retract(find_id(memory, ""))

    assert len(import_text(memory, name, table + later if name == "a.csv" else later)) == 1


def test_editing_a_copy_leaves_the_original_retracted(memory: Any) -> None:
    import_text(memory, "a.md", BILLING + OFFICE)
    memory.retract(find_id(memory, "office"))
    import_text(memory, "b.md", OFFICE)
    before = import_text(memory, "b.md", OFFICE.replace("desk", "door"))

    assert import_text(memory, "a.md", BILLING + OFFICE.replace("## Office", "## Opening hours")) == before


@pytest.mark.parametrize(
    ("old", "new"), [("## Office", "## Hours"), ("eight", "**eight**"), ("The office opens at eight. ", "")]
)
def test_a_retracted_share_stays_out_without_a_new_sentence(memory: Any, old: str, new: str) -> None:
    import_text(memory, "a.md", OFFICE, private=True)
    memory.retract(memory.share_private([find_id(memory, "office")]).facts[0].id)

    assert import_text(memory, "a.md", OFFICE.replace(old, new), private=True) == []


def test_a_fact_that_was_corrected_while_ended_returns_with_its_entry(memory: Any) -> None:
    import_text(memory, "a.md", BILLING + OFFICE)
    fact_id = find_id(memory, "office")
    import_text(memory, "a.md", BILLING)
    memory.revise(fact_id, content="The office opens at nine")

    assert "The office opens at nine" in import_text(memory, "a.md", BILLING + OFFICE)


def test_a_row_that_returns_twice_is_one_fact(memory: Any) -> None:
    row = "The office opens at eight\n"
    before = import_text(memory, "a.csv", f"text\n{row}{OTHER}\n")
    import_text(memory, "a.csv", f"text\n{OTHER}\n")

    assert import_text(memory, "a.csv", f"text\n{row}{OTHER}\n{row}") == before


def test_two_imports_may_bring_back_the_same_entry(memory: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    before = import_text(memory, "a.md", BILLING + OFFICE)
    import_text(memory, "a.md", BILLING)
    finish = DocumentUpdate.finish

    async def finish_second(*arguments: Any) -> None:
        await asyncio.to_thread(subprocess.run, [sys.executable, "-m", "cortex", "import", "a.md"], check=True)
        await finish(*arguments)

    monkeypatch.setattr(DocumentUpdate, "finish", finish_second)

    assert import_text(memory, "a.md", BILLING + OFFICE) == before


def test_a_section_keeps_its_correction_and_tags_when_it_moves_there_and_back(memory: Any) -> None:
    taxes = "\n## Taxes\n\nTaxes are filed every quarter.\n"
    others = {"a.md": BILLING, "b.md": "## Logs\n\nLogs are kept for a week.\n\n"}

    def move_to(target: str) -> None:
        for name, text in others.items():
            Path(name).write_text(text + (OFFICE + taxes) * (name == target), "utf-8")
        for name in sorted(others, key=lambda name: name != target):  # the new place is read first
            memory.import_files([name], end_missing=True)

    move_to("a.md")
    memory.revise(find_id(memory, "office"), content="Office: The office opens at nine.")
    memory.revise(find_id(memory, "Taxes"), tags=["mine"])

    for target in ("b.md", "a.md", "b.md"):
        move_to(target)
        assert "nine" in memory.show(find_id(memory, "office")).content
        assert memory.show(find_id(memory, "Taxes")).tags == ["mine"]


def test_a_retracted_row_stays_out_when_a_column_is_dropped(memory: Any) -> None:
    import_text(memory, "a.csv", "name,capital,currency,tld\nAlbania,Tirana,Lek,.al\nAustria,Vienna,Euro,.at\n")
    memory.retract(find_id(memory, "Tirana"))

    texts = import_text(memory, "a.csv", "name,capital,currency\nAlbania,Tirana,Lek\nAustria,Vienna,Euro\n")

    assert "Tirana" not in str(texts)


def test_wrapping_a_line_keeps_a_correction(memory: Any) -> None:
    import_text(memory, "a.md", OFFICE)
    memory.revise(find_id(memory, "office"), content="The office opens at nine")

    assert import_text(memory, "a.md", OFFICE.replace("opens at", "opens\nat")) == ["The office opens at nine"]
