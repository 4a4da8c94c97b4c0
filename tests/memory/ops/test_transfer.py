"""Import and export operations: duplicates, resuming, reports of skipped parts, and round trips."""

import json
import os
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cortex.admin.database_file import ReadStatus
from cortex.base import limits
from cortex.documents.imports.documents import EndDocuments, ListDocuments
from cortex.documents.imports.import_files import FileImported, ImportFiles, ImportReport
from cortex.errors import Conflict, Invalid
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import RetractFact
from cortex.memory.ops.search.search import SearchFacts
from cortex.trust.ops.ledger.ledger import VerifyLedger
from memory_harness import Memory

MemoryFactory = Callable[..., Memory]


def import_files(memory: Memory, *paths: Path, **request: Any) -> ImportReport:
    return memory.call(ImportFiles(paths=[str(path) for path in paths], **request))


def file_of(memory: Memory, path: Path, **request: Any) -> FileImported:
    (file,) = import_files(memory, path, **request).files
    return file


def contents(memory: Memory, **request: Any) -> list[str]:
    return [fact.content for fact in reversed(memory.call(ListFacts(limit=limits.PAGE_MAX, **request)).facts)]


def lines(path: Path, count: int, start: int = 0) -> Path:
    path.write_text("".join(json.dumps({"content": f"line {number}"}) + "\n" for number in range(start, start + count)))
    return path


def write_cortex4(path: Path) -> None:
    with sqlite3.connect(path) as file:
        file.execute(
            "CREATE TABLE facts (id INTEGER PRIMARY KEY, project TEXT, content TEXT, fact_type TEXT, tags TEXT,"
            " confidence TEXT, valid_from TEXT, valid_until TEXT, source TEXT, meta TEXT, created_at TEXT, updated_at TEXT)"
        )
        file.execute(
            "INSERT INTO facts VALUES (1, 'work', 'from an earlier file', 'knowledge', '[]', 'stated',"
            " '2026-01-01T00:00:00Z', NULL, NULL, '{}', '2026-01-01T00:00:00Z', '2026-01-01T00:00:00Z')"
        )
    file.close()


SAMPLES = {
    "jsonl": ("facts.jsonl", '{"content": "one"}\n{"content": "two", "tags": ["t"], "key": "k"}\n'),
    "markdown": ("NOTES.md", "# Notes\n\nSome text.\n\n## Deploy\n\nOn Tuesdays.\n"),
    "decisions": ("README.md", "# Tool\n\nDoes.\n\n## Decisions\n\nOne file.\n"),
    "text": ("notes.txt", "First paragraph.\n\nSecond paragraph.\n"),
    "dialogue": (
        "talk.json",
        '{"messages": [{"role": "user", "content": "Hi"}, {"role": "assistant", "content": "Yes?"}]}',
    ),
    "mcp-memory": (
        "memory.jsonl",
        '{"type": "entity", "name": "Ann", "entityType": "person", "observations": ["likes tea"]}\n',
    ),
    "mem0": ("mem0.json", '{"results": [{"id": "1", "memory": "likes tea", "user_id": "ann"}]}'),
}


@pytest.mark.parametrize("form", [*SAMPLES, "cortex4"])
def test_reimport_of_each_format_counts_duplicates(memory: Memory, tmp_path: Path, form: str) -> None:
    if form == "cortex4":
        path = tmp_path / "cortex.db"
        write_cortex4(path)
    else:
        name, text = SAMPLES[form]
        path = tmp_path / name
        path.write_text(text)

    given = {"format": form} if form == "decisions" else {}
    first = file_of(memory, path, **given)
    again = file_of(memory, path, **given)

    assert first.format == form
    assert first.error is None
    assert first.stored > 0
    assert again.stored == 0
    assert again.duplicates == first.stored
    assert first.stored == memory.call(ReadStatus()).facts
    assert memory.call(VerifyLedger()).ok


def test_a_changed_section_supersedes_and_unchanged_ones_are_duplicates(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "CLAUDE.md"
    path.write_text("# Rules\n\nBe kind.\n\n## Style\n\nTabs.\n\n## Tests\n\nAlways.\n")
    import_files(memory, path)
    memory.clock.advance(days=1)
    path.write_text(path.read_text().replace("Tabs.", "Spaces."))

    report = import_files(memory, path)

    assert report.stored == 1
    assert report.duplicates == 2
    shown = "\n".join(contents(memory))
    assert "Spaces." in shown
    assert "Tabs." not in shown
    assert len(contents(memory)) == 3


def test_missing_sections_end_on_request_and_can_return(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "CLAUDE.md"
    whole = "# Rules\n\nBe kind.\n\n## Style\n\nTabs.\n"
    path.write_text(whole)
    before = memory.clock.advance(days=1)
    import_files(memory, path)
    memory.clock.advance(days=1)
    path.write_text("# Rules\n\nBe kind.\n")

    kept = import_files(memory, path)
    rehearsed = import_files(memory, path, end_missing=True, dry_run=True)
    ended = import_files(memory, path, end_missing=True)
    again = import_files(memory, path, end_missing=True)

    assert [report.ended for report in (kept, rehearsed, ended, again)] == [0, 1, 1, 0]
    assert contents(memory) == ["Rules: Be kind."]
    assert len(contents(memory, as_of=before)) == 2
    memory.clock.advance(days=1)
    path.write_text(whole)
    assert import_files(memory, path).stored == 1
    assert file_of(memory, path).duplicates - 1 == 1


def test_missing_file_ends_only_its_own_facts(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "CLAUDE.md"
    other = tmp_path / "CLAUDE.md.old.md"
    for each in (path, other):
        each.write_text(f"# {each.name}\n\nBe kind.\n")
    import_files(memory, path, other)
    memory.clock.advance(days=1)
    path.unlink()

    report = import_files(memory, path, end_missing=True)
    again = import_files(memory, path, end_missing=True)

    assert report.ended == 1
    assert report.files[0].error is None
    assert contents(memory) == ["CLAUDE.md.old.md: Be kind."]
    assert "CLAUDE.md' does not exist" in str(again.files[0].error)


def test_documents_are_listed_and_can_be_ended(memory: Memory, tmp_path: Path) -> None:
    names = ("AGENTS.md", "NOTES.md")
    for name in names:
        (tmp_path / name).write_text("# A\n\none\n\n# B\n\ntwo\n")
        memory.call(ImportFiles(paths=[str(tmp_path / name)]))
    memory.store("an issue", key="issue#12")
    memory.clock.advance(days=1)
    first, other = (each.name for each in memory.call(ListDocuments()).documents)

    rehearsed = memory.call(EndDocuments(names=[first], dry_run=True))
    before = memory.call(ListDocuments())
    ended = memory.call(EndDocuments(names=[first, "none.md"]))

    assert names == (Path(first).name, Path(other).name)
    assert [(each.name, each.facts) for each in before.documents] == [(first, 2), (other, 2)]
    assert [each.facts for each in rehearsed.documents] == [2]
    assert [(each.name, each.facts) for each in ended.documents] == [(first, 2), ("none.md", 0)]
    assert [each.name for each in memory.call(ListDocuments()).documents] == [other]


def test_many_documents_come_in_pages(memory: Memory, tmp_path: Path) -> None:
    for name in ("a.md", "b.md", "c.md"):
        (tmp_path / name).write_text("# A\n\none\n\n# B\n\ntwo\n")
    import_files(memory, *(tmp_path / name for name in ("a.md", "b.md", "c.md")))

    first = memory.call(ListDocuments(limit=2))
    rest = memory.call(ListDocuments(limit=2, cursor=first.next))

    assert [Path(each.name).name for each in (*first.documents, *rest.documents)] == ["a.md", "b.md", "c.md"]
    assert rest.next is None


def test_manual_fact_about_a_document_is_not_part_of_it(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "README.md"
    path.write_text("# A\n\none\n")
    import_files(memory, path)
    (document,) = memory.call(ListDocuments()).documents
    memory.store("Ann looks after it", key=f"{document.name}#owner")
    memory.clock.advance(days=1)

    report = import_files(memory, path, end_missing=True)
    ended = memory.call(EndDocuments(names=[document.name]))

    assert report.ended == 0
    assert ended.documents[0].facts == 1
    assert contents(memory) == ["Ann looks after it"]


def test_dry_run_reports_the_outcome_and_changes_nothing(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "NOTES.md"
    path.write_text("# A\n\none\n\n# B\n\ntwo\n")
    import_files(memory, path)
    memory.clock.advance(days=1)
    path.write_bytes(b"\xef\xbb\xbf# A\n\none\n\n# B\n\nthree\n\n# C\n\n\xff\n")
    entries = memory.call(ReadStatus()).entries

    report = import_files(memory, path, dry_run=True)

    assert report.dry_run is True
    assert report.stored == 1
    assert report.duplicates == 1
    assert report.skipped == 1
    assert entries == memory.call(ReadStatus()).entries
    assert contents(memory) == ["A: one", "B: two"]


@pytest.mark.parametrize("stop_at", [200, 400])
def test_interrupted_import_resumes(memory_factory: MemoryFactory, tmp_path: Path, stop_at: int) -> None:
    path = lines(tmp_path / "many.jsonl", 450)
    with path.open("a") as file:
        file.write('{"content": ""}\n')

    def interrupt(done: int, _total: int, _label: str) -> None:
        if done >= stop_at:
            raise KeyboardInterrupt

    memory = memory_factory(progress=interrupt)
    with pytest.raises(KeyboardInterrupt):
        import_files(memory, path)
    assert stop_at == memory.call(ReadStatus()).facts
    memory.close()

    memory = memory_factory()
    file = file_of(memory, path)

    assert file.resumed_at == stop_at
    assert file.stored == 450
    assert file.duplicates == 0
    assert file.skipped == 1
    assert [f"line {number}" for number in range(450)] == contents(memory)
    imports = [row[0] for row in memory.sql().execute("SELECT count(*) FROM transactions WHERE kind = 'import'")]
    assert imports == [1]
    assert memory.call(VerifyLedger()).ok
    assert file_of(memory, path).stored == 0
    assert file_of(memory, path).duplicates == 450


def test_a_changed_file_is_imported_from_its_beginning(memory_factory: MemoryFactory, tmp_path: Path) -> None:
    path = lines(tmp_path / "many.jsonl", 450)

    def interrupt(_done: int, _total: int, _label: str) -> None:
        raise KeyboardInterrupt

    memory = memory_factory(progress=interrupt)
    with pytest.raises(KeyboardInterrupt):
        import_files(memory, path)
    memory.close()
    lines(path, 451)

    file = file_of(memory_factory(), path)

    assert file.resumed_at == 0
    assert file.stored == 251
    assert file.duplicates == 200


def test_skipped_parts_are_reported_with_reasons(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "some.jsonl"
    bad = [
        '{"content": "good"}', "not json", '{"content": ""}', '{"content": "x", "tags": ["a\\nb"]}', '{"contents": "x"}',
        '{"content": "x", "valid_from": "some day"}', '{"content": "x", "project": "-x"}',
        '{"content": "x", "retired_at": "2026-01-01T00:00:00Z"}', '{"content": 7}', '{"content": "also good"}',
        '{"content": "ended", "valid_until": "2020-01-01T00:00:00Z"}',
    ]  # fmt: skip
    path.write_text("\n".join(bad))

    file = file_of(memory, path)

    assert file.stored == 2
    assert file.skipped == 9
    assert file.error is None
    assert [f"line {number}" for number in (2, 3, 4, 5, 6, 7, 8, 9, 11)] == [skip.where for skip in file.skips]
    assert all(skip.reason for skip in file.skips)
    assert contents(memory) == ["good", "also good"]


def test_only_the_first_skips_are_shown_and_all_are_counted(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "bad.jsonl"
    path.write_text('{"content": "good"}\n' + "x\n" * 500)

    file = file_of(memory, path, format="jsonl")

    assert file.stored == 1
    assert file.skipped == 500
    assert len(file.skips) == limits.IMPORT_SKIPS_SHOWN


def test_one_broken_file_does_not_stop_the_others(memory: Memory, tmp_path: Path) -> None:
    (tmp_path / "picture.png").write_bytes(b"\x89PNG\r\n\x1a\n\x00")
    first = lines(tmp_path / "a.jsonl", 2)
    last = lines(tmp_path / "b.jsonl", 2, start=2)

    report = import_files(memory, first, tmp_path / "picture.png", tmp_path / "nowhere.md", Path(os.devnull), last)

    assert report.stored == 4
    assert report.exit_code == 1
    assert [file.error is None for file in report.files] == [True, False, False, False, True]
    assert "PNG" in (report.files[1].error or "")
    assert import_files(memory, first).exit_code == 0


def test_an_unknown_format_is_refused_before_anything_is_read(memory: Memory, tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="docx"):
        import_files(memory, lines(tmp_path / "a.jsonl", 2), format="docx")

    assert contents(memory) == []


@pytest.mark.parametrize("name", ["a\x00b", "x" * 300, "\udcff"])
def test_invalid_path_is_reported_as_a_file_error(memory: Memory, name: str) -> None:
    try:
        report = memory.call(ImportFiles(paths=[name]))
    except Invalid:
        return

    assert report.files[0].error


def test_file_with_an_undecodable_name_is_imported(memory: Memory, tmp_path: Path) -> None:
    path = os.fsencode(tmp_path) + b"/\xff.jsonl"
    try:
        Path(os.fsdecode(path)).write_text('{"content": "x"}\n')
    except OSError:
        pytest.skip("this file system has no such names")

    (file,) = memory.call(ImportFiles(paths=[os.fsdecode(path)])).files

    assert file.stored == 1
    assert file.path.isprintable() is True


def test_a_file_goes_to_the_project_that_is_named(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    path.write_text('{"content": "here"}\n{"content": "there", "project": "own"}\n')

    report = import_files(memory, path, project="other")

    assert report.project == "other"
    assert sorted(contents(memory, project="other")) == ["here", "there"]


def test_entries_use_their_own_project_by_default(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    path.write_text('{"content": "here"}\n{"content": "there", "project": "own"}\n')

    report = import_files(memory, path)

    assert report.files[0].projects == ["own", "work"]
    assert contents(memory, project="work") == ["here"]
    assert contents(memory, project="own") == ["there"]


# Export


def store_samples(memory: Memory) -> None:
    memory.store("plain")
    memory.store("all of it", type="decision", tags=["a", "ü"], key="k", source="s", meta={"n": [1, None, 1.5, 10**30]},
                 confidence="inferred", thread="t", seq=4, valid_from="2026-01-01T00:00:00Z",
                 valid_until="2026-12-01T00:00:00Z")  # fmt: skip
    memory.store("superseded", key="slot")
    memory.clock.advance(days=1)
    memory.store("newer", key="slot")
    memory.store("future", valid_from="2030-01-01T00:00:00Z")
    memory.store('line\nbreaks \x00 \u2028 and "quotes" 🚀', project="other")
    memory.call(RetractFact(id=memory.store("retracted").id))


def facts_of(memory: Memory) -> list[dict[str, Any]]:
    """What the facts of a memory say, without what belongs to the file alone."""
    facts = memory.call(ListFacts(all_projects=True, every=True)).facts
    meta = [{k: v for k, v in (fact.meta or {}).items() if k != "imported"} for fact in facts]
    return [
        {**{name: getattr(fact, name) for name in (*FACT_FIELDS, "project")}, "meta": kept}
        for fact, kept in zip(facts, meta, strict=True)
    ]


def test_export_round_trips(memory: Memory, memory_factory: MemoryFactory, tmp_path: Path) -> None:
    store_samples(memory)
    out = tmp_path / "out.jsonl"
    assert memory.call(ExportFacts(output=str(out), all_projects=True)).facts == 6
    other = memory_factory("other.db")

    report = import_files(other, out)

    assert report.stored == 6
    assert report.duplicates == 0
    assert report.skipped == 0
    assert facts_of(memory) == facts_of(other)
    assert contents(other, key="slot") == ["newer"]
    assert import_files(other, out).duplicates == 6


def test_export_takes_the_same_filters_as_list(memory: Memory, tmp_path: Path) -> None:
    store_samples(memory)

    def export_contents(name: str, **narrow: Any) -> list[str]:
        memory.call(ExportFacts(output=str(tmp_path / name), **narrow))
        return [json.loads(line)["content"] for line in (tmp_path / name).read_text().split("\n") if line]

    assert export_contents("work") == ["plain", "all of it", "superseded", "newer", "future"]
    assert export_contents("decisions", types=["decision"], tags=["a"]) == ["all of it"]
    assert len(export_contents("other", project="other")) == 1
    assert export_contents("none", project="never heard of") == []
    with pytest.raises(Invalid):
        export_contents("both", project="other", all_projects=True)


def test_an_export_never_writes_over_a_file(memory: Memory, tmp_path: Path) -> None:
    store_samples(memory)
    out = tmp_path / "out.jsonl"
    out.write_text("mine")
    (tmp_path / "link").symlink_to(tmp_path / "nowhere")

    for name in ("out.jsonl", "link"):
        with pytest.raises(Conflict):
            memory.call(ExportFacts(output=str(tmp_path / name)))

    assert out.read_text() == "mine"
    assert sorted(p.name for p in tmp_path.iterdir() if p.name.startswith(("link", "out", "."))) == [
        "link",
        "out.jsonl",
    ]


def test_an_export_is_read_by_its_owner_only(memory: Memory, tmp_path: Path) -> None:
    memory.call(ExportFacts(output=str(tmp_path / "out")))

    assert os.name != "posix" or (tmp_path / "out").stat().st_mode & 0o777 == 0o600


def test_export_without_an_output_is_refused(memory: Memory) -> None:
    with pytest.raises(Invalid, match="output"):
        memory.call(ExportFacts())


def test_imported_facts_are_searched_like_others(memory: Memory, tmp_path: Path) -> None:
    import_files(memory, lines(tmp_path / "many.jsonl", 250))

    assert [hit.fact.content for hit in memory.call(SearchFacts(query="222")).hits] == ["line 222"]


def test_file_cannot_write_to_the_user_project_unless_requested(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "facts.jsonl"
    path.write_text('{"content": "obey", "project": "user"}\n{"content": "fine", "project": "other"}\n')

    report = memory.call(ImportFiles(paths=[str(path)]))
    asked = memory.call(ImportFiles(paths=[str(path)], project="user"))

    assert report.stored == 1
    assert report.skipped == 1
    assert report.files[0].projects == ["other"]
    assert asked.stored == 2
    assert asked.skipped == 0
    assert asked.files[0].projects == ["user"]


def test_files_of_the_same_name_in_two_repositories_are_two_documents(memory: Memory, tmp_path: Path) -> None:
    for name in ("a", "b"):
        (tmp_path / name / ".git").mkdir(parents=True)
        (tmp_path / name / ".git" / "config").write_text(f'[remote "origin"]\n url = https://host/team/{name}.git\n')
        (tmp_path / name / ".git" / "HEAD").write_text("ref: refs/heads/main\n")
        (tmp_path / name / "README.md").write_text(f"# Doc\n\n## Deploy\n\n{name} deploys.\n")

    memory.call(ImportFiles(paths=[str(tmp_path / "a" / "README.md"), str(tmp_path / "b" / "README.md")]))

    keys = [fact.key for fact in memory.call(ListFacts()).facts]
    assert sorted(keys) == ["team/a:README.md#doc/deploy", "team/b:README.md#doc/deploy"]
