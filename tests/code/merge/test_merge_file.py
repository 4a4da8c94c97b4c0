"""Conflicts as values, warnings, the index, file formats and limits."""

import msgspec
import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import SYNTAX_BYTES_MAX, TEXT_BYTES_MAX, merge_file
from cortex.code.merge.resolution import MarkerStyle, render_markers, resolve_all, resolve_by_choice, resolve_with_text
from cortex.code.merge.results import FileMerge, LineSpan
from cortex.code.merge.worktree.merge_orders import MergeOrder
from cortex.code.merge.worktree.single_file import merge_in_child
from cortex.errors import Invalid, NotFound

TWO_CONFLICTS = "import a\n«¦import b\nimport c\n¦import d\n»X = «1¦2¦3»\nclass A:\n    @cache\n    def f(self):\n        return «4¦5¦6»\n"
IMPORTS = "# café\nimport a\n«¦import b\n¦import c  # né\n»"


def merge_case(case: str, path: str = "a.py", **options: object) -> FileMerge:
    return merge_file(*expand(case)[:3], path, **options)


def test_conflict_has_symbol_texts_and_lines_of_each_version() -> None:
    first, second = merge_case(TWO_CONFLICTS).conflicts

    assert first.unit == "X"
    assert first.base == "X = 1\n"
    assert first.ours == "X = 2\n"
    assert first.theirs == "X = 3\n"
    assert second.unit == "A.f"
    assert second.kind == "both_changed"
    assert [LineSpan(n, 1) for n in (6, 8, 7)] == [second.base_lines, second.ours_lines, second.theirs_lines]


def test_conflicts_are_resolved_one_by_one_also_after_being_stored() -> None:
    half = resolve_by_choice(merge_case(TWO_CONFLICTS.replace("\n", "\r\n")), 1, "theirs")
    loaded = msgspec.json.decode(msgspec.json.encode(half), type=FileMerge)

    done = resolve_with_text(loaded, 2, "        return 7")

    assert half.content is None
    assert expand(TWO_CONFLICTS)[3].replace(b"23", b"3").replace(b"56", b"7").replace(b"\n", b"\r\n") == done.content
    with pytest.raises(NotFound):
        resolve_by_choice(half, 1, "ours")
    with pytest.raises(Invalid, match="no proposal"):
        resolve_by_choice(half, 2, "proposal")


def test_gate_also_checks_clean_parts_of_a_conflicted_file() -> None:
    merge = merge_case("import a\n«¦from x import log\n¦from y import log\n»\nX = «1¦2¦3»\n\nY = «1¦1¦2»\n")

    assert [conflict.kind for conflict in merge.conflicts] == ["duplicate", "both_changed"]
    assert resolve_all(merge, "ours").content == b"import a\nfrom x import log\n\nX = 2\n\nY = 2\n"


def test_a_file_that_both_sides_added_is_merged_by_its_declarations() -> None:
    assert merge_file(b"", b"import a\nx = 1\n", b"import a\ny = 2\n", "a.py").content == b"import a\nx = 1\ny = 2\n"


@pytest.mark.parametrize(
    ("path", "case", "expected"),
    [
        ("a.py", "def f():\n    return «1¦2¦1»\n\ndef g():\n    return «0¦0¦f()»\n", [("f", "g")]),
        ("a.py", "def f():\n    return 1«¦  # why¦»\n\ndef g():\n    return «0¦0¦f()»\n", []),
        ("a.py", "def f():\n    return «1¦2¦1»\n\ndef g():\n    return «0¦0¦'f()'»\n", []),
        (
            "a.py",
            "class A:\n    def __contains__(s, x):\n        return «1¦2¦1»\n\n    def g(s):\n        return «0¦0¦1 in s»\n",
            [("A.__contains__", "A.g")],
        ),
        (
            "a.py",
            "class A:\n«    def f(s):\n        pass\n\n¦¦    def f(s):\n        pass\n\n»    def g(s):\n        return «0¦0¦s.f()»\n",
            [("A.f", "A.g")],
        ),
        (
            "a.py",
            "def f():\n    return «1¦2¦1»\n\ndef g():\n    return «1¦1¦3»\n\ndef h():\n    return f() + g()\n",
            [("f", "g")],
        ),
        ("a.ts", "export const f = () => «1¦2¦1»;\n\nexport function g() { «¦¦f(); »}\n", [("f", "g")]),
        ("a.go", "package a\n\nfunc (t *T) F() { «¦x()¦» }\n\nfunc G(t T) { «¦¦t.F()» }\n", [("T.F", "G")]),
    ],
)
def test_merged_changes_linked_by_a_call_get_a_warning(path: str, case: str, expected: list[tuple[str, str]]) -> None:
    merge = merge_case(case, path)

    assert expand(case)[3] == merge.content
    assert [(warning.unit, warning.other_unit) for warning in merge.warnings] == expected


def test_a_function_that_moved_within_its_package_may_get_new_calls() -> None:
    moved = "package a\n\n«func moved() {}\n¦¦func moved() {}\n»\nfunc f() {«¦¦ moved() »}\n"

    assert merge_case(moved, "a.go").content is None
    assert expand(moved)[3] == merge_case(moved, "a.go", package_names=["moved"]).content


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32", "cp1252"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_a_format_stays_and_a_conversion_by_one_side_is_merged(encoding: str, line_end: str) -> None:
    plain = expand(IMPORTS)
    base, ours, theirs, merged = (text.decode().rstrip().replace("\n", line_end).encode(encoding) for text in plain)

    assert merged == merge_file(base, ours, theirs, "a.py").content
    assert merged == merge_file(plain[0], ours, plain[2], "a.py").content
    assert plain[3] == merge_file(base, ours, plain[2], "a.py").content


def test_mixed_line_ends_and_unknown_bytes_stay() -> None:
    assert (
        merge_file(b"a\r\n\x80\nb\r\n", b"\x81\r\n\x80\nb\r\n", b"a\r\n\x80\nc\r\n", "a").content
        == b"\x81\r\n\x80\nc\r\n"
    )


def test_markers_use_the_files_line_endings_and_their_own_lines() -> None:
    marked = render_markers(merge_case("a\r\n«b¦same\r\nc¦same\r\nd»", "a.txt"), MarkerStyle(size=1))

    assert marked == b"a\r\nsame\r\n< ours\r\nc\r\n=\r\nd\r\n> theirs\r\n"


@pytest.mark.parametrize("problem", ["binary", "encodings", "size"])
def test_binary_file_conflicts_as_a_whole(problem: str) -> None:
    start = {"binary": b"\0\xff", "encodings": b"\xe9"}.get(problem) or b"x" * TEXT_BYTES_MAX
    ours = start + b"\n\nb\n"
    theirs = "a\n\né\n".encode()

    merge = merge_file(b"a\n\nb\n", ours, theirs, "a.py")

    assert [conflict.kind for conflict in merge.conflicts] == ["binary"]
    assert ours == render_markers(merge, MarkerStyle())
    assert theirs == resolve_all(merge, "theirs").content


def test_a_large_file_is_merged_by_lines_with_a_warning() -> None:
    case = f"a = «1¦2¦1»\n{'#' * SYNTAX_BYTES_MAX}\nb = «1¦1¦2»\n"

    merge = merge_case(case)

    assert merge.content == expand(case)[3]
    assert [warning.kind for warning in merge.warnings] == ["unchecked"]


def test_the_limits_on_time_and_depth_end_in_a_conflict() -> None:
    late = merge_case("a = «1¦2¦1»\n\nb = «1¦1¦2»\n", seconds_max=0)
    deep = merge_case('{"a":' * 400 + "«1¦2¦3»" + "}" * 400, "a.json")

    assert {"limit"} == {conflict.kind for conflict in late.conflicts} == {conflict.kind for conflict in deep.conflicts}


def test_a_merge_that_has_to_be_killed_ends_in_a_conflict() -> None:
    base, ours, theirs, _ = expand("a = «1¦2¦1»\n" + "f(x); " * 100_000 + "\nb = «1¦1¦2»\n")

    merge = merge_in_child(MergeOrder("a.py", base, ours, theirs, seconds_max=0.0001))

    assert [conflict.kind for conflict in merge.conflicts] == ["limit", "limit"]


def test_already_merged_side_is_recognised_despite_adjacent_edits() -> None:
    case = "package a\n\n«¦// Format is the layout of each time stamp in a log\n¦»const «Format¦Format¦format» = time.RFC3339\n"
    base, ours, theirs, merged = expand(
        case.replace("\n\n", '\n\n«import "time"¦import (\n\t"time"\n)¦import "time"»\n\n')
    )

    assert [merge_file(base, side, ours, "a.go").content for side in (theirs, merged)] == [merged, merged]


def test_an_import_is_not_lost_if_each_side_removes_another_copy_of_it() -> None:
    merge = merge_case("«import os\n¦¦import os\n»import a\n«import os\n¦import os\n¦»")

    assert {conflict.kind for conflict in merge.conflicts} == {"reference"}
