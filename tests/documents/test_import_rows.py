"""A row keeps its subject, and different rows are different facts."""

import csv
import json
import random
from collections.abc import Callable
from typing import Any

import openpyxl
import pytest
import yaml

from cortex.documents.formats.records import record_ids, record_roles
from cortex.documents.formats.records.record_items import RowSurvey
from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.memory.model import Fact
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from cortex.requests import ForgetFacts
from memory_harness import Memory
from sampling import examples

Row = dict[str, Any]

FORMATS = ("csv", "tsv", "xlsx", "json", "jsonl", "yaml")
FRIDAY = {"Date": "2024-01-14", "Issue": "Friday deploys", "Decision": "Not allowed"}
FORCE = FRIDAY | {"Issue": "Force pushes"}
TEXTS = ["Not allowed\nIssue: Force pushes", "Not allowed\nIssue: Friday deploys"]
CELLS = {
    "Date": ("2024-01-14", "2024-01-15", "soon", ""),
    "Issue": ("Friday deploys", "Force pushes", "-", ""),
    "Port": ("22", "23", "-22", ""),
    "Score": ("1", "2", ""),
    "Tags": ("ops", "home", ""),
    "Title": ("Not", "Rule", ""),
    "URL": ("https://a.example/1", "https://a.example/2"),
    "Parent id": ("0" * 32, "1" * 32),
    "Allowed": ("✓", "✗", ""),
    "Done": ("no", "0", ""),
    "Meta": ('{"a": 1}', '{"a": 2}'),
    "Ticket id": ("7", "8", ""),
}


def import_rows(memory: Memory, rows: list[Row], form: str = "csv", **request: Any) -> ImportReport:
    path = memory.path.parent / f"rows.{form}"
    table = [list(rows[0]), *(list(row.values()) for row in rows)]
    with path.open("w", encoding="utf-8", newline="") as file:
        if form in {"csv", "tsv"}:
            csv.writer(file, delimiter="," if form == "csv" else "\t").writerows(table)
        elif form == "yaml":
            yaml.safe_dump([dict(row) for row in rows], file, sort_keys=False)
        else:
            file.writelines(f"{json.dumps(value)}\n" for value in (rows if form == "jsonl" else [rows]))
    if form == "xlsx":
        workbook = openpyxl.Workbook()
        for cells in table:
            workbook.worksheets[0].append(cells)
        workbook.save(path)
    memory.clock.advance(minutes=1)
    report = memory.call(ImportFiles(paths=[str(path)], name=path.name, **request))
    memory.clock.advance(minutes=1)
    return report


def import_without_other_columns(memory: Memory, rows: list[Row]) -> None:
    """Import as the earlier releases did."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(record_roles, "list_other_cells", lambda _: {})
        patch.setattr(RowSurvey, "applies_to", lambda *_: False)
        import_rows(memory, rows)


def list_facts(memory: Memory, **request: Any) -> list[Fact]:
    return sorted(memory.call(ListFacts(limit=100, **request)).facts, key=lambda fact: fact.content)


def list_texts(memory: Memory, **request: Any) -> list[str]:
    return [fact.content for fact in list_facts(memory, **request)]


def count_changes(report: ImportReport) -> int:
    return report.stored + report.revised + report.ended


@pytest.mark.parametrize("form", FORMATS)
def test_unknown_columns_are_in_the_text(memory: Memory, form: str) -> None:
    import_rows(memory, [FRIDAY, FORCE | {"Decision": "Fine"}], form)

    assert list_texts(memory) == ["Fine\nIssue: Force pushes", TEXTS[1]]


@pytest.mark.parametrize("form", FORMATS)
def test_different_rows_are_never_merged(memory: Memory, monkeypatch: pytest.MonkeyPatch, form: str) -> None:
    memory.hold_background()
    for seed in range(examples(len(CELLS), 24)):
        chance = random.Random(f"{form} {seed}")
        monkeypatch.setattr(record_ids, "_BUFFERED_MAX", chance.choice((0, 100)))
        names = [list(CELLS)[seed % len(CELLS)], *chance.sample(list(CELLS), chance.randrange(3))]
        text = {chance.choice(("Decision", "Note", "content")): "Not allowed"}
        rows = [text | {name: chance.choice(CELLS[name]) for name in names} for _ in range(8)]
        project = f"table-{seed}"

        import_rows(memory, rows, form, project=project)

        assert len(list_facts(memory, project=project)) == len(set(map(str, rows))), rows
        chance.shuffle(rows)
        assert count_changes(import_rows(memory, rows, form, project=project)) == 0, rows


@pytest.mark.parametrize(
    ("cells", "added"),
    [
        ({"allowed": False, "limit": 0}, "\nallowed: false\nlimit: 0"),
        ({"position": "Team lead", "comment": "Only in May"}, "\nposition: Team lead\ncomment: Only in May"),
        ({"updated": "2024-01-02", "score": 0.5, "deleted": False, "extra": {"score": 1}, "area": "n/a"}, ""),
        ({"node_id": "I_kwDOJx8fQ85zT3pLq9Vb2XmR7sYc4HdN", "PIN": "blue"}, ""),
    ],
)
def test_only_meaningful_cells_are_added(memory: Memory, cells: Row, added: str) -> None:
    import_rows(memory, [{"text": "Travel", **cells}], "json")

    assert list_texts(memory) == [f"Travel{added}"]


def test_a_secret_in_another_column_is_refused(memory: Memory) -> None:
    secret = "ghp_" + "Zk3Vb8Qw1Xr5Tn7Lm2Yc9Hd4Fs6Gj0PaEu1R"

    report = import_rows(memory, [FRIDAY, FRIDAY | {"Issue": secret}])

    assert list_texts(memory) == TEXTS[1:]
    assert report.lost == 1
    assert secret not in str(report)


@pytest.mark.parametrize("choice", ["meta=Issue", "content=Decision"])
def test_the_user_can_keep_a_column_out(memory: Memory, choice: str) -> None:
    import_rows(memory, [FRIDAY], columns=[choice])

    assert list_texts(memory) == ["Not allowed"]


@pytest.mark.parametrize("remove", [ForgetFact, RetractFact])
def test_removing_a_row_spares_others_with_its_text(memory: Memory, remove: Callable[..., Any]) -> None:
    import_rows(memory, [FRIDAY, FORCE])
    memory.call(remove(id=list_facts(memory)[1].id))

    import_rows(memory, [FRIDAY, FORCE, FORCE | {"Issue": "Root logins"}])

    assert list_texts(memory) == [TEXTS[0], "Not allowed\nIssue: Root logins"]


@pytest.mark.parametrize("remove", [None, ForgetFact, RetractFact])
def test_a_cut_inside_the_text_is_noticed(memory: Memory, remove: Callable[..., Any] | None) -> None:
    import_rows(memory, [FORCE, FRIDAY | {"Decision": "Only after a review by two people from the platform team"}])
    if remove:
        memory.call(remove(id=list_facts(memory)[1].id))
    before = list_texts(memory)
    path = memory.path.parent / "rows.csv"
    path.write_bytes(path.read_bytes().partition(b"iew by")[0])

    report = memory.call(ImportFiles(paths=[str(path)], name=path.name, end_missing=True))

    assert report.lost == 1
    assert list_texts(memory) == before


def test_an_upgrade_or_edit_needs_no_final_line_break(memory: Memory) -> None:
    import_without_other_columns(memory, [FRIDAY])
    path = memory.path.parent / "rows.csv"
    path.write_bytes(path.read_bytes().rstrip())

    memory.call(ImportFiles(paths=[str(path)], name=path.name))

    assert list_texts(memory) == TEXTS[1:]
    path.write_bytes(path.read_bytes().replace(b"Friday", b"Sunday"))
    assert memory.call(ImportFiles(paths=[str(path)], name=path.name)).complete


def test_an_upgrade_separates_merged_rows_and_keeps_the_pin(memory: Memory) -> None:
    import_without_other_columns(memory, [FRIDAY, FORCE])
    (merged,) = list_facts(memory)
    memory.call(PinFact(id=merged.id))

    import_rows(memory, [FRIDAY, FORCE])

    assert list_texts(memory) == TEXTS
    assert list_texts(memory, pinned=True) == TEXTS[1:]
    assert count_changes(import_rows(memory, [FRIDAY, FORCE])) == 0


@pytest.mark.parametrize("cells", [{}, {"Status": "open"}, {"Title": "Rule"}, {"ID": "7"}])
@pytest.mark.parametrize("remove", [ForgetFact, RetractFact])
def test_an_upgrade_keeps_removed_rows_out(memory: Memory, remove: Callable[..., Any], cells: Row) -> None:
    rows = [FRIDAY | cells, FORCE | cells]
    import_without_other_columns(memory, rows)
    memory.call(remove(id=list_facts(memory)[0].id))

    import_rows(memory, rows)

    assert list_texts(memory) == []


def test_an_upgrade_keeps_a_correction(memory: Memory) -> None:
    rows = [{"issue": issue, "decision": "Not allowed. Ask Ana"} for issue in ("Deploys", "Pushes")]
    import_without_other_columns(memory, rows)
    memory.call(ReviseFact(id=list_facts(memory)[0].id, content="Not allowed. Ask Ben"))

    import_rows(memory, rows)

    assert list_texts(memory) == ["Not allowed. Ask Ana\nissue: Pushes", "Not allowed. Ask Ben"]
    assert count_changes(import_rows(memory, rows)) == 0


def test_a_new_column_replaces_a_correction(memory: Memory) -> None:
    import_rows(memory, [{"decision": "Not allowed. Ask Ana"}])
    memory.call(ReviseFact(id=list_facts(memory)[0].id, content="Not allowed. Ask Ben"))

    report = import_rows(memory, [{"decision": "Not allowed. Ask Ana", "issue": "Deploys"}])

    assert list_texts(memory) == ["Not allowed. Ask Ana\nissue: Deploys"]
    assert "cortex review" in str(report.files[0].notices)


GRETA = {"text": "Asked for a refund", "customer": {"name": "Greta", "health": {"diagnosis": "diabetes"}}}


def list_contents(memory: Memory) -> list[str]:
    return [fact.content for fact in memory.call(ListFacts()).facts]


@pytest.mark.parametrize("form", ["json", "jsonl", "yaml"])
def test_nested_fields_are_part_of_the_text(memory: Memory, form: str) -> None:
    report = import_rows(memory, [GRETA | {"calls": [{"result": "angry"}], "Shop": "Linz"}], form)

    (content,) = list_contents(memory)
    assert set(content.splitlines()[2:]) == {"customer.health.diagnosis: diabetes", "calls.1.result: angry"}
    assert content.splitlines()[:2] == ["Asked for a refund (customer: Greta)", "Shop: Linz"]
    assert report.files[0].notices == []


def test_the_report_names_the_nested_fields_that_are_only_in_meta(memory: Memory) -> None:
    card = {"pin": "4711", "page": "https://a.example/1", "token": {"label": "blue"}}

    report = import_rows(memory, [{"text": "Asked for a refund", "card": card, "metadata": {"age": 55}}], "json")

    assert list_contents(memory) == ["Asked for a refund"]
    (notice,) = report.files[0].notices
    assert "'card.pin', 'card.page', 'metadata.age', 'card.token.label'" in notice


def test_a_nested_secret_skips_its_record(memory: Memory) -> None:
    secret = "ghp_" + "a1B2c3D4e5F6" * 3

    report = import_rows(memory, [GRETA | {"login": {"github": [{"value": secret}]}}], "json")

    assert report.lost == 1
    assert list_contents(memory) == []


@pytest.mark.parametrize("text", ["diabetes", "a.example"])
def test_forget_containing_reaches_nested_fields(memory: Memory, text: str) -> None:
    rows = [GRETA | {"card": {"page": "https://a.example/1"}}]
    import_rows(memory, rows, "json")

    memory.call(ForgetFacts(containing=text, yes=True))
    import_rows(memory, rows, "json")

    assert list_contents(memory) == []
