"""Command output: sanitized text lines, and JSON."""

import io
import json
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from argv import drive, run
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import Struct

from cortex.cli import terminal
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import FactPage
from cortex.memory.ops.search.search import SearchResult
from cortex.memory.search.search import Hit

NOW = datetime(2026, 3, 3, 9, tzinfo=UTC)
PIPE = Screen(width=None, color=False, now=NOW)
HOSTILE = "a\x1b[2Jb\r\nc\x9bd\u202ee\u200bf\u2028g\x00h\ufeffi\U000e0041j\x85k"


def fact(**fields: Any) -> Fact:
    known: dict[str, Any] = {
        "id": "01a1fbdb-92ba-7418-924d-74237f3a9c2e",
        "project": "billing",
        "content": "Invoices are sent on the 3rd",
        "type": "decision",
        "tags": [],
        "key": None,
        "source": None,
        "meta": None,
        "confidence": "stated",
        "thread": None,
        "seq": None,
        "valid_from": "2026-03-01T09:00:00.000000Z",
        "valid_until": None,
        "recorded_at": "2026-03-01T09:00:00.000000Z",
        "retired_at": None,
        "revision": 1,
        "actor": "claude-code",
    }
    return Fact(**{**known, **fields})


def render_hit(hit_fact: Fact, screen: Screen, snippet: str, highlights: list[tuple[int, int]]) -> list[str]:
    hit = Hit(fact=hit_fact, score=1.0, snippet=snippet, highlights=highlights, context=[], explain=[])
    return renderers.render_result(
        SearchResult(hits=[hit], terms=[], ignored=[], mode="text", pending=0, notes=[]), screen
    )


def test_a_fact_is_one_line() -> None:
    lines = render_hit(fact(), PIPE, "Invoices are sent on the 3rd", [])

    assert lines == ["7f3a9c2e  billing  decision  Invoices are sent on the 3rd  (claude-code, 2d)"]


def test_matches_are_highlighted_only_on_a_terminal() -> None:
    content = "Invoices are sent"

    assert (
        "\x1b[1mInvoices\x1b[0m are"
        in render_hit(fact(content=content), Screen(200, color=True, now=NOW), content, [(0, 8)])[0]
    )
    assert "\x1b" not in render_hit(fact(content=content), PIPE, content, [(0, 8)])[0]


def test_a_long_fact_is_cut_to_the_width_and_its_snippet_follows() -> None:
    lines = render_hit(fact(content="漢字 " * 100), Screen(80, color=False, now=NOW), "…漢字 found", [(4, 9)])

    assert len(lines) == 2
    assert all(terminal.count_cells(line) <= 80 for line in lines)
    assert lines[0].endswith("…")
    assert lines[1].strip() == "…漢字 found  (claude-code, 2d)"


@pytest.mark.parametrize(("text", "cells"), [("a… ↵", 4), ("漢字", 4), ("cafe\u0301", 4), ("ที่นี่", 2), ("👍🏽", 2)])
def test_width_counts_terminal_cells(text: str, cells: int) -> None:
    assert terminal.count_cells(text) == cells


def test_cut_keeps_a_letter_with_its_marks() -> None:
    assert terminal.cut([("ที่นี่" * 3, False)], 4) == [("ที่นี่ที่", False), ("…", False)]


@pytest.mark.parametrize("word", ["see", "sée"])
def test_wrap_keeps_a_path_on_one_line(word: str) -> None:
    assert terminal.wrap(f"{word} also src/pay-run/a.py", 20, "  ") == [f"{word} also", "  src/pay-run/a.py"]


def test_snippet_from_the_start_of_a_fact_is_not_repeated() -> None:
    content = "Invoices are sent " + "every month " * 50

    lines = render_hit(fact(content=content), PIPE, f"{content[:100]}…", [(0, 8)])

    assert [f"7f3a9c2e  billing  decision  {content[:100]}…  (claude-code, 2d)"] == lines


def test_in_a_pipe_nothing_is_cut() -> None:
    content = "long " * 500

    assert content.strip() in renderers.render_result(FactPage(facts=[fact(content=content)], next=None), PIPE)[0]


@given(st.text(), st.text(min_size=1), st.integers(1, 100), st.booleans())
@settings(deadline=None)
def test_no_text_can_break_a_line(content: str, name: str, width: int, color: bool) -> None:
    lines = render_hit(
        fact(content=content, type=name, actor=name), Screen(width, color=color, now=NOW), content, [(0, len(content))]
    )

    for line in lines:
        plain = line.replace("\x1b[1m", "").replace("\x1b[0m", "")
        assert plain.isprintable()
        assert terminal.count_cells(plain) <= width


class Inner(Struct, frozen=True):
    name: str
    found: dict[str, Any] | None


class Odd(Struct, frozen=True, kw_only=True):
    """A response that nothing was written for."""

    title: str
    long_text: str
    valid: bool
    nothing: None
    some: list[str]
    inner: Inner
    rows: list[Inner]
    data: bytes


def test_any_other_result_is_a_readable_listing() -> None:
    odd = Odd(
        title="t",
        long_text="one\ntwo",
        valid=True,
        nothing=None,
        some=["a", "b"],
        inner=Inner("x", {"k": 1}),
        rows=[Inner("y", None)],
        data=b"\x01",
    )

    expected = """\
title    t
long text:
  one
  two
valid    yes
nothing  -
some     a, b
inner:
  name  x
  found:
    k  1
rows:
  name: y
data     01"""
    assert expected.splitlines() == renderers.render_result(odd, PIPE)


@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    ),
    st.text(),
)
@settings(deadline=None)
def test_generic_listing_is_always_printable(value: Any, text: str) -> None:
    inner = Inner(text, {"v": value})
    odd = Odd(title=text, long_text=text, valid=False, nothing=None, some=[text], inner=inner, rows=[inner], data=b"")

    assert all(line.isprintable() for line in renderers.render_result(odd, PIPE))


def test_hostile_text_is_harmless_in_every_command() -> None:
    stored = run(["store", HOSTILE, "--json"]).body
    run(["revise", stored["id"], "--content", HOSTILE + "!", "--json"])
    commands = [
        ["store", HOSTILE + "?"],
        ["list"],
        ["search", "a", "--explain", "--context", "1"],
        ["recall"],
        ["show", stored["id"], "--history"],
        ["history", stored["id"]],
        ["retract", stored["id"]],
        ["store", "x", "--project", HOSTILE],
        ["show", HOSTILE],
        [HOSTILE],
        ["store", f"--{HOSTILE}"],
    ]

    for argv in commands:
        _, out, err = drive(argv)

        assert all(line.isprintable() for line in (out + err).decode().split("\n")), argv


def test_show_prefixes_each_line_of_multiline_text() -> None:
    stored = run(["store", "one\n\n  two", "--key", "k", "--meta", "a=1", "--json"]).body

    _, out, _ = drive(["show", stored["id"][-8:], "--history"])

    lines = out.decode().splitlines()
    assert lines[1:4] == ["  | one", "  |", "  |   two"]
    assert f"id          {stored['id']}" in lines
    assert "revisions:" in lines


def test_store_reports_whether_the_fact_existed() -> None:
    first = drive(["store", "x"])[1].decode()
    second = drive(["store", "x"])[1].decode()

    assert first.startswith("stored  ")
    assert second.startswith("already stored  ")


def test_page_shows_the_next_cursor() -> None:
    for number in range(3):
        drive(["store", f"fact {number}"])

    _, out, _ = drive(["list", "--limit", "2"])
    cursor = out.decode().splitlines()[-1].removeprefix("more: --cursor ")
    _, rest, _ = drive(["list", "--limit", "2", "--cursor", cursor])

    assert len(out.decode().splitlines()) == 3
    assert len(rest.decode().splitlines()) == 1
    assert "fact 0" in rest.decode()


def test_search_without_results_succeeds() -> None:
    drive(["init"])

    code, out, _ = drive(["search", "the rockets"])

    assert code == 0
    assert out == b"no results for rockets (ignored: the)\n"


def test_empty_result_names_the_searched_project() -> None:
    drive(["store", "Invoices are sent on the 3rd", "--project", "billing"])
    told = b"searched the project shop; pass --all-projects to search all of them\n"

    assert told == drive(["search", "invoices", "--project", "shop"])[2]
    assert told == drive(["list", "--project", "shop"])[2]
    assert drive(["list", "--project", "billing"])[2] == b""
    assert drive(["search", "rockets", "--all-projects"])[2] == b""
    assert drive(["list", "--project", "shop", "--json"])[2] == b""


def test_store_reports_a_new_project() -> None:
    told = b"Deploys is a new project; put quotes around text that contains spaces\n"

    assert told == drive(["store", "Deploys", "Friday"])[2]
    assert drive(["store", "Deploys", "Monday"])[2] == b""
    assert drive(["store", "Invoices are sent on the 3rd", "--project", "shop"])[2] == b"shop is a new project\n"
    assert drive(["store", "Friday"])[2] == b""
    assert drive(["store", "bar", "Friday", "--json"])[2] == b""


def test_key_list_shows_the_id_used_in_logs() -> None:
    _, made, _ = drive(["key", "create", "--name", "ci", "--json"])

    assert json.loads(made)["id"] in drive(["key", "list"])[1].decode()


def test_recall_prints_the_briefing_alone() -> None:
    drive(["store", "Invoices are sent on the 3rd"])

    _, out, _ = drive(["recall"])

    assert run(["recall", "--json"]).body["text"] == out.decode().removesuffix("\n")


def test_json_is_the_result_on_one_line_in_a_pipe() -> None:
    _, out, _ = drive(["store", "Zürich \u202e", "--json"])

    assert out.count(b"\n") == 1
    assert json.loads(out)["content"] == "Zürich \u202e"


@given(st.text(st.characters(exclude_categories=["Cs"])))
def test_json_on_a_terminal_escapes_control_characters(text: str) -> None:
    printed = terminal.printable_json(msgspec.json.encode([text]).decode())

    assert printed.isprintable()
    assert json.loads(printed) == [text]


def test_unencodable_characters_are_escaped(monkeypatch: pytest.MonkeyPatch) -> None:
    narrow = io.TextIOWrapper(io.BytesIO(), encoding="ascii")
    monkeypatch.setattr("sys.stdout", narrow)

    terminal.say(["Zürich"])

    assert narrow.buffer.getvalue() == b"Z\\xfcrich\n"
