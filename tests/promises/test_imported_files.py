"""An entry of a file is one statement through edits and moves, and a person's decisions about it hold."""

import json
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import cortex
from cortex.documents.entries import rule
from cortex.documents.imports import document_updates

ILL = "Orlo is ill today."
TEXT = f"{ILL} The office opens at 8."
OTHER = "Invoices leave on the third."
FILES = {
    "a.md": f"## Office\n\n{TEXT}\n\n## Billing\n\n{OTHER}\n",
    "a.txt": f"{TEXT}\n\n{OTHER}\n",
    "ids.csv": f"id,text\n1,{TEXT}\n2,{OTHER}\n",
    "rows.csv": f"date,text\n2024-01-02,{TEXT}\n2024-01-02,{OTHER}\n",
    "a.json": json.dumps([{"id": 1, "text": TEXT, "date": "2024-01-02"}, {"id": 2, "text": OTHER}]),
}
each_format = pytest.mark.parametrize("name", FILES)


class Notes:
    """A folder that is imported after each change."""

    def __init__(self, memory: Any, folder: Path) -> None:
        self.memory = memory
        self.folder = folder

    def write(self, files: dict[str, Any], **options: Any) -> Any:
        """Make these the folder's only files, and import it."""
        for path in self.folder.iterdir():
            path.unlink()
        for name, text in files.items():
            (self.folder / name).write_bytes(text if isinstance(text, bytes) else text.encode())
        return self.memory.import_files([str(self.folder)], end_missing=True, **options)

    def list_facts(self, words: str = "", **options: Any) -> list[Any]:
        return [fact for fact in self.memory.list_facts(**options) if words in fact.content]

    def list_texts(self, **options: Any) -> list[str]:
        return sorted(fact.content for fact in self.list_facts(**options))

    def find(self, words: str) -> Any:
        (fact,) = self.list_facts(words)
        return fact

    def correct(self, old: str, new: str) -> None:
        fact = self.find(old)
        self.memory.revise(fact.id, content=fact.content.replace(old, new))

    def list_review(self, kind: str) -> list[Any]:
        return [item for item in self.memory.review().items if item.kind == kind]

    def read_export(self) -> str:
        path = self.folder.with_name("all.jsonl")
        self.memory.export_facts(str(path), history=True)
        return path.read_text(encoding="utf-8")


@pytest.fixture
def notes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notes]:
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_PROJECT", "here")
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "notes").mkdir()
    with cortex.open(tmp_path / "a.db") as memory:
        yield Notes(memory, tmp_path / "notes")


def open_at(name: str, hour: int) -> str:
    return FILES[name].replace("at 8", f"at {hour}")


def wander(notes: Notes, name: str) -> Iterator[int]:
    """Edit, move, remove and revert a file. Yield its opening hour after each step."""
    steps = [("", 9), ("b-", 9), ("c-", 10), (None, 0), ("c-", 10), ("c-", 11), ("", 8), ("", 8), ("", 12)]
    for prefix, hour in steps:
        if prefix is None:
            notes.write({})
            continue
        text = open_at(name, hour)
        assert notes.write({prefix + name: text.replace("## Office", "## Hours") if hour > 10 else text}).complete
        yield hour


@each_format
def test_an_unchanged_entry_keeps_its_correction_and_pin(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    notes.memory.pin(notes.find("Orlo").id)
    notes.correct("is ill", "is well")
    corrected = notes.find("Orlo")
    edited_elsewhere = FILES[name].replace("third", "fourth")

    notes.write({name: edited_elsewhere})
    assert notes.find("Orlo") == corrected

    notes.write({f"moved-{name}": edited_elsewhere})
    assert notes.find("Orlo").content == corrected.content
    assert notes.find("Orlo").pinned
    assert not notes.list_review("changed")


@each_format
def test_an_unchanged_entry_stays_retracted(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    notes.memory.retract(notes.find("Orlo").id)
    edited_elsewhere = FILES[name].replace("third", "fourth")

    for files in ({name: edited_elsewhere}, {f"moved-{name}": edited_elsewhere}, {}, {name: FILES[name]}):
        notes.write(files)
        assert not notes.list_facts("office opens")


@each_format
def test_a_changed_entry_replaces_a_correction_and_keeps_the_pin(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    notes.memory.pin(notes.find("Orlo").id)
    notes.correct("is ill", "is well")
    corrected = notes.find("Orlo")

    for hour in wander(notes, name):
        assert notes.find("Orlo").content.endswith(f"{ILL} The office opens at {hour}.")
        assert notes.find("Orlo").pinned
        assert len(notes.list_facts()) == 2
        assert len(notes.list_review("changed")) == 1

    assert corrected.id in [version.id for version in notes.memory.history(notes.find("Orlo").id).versions]
    assert corrected.content in [revision.content for revision in notes.memory.history(corrected.id).revisions]


@each_format
def test_a_changed_entry_returns_whole_after_a_retraction(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    notes.memory.retract(notes.find("Orlo").id)

    report = notes.write({name: open_at(name, 9)})

    assert notes.find("Orlo").content.endswith(f"{ILL} The office opens at 9.")
    assert rule.RETURNED in str(report.files[0].notices)


@each_format
def test_a_retracted_entry_keeps_its_history_through_moves_and_an_edit(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    retracted = notes.find("Orlo")
    notes.memory.retract(retracted.id)
    notes.write({f"b-{name}": FILES[name]})
    notes.write({f"c-{name}": FILES[name]})

    report = notes.write({f"c-{name}": open_at(name, 9)})

    assert rule.RETURNED in str(report.files[0].notices)
    assert notes.find("Orlo").id in [version.id for version in notes.memory.history(retracted.id).versions]


@each_format
def test_forget_erases_every_version(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    list(wander(notes, name))

    notes.memory.forget(notes.find("Orlo").id)

    assert "office opens" not in notes.read_export()
    report = notes.write({name: open_at(name, 7)})
    assert not notes.list_facts("Orlo")
    assert "forgotten" in str(report.files[0])


@each_format
def test_forgotten_sentences_stay_out(notes: Notes, name: str) -> None:
    notes.write({name: open_at(name, 7)})
    notes.write({name: FILES[name]})
    notes.memory.forget(notes.find("Orlo").id)
    notes.write({f"moved-{name}": FILES[name]})
    assert not notes.list_facts("office opens")

    for hour in wander(notes, name):
        assert not notes.list_facts("Orlo")
        assert len(notes.list_facts("office opens")) == (hour != 8)

    notes.write({})
    assert notes.list_texts() == []


def test_splitting_a_retracted_section_revives_nothing(notes: Notes) -> None:
    notes.write({"a.md": FILES["a.md"]})
    notes.memory.retract(notes.find("Orlo").id)

    notes.write({"a.md": FILES["a.md"].replace("today. ", "today.\n\n## Hours\n\n")})

    assert notes.list_texts() == [f"Billing: {OTHER}"]


@pytest.mark.parametrize(("source", "target"), [("a.md", "b.md"), ("b.md", "a.md")])
def test_a_section_moves_to_another_file(notes: Notes, source: str, target: str) -> None:
    section = f"## Office\n\n{TEXT}\n"
    notes.write({source: f"## One\n\nFirst\n\n{section}", target: "## Two\n\nSecond\n"})
    notes.memory.pin(notes.find("Orlo").id)
    notes.correct("is ill", "is well")

    notes.write({source: "## One\n\nFirst\n", target: f"## Two\n\nSecond\n\n{section}"})

    assert notes.find("Orlo").pinned
    assert target in notes.find("is well").key


def test_a_retraction_follows_a_section_into_another_file(notes: Notes) -> None:
    notes.write({"a.md": FILES["a.md"], "b.md": "## Two\n\nSecond\n"})
    notes.memory.retract(notes.find("Orlo").id)

    notes.write({"a.md": f"## Billing\n\n{OTHER}\n", "b.md": f"## Two\n\nSecond\n\n## Office\n\n{TEXT}\n"})

    assert not notes.list_facts("Orlo")


@pytest.mark.parametrize("is_corrected", [False, True])
def test_a_later_section_does_not_continue_a_similar_deleted_one(notes: Notes, is_corrected: bool) -> None:
    notes.write({"a.md": "## Red\n\nThe red crate is on the upper shelf.\n"})
    notes.memory.pin(notes.find("red").id)
    if is_corrected:
        notes.correct("upper", "lower")
    notes.write({"a.md": ""})

    notes.write({"a.md": "## Blue\n\nThe blue crate is on the upper shelf.\n"})

    assert not notes.find("blue").pinned
    assert len(notes.list_facts("lower")) == is_corrected


def test_a_similar_file_is_not_a_version(notes: Notes) -> None:
    notes.write({"a.md": open_at("a.md", 7)})
    notes.write({"a.md": FILES["a.md"]})
    notes.write({"a.md": FILES["a.md"], "b.md": open_at("a.md", 9)})

    notes.memory.forget(notes.find("at 9").id)

    assert notes.find("Orlo").content == f"Office: {TEXT}"


@pytest.mark.parametrize("removal", ["retract", "forget"])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("text", "text,status"),
        ("id,text", "id,user,text,status"),
        ("text", "id,text,city"),
        ("name,phone,city", "name,phone,city,status,floor"),
        ("name,phone,city", "city,phone,name"),
        ("name,phone,city", "name,mobile,town"),
        ("id,name,phone", "id,floor,mobile,name"),
        ("city,guest,phone,tags", "phone,guest,town,floor,tags"),
    ],
)
def test_other_columns_revive_no_row(notes: Notes, removal: str, before: str, after: str) -> None:
    columns = {
        "id": ("1", "2"), "text": ("Orlo is ill", "Bea has the keys"), "status": ("open", "open"), "tags": ("a", "a"),
        "user": ("cem", "cem"), "name": ("Orlo", "Bea"), "phone": ("555", "777"), "city": ("Graz", "Graz"),
        "floor": ("third", "first"),
    }  # fmt: skip
    columns |= {"mobile": columns["phone"], "town": columns["city"], "guest": columns["name"]}

    def build(header: str) -> dict[str, str]:
        rows = zip(*(columns[name] for name in header.split(",")), strict=True)
        return {"a.csv": "\n".join([header, *map(",".join, rows), ""])}

    notes.write(build(before), format="csv")
    getattr(notes.memory, removal)(notes.find("Orlo").id)
    notes.memory.pin(notes.find("Bea").id)

    assert notes.write(build(after), format="csv").complete

    assert notes.list_facts() == [notes.find("Bea")]
    assert notes.find("Bea").pinned


@each_format
def test_a_rewritten_fact_outlives_its_entry(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    notes.memory.revise(notes.find("Orlo").id, content="My own words")

    notes.write({})

    assert notes.list_texts() == ["My own words"]
    assert notes.memory.documents().documents == []


@each_format
@pytest.mark.parametrize("is_first", [True, False])
def test_a_fact_stored_by_hand_outlives_its_entry(notes: Notes, name: str, is_first: bool) -> None:
    if is_first:
        notes.memory.store(TEXT)
    notes.write({name: FILES[name]})
    notes.memory.store(TEXT)

    notes.write({f"b-{name}": FILES[name]})
    notes.write({})

    assert notes.list_texts() == [TEXT]


@each_format
def test_the_review_offers_a_correction_that_the_file_replaced(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    notes.correct("at 8", "at noon")

    report = notes.write({name: open_at(name, 9)})
    notes.write({f"b-{name}": open_at(name, 10)})

    assert rule.OVERRULED in str(report.files[0].notices)
    assert "at 10" in notes.find("Orlo").content
    (item,) = notes.list_review("changed")
    assert "at noon" in str(item)
    assert notes.memory.review_decide([item.id], "revert").ok
    notes.write({name: open_at(name, 10)})
    assert "at noon" in notes.find("Orlo").content
    assert not notes.list_review("changed")


@each_format
def test_a_correction_survives_an_undone_retraction(notes: Notes, name: str) -> None:
    notes.write({name: FILES[name]})
    notes.correct("is ill", "is well")
    (item,) = notes.list_review("new")
    notes.memory.review_decide([item.id], "retract")
    notes.memory.review_undo()

    notes.write({name: FILES[name].replace("third", "fourth")})
    assert "is well" in notes.find("Orlo").content

    notes.write({name: open_at(name, 9)})
    assert "is well" in str(notes.list_review("changed"))


def test_a_review_decision_follows_the_entry(notes: Notes) -> None:
    notes.write({"a.txt": "Thanks!\n"})
    (item,) = notes.list_review("junk")
    notes.memory.review_decide([item.id], "keep")

    notes.write({"b.txt": "Thanks!\n"})

    assert not notes.list_review("junk")


def test_an_edit_keeps_a_fact_stored_under_the_sections_key(notes: Notes) -> None:
    notes.write({"a.md": FILES["a.md"]})
    notes.memory.store("We work from home", key=notes.find("Orlo").key)

    for hour in (9, 9, 10):
        notes.write({"a.md": open_at("a.md", hour)})
        assert notes.list_texts()[1:] == [f"Office: {ILL} The office opens at {hour}.", "We work from home"]


def test_a_large_file_is_read_twice(notes: Notes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(document_updates, "IMPORT_HELD_BYTES_MAX", 1_000)
    first = notes.write({"ids.csv": FILES["ids.csv"]})
    notes.correct("is ill", "is well")

    assert notes.write({"ids.csv": open_at("ids.csv", 9)}).parts == first.parts
    assert notes.find("Orlo").content == f"{ILL} The office opens at 9."
    assert "is well" in str(notes.list_review("changed"))


@pytest.mark.parametrize("date", ["2023-01-02", "2024-01-02", "2025-01-02"])
def test_as_of_finds_a_replaced_dated_record(notes: Notes, date: str) -> None:
    notes.write({"a.csv": "id,date,text\n1,2024-01-02,The rent is 800\n"})
    notes.write({"a.csv": f"id,date,text\n1,{date},The rent is 900\n"})

    assert "The rent is 800" in notes.list_texts(as_of="2024-06-01")
    assert notes.list_texts() == ["The rent is 900"]


REFUNDS = "Refunds are allowed only with a reçu"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.csv", f"id,text\n1,{OTHER}\n12,{REFUNDS}\n3,{ILL}\n"),
        ("a.csv", f'id,text\n1,{OTHER}\n2,"{REFUNDS}"\n'),
        ("a.csv", f"text,status,date,tags\n{OTHER},open,2024-01-02,ops\n{REFUNDS},open,2024-01-12,ops\n{ILL},,,\n"),
        ("a.csv", f"id,status,text\n1,open,{OTHER}\n2,open,{REFUNDS}\n"),
        ("a.md", f"## Billing\n\n{OTHER}\n\n## Shop\n\n{REFUNDS}\n\n## Office\n\n{ILL}\n"),
        ("a.txt", f"{OTHER}\n\n{REFUNDS}\n"),
        ("a.yaml", f"- text: {OTHER}\n- text: {REFUNDS}\n"),
        ("a.jsonl", f'{{"text": "{OTHER}"}}\n{{"text": "{REFUNDS}"}}\n'),
    ],
    ids=["unquoted", "quoted", "first-column", "last-column", "markdown", "text", "yaml", "jsonl"],
)
def test_a_cut_off_file_changes_nothing(notes: Notes, name: str, text: str) -> None:
    notes.write({name: text})
    before = notes.list_facts()
    data = text.encode()
    at = data.index(b"Refunds")

    for size in range(data.rindex(b"\n", 0, at) + 2, data.index(b"\n", at)):
        if at + 2 < size < at + 30 and not data[:size].endswith(b"allowed"):
            continue
        report = notes.write({name: data[:size]})
        assert notes.list_facts() == before, data[:size]
        assert report.exit_code == 1, data[:size]


@pytest.mark.parametrize("removal", ["retract", "forget"])
@pytest.mark.parametrize("start", ["id,text\n1,", "text\n"])
@pytest.mark.parametrize("name", ["a.csv", "moved.csv"])
def test_a_cut_revives_no_part_of_a_removed_row(notes: Notes, removal: str, start: str, name: str) -> None:
    notes.write({"a.csv": f"{start}{REFUNDS}\n"})
    getattr(notes.memory, removal)(notes.find("Refunds").id)
    assert notes.write({name: f"{start}{REFUNDS}"}).complete

    assert not notes.write({name: f"{start}Refunds are allowed"}).complete
    assert notes.list_texts() == []


def test_a_finished_line_may_be_shortened(notes: Notes) -> None:
    notes.write({"a.csv": f"id,text\n1,{REFUNDS}\n"})

    assert notes.write({"a.csv": "id,text\n1,Refunds are allowed\n"}).complete
    assert notes.list_texts() == ["Refunds are allowed"]


def test_an_unrelated_file_with_the_same_ids_is_refused(notes: Notes) -> None:
    notes.write({"export.csv": FILES["ids.csv"]})
    unrelated = {"export.csv": "id,text\n1,Buy milk\n2,Call Bea\n3,Paint\n"}

    assert "--replace" in notes.write(unrelated).files[0].error
    assert notes.list_texts() == [OTHER, TEXT]

    assert notes.write(unrelated, replace=True).complete
    assert notes.list_texts() == ["Buy milk", "Call Bea", "Paint"]


@pytest.mark.parametrize("output", ["e.jsonl", "e.csv", "pages"])
@pytest.mark.parametrize("is_private", [False, True])
@pytest.mark.parametrize("is_name_reused", [False, True])
def test_an_export_follows_a_renamed_project(notes: Notes, output: str, is_private: bool, is_name_reused: bool) -> None:
    memory = notes.memory
    forgotten = memory.store(ILL, private=is_private)
    retracted = memory.store("The door is red")
    memory.store(OTHER)
    memory.export_facts(output, all_projects=True, format="markdown" if output == "pages" else None)
    memory.forget(forgotten.id)
    memory.retract(retracted.id)
    memory.rename_project("here", "between")
    memory.rename_project("between", "there")
    if is_name_reused:
        memory.store("A new start", project="here")
    before = notes.list_facts(all_projects=True)

    assert memory.import_files([output], all_projects=True).complete

    assert notes.list_facts(all_projects=True) == before


@pytest.mark.parametrize("title", ["Office", "Hours"])
def test_a_second_notion_export_updates_the_first(notes: Notes, title: str) -> None:
    def take(name: str, heading: str, text: str) -> None:
        with zipfile.ZipFile(name, "w") as archive:
            archive.writestr(f"{heading} {'a1' * 16}.md", f"# {heading}\n\n{text}\n")
            archive.writestr(f"Billing {'b2' * 16}.md", f"# Billing\n\n{OTHER}\n")
        assert notes.memory.import_files([name]).complete

    take("first.zip", "Office", TEXT)
    notes.memory.pin(notes.find("Orlo").id)
    unchanged = notes.find("Invoices")

    take("second.zip", title, TEXT.replace("8", "9"))

    assert "at 9" in notes.find("Orlo").content
    assert notes.find("Orlo").pinned
    assert notes.find("Invoices") == unchanged
