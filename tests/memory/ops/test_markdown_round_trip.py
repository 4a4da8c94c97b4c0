"""A folder of exported Markdown: importing it changes what was edited, and nothing else."""

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from cortex.admin.database_file import ReadStatus
from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.model import Fact
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.trust.ops.ledger.ledger import VerifyLedger
from memory_harness import Clock, Memory
from sampling import PROFILE, examples

PIECES = [
    "\n",
    "\r",
    " ",
    "\t",
    "\0",
    "- ",
    "# ",
    "```",
    "---",
    "-->",
    "<!-- id:",
    "<!-- cortex details",
    "&#10;",
    "\x85",
]
TEXT = st.lists(st.sampled_from(PIECES) | st.text(max_size=3), max_size=6).map("".join)
NAME = st.sampled_from(["a", "ü ß", "-->", '"<b>"', "# x", "&#65;"])
SHAPE = st.fixed_dictionaries({}, optional={
    "type": NAME, "tags": st.lists(NAME, max_size=2), "key": NAME, "source": NAME, "thread": NAME,
    "seq": st.integers(0, 3), "confidence": st.just("inferred"), "project": st.sampled_from(["user", "a/b", "A/B"]),
    "meta": st.dictionaries(NAME, TEXT | st.integers() | st.floats(-1e30, 1e30) | st.none(), max_size=2),
    "valid_from": st.sampled_from(["2001-01-01T00:00:00Z", "2090-01-01T00:00:00Z"]),
    "valid_until": st.just("2099-01-01T00:00:00Z"),
})  # fmt: skip


def export(memory: Memory, folder: Path) -> Path:
    memory.call(ExportFacts(output=str(folder), format="markdown", all_projects=True))
    return folder


def edit(memory: Memory, folder: Path, old: str = "", new: str = "", **request: Any) -> ImportReport:
    """Replace a text, save the files as an editor on Windows does, and import them."""
    for path in folder.iterdir():
        lines = path.read_text("utf-8-sig").replace(old, new).split("\n")
        path.write_bytes("\r\n".join(map(str.rstrip, lines)).encode("utf-8-sig"))
    memory.clock.advance(minutes=1)
    return memory.call(ImportFiles(paths=[str(folder)], **request))


def all_facts(memory: Memory, *, every: bool = True) -> list[Fact]:
    return sorted(memory.call(ListFacts(all_projects=True, every=every)).facts, key=lambda fact: fact.content)


def fields(fact: Fact) -> dict[str, Any]:
    meta = {name: value for name, value in (fact.meta or {}).items() if name != "imported"}
    return {name: getattr(fact, name) for name in (*FACT_FIELDS, "project")} | {"meta": meta}


def list_current(memory: Memory) -> list[str]:
    return [fact.content for fact in all_facts(memory, every=False)]


@settings(derandomize=PROFILE == "quick", max_examples=examples(10, 100))
@example([("", "", {"key": "a", "valid_from": "2001-01-01T00:00:00Z"})] * 2)
@given(st.lists(st.tuples(TEXT, TEXT, SHAPE), min_size=1, max_size=6))
def test_all_facts_round_trip_and_one_edit_is_one_revision(shapes: list[tuple[str, str, Any]]) -> None:
    allowed = {"all_projects": True, "allow_secret": True}
    with (
        tempfile.TemporaryDirectory() as name,
        Memory(Path(name, "a.db"), Path(name), Clock()) as memory,
        Memory(Path(name, "b.db"), Path(name), Clock()) as other,
    ):
        for number, (before, after, shape) in enumerate(shapes):
            memory.store(f"{before}statement {number}{after}", allow_secret=True, **shape)
        folder = export(memory, Path(name, "out"))
        facts = all_facts(memory)
        entries = memory.call(ReadStatus()).entries

        assert len(facts) == edit(memory, folder, **allowed).duplicates
        assert entries == memory.call(ReadStatus()).entries
        assert len(facts) == edit(other, folder, **allowed).stored
        assert list(map(fields, facts)) == list(map(fields, all_facts(other)))
        assert list_current(memory) == list_current(other)
        for each in (memory, other):
            unedited = all_facts(each)
            report = edit(each, folder, "statement 0", "edited", **allowed)
            revisions = {(fact.id, fact.revision) for fact in unedited}
            (new,) = (fact for fact in all_facts(each) if (fact.id, fact.revision) not in revisions)
            (old,) = (fact for fact in unedited if fact.id == new.id)
            assert report.revised == 1
            assert report.stored == 0
            assert report.skipped == 0
            assert new.revision == 2
            assert fields(old) | {"content": old.content.replace("statement 0", "edited")} == fields(new)


@pytest.fixture
def folder(memory: Memory, tmp_path: Path) -> Path:
    memory.store("Invoices on Monday", tags=["dates"], type="decision")
    return export(memory, tmp_path / "out")


def test_a_line_can_be_edited_again_and_back(memory: Memory, folder: Path) -> None:
    for old, new in (("Monday", "Tuesday"), ("Tuesday", "Friday"), ("Friday", "Monday")):
        assert [edit(memory, folder, old, new).revised for _ in range(2)] == [1, 0]
        assert list_current(memory) == [f"Invoices on {new}"]
    assert memory.call(VerifyLedger()).ok


def test_changes_since_the_export_are_never_overwritten(memory: Memory, folder: Path) -> None:
    memory.call(ReviseFact(id=all_facts(memory)[0].id, content="Invoices on Sunday"))

    reports = [edit(memory, folder, *change) for change in (("", ""), ("dates", "money"), ("Monday", "Friday"))]

    assert [(report.revised, report.exit_code) for report in reports] == [(0, 0), (1, 0), (0, 1)]
    assert [(fact.content, fact.tags) for fact in all_facts(memory)] == [("Invoices on Sunday", ["money"])]


def test_an_edit_never_rewrites_a_superseded_value(memory: Memory, tmp_path: Path) -> None:
    memory.store("Logs are kept 7 days", key="logs")
    folder = export(memory, tmp_path / "export")
    memory.clock.advance(minutes=1)
    memory.store("Logs are kept 30 days", key="logs")

    report = edit(memory, folder, "7 days", "14 days")

    assert (report.revised, report.exit_code) == (0, 1)
    assert sorted(fact.content for fact in all_facts(memory)) == ["Logs are kept 30 days", "Logs are kept 7 days"]


@pytest.mark.parametrize("remove", [RetractFact, ForgetFact])
def test_an_old_export_revives_nothing(memory: Memory, folder: Path, remove: Callable[..., Any]) -> None:
    memory.call(remove(id=all_facts(memory)[0].id))

    report = edit(memory, folder)

    assert report.skipped == 1
    assert report.exit_code == 0
    assert list_current(memory) == []


def test_lines_can_be_added_copied_and_deleted(memory: Memory, folder: Path) -> None:
    line = next(line for line in (folder / "work.md").read_text().split("\n") if "Monday" in line)
    copy = line.replace("Invoices", "Reminders")

    added = edit(memory, folder, line, f"{copy}\n{line}\n* Cards\n  only\n\n## Never on a holiday")
    kept = edit(memory, folder, f"{copy}\n{line}", "")
    ended = edit(memory, folder, end_missing=True)

    assert added.stored == 3
    assert added.revised == 0
    assert kept.ended == 0
    assert ended.ended == 2
    assert list_current(memory) == ["Cards\nonly", "Never on a holiday"]


@pytest.mark.parametrize(
    "damage", [('"dates"]', '"dates"'), ("checksums", "x"), ("cortex export", ""), ("id:0", "id:")]
)
def test_a_damaged_comment_is_a_loss_and_changes_nothing(memory: Memory, folder: Path, damage: tuple[str, str]) -> None:
    assert edit(memory, folder, *damage, end_missing=True).exit_code == 1
    assert list_current(memory) == ["Invoices on Monday"]


def test_a_new_line_may_have_the_former_text_of_an_edited_one(memory: Memory, folder: Path) -> None:
    edit(memory, folder, "- Invoices on Monday", "- Invoices on Monday\n- Invoices on Friday")

    assert list_current(memory) == ["Invoices on Friday", "Invoices on Monday"]


def test_a_deleted_line_about_the_future_can_be_put_back(memory: Memory, tmp_path: Path) -> None:
    memory.store("The office moves", valid_from="2090-01-01T00:00:00Z")
    (page,) = export(memory, tmp_path / "out").iterdir()
    complete = page.read_text("utf-8")
    (line,) = (line for line in complete.splitlines() if line.startswith("- The office"))
    assert edit(memory, page.parent, line, end_missing=True).ended == 1

    page.write_text(complete, "utf-8")
    reports = [edit(memory, page.parent) for _ in range(2)]

    assert [(report.stored, report.skipped) for report in reports] == [(1, 0), (0, 0)]
