"""After any edits of a file and another import, the current facts equal those of a first import."""

import json
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from format_writers import WRITERS, Note, list_exported

from cortex.base import limits
from cortex.documents.formats import readers
from cortex.documents.imports import import_file
from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.errors import NotFound
from cortex.memory.model import Fact
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts, ReadHistory
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact, StoreFact, store
from memory_harness import Memory
from sampling import examples

# Few values, so that edits often repeat an id, a heading or a text.
VALUES = {
    "id": range(1, 9),
    "title": ("Backups", "Router", "Invoices", "Größe"),
    "text": ("Runs at two", "Runs at three", "Stands in the cellar", "Goes out on the 3rd", "Use port 2222", "ok"),
    "tag": ("ops", "home"),
    "day": (None, None, "2024-01-02", "2024-03-04", "2025-05-06", "2999-01-01"),
    "status": ("open", "open", "closed", "deleted"),
    "person": ("ana", "ben"),
    "kind": ("knowledge", "decision"),
}
STEPS = examples(6, 12)


def make_note(chance: random.Random) -> Note:
    return Note(**{field: chance.choice(values) for field, values in VALUES.items()})


def edit(chance: random.Random, versions: list[list[Note]]) -> list[Note]:
    notes = list(versions[-1])
    for action in chance.choices(
        ("change", "add", "delete", "copy", "shuffle", "revert", "empty"), (9, 4, 2, 2, 2, 3, 0.5), k=2
    ):
        at = chance.randrange(len(notes) or 1)
        if action == "revert":
            notes = list(chance.choice(versions[-3:]))
        elif action == "add" or not notes:
            notes.insert(at, make_note(chance))
        elif action == "change":
            field = chance.choice(Note._fields)
            notes[at] = notes[at]._replace(**{field: chance.choice(VALUES[field])})
        elif action == "copy":
            notes.insert(chance.randrange(len(notes)), notes[at])
        elif action == "shuffle":
            chance.shuffle(notes)
        else:
            del notes[slice(at, at + 1) if action == "delete" else slice(None)]
    return notes


def take(memory: Memory, path: Path, variant: str, project: str, *, end_missing: bool) -> ImportReport:
    memory.clock.advance(minutes=1)
    form = variant.split(maxsplit=1)[0]
    return memory.call(
        ImportFiles(paths=[str(path)], name=path.name, format=form, project=project, end_missing=end_missing)
    )


def list_current(memory: Memory, project: str) -> tuple[list[str], set[tuple[object, ...]]]:
    """Return the current facts without their dates, and the dates that came from the file."""
    facts = memory.call(ListFacts(project=project, limit=100)).facts
    return (
        sorted(repr((f.content, sorted(f.tags), f.type, f.key, f.thread, f.seq, f.valid_until)) for f in facts),
        {(f.content, f.key, f.valid_from) for f in facts if f.valid_from < "2026"},
    )


def check_edits(memory: Memory, folder: Path, variant: str, seed: int) -> None:
    chance = random.Random(f"{variant} {seed}")
    name, write = WRITERS[variant]
    path = folder / name
    project = f"edited-{seed}"
    versions = [[make_note(chance) for _ in range(4)]]
    for step in range(STEPS):
        write(path, versions[-1])
        if chance.random() < 0.3:
            take(memory, path, variant, project, end_missing=False)
        report = take(memory, path, variant, project, end_missing=True)
        take(memory, path, variant, f"fresh-{seed}-{step}", end_missing=False)

        history = "\n\n".join("\n".join(map(str, notes)) for notes in versions[-2:])
        fresh, fresh_dates = list_current(memory, f"fresh-{seed}-{step}")
        edited, edited_dates = list_current(memory, project)
        assert fresh == edited, f"{history}\n{report}"
        assert fresh_dates == edited_dates, f"{history}\n{report}"
        versions.append(edit(chance, versions))
    again = take(memory, path, variant, project, end_missing=True)
    assert again.stored == 0
    assert again.revised == 0
    assert again.ended == 0


def test_every_format_has_a_writer() -> None:
    assert set(readers.FORMATS) == {variant.split()[0] for variant in WRITERS}


@pytest.mark.parametrize("variant", WRITERS)
def test_an_edited_file_gives_the_facts_of_a_first_import(memory: Memory, tmp_path: Path, variant: str) -> None:
    memory.hold_background()
    check_edits(memory, tmp_path, variant, 0)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 21))
@pytest.mark.parametrize("variant", WRITERS)
def test_many_edited_files_give_the_facts_of_a_first_import(
    memory: Memory, tmp_path: Path, variant: str, seed: int
) -> None:
    memory.hold_background()
    check_edits(memory, tmp_path, variant, seed)


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("has_id", [True, False])
@pytest.mark.parametrize("remove", [RetractFact, ForgetFact])
def test_a_new_line_may_have_the_former_text_of_an_edited_one(
    memory: Memory, tmp_path: Path, order: int, has_id: bool, remove: Callable[..., Any]
) -> None:
    path = tmp_path / "n.jsonl"
    note = make_note(random.Random(0))._replace(id=1, text="Runs at two", day=None)
    (old,) = list_exported([note])
    (new,) = list_exported([note._replace(id=2)])
    added = {name: value for name, value in new.items() if has_id or name != "id"}
    for lines in ([old], [old | {"content": "Runs at three"}, added][::order]):
        path.write_text("\n".join(map(json.dumps, lines)))
        report = take(memory, path, "jsonl", "shop", end_missing=True)

    assert report.stored == 1
    assert report.revised == 1
    assert report.duplicates == 0
    ids = {fact.content: fact.id for fact in memory.call(ListFacts(project="shop")).facts}
    assert ids.keys() == {"Runs at two", "Runs at three"}
    again = take(memory, path, "jsonl", "shop", end_missing=True)
    assert again.stored == 0
    assert again.revised == 0
    assert again.ended == 0

    memory.call(remove(id=ids["Runs at two"]))
    take(memory, path, "jsonl", "shop", end_missing=True)
    assert [fact.content for fact in memory.call(ListFacts(project="shop")).facts] == ["Runs at three"]


def test_a_forgotten_id_is_not_stored_with_the_former_text_of_an_edited_line(memory: Memory, tmp_path: Path) -> None:
    name, write = WRITERS["jsonl exported"]
    note = make_note(random.Random(0))._replace(id=1, text="Runs at two", day=None)
    write(tmp_path / name, [note, note._replace(id=2, text="Owner is Ann")])
    take(memory, tmp_path / name, "jsonl", "shop", end_missing=False)
    (owner,) = (fact for fact in memory.call(ListFacts(project="shop")).facts if "Ann" in fact.content)
    memory.call(ForgetFact(id=owner.id))

    write(tmp_path / name, [note._replace(text="Runs at three"), note._replace(id=2)])
    report = take(memory, tmp_path / name, "jsonl", "shop", end_missing=False)

    assert report.stored == 0
    assert report.revised == 1
    assert report.skipped == 1


UNMERGED = "name,city,team\nBen Ito,Oslo,sales\nAna Ruiz,Rome,\nAna Ruiz,,billing\n"
MERGED = "name,city,team\nBen Ito,Oslo,sales\nAna Ruiz,Rome,billing\nAna Ruiz,Rome,billing\n"


@pytest.mark.parametrize("end_missing", [True, False])
def test_two_rows_that_are_edited_to_the_same_text_both_end(memory: Memory, tmp_path: Path, end_missing: bool) -> None:
    path = tmp_path / "n.csv"
    path.write_text(UNMERGED)
    take(memory, path, "csv", "shop", end_missing=False)

    path.write_text(MERGED)
    report = take(memory, path, "csv", "shop", end_missing=end_missing)
    take(memory, path, "csv", "fresh", end_missing=False)

    assert list_current(memory, "shop") == list_current(memory, "fresh")
    assert report.stored == 1
    assert report.ended == 2


def take_rows(memory: Memory, path: Path, text: str, rows_between: int) -> list[Fact]:
    """Import a table with more rows before its last one, and return Ana's facts, Rome's first."""
    *first, last = text.splitlines(keepends=True)
    path.write_text("".join([*first, *(f"Person {n},Town {n},unit {n}\n" for n in range(rows_between)), last]))
    take(memory, path, "csv", "shop", end_missing=False)
    facts = memory.call(ListFacts(project="shop", limit=1000)).facts
    return sorted((fact for fact in facts if "Ana" in fact.content), key=lambda fact: "Rome" not in fact.content)


@pytest.mark.parametrize("rows_between", [0, limits.IMPORT_BATCH_FACTS])
@pytest.mark.parametrize("pinned", [0, 1])
def test_a_merged_row_has_the_pin_and_history_of_both_rows(
    memory: Memory, tmp_path: Path, pinned: int, rows_between: int
) -> None:
    path = tmp_path / "n.csv"
    rows = take_rows(memory, path, UNMERGED, rows_between)
    memory.call(PinFact(id=rows[pinned].id))
    for fact, label in zip(rows, ("lead", "remote"), strict=True):
        memory.call(ReviseFact(id=fact.id, tags=[label], meta={**fact.meta, label: True}))

    take_rows(memory, path, MERGED, rows_between)
    (merged,) = take_rows(memory, path, MERGED.replace("Ben Ito", "Eva Berg,Bern,legal\nBen Ito"), rows_between)

    assert merged.pinned
    assert merged.tags in (["lead"], ["remote"])
    assert merged.tags[0] in merged.meta
    memory.call(ForgetFact(id=merged.id))
    for fact in rows:
        with pytest.raises(NotFound):
            memory.call(ReadHistory(id=fact.id))


SENTENCES_HEAD = "content,city,team\nThe office is in Oslo.\n"
SENTENCES = ("Ana leads the billing team in Rome.", "Ana approves every refund above fifty euros.")
DECISIONS = ("none", "retracted", "corrected", "restated")


def decide_about(memory: Memory, fact: Fact, decision: str) -> str:
    """Make a decision about a row's fact, and return the text that is current afterwards."""
    if decision == "retracted":
        memory.call(RetractFact(id=fact.id))
        return ""
    if decision == "corrected":
        return memory.call(ReviseFact(id=fact.id, content=fact.content.replace("Ana", "Ana never"))).content
    if decision == "restated":
        memory.call(StoreFact(content=fact.content, project="shop"))
    return fact.content


@pytest.mark.parametrize("first", DECISIONS)
@pytest.mark.parametrize("second", DECISIONS)
@pytest.mark.parametrize("rows_between", [0, limits.IMPORT_BATCH_FACTS])
def test_a_merged_row_loses_no_text_that_a_person_wrote(
    memory: Memory, tmp_path: Path, first: str, second: str, rows_between: int
) -> None:
    path = tmp_path / "n.csv"
    facts = take_rows(memory, path, SENTENCES_HEAD + "\n".join([*SENTENCES, ""]), rows_between)
    decisions = {decide_about(memory, fact, one): one for fact, one in zip(facts, (first, second), strict=True)}
    restated = {text for text, decision in decisions.items() if decision == "restated"}
    corrected = {text for text, decision in decisions.items() if decision == "corrected"}

    # The row is merged, imported unchanged, and then edited once more.
    for ending in ("", "", " Ana works from home on Mondays."):
        row = " ".join(SENTENCES) + ending
        current = take_rows(memory, path, SENTENCES_HEAD + f"{row}\n" * 2, rows_between)
        texts = [fact.content for fact in current]
        assert sorted(text for text in texts if text not in corrected) == sorted({row, *restated})
        for text in corrected.difference(texts):
            (merged,) = (fact for fact in current if fact.content == row)
            assert text in [revision.content for revision in memory.call(ReadHistory(id=merged.id)).revisions]


def test_a_retracted_sentence_stays_out_after_the_rest_is_stored_by_hand(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "n.csv"
    row = SENTENCES_HEAD + " ".join(SENTENCES)
    (first,) = take_rows(memory, path, f"{SENTENCES_HEAD}{SENTENCES[0]}\n", 0)
    memory.call(RetractFact(id=first.id))
    (rest,) = take_rows(memory, path, f"{row}\n", 0)
    decide_about(memory, rest, "restated")

    for day in ("Mondays", "Fridays"):
        facts = take_rows(memory, path, f"{row} Ana works from home on {day}.\n", 0)
        assert {fact.content for fact in facts} == {rest.content, f"{rest.content} Ana works from home on {day}."}


@pytest.mark.parametrize("decided", [0, 1])
@pytest.mark.parametrize("decision", ["retracted", "corrected"])
def test_a_merged_row_has_the_pin_of_the_untouched_row(
    memory: Memory, tmp_path: Path, decided: int, decision: str
) -> None:
    path = tmp_path / "n.csv"
    rows = take_rows(memory, path, SENTENCES_HEAD + "\n".join([*SENTENCES, ""]), 0)
    decide_about(memory, rows[decided], decision)
    memory.call(PinFact(id=rows[1 - decided].id))

    current = take_rows(memory, path, SENTENCES_HEAD + f"{' '.join(SENTENCES)}\n" * 2, 0)

    assert [fact.content for fact in current if fact.pinned] == [" ".join(SENTENCES)]


def test_a_merged_row_with_all_values_of_two_retracted_ones_is_held_back(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "n.csv"
    for fact in take_rows(memory, path, UNMERGED, 0):
        memory.call(RetractFact(id=fact.id))

    assert take_rows(memory, path, MERGED, 0) == []


@pytest.mark.parametrize("order", [1, -1])
def test_a_merged_row_has_the_newer_of_two_changes(memory: Memory, tmp_path: Path, order: int) -> None:
    path = tmp_path / "n.csv"
    for fact, status in zip(take_rows(memory, path, UNMERGED, 0)[::order], ("older", "newer"), strict=True):
        memory.clock.advance(days=1)
        memory.call(ReviseFact(id=fact.id, meta={**fact.meta, "status": status}))

    (merged,) = take_rows(memory, path, MERGED, 0)

    assert merged.meta["status"] == "newer"


def test_old_rows_end_if_another_process_stores_their_new_text_first(
    memory: Memory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "n.csv"
    take_rows(memory, path, UNMERGED, 0)
    commit = import_file._BatchWriter.commit

    async def commit_second(writer, run, new, now):
        await store.run(memory.app.context, StoreFact(content=new[-1].content, project="shop"))
        await commit(writer, run, new, now)

    monkeypatch.setattr(import_file._BatchWriter, "commit", commit_second)
    path.write_text(MERGED)
    report = take(memory, path, "csv", "shop", end_missing=False)

    assert len(memory.call(ListFacts(project="shop")).facts) == 2
    assert report.ended == 2


@pytest.mark.parametrize("last_row", ["2,west,Port is 22.", "2,west,Port is 2222.", "2,east,Port is 22."])
def test_a_table_without_a_final_line_break_may_gain_a_column(memory: Memory, tmp_path: Path, last_row: str) -> None:
    path = tmp_path / "n.csv"
    for text in ("id,text\n1,Runs at two.\n2,Port is 22.", f"id,aisle,text\n1,west,Runs at two.\n{last_row}"):
        path.write_text(text)
        report = take(memory, path, "csv", "shop", end_missing=True)
    take(memory, path, "csv", "fresh", end_missing=False)

    assert report.skipped == 0
    assert list_current(memory, "shop") == list_current(memory, "fresh")
