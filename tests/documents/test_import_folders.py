"""Importing folders, vaults and archives, repeated imports, and the totals of the report."""

import io
import json
import sys
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import openpyxl
import pytest

from cortex.admin.database_file import ReadStatus
from cortex.base import limits
from cortex.documents import privacy
from cortex.documents.formats.sources import archives
from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.memory.ops.facts.graph import ListEntities
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ReviseFact
from cortex.settings import project_detection
from cortex.trust.ops.ledger.ledger import VerifyLedger
from memory_harness import Memory

TOKEN = f"ghp_{'aB3dE5fG7h' * 4}"[:40]


@pytest.fixture
def notes(tmp_path: Path) -> Path:
    return tmp_path / "notes"


def fill(folder: Path, files: Mapping[str, str | bytes]) -> Path:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
    return folder


def make_zip(files: Mapping[str, str | bytes]) -> bytes:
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


def test_each_file_of_a_vault_is_read_or_named_with_a_reason(memory: Memory, notes: Path) -> None:
    left = dict.fromkeys(("Forms/day.md", "x.draft.md", "a.png", "node_modules/a.md"), "no")
    fill(notes, {
        **left, ".obsidian/templates.json": '{"folder": "Forms"}', ".gitignore": "*.draft.md\n!\n",
        "sub/.gitignore": "!y.draft.md", "sub/y.draft.md": "yes", "No\u00a0break #1.md": "yes", "app.json": '{"port": 1}',
    })  # fmt: skip
    (notes / "loop").symlink_to(notes)

    report = take(memory, notes)

    assert report.exit_code == 0
    assert list_current(memory) == ["No\u00a0break #1: yes", "y.draft: yes"]
    passed = {".obsidian", ".gitignore", "Forms", "x.draft.md", "a.png", "node_modules", "loop", "app.json"}
    assert passed == {Path(each.path).name for each in report.passed_over}
    assert take(memory, notes / "sub/y.draft.md").stored == 0
    assert take(memory, notes, end_missing=True).ended == 0


def test_every_link_of_a_long_index_is_a_relation(memory: Memory, notes: Path) -> None:
    take(memory, fill(notes, {"Index.md": "".join(f"- [[topic {number}]]\n" for number in range(150))}))

    while memory.call(ListEntities(limit=1)).pending:
        pass
    assert list(memory.sql().execute("SELECT count(*) FROM relation WHERE predicate = 'links_to'")) == [(150,)]


def test_report_totals_add_up_and_losses_have_line_numbers(memory: Memory, notes: Path) -> None:
    own = "<!-- cortex: begin -->\nx\n<!-- cortex: end -->\n" * 25
    fill(notes, {"a.md": f"---\ntoken: {TOKEN}\n---\n# A\n## B\n{own}", "b.txt": "same\n\nsame\n"})

    for report in (take(memory, notes, dry_run=True), take(memory, notes)):
        assert report.parts == 30
        assert report.stored == 2
        assert report.duplicates == 1
        assert report.skipped == 26
        assert report.passages == 1
        assert report.lost == 1
        assert report.exit_code == 1
        assert report.complete is False
        assert [skip.where for skip in report.files[0].skips if skip.loss] == ["line 2 (before the first heading)"]


def test_a_loss_before_an_interruption_is_still_reported(memory_factory: Callable[..., Memory], notes: Path) -> None:
    fill(notes, {"a.md": f"# Top\n## Key\n{TOKEN}\n" + "## Rule\n" * 210})

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    with memory_factory(progress=interrupt) as first, pytest.raises(KeyboardInterrupt):
        take(first, notes)
    (file,) = take(memory_factory(), notes).files

    assert file.resumed_at == 200
    assert file.parts == 212
    assert file.stored == 210
    assert file.lost == 1
    assert file.passages == 1


def test_an_encoded_identifier_or_a_random_folder_name_is_no_secret(memory: Memory, notes: Path) -> None:
    fill(notes, {"dl.x7Kq2Zp9Lm4Vb8Nc3Rt6Yw1Hs5/a.md": "Its id is Z2lkOi8vc2hvcC9Qcm9kdWN0LzEwODgyODMwOQ=="})

    assert take(memory, notes).stored == 1


def test_a_file_is_one_document_from_any_folder(memory: Memory, notes: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for day, folder, path in (("Monday", notes, "h.md"), ("Friday", notes.parent, "notes/h.md")):
        fill(notes, {"h.md": f"# Alarm\n{day}\n"})
        monkeypatch.chdir(folder)
        take(memory, Path(path))

    assert list_current(memory) == ["Alarm: Friday"]


def test_facts_imported_by_an_earlier_version_are_not_duplicated(memory: Memory, notes: Path) -> None:
    front = '+++\ntags = ["home"]\n+++'
    fill(notes, {"h.md": f"{front}\n# Alarm\nFriday\n"})
    for day, folder, path in (("Friday", notes, "h.md"), ("Monday", notes.parent, "notes/h.md")):
        key = f"{project_detection.detect(folder, home=Path.home())}:{path}#alarm"
        memory.store(f"Alarm: {day}", key=key, source=key, meta={"path": ["Alarm"], "line": 4})
        memory.store(front, key=key.removesuffix("alarm"), source=key.removesuffix("alarm"))

    report = take(memory, notes)

    assert report.stored == 0
    assert report.revised == 1
    assert report.ended == 3
    assert [(fact.content, fact.tags) for fact in memory.call(ListFacts()).facts] == [("Alarm: Friday", ["home"])]


def test_reimport_revises_changed_tags_and_skips_unchanged_files(memory: Memory, notes: Path) -> None:
    take(memory, fill(notes, {"a.md": "---\ntags: [old]\n---\ntext"}))
    memory.call(ReviseFact(id=memory.call(ListFacts()).facts[0].id, tags=["old", "mine"]))

    report = take(memory, fill(notes, {"a.md": "---\ntags: [new]\n---\ntext"}))
    entries = memory.call(ReadStatus()).entries
    take(memory, notes)

    assert report.parts == 1
    assert report.revised == 1
    assert memory.call(ListFacts()).facts[0].tags == ["new", "mine"]
    assert entries == memory.call(ReadStatus()).entries
    assert memory.call(VerifyLedger()).ok


def test_replaced_text_ends_immediately_and_deleted_text_on_request(memory: Memory, notes: Path) -> None:
    take(memory, fill(notes, {"adr/1.md": "# SOAP\nyes", "a.md": "# Old\ntext\n# Gone\nmore", "b.md": "deleted"}))
    fill(notes, {"adr/1.md": "# SOAP\nStatus: deprecated", "a.md": "# New\ntext"})
    (notes / "b.md").unlink()

    first = take(memory, notes)
    second = take(memory, notes, end_missing=True)

    assert first.ended == 2
    assert second.ended == 2
    assert list_current(memory) == ["New: text"]
    assert "--end-missing" in first.files[0].notices[0]
    assert [each.path for each in first.passed_over] == [str(notes / "b.md")]


def test_a_file_past_the_limit_is_refused_and_the_others_are_read(memory: Memory, notes: Path) -> None:
    report = take(memory, fill(notes, {"a.md": "x" * (limits.IMPORT_MARKDOWN_BYTES_MAX + 1), "b.md": "fine"}))

    assert report.stored == 1
    assert report.exit_code == 1
    assert str(limits.IMPORT_MARKDOWN_BYTES_MAX) in str(report.files[0].error)


def test_an_archive_is_read_like_a_folder(memory: Memory, notes: Path) -> None:
    members = {"v/.obsidian/": "", "v/Ü.md": "one", "__MACOSX/v/._Ü.md": "\0", "part.zip": make_zip({"b.md": "two"})}
    path = fill(notes, {"e.zip": make_zip(members)}) / "e.zip"

    report = take(memory, path)

    assert [file.path for file in report.files] == [f"{path}/part.zip/b.md", f"{path}/v/Ü.md"]
    assert report.exit_code == 0
    assert list_current(memory) == ["two", "Ü: one"]
    assert take(memory, path, end_missing=True).duplicates == 2


@pytest.mark.parametrize(
    ("make", "cause"),
    [
        (lambda: make_zip({"../out.md": "x"}), "points outside the archive"),
        (lambda: make_zip({"a.md": "whole"}).replace(b"whole", b"wrong"), "CRC"),
        (lambda: make_zip({"a.md": "x"})[:-30], "damaged"),
        (lambda: make_zip({"a.md": "x" * 1001}), "unpacks to 1001 bytes"),
        (lambda: make_zip({"a.zip": make_zip({"b.zip": make_zip({"c.md": "x"})})}), "nested"),
    ],
)
def test_a_bad_archive_names_its_cause(
    memory: Memory, notes: Path, monkeypatch: pytest.MonkeyPatch, make: Callable[[], bytes], cause: str
) -> None:
    monkeypatch.setattr(archives, "_BYTES_ALWAYS_ALLOWED", 1000)
    monkeypatch.setattr(archives, "IMPORT_ARCHIVE_RATIO_MAX", 0)

    report = take(memory, fill(notes, {"e.zip": make()}) / "e.zip")

    assert report.stored == 0
    assert report.exit_code == 1
    assert cause in str(report)


def test_removed_section_is_not_replaced_by_one_containing_its_text(memory: Memory, notes: Path) -> None:
    take(memory, fill(notes, {"a.md": "# Port\n80\n# Later\n"}))

    take(memory, fill(notes, {"a.md": "# Budget\n1800 euros\n# Later\n## Soon\nPaint"}))

    assert list_current(memory) == ["Budget: 1800 euros", "Later > Soon: Paint", "Port: 80"]


@pytest.mark.parametrize(
    ("successor", "ends"),
    [
        ("# 9. New\n## Status\nAccepted\n\nSupersedes [3. Use MySQL, always](0003-mysql.md)", True),
        ("# New\n**Status:** Accepted (supersedes ADR-0003 and ADR-0004)", True),
        ("---\nsupersedes: [2, 3]\n---\n# New", True),
        ("# Neu\nErsetzt ADR 3", True),
        ("# New\nStatus: proposed\n\nSupersedes ADR-3", False),
        ("# New\nStatus: rejected\n\nSupersedes ADR-3", False),
        ("# New\nSupersedes ADR-3 (partly)\n\nSupersedes ADR-3, section 2\n\nReplaces 3 servers", False),
        ("# New\n<!--\nSupersedes ADR-3\n-->\nSupersedes [3](../other/0003.md)", False),
    ],
)
def test_superseded_decision_record_is_ended(memory: Memory, notes: Path, successor: str, ends: bool) -> None:
    take(memory, fill(notes, {"adr/0003-mysql.md": "# Decision\nMySQL"}))

    report = take(memory, fill(notes, {"adr/0009-new.md": successor}))

    assert report.exit_code == 0
    assert report.ended == ends
    assert ("Decision: MySQL" not in list_current(memory)) == ends
    assert take(memory, notes).stored == 0


def test_yaml_comments_and_archived_records_are_reported(memory: Memory, notes: Path) -> None:
    text = "# größer 🚀\n- 'a # ü'\n- See PR #12\n- | # why\n  # kept\n- {content: old, status: Archived}\n# end"

    (file,) = take(memory, fill(notes, {"a.yaml": text}) / "a.yaml").files

    assert list_current(memory) == ["# kept", "See PR", "a # ü"]
    assert [(f"line {n}", n == 3) for n in (6, 1, 3, 4, 7)] == [(skip.where, skip.loss) for skip in file.skips]


def test_links_of_a_workbook_are_reported(memory: Memory, tmp_path: Path) -> None:
    book = openpyxl.Workbook()
    book.worksheets[0].cell(1, 1, "See the handbook").hyperlink = "https://example.org"
    book.save(tmp_path / "a.xlsx")

    assert "not their addresses" in take(memory, tmp_path / "a.xlsx").files[0].notices[0]


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have only Unicode file names")
def test_a_file_name_that_is_not_utf8_is_keyed_by_its_bytes(memory: Memory, notes: Path) -> None:
    take(memory, fill(notes, {"caf\udce9.md": "# A\nb"}), end_missing=True)

    (fact,) = memory.call(ListFacts()).facts
    assert str(fact.key).endswith("caf%E9.md#a")


def make_queued_prompt(prompt: str, mode: str) -> dict[str, Any]:
    return {"type": "attachment", "attachment": {"type": "queued_command", "prompt": prompt, "commandMode": mode}}


@pytest.mark.parametrize(
    ("form", "lines"),
    [
        (
            "claude-code",
            [make_queued_prompt("use pnpm", "prompt"), make_queued_prompt("build done", "task-notification")],
        ),
        ("dialogue", [{"role": "user", "content": [{"text": "use pnpm"}, {"type": "image_url"}]}]),
        ("mcp-memory", [{"name": "user", "observations": ["use pnpm", {"text": "use npm", "status": "deleted"}]}]),
    ],
)
def test_current_text_is_imported_and_the_rest_reported(
    memory: Memory, notes: Path, form: str, lines: list[Any]
) -> None:
    report = take(memory, fill(notes, {"a.jsonl": "\n".join(map(json.dumps, lines))}), format=form)

    assert list_current(memory) == ["user: use pnpm"]
    assert report.skipped + len({*report.files[0].notices} - {privacy.TRANSCRIPT_NOTICE}) == 1
