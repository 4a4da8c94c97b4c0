"""A file that git merges keeps git's bytes, and the lines that Cortex resolves instead are reported."""

import sys
from pathlib import Path

import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file
from cortex.code.merge.resolution import list_auto_resolved, resolve_all, resolve_with_text
from cortex.code.merge.results import FileMerge

# Ours extends `save`. Theirs adds an import, and a function that ends like `save`.
TWIN_ENDINGS = {
    "a.py": "import a\n«¦¦import c\n»\n\ndef save(doc):\n    doc.write()\n    doc.flush()\n«¦    doc.publish()\n¦»\n\n"
    "«¦¦def drop(doc):\n    doc.clear()\n    doc.flush()\n\n\n»def load(doc):\n    pass\n",
    "a.go": 'package a\n\n«¦¦import "c"\n\n»func save() {\n\tif a {\n\t\tb()\n\t}\n«¦\tpublish()\n¦»}\n\n'
    "«¦¦func drop() {\n\tif c {\n\t\td()\n\t}\n}\n\n»func load() {}\n",
}
TWIN_ENDINGS["a.unknown"] = TWIN_ENDINGS["a.py"]
IMPORTS = "import a\n«¦import b\n¦import c\n»"


def merge_case(case: str, path: str = "a.py") -> FileMerge:
    return merge_file(*expand(case)[:3], path)


def list_spans(merge: FileMerge) -> list[tuple[int, int]]:
    return [(span.start, span.count) for file in list_auto_resolved(merge, "a") for span in file.lines]


@pytest.mark.parametrize("path", TWIN_ENDINGS)
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_a_statement_stays_in_its_function(path: str, line_end: str) -> None:
    base, ours, theirs, merged = expand(TWIN_ENDINGS[path].replace("\n", line_end))

    for sides in ((ours, theirs), (theirs, ours)):
        merge = merge_file(base, *sides, path)
        assert merged == merge.content
        assert list_spans(merge) == []


def test_a_statement_stays_in_its_function_if_git_stops_elsewhere() -> None:
    case = TWIN_ENDINGS["a.py"].replace("«¦¦import c", "«¦import b\n¦import c")

    merge = merge_case(case)

    assert expand(case)[3] == merge.content
    assert list_spans(merge) == [(2, 2)]


@pytest.mark.parametrize("path", TWIN_ENDINGS)
def test_without_git_an_ambiguous_insertion_conflicts(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")

    assert [conflict.kind for conflict in merge_case(TWIN_ENDINGS[path], path).conflicts] == ["order"]


def test_without_git_other_edits_merge_and_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")

    assert merge_case("a = «1¦2¦1»\n\nb = «1¦1¦2»\n").content == b"a = 2\n\nb = 2\n"
    assert list_spans(merge_case(IMPORTS)) == [(2, 2)]


@pytest.mark.skipif(sys.platform == "win32", reason="needs a shell script")
@pytest.mark.parametrize("script", ["echo no developer tools >&2; exit 1", "exit 1", "exit 0", "exit 128"])
def test_a_broken_git_is_reported(script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "git").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "git").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    merge = merge_case(IMPORTS)

    assert expand(IMPORTS)[3] == merge.content
    assert merge.warnings[0].message.startswith("merged without git")


def test_the_callers_repository_and_settings_play_no_part(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "git").mkdir()
    (tmp_path / "git/attributes").write_text("* merge=union text eol=crlf\n")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("GIT_INDEX_FILE", str(tmp_path / "index"))

    assert merge_case("«a¦b¦c»\n", "a.unknown").conflicts
    assert merge_case("«a¦b¦a»\n\n«a¦a¦b»\n", "a.unknown").content == b"b\n\nb\n"
    assert not (tmp_path / "index").exists()


@pytest.mark.parametrize(
    ("case", "spans"),
    [
        (f"{IMPORTS}\nx = «1¦2¦1»\n\nf(a=1«¦, b=2¦, c=3»)\n", [(2, 2), (7, 1)]),
        ("\ufeff# é\r\n" + IMPORTS.replace("\n", "\r\n"), [(3, 2)]),
        ("import a\n«import b\n¦¦import b\n»«import c\n¦import c\n¦»import d\n", [(2, 0)]),
        ("a = 1\nx = «1¦2¦3»\nb = 1\n", []),
        ("a = «1¦2¦1»\n\n«¦¦\n»b = 1\n", []),
    ],
)
def test_only_the_resolved_lines_are_reported(case: str, spans: list[tuple[int, int]]) -> None:
    assert spans == list_spans(merge_case(case))


def test_reported_lines_follow_the_resolution_of_a_conflict_above_them() -> None:
    merge = merge_case("x = «1¦2¦3»\n\n\n\n" + IMPORTS)

    assert list_spans(merge) == [(10, 2)]
    assert list_spans(resolve_with_text(merge, 1, "x = 2\nx += 1\n")) == [(7, 2)]


def test_a_refused_duplicate_leaves_the_other_edits_merged() -> None:
    merge = merge_case("«¦import x\n¦»import a\nimport b\n«¦¦import x\nimport y\n»")

    assert {conflict.kind for conflict in merge.conflicts} == {"duplicate"}
    assert b"import y" in (resolve_all(merge, "ours").content or b"")


@pytest.mark.parametrize(
    ("path", "case"),
    [
        ("a.java", "package own;\n\n«import own.B;\n¦¦import own.B;\n»\nclass A {\n  B a;\n«¦¦  B b;\n»}\n"),
        ("a.php", "<?php\nnamespace own;\n\n«use own\\B;\n¦¦use own\\B;\n»\nnew B(1);\n«¦¦new B(2);\n»"),
    ],
)
def test_only_an_import_from_the_files_own_package_may_go(path: str, case: str) -> None:
    assert expand(case)[3] == merge_case(case, path).content
    assert merge_case(case.replace("own;", "other;"), path).conflicts


def test_a_php_property_is_no_definition_of_a_variable() -> None:
    case = "<?php\n«$a->size;\n¦¦$a->size;\n»\nf();\n«¦¦function g($size) { return $size; }\n»"

    assert expand(case)[3] == merge_case(case, "a.php").content


@pytest.mark.parametrize("call", ["", "    stop()\n"])
def test_a_new_function_may_share_the_other_sides_lines_unless_it_is_called(call: str) -> None:
    lines = "".join(f"    check_the_response_status({number})\n" for number in range(4))
    case = f"def start():\n«¦{lines}¦»    a()\n«¦¦{call}»    b()\n«¦¦\n\ndef stop():\n{lines}»"

    assert bool(call) == bool(merge_case(case).conflicts)
