"""Importing Logseq graphs and Notion exports, and files that were imported in another format before."""

import io
import zipfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact, ReviseFact
from memory_harness import Memory

BLOCK = "64b0c1d2-0000-4000-8000-00000000abcd"
GRAPH = {
    "logseq/config.edn": "{}",  # codespell:ignore
    "logseq/bak/pages/Router/2024-01-01.Desktop.md": "- It stands in the attic",
    "logseq/version-files/base/pages/Router.md": "- It stands in the hall",
    "logseq/.recycle/pages_Old.md": "- Deleted",
    "pages/Router.md": f"tags:: net, [[home office]]\n\n- It stands in the cellar\n  id:: {BLOCK}\n  collapsed:: true\n",
    "pages/home___Who%3F.md": "- ## Keys\n\t- Ana has one\n\t  :LOGBOOK:\n\t  CLOCK: [2024-01-01]\n\t  :END:\n",
    "pages/Shed.org": "#+alias: Hut\n\n* It is green\n",
    "journals/2024_01_15.md": f"- Checked: (({BLOCK}))\n-\n",
    "journals/2024_01_16.md": "-\n",
}
HOME = "a1" * 16
TASKS = "b2" * 16
PAINT = "c3" * 16
EXPORT = {
    f"Home {HOME}.md": f"# Home\n\nSee [Tasks](Home%20{HOME}/Tasks%20{TASKS}.csv).\n",
    f"Home {HOME}/Tasks {TASKS}.csv": "\ufeffName,Status\nPaint,Done\n",
    f"Home {HOME}/Tasks {TASKS}_all.csv": f"\ufeffName,Status,Owner,For\nPaint,Done,Ana,\nMow,Open,,Home (../Home%20{HOME}.md)\n",
    f"Home {HOME}/Tasks {TASKS}/Paint {PAINT}.md": "# Paint\n\nStatus: Done\n\nUse green.\n",
    "index.html": "<p>Workspace details",
}
EXPORT_FACTS = [
    "Home > Tasks > Mow:\n\nStatus: Open\nFor: Home",
    "Home: See [[Tasks]].",
    "Tasks > Paint:\n\nOwner: Ana\nStatus: Done\n\nUse green.",
]


def fill(folder: Path, files: Mapping[str, str | bytes]) -> Path:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
    return folder


def pack(files: Mapping[str, str | bytes]) -> bytes:
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return data.getvalue()


def take(memory: Memory, path: Path, **request: Any) -> ImportReport:
    memory.clock.advance(minutes=1)
    return memory.call(ImportFiles(paths=[str(path)], **request))


def list_current(memory: Memory) -> list[str]:
    return sorted(fact.content for fact in memory.call(ListFacts()).facts)


@pytest.mark.parametrize("is_packed", [False, True])
def test_a_graph_has_page_names_dates_and_referenced_blocks(memory: Memory, tmp_path: Path, is_packed: bool) -> None:
    path = fill(tmp_path, {"g.zip": pack(GRAPH)}) / "g.zip" if is_packed else fill(tmp_path / "g", GRAPH)

    assert take(memory, path).complete

    facts = {fact.content: fact for fact in memory.call(ListFacts()).facts}
    assert set(facts) == {
        "2024-01-15: Checked: It stands in the cellar",
        "Router: It stands in the cellar",
        "Shed: alias: Hut",
        "Shed > It is green",
        "home/Who? > Keys: Ana has one",
    }
    assert facts["2024-01-15: Checked: It stands in the cellar"].valid_from.startswith("2024-01-15")
    assert set(facts["Router: It stands in the cellar"].tags) == {"net", "home office"}
    assert take(memory, path).stored == 0


def test_a_reference_never_reads_a_page_outside_the_import(memory: Memory, tmp_path: Path) -> None:
    report = take(memory, fill(tmp_path / "g", GRAPH) / "journals/2024_01_15.md")

    assert list_current(memory) == ["2024-01-15: Checked: (a block of another page)"]
    assert "import the graph's folder" in report.files[0].notices[0]


def test_facts_from_a_graphs_backups_end(memory: Memory, tmp_path: Path) -> None:
    graph = fill(tmp_path / "g", GRAPH)
    take(memory, graph / "logseq/bak/pages/Router/2024-01-01.Desktop.md")

    take(memory, graph)

    assert "attic" not in str(list_current(memory))


def test_a_notion_row_and_its_page_are_one(memory: Memory, tmp_path: Path) -> None:
    assert take(memory, fill(tmp_path / "n", EXPORT)).complete
    assert list_current(memory) == EXPORT_FACTS


def test_a_notion_table_with_a_title_row_is_refused(memory: Memory, tmp_path: Path) -> None:
    report = take(memory, fill(tmp_path / "n", {f"Tasks {TASKS}.csv": "My tasks,\nName,Status\nMow,Open\n"}))

    assert "line 2 has a cell without a column name" in str(report.files[0].error)


def test_a_notion_row_finds_a_page_with_another_title_in_a_folder_without_id(memory: Memory, tmp_path: Path) -> None:
    export = {
        f"Days {TASKS}_all.csv": "Name,Ran\n@May 1 2025,Yes\n",
        f"Days/@Today {PAINT}.md": "# @Today\n\nRan: Yes\n",
    }

    take(memory, fill(tmp_path / "n", export))

    assert list_current(memory) == ["@Today:\n\nDatabase: Days\nRan: Yes"]


def test_a_later_notion_export_updates_the_earlier_one(memory: Memory, tmp_path: Path) -> None:
    for digit, colour in (("1", "red"), ("2", "green")):
        wrapper = f"Export-{digit * 8}-0000-4000-8000-{'0' * 12}"
        inner = pack({f"{wrapper}/{name}": text.replace("green", colour) for name, text in EXPORT.items()})
        fill(tmp_path, {f"{digit}.zip": pack({f"{wrapper}-Part-1.zip": inner})})
        report = take(memory, tmp_path / f"{digit}.zip", name="notion.zip", end_missing=True)

    assert report.complete is True
    assert report.stored == 1
    assert list_current(memory) == EXPORT_FACTS


def test_notion_html_is_read_without_its_table_of_pages(memory: Memory, tmp_path: Path) -> None:
    def format_page(title: str, header: str, body: str) -> str:
        return f"<title>{title}</title><article><header><h1>{title}</h1>{header}</header><div>{body}</div></article>"

    row = f'<tr><td class="cell-title"><a href="Tasks/Paint%20{PAINT}.html">Paint</a></td><td>a</td></tr>'
    table = f'<table class="collection-content"><tr><th>Name</th><th>Tags</th></tr>{row}</table>'
    options = '<span class="selected-value">a</span><span class="selected-value">b</span>'
    pages = {
        f"Tasks {TASKS}.html": format_page("Tasks", "", f"<p>Ours.</p>{table}"),
        f"Tasks {TASKS}/Paint {PAINT}.html": format_page(
            "Paint", f"<table><tr><th>Tags<td>{options}</table>", "Green."
        ),
    }

    take(memory, fill(tmp_path / "n", pages))

    assert list_current(memory) == ["Tasks > Paint:\n\nTags: a, b\n\nGreen.", "Tasks: Ours."]


@pytest.mark.parametrize(
    ("name", "text", "former", "expected"),
    [
        ("n.org", "* Backups\n\n** Schedule\n\nEvery night.", "text", ["Backups > Schedule: Every night."]),
        ("n.html", "<style>p {}</style>\n\n<p>Every night.", "text", ["Every night."]),
        (f"Tasks {TASKS}.csv", "Name,Status\nMow,Open\n", "csv", ["Tasks > Mow: Status: Open"]),
        ("pages/Router.md", "- ## Place\n\t- Cellar\n", "markdown", ["Router > Place: Cellar"]),
    ],
)
def test_facts_from_another_reading_are_replaced(
    memory: Memory, tmp_path: Path, name: str, text: str, former: str, expected: list[str]
) -> None:
    path = fill(tmp_path / "g", {name: text, "logseq/custom.css": ""}) / name
    take(memory, path, format=former)

    take(memory, path)

    assert list_current(memory) == expected


def test_sections_that_join_a_decision_or_become_comments_end(memory: Memory, tmp_path: Path) -> None:
    text = "{}Old{}\n# SQLite\nDate: 2020-01-02\n## Context\nNo server.\n## {}\nOne file.\n"
    take(memory, fill(tmp_path, {"a.md": text.format("", "", "Plan")}) / "a.md")

    take(memory, fill(tmp_path, {"a.md": text.format("<!--", "-->", "Decision")}) / "a.md", end_missing=True)

    assert list_current(memory) == ["SQLite > Decision:\n\nOne file.\n\nContext: No server."]


def test_a_conflict_leaves_the_earlier_facts(memory: Memory, tmp_path: Path) -> None:
    take(memory, fill(tmp_path / "n", {"a.md": "# Node\n20\n# Other\nx"}))
    conflict = "# Node\n<<<<<<< HEAD\n21\n||||||| base\n20\n=======\n22\n>>>>>>> main\n"

    report = take(memory, fill(tmp_path / "n", {"a.md": conflict}), end_missing=True)

    assert report.exit_code == 1
    assert "conflict markers" in str(report.files[0].error)
    assert list_current(memory) == ["Node: 20", "Other: x"]


@pytest.mark.parametrize("action", ["forget", "revise"])
@pytest.mark.parametrize(
    ("name", "text", "former", "others"),
    [
        ("n.org", "* Door\n\nIt is red.\n\nThe key is under the mat.\n", "text", ["Door: It is red."]),
        ("pages/Door.md", "- The key is under the mat.\n", "markdown", []),
    ],
)
def test_a_users_decision_holds_when_the_text_is_grouped_differently(
    memory: Memory, tmp_path: Path, action: str, name: str, text: str, former: str, others: list[str]
) -> None:
    path = fill(tmp_path / "g", {name: text, "logseq/custom.css": ""}) / name
    take(memory, path, format=former)
    (fact,) = (each for each in memory.call(ListFacts()).facts if "mat" in each.content)
    memory.call(ForgetFact(id=fact.id) if action == "forget" else ReviseFact(id=fact.id, content="Ask Ana."))

    take(memory, path)

    assert list_current(memory) == ["Ask Ana."] * (action == "revise") + others


@pytest.mark.parametrize("end", ["\n", "  \n"])
@pytest.mark.parametrize("table", ['Job,Status\nPaint,Done\nMow,"Open"\n', 'Status,Job\nDone,Paint\nOpen,"Mow"\n'])
def test_notion_column_order_and_trailing_spaces_change_nothing(
    memory: Memory, tmp_path: Path, table: str, end: str
) -> None:
    export = {f"Tasks {TASKS}.csv": table, f"Tasks/Paint {PAINT}.md": "# Paint\n\nStatus: Done\n\nUse green.\n"}

    take(memory, fill(tmp_path / "export", {name: text.replace("\n", end) for name, text in export.items()}))

    assert list_current(memory) == [
        "Paint:\n\nDatabase: Tasks\nStatus: Done\n\nUse green.",
        "Tasks > Mow: Status: Open",
    ]


def test_a_source_folders_templates_and_built_pages_are_skipped(memory: Memory, tmp_path: Path) -> None:
    junk = [
        "app/templates/a.html", "docs/_build/html/a.html", "htmlcov/index.html", "manual/api/a.html", "notes/n.html",
        "manual/_sources/a.rst.txt", "notes/Saved_files/frame.html", "web/src/a.html",
    ]  # fmt: skip
    files = dict.fromkeys(junk, "<h1>Junk</h1><p>Text") | {
        "manual/searchindex.js": "",
        "web/package.json": "{}",
        "web/docs/design.html": "<p>Design",
        "notes/n.org": "Org note",
        "notes/Saved.html": "<p>Write <code>{% if x %}</code>",
        "notes/inline.html": "<title>{% block title %}{% endblock %}</title><p>Junk",
        "notes/card.html": '<p *ngIf="x">Junk',
    }
    folder = fill(tmp_path / "shop", files)

    take(memory, folder)
    before = set(list_current(memory))
    take(memory, folder / "manual")

    assert {"Design", "Org note", "Write `{% if x %}`"} == before
    assert "Junk: Text" in list_current(memory)
