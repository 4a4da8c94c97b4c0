"""A second import of a table, list or chat: what it replaces, what it keeps, and how it treats older imports."""

import json
from typing import Any

import pytest

from cortex.base import limits
from cortex.documents.imports.documents import EndDocuments, ListDocuments
from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.documents.stored.import_runs import ImportRun
from cortex.memory.model import Fact
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.facts.commands import ImportAdvanced
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, decide
from cortex.memory.ops.search.recall import Recall
from memory_harness import Memory

DECISION_RECORD = "# 1. SSH\n\n{}\n\n## Status\n\nAccepted\n\n## Decision\n\nUse port 2222\n"


def take(memory: Memory, name: str, text: str, **request: Any) -> ImportReport:
    path = memory.path.parent / name
    path.write_text(text, encoding="utf-8")
    memory.clock.advance(minutes=1)
    return memory.call(ImportFiles(paths=[str(path)], name=name, **request))


def as_lines(*records: dict[str, Any]) -> str:
    return "".join(f"{json.dumps(record)}\n" for record in records)


def as_mem0(*texts: str) -> str:
    return json.dumps({"results": [{"id": str(n), "memory": text} for n, text in enumerate(texts, start=1)]})


def list_texts(memory: Memory, **request: Any) -> list[str]:
    return sorted(fact.content for fact in memory.call(ListFacts(limit=limits.PAGE_MAX, **request)).facts)


def find(memory: Memory, words: str) -> Fact:
    (fact,) = [fact for fact in memory.call(ListFacts()).facts if words in fact.content]
    memory.clock.advance(minutes=1)
    return fact


def import_as_before(memory: Memory, name: str, *facts: NewFact) -> None:
    """Store facts as an import by version 1.0 did: in batches, without keys and without naming their file."""
    ctx = memory.app.context
    run = ImportRun(
        id=ctx.new_id(), project="work", name=name, format="csv:0", digest=b"", salt=ctx.new_salt(),
        position=0, stored=0, duplicates=0, skipped=0, finished=True,
    )  # fmt: skip
    for start in range(0, len(facts), 2):
        batch = tuple(decide(ctx, fact, ctx.now()) for fact in facts[start : start + 2])
        run = memory.run(ctx.journal.commit(ImportAdvanced(actor=ctx.caller.actor, at=ctx.now(), run=run, facts=batch)))
    memory.clock.advance(minutes=1)


def test_a_changed_record_replaces_its_fact_and_the_past_stays(memory: Memory) -> None:
    take(memory, "m.json", as_mem0("Lives in Graz", "Has a cat"))
    before = find(memory, "Graz")

    report = take(memory, "m.json", as_mem0("Moved away"))

    assert list_texts(memory) == ["Has a cat", "Moved away"]
    assert list_texts(memory, as_of=before.valid_from) == ["Has a cat", "Lives in Graz"]
    assert before.key == "m.json#1"
    assert report.ended == 1
    assert "no longer in the file: 1 fact" in report.files[0].notices[-1]


def test_ids_of_two_files_do_not_collide(memory: Memory) -> None:
    take(memory, "a.json", as_mem0("Lives in Graz"))
    take(memory, "C#-b.json", as_mem0("Has a cat"))

    assert list_texts(memory) == ["Has a cat", "Lives in Graz"]
    assert [document.name for document in memory.call(ListDocuments()).documents] == ["C#-b.json", "a.json"]


@pytest.mark.parametrize(
    ("name", "before", "after", "expected"),
    [
        ("n.txt", "We use Node 20", "We use Node 22", ["We use Node 22"]),
        ("n.txt", "We use Node 20\n\nKeep", "Keep\n\nWe use Node 22", ["Keep", "We use Node 22"]),
        ("n.txt", "We use Node 20\n\nKeep", "Keep\n\nThe cat is black", ["Keep", "The cat is black", "We use Node 20"]),
        ("n.csv", "id,text\n1,Keep", "id,text\n2,Keep", ["Keep"]),
        ("n.csv", "id,text\n1,Fix the login", "id,text\n2,Fix the logout", ["Fix the login", "Fix the logout"]),
        ("n.csv", "date,text\n2024-01-01,Shipped", "date,text\n2024-01-02,Shipped", ["Shipped", "Shipped"]),
        ("n.csv", "user,text\nana,Likes tea", "user,text\nben,Likes tea", ["ana: Likes tea", "ben: Likes tea"]),
        ("n.csv", "id,text,status\n1,Go,open\n2,Keep,", "id,text,status\n1,Go,deleted", ["Keep"]),
        ("n.csv", "text\nOne\nTwo", "", ["One", "Two"]),
    ],
)
def test_without_the_flag_only_an_edited_entry_ends(
    memory: Memory, name: str, before: str, after: str, expected: list[str]
) -> None:
    take(memory, name, before)
    take(memory, name, after)

    assert list_texts(memory) == expected


def test_other_columns_replace_the_rows(memory: Memory) -> None:
    table = "Finding,Advice\nSlow disk,Buy another\n"
    take(memory, "n.csv", table, columns=["content=Finding"])
    take(memory, "n.csv", f"{table}No backup,Make one\n", columns=["content=Finding"])

    take(memory, "n.csv", f"{table}No backup,Make one\n", columns=["content=Advice"])

    assert list_texts(memory) == ["Buy another", "Make one"]


def test_a_truncated_file_ends_nothing(memory: Memory) -> None:
    whole = json.dumps([{"text": "One"}, {"text": "Two"}], indent=1)
    take(memory, "n.json", whole)

    report = take(memory, "n.json", whole[:-8], end_missing=True)

    assert report.exit_code == 1
    assert list_texts(memory) == ["One", "Two"]


def test_a_dry_run_counts_what_the_import_then_does(memory: Memory) -> None:
    take(memory, "n.csv", "id,text,tags\n1,One,a\n2,Two,a\n3,Three,a")
    edited = "id,text,tags\n1,One,b\n2,Deux,a"

    reports = [take(memory, "n.csv", edited, end_missing=True, dry_run=dry_run) for dry_run in (True, False)]

    assert [(report.stored, report.revised, report.ended) for report in reports] == [(1, 1, 2)] * 2


@pytest.mark.parametrize("header", ["id", "position"])
def test_an_entry_of_two_files_is_one_fact_until_both_drop_it(memory: Memory, header: str) -> None:
    for name in ("a.csv", "b.csv"):
        take(memory, name, f"{header},text\n1,Shared")
    assert list_texts(memory) == ["Shared"]

    take(memory, "a.csv", f"{header},text\n1,Other", end_missing=True)
    assert list_texts(memory) == ["Other", "Shared"]
    assert take(memory, "b.csv", f"{header},text\n1,Shared").stored == 0

    memory.call(EndDocuments(names=["b.csv"]))
    assert list_texts(memory) == ["Other"]


def test_a_fact_stored_by_hand_never_ends_with_a_file(memory: Memory) -> None:
    memory.store("By hand", source="n.txt:1")
    take(memory, "n.txt", "By hand\n\nFrom the file")

    take(memory, "n.txt", "", end_missing=True)

    assert list_texts(memory) == ["By hand"]


@pytest.mark.parametrize("header", ["id", "position"])
def test_the_users_decisions_survive_edits(memory: Memory, header: str) -> None:
    table = f"{header},text,tags\n1,Revise me,a\n2,Retract me,a\n3,Forget me,a\n4,Pin me at two,a\n5,Tag me,a\n"
    take(memory, "n.csv", table)
    memory.call(ReviseFact(id=find(memory, "Revise").id, content="Revised"))
    memory.call(RetractFact(id=find(memory, "Retract").id))
    memory.call(ForgetFact(id=find(memory, "Forget").id))
    memory.call(PinFact(id=find(memory, "Pin").id))
    memory.call(ReviseFact(id=find(memory, "Tag").id, tags=["a", "mine"], meta={}))

    for edited in (table.replace(",a", ",b").replace("two", "three"), table.replace(",a", ",c").replace("two", "six")):
        take(memory, "n.csv", edited, end_missing=True)

    assert list_texts(memory) == ["Pin me at six", "Revised", "Tag me"]
    assert find(memory, "Pin").pinned is True
    assert find(memory, "Tag").tags == ["c", "mine"]
    take(memory, "n.csv", "", end_missing=True)
    take(memory, "n.csv", table, end_missing=True)
    assert list_texts(memory) == ["Pin me at two", "Revised", "Tag me"]


def test_facts_of_an_older_version_are_adopted(memory: Memory) -> None:
    titles = ("Closed", "Changed", "Forgotten", "Buried", "Missing", "Retracted")
    old = [NewFact(content=title, meta={"imported": {"id": n}}) for n, title in enumerate(titles)]
    import_as_before(memory, "n.jsonl", *old, NewFact(content="Scattered", project="apollo"))
    first = find(memory, "Closed")
    memory.call(ForgetFact(id=find(memory, "Forgotten").id))
    memory.call(RetractFact(id=find(memory, "Retracted").id))
    records = [{"id": n, "title": title, "status": "closed"} for n, title in enumerate(titles)]
    records[1]["title"], records[3]["status"], records[4] = (
        "New",
        "tombstone",
        {"text": "Scattered", "Project": "apollo"},
    )

    take(memory, "n.jsonl", as_lines(*records))

    expected = ["Closed (status: closed)", "Missing", "New (status: closed)", "Scattered (project: apollo)"]
    assert list_texts(memory, all_projects=True) == expected
    assert find(memory, "Closed").id == first.id
    assert find(memory, "Closed").key == "n.jsonl#0"
    again = take(memory, "n.jsonl", as_lines(*records), end_missing=True)
    assert again.stored == 0
    assert again.revised == 0
    assert again.ended == 1


def test_an_id_hides_no_flaw_from_the_audit(memory: Memory) -> None:
    take(memory, "m.json", as_mem0("Hello!", "Invoices go out on the third", "invoices go out on the third."))

    assert {"junk", "duplicate"} <= {finding.kind for finding in memory.call(AuditFacts()).findings}


def test_an_export_is_not_a_document(memory: Memory) -> None:
    fact = {"id": "0192f0c1-0000-7000-8000-000000000001", "content": "Moved", "valid_from": "2024-01-01T00:00:00Z"}
    take(memory, "facts.jsonl", as_lines(fact | {"recorded_at": "2024-01-01T00:00:00Z", "project": "work"}))

    assert list_texts(memory) == ["Moved"]
    assert memory.call(ListDocuments()).documents == []


def test_a_project_in_an_export_takes_the_existing_spelling(memory: Memory) -> None:
    memory.store("Old", project="Ana/Shop")
    memory.store("Old", project="Ben/Shop")
    names = ("ana/shop", "ben/shop", "Ben/Shop")

    report = take(memory, "n.jsonl", as_lines(*({"content": "New", "project": name} for name in names)))

    assert report.files[0].projects == ["Ana/Shop", "Ben/Shop", "ben/shop"]


@pytest.mark.parametrize("identity", [{"id": 1}, {}])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"status": "open"}, {"status": "closed", "close_reason": "Fixed"}),
        ({"status": "open"}, {}),
        ({}, {"assignee": "ben"}),
    ],
)
def test_a_forgotten_record_stays_gone_when_its_details_change(
    memory: Memory, identity: dict[str, int], before: dict[str, str], after: dict[str, str]
) -> None:
    issue = {**identity, "title": "Ana is ill", "description": "Tell nobody"}
    take(memory, "n.jsonl", as_lines(issue | before))
    memory.call(ForgetFact(id=find(memory, "Ana").id))

    take(memory, "n.jsonl", as_lines(issue | after))
    assert list_texts(memory) == []

    take(memory, "n.jsonl", as_lines(issue | after), restore_forgotten=True)
    assert len(list_texts(memory)) == 1


def test_forgetting_a_record_spares_those_of_other_ids_and_people(memory: Memory) -> None:
    first = {"id": 1, "text": "Pay", "user_id": "ana", "status": "open"}
    take(memory, "a.jsonl", as_lines(first))
    memory.call(ForgetFact(id=find(memory, "Pay").id))

    take(memory, "a.jsonl", as_lines(first | {"id": 2, "status": "done"}))
    take(memory, "b.jsonl", as_lines(first | {"user_id": "ben"}))

    assert list_texts(memory) == ["ana: Pay (status: done)", "ben: Pay (status: open)"]


@pytest.mark.parametrize(
    ("second_page", "count"),
    [
        ({"Dora": 4, "Eli": 5, "Fay": 6}, 6),
        ({"Cem": 3, "Eli": 5, "Fay": 6}, 5),
        ({"Ana": 7, "Ben": 8, "Cem": 9}, 3),
    ],
)
def test_shared_column_names_do_not_make_rows_versions_of_each_other(
    memory: Memory, second_page: dict[str, int], count: int
) -> None:
    for page in ({"Ana": 1, "Ben": 2, "Cem": 3}, second_page):
        rows = "".join(f"{name},{phone},Sales,Graz\n" for name, phone in page.items())
        take(memory, "contacts.csv", f"Name,Phone,Team,City\n{rows}")

    assert count == len(list_texts(memory))


def test_a_changed_record_is_replaced_when_a_second_person_uses_its_id(memory: Memory) -> None:
    def build(**texts: str) -> str:
        return as_lines(*({"id": 1, "user_id": person, "text": text} for person, text in texts.items()))

    take(memory, "n.jsonl", build(ana="Likes tea"))
    take(memory, "n.jsonl", build(ana="Drinks coffee", ben="Has a cat"))
    assert list_texts(memory) == ["ana: Drinks coffee", "ben: Has a cat"]

    take(memory, "n.jsonl", build(ana="Gave it up"))
    assert list_texts(memory) == ["ana: Gave it up", "ben: Has a cat"]


def test_an_old_task_with_an_id_fades_from_briefings(memory: Memory) -> None:
    take(memory, "n.csv", "id,type,text\n1,task,Repaint the fence\n")
    assert "fence" in memory.call(Recall()).text

    memory.clock.advance(days=30)

    assert "fence" not in memory.call(Recall()).text
    assert "fence" in memory.call(Recall(query="Repaint the fence")).text


@pytest.mark.parametrize(
    ("name", "dated", "undated"),
    [
        ("a.csv", "text,date\nUse port 2222,2024-01-02\n", "text,date\nUse port 2222,\n"),
        ("a.csv", "id,text,date\n1,Use port 2222,2024-01-02\n", "id,text,date\n1,Use port 2222,\n"),
        ("a.csv", "key,text,date\nssh,Use port 2222,2024-01-02\n", "key,text,date\nssh,Use port 2222,\n"),
        ("0001-ssh.md", DECISION_RECORD.format("Date: 2024-01-02"), DECISION_RECORD.format("")),
    ],
    ids=["row", "id", "key", "decision"],
)
def test_an_entry_that_loses_its_date_is_dated_by_the_import(
    memory: Memory, name: str, dated: str, undated: str
) -> None:
    take(memory, name, dated)
    memory.call(PinFact(id=find(memory, "2222").id))
    assert find(memory, "2222").valid_from < "2025"

    take(memory, name, undated)

    fact = find(memory, "2222")
    assert fact.valid_from == fact.recorded_at
    assert fact.pinned is True
    memory.clock.advance(minutes=60)
    again = take(memory, name, undated, end_missing=True)
    assert again.stored == 0
    assert again.revised == 0
    assert again.ended == 0


def test_a_date_that_the_user_set_stays(memory: Memory) -> None:
    take(memory, "a.csv", "text\nUse port 2222\n")
    memory.call(ReviseFact(id=find(memory, "2222").id, valid_from="2024-01-02T12:00:00Z"))

    take(memory, "a.csv", "text\nUse port 2222\n", end_missing=True)

    assert find(memory, "2222").valid_from.startswith("2024-01-02")


@pytest.mark.parametrize(
    ("name", "text"), [("n.txt", "{}\n"), ("n.csv", "id,content\n1,{}\n"), ("Büro.md", "## Lunch\n\n{}\n")]
)
def test_another_guess_of_the_encoding_rewrites_no_fact(memory: Memory, name: str, text: str) -> None:
    path = memory.path.parent / name
    path.write_text(text.format("The café opens at 9"), encoding="cp1252")
    memory.call(ImportFiles(paths=[str(path)], encoding="windows-1251"))
    before = list_texts(memory)

    refused = memory.call(ImportFiles(paths=[str(path)]))

    assert "it was read as cp1251 before" in refused.files[0].error
    assert list_texts(memory) == before

    memory.clock.advance(minutes=1)
    memory.call(ImportFiles(paths=[str(path)], encoding="windows-1252"))

    assert find(memory, "The café opens at 9")


def test_another_guess_of_the_encoding_is_noticed_in_an_edited_line(memory: Memory) -> None:
    path = memory.path.parent / "n.txt"
    path.write_text("The café opens at 9", encoding="cp1252")
    memory.call(ImportFiles(paths=[str(path)], encoding="windows-1251"))
    path.write_text("The café opens at 10", encoding="cp1252")

    refused = memory.call(ImportFiles(paths=[str(path)]))

    assert "it was read as cp1251 before" in refused.files[0].error


def test_an_edit_in_a_guessed_encoding_replaces_its_fact(memory: Memory) -> None:
    path = memory.path.parent / "n.csv"
    for hour in (9, 10):
        path.write_text(f"id,content\n1,The café opens at {hour}\n", encoding="cp1252")
        memory.clock.advance(minutes=1)
        memory.call(ImportFiles(paths=[str(path)]))

    assert list_texts(memory) == ["The café opens at 10"]
