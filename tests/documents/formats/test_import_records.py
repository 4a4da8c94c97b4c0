"""The meaning of a record: its id, its status, its person, and the columns next to a comment."""

import json
from pathlib import Path
from typing import Any

import pytest
from import_entries import items, notices, read, write

from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item, ReadOptions
from cortex.documents.formats.records import record_ids


def as_lines(*records: dict[str, Any]) -> str:
    return "".join(f"{json.dumps(record)}\n" for record in records)


def summarize(tmp_path: Path, name: str, content: Any, *columns: str) -> list[tuple[str | None, str]]:
    """Return the id in each item's key, and its text."""
    path = write(tmp_path, content if isinstance(content, str) else json.dumps(content, indent=1), name)
    found = [entry for entry in read(path, detect(path), ReadOptions(columns=columns)) if isinstance(entry, Item)]
    return [(item.key and item.key.removeprefix("notes/given#"), item.content) for item in found]


@pytest.mark.parametrize("name", ["ID", "_id", "UUID", "Issue key", "Task-ID", "Nr.", "#", "Kennung", "编号", "Номер"])
def test_an_id_column_gives_the_key(tmp_path: Path, name: str) -> None:
    assert summarize(tmp_path, "n.csv", f"{name},Text\n7,Pay\n") == [("7", "Pay")]


@pytest.mark.parametrize(
    ("table", "count"),
    [
        ("parent_id,Text\n7,Pay\n", 1),
        ("Name,Number,Comment\nAna,4711,\n", 1),
        ("ID,Text\n-,Pay\nn/a,Ship\n", 2),
        ("ID,Text\n7,Pay the bill\n7,Call Ana\n8,Ship\n", 3),
        ("ID,Product,Count,Date\n7,Apple,1,2024-01-02\n7,Pear,1,2024-01-02\n", 2),
    ],
)
def test_a_column_that_only_looks_like_an_id_loses_no_row(tmp_path: Path, table: str, count: int) -> None:
    assert [key for key, _ in summarize(tmp_path, "n.csv", table)] == [None] * count


@pytest.mark.parametrize("buffered", [0, 100])
def test_a_log_gives_the_last_version_of_each_record(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, buffered: int
) -> None:
    monkeypatch.setattr(record_ids, "_BUFFERED_MAX", buffered)
    log = as_lines(
        {"text": "No id"},
        {"id": 1, "text": "Use MySQL"},
        {"id": 2, "text": "Gone"},
        {"id": 3, "text": "Newest", "updated_at": "2024-02-01"},
        {"id": 1, "text": "Switch to Postgres"},
        {"id": 2, "op": "delete"},
        {"id": 3, "text": "Oldest", "updated_at": "2024-01-01"},
    )

    assert summarize(tmp_path, "n.jsonl", log) == [(None, "No id"), ("3", "Newest"), ("1", "Switch to Postgres")]
    assert len(summarize(tmp_path, "n.jsonl", log, "meta=id")) == 6


def test_the_user_can_name_the_id_status_and_person(tmp_path: Path) -> None:
    table = "Ref,Who,Phase,Text\na,Ana,new,Pay\na,Ana,late,Ship\n"

    found = summarize(tmp_path, "n.csv", table, "id=Ref", "person=Who", "status=Phase")

    assert found == [("a", "Ana: Ship (phase: late)")]


JIRA_TEXT = {"type": "doc", "content": [{"type": "paragraph", "content": [{"type": "text", "text": "Soon"}]}]}
JIRA = {"summary": "Pay", "description": JIRA_TEXT, "status": {"name": "Done"}, "resolution": {"name": "Won't Fix"}}
GITHUB = {"title": "Pay", "body": "Soon", "state": "closed", "state_reason": "not_planned", "user": {"login": "ana"}}
LINEAR = {"identifier": "P-1", "title": "Pay", "state": {"name": "Canceled"}}
CARD = {"id": "c", "name": "Pay", "desc": "Soon", "idList": "l", "closed": False, "pos": 3}


@pytest.mark.parametrize(
    ("name", "content", "expected"),
    [
        ("n.jsonl", as_lines({"id": "x", "title": "Drop it", "status": "tombstone"}), []),
        ("n.jsonl", as_lines({"id": "t", "title": "Day", "description": "Tuesday"}), [("t", "Day: Tuesday")]),
        ("n.jsonl", as_lines({"title": "Day", "description": "Tuesday"}), [(None, "Day: Tuesday")]),
        ("n.json", {"id": "t", "title": "Day", "description": "Tuesday"}, [("t", "Day: Tuesday")]),
        (
            "n.jsonl",
            as_lines({"id": "b", "title": "Pay", "description": "Soon", "notes": "Paid", "status": "closed"}),
            [("b", "Pay (status: closed): Soon; notes: Paid")],
        ),
        ("n.json", [{"number": 4, **GITHUB}], [("4", "Pay (state: closed; reason: not_planned; user: ana): Soon")]),
        (
            "n.json",
            {"total": 1, "issues": [{"id": "10", "key": "P-1", "fields": JIRA}]},
            [("P-1", "Pay (status: Done; resolution: Won't Fix): Soon")],
        ),
        ("n.json", {"data": {"issues": {"edges": [{"node": LINEAR}]}}}, [("P-1", "Pay (state: Canceled)")]),
        (
            "n.json",
            {"id": "b", "name": "Board", "cards": [CARD], "lists": [{"id": "l", "name": "Done"}]},
            [("c", "Pay (list: Done): Soon")],
        ),
        ("n.yaml", "- {task: Pay, done: true}\n- {task: Ship, done: no}\n", [(None, "Pay (done)"), (None, "Ship")]),
        ("n.csv", "Text,Completed At\nPay,2024-01-02\nShip,\n", [(None, "Pay (completed)"), (None, "Ship")]),
        ("n.csv", "Thema,Status,Ort\nZahlen,gelöscht,Graz\n", []),
        ("n.csv", f"Text,Status\n{'a' * 300},done\n", [(None, f"(status: done) {'a' * 300}")]),
    ],
)
def test_a_status_is_part_of_the_text(tmp_path: Path, name: str, content: Any, expected: list[Any]) -> None:
    assert summarize(tmp_path, name, content) == expected


@pytest.mark.parametrize(
    ("name", "content", "expected"),
    [
        ("n.csv", "Name,Phone,Room,Comment\nAna,4711,12,\n", "Ana: Phone: 4711; Room: 12"),
        ("n.csv", "Name,Phone,Notes\nAna,4711,Away\n", "Ana: Phone: 4711; Notes: Away"),
        ("n.csv", "Host,IP,Remarks\nnas,10.0.0.2,\n", "Host: nas; IP: 10.0.0.2"),
        ("n.csv", "Product,Price,Description\nTea,3,Green\n", "Green; Product: Tea; Price: 3"),
        ("n.csv", "Name,Comment\nAna,Away\n", "Ana: Away"),
        ("n.csv", "Note,Priority\nPay,high\n", "Pay\nPriority: high"),
        ("n.json", [{"name": "Ana", "phone": 4711, "comment": "", "updated": "2024"}], "Ana: phone: 4711"),
    ],
)
def test_a_comment_hides_no_column(tmp_path: Path, name: str, content: Any, expected: str) -> None:
    assert summarize(tmp_path, name, content) == [(None, expected)]


@pytest.mark.parametrize("column", ["user_id", "userId", "agent_id", "run_id", "author", "actor_id"])
@pytest.mark.parametrize("text_key", ["memory", "content", "text"])
def test_equal_texts_of_two_people_stay_apart(tmp_path: Path, column: str, text_key: str) -> None:
    records = [{text_key: "Is vegetarian", column: person, "key": "diet"} for person in ("ana", "ben")]

    (first_key, first), (second_key, second) = summarize(tmp_path, "n.json", records)

    assert "ana" in first
    assert "ben" in second
    assert first_key is None or first_key != second_key


def test_two_people_may_use_the_same_id(tmp_path: Path) -> None:
    records = [{"id": 1, "memory": "Likes tea", "user_id": person} for person in ("ana", "ben")]

    assert summarize(tmp_path, "n.json", records) == [("ana/1", "ana: Likes tea"), ("ben/1", "ben: Likes tea")]


def test_a_project_column_chooses_the_project_only_on_request(tmp_path: Path) -> None:
    path = write(tmp_path, "Project,Text\nApollo,Pay\n", "n.csv")

    assert [(item.project, item.content) for item in items(path, "csv")] == [(None, "Pay (project: Apollo)")]
    assert "--column project=NAME" in notices(path, "csv")
    for options in (ReadOptions(columns=("project=Project",)), ReadOptions(all_projects=True)):
        assert [(item.project, item.content) for item in read(path, "csv", options)] == [("Apollo", "Pay")]


@pytest.mark.parametrize("text", ['{"text": "Nice \\ud83d"}', '[{"text": "Nice \\ud83d"}]'])
def test_half_an_emoji_does_not_cost_the_entry(tmp_path: Path, text: str) -> None:
    assert summarize(tmp_path, "n.json", text) == [(None, "Nice \N{REPLACEMENT CHARACTER}")]


@pytest.mark.parametrize(
    ("name", "content", "keys"),
    [
        ("n.json", [{"id": 1, "text": "Pay the bill"}, {"id": 1, "text": "Call Ana"}], [None, None]),
        ("n.yaml", "- {id: 1, text: Pay the bill}\n- {id: 1, text: Call Ana}\n", [None, None]),
        ("n.json", {"todo": [{"id": 1, "text": "Pay"}], "ideas": [{"id": 1, "text": "Sail"}]}, ["todo/1", "ideas/1"]),
        ("n.json", [{"id": 0, "uuid": uuid, "description": "Pay the rent"} for uuid in "ab"], ["a", "b"]),
    ],
)
def test_different_records_with_one_id_are_all_read(tmp_path: Path, name: str, content: Any, keys: list[Any]) -> None:
    assert keys == [key for key, _ in summarize(tmp_path, name, content)]


@pytest.mark.parametrize("column", ["Project name", "Workspace", "namespace", "customer_id", "Speaker name"])
def test_equal_texts_of_two_projects_or_customers_stay_apart(tmp_path: Path, column: str) -> None:
    (_, first), (_, second) = summarize(tmp_path, "n.csv", f"{column},Text\nApollo,Pay\nZeus,Pay\n")

    assert "Apollo" in first
    assert "Zeus" in second


def test_a_record_in_the_trash_is_skipped(tmp_path: Path) -> None:
    assert summarize(tmp_path, "n.jsonl", as_lines({"id": "x", "title": "Drop it", "in_trash": True})) == []


def test_a_single_line_without_known_keys_stays_one_fact(tmp_path: Path) -> None:
    line = as_lines({"what": "Release", "who": "Ana"})

    assert summarize(tmp_path, "n.jsonl", line) == [(None, "what: Release; who: Ana")]
