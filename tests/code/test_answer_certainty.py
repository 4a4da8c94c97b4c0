"""Each line of a result has its own certainty, and a result says what it cannot know."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cortex.code.answers import questions as ask
from cortex.code.answers.text import format_answer
from cortex.code.search.jobs import RunCodeSearch, SearchCode
from cortex.code.search.text import format_hits
from cortex.errors import NotFound
from repositories import CodeHome, Repository

FILES = {
    "pens.py": "class Pen:\n    def lift(self): pass\ndef both(other):\n    other.lift()\n    Pen().lift()\n"
    "def top():\n    both(1)\n",
    "cart/cart.py": "class Cart:\n    def add(self): pass\ndef sure():\n    Cart().add()\n",
    "cart/near.py": "def near(x):\n    x.add()\n",
    **{f"app/far{n}.py": f"def one(x):\n    x.add()\ndef two(x):\n    x.add()\n# {n}" for n in range(6)},
    "Log.java": "class Log {\n void put(String one) {}\n void put(String... many) {}\n void put(int n, int m) {}\n"
    ' void both() {\n  put("a");\n  put(1, 2);\n }\n}',
    "Mode.java": "enum Mode {\n  FAST {\n    void step() {\n      int n;\n    }\n  };\n  abstract void step();\n}",
}

pytestmark = pytest.mark.xdist_group("answer certainty")


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CodeHome]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=60_000) as home:
        yield home


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory, home: CodeHome) -> Repository:
    return Repository(tmp_path_factory.mktemp("shop"), home).write(FILES)


def list_lines(units):
    return [(unit.name, unit.certainty, unit.at_lines) for unit in units]


def test_a_guessed_line_is_not_listed_with_a_certain_one(shop: Repository) -> None:
    expected = [("both", "certain", [5]), ("both", "possible", [4])]

    assert list_lines(shop.ask(ask.FindCallers(name="lift")).callers) == expected
    assert list_lines(shop.ask(ask.FindReferences(name="lift")).references) == expected
    assert list_lines(shop.ask(ask.FindCallers(name="lift", depth=2)).callers) == [*expected, ("top", "certain", [7])]
    assert list_lines(shop.ask(ask.AssessImpact(name="lift")).affected)[0] == ("both", "certain", [5])


def test_many_guesses_become_a_count_with_examples(shop: Repository) -> None:
    report = shop.ask(ask.FindCallers(name="Cart.add"))
    lines = format_answer(report)

    assert lines[1].startswith("  cart/cart.py:4 sure")
    assert lines[2].startswith("  13 possible in 7 files match only by name")
    examples = [line.split(":")[0].strip() for line in lines if line.startswith("    ")]
    assert examples == ["cart/near.py", "app/far0.py", "app/far1.py", "app/far2.py"]
    assert len(report.callers) == 14


def test_the_count_of_guesses_includes_those_over_the_limit(shop: Repository) -> None:
    assert "  13 possible in 7 files" in "\n".join(format_answer(shop.ask(ask.FindCallers(name="Cart.add", limit=1))))


def test_a_higher_limit_lists_every_guess(shop: Repository) -> None:
    lines = format_answer(shop.ask(ask.FindCallers(name="Cart.add", limit=101)))

    assert sum("(possible)" in line for line in lines) == 13


def test_overloads_are_told_apart_by_their_parameter_types(shop: Repository) -> None:
    report = shop.ask(ask.FindCallers(name="Log.put"))
    lines = format_answer(report)

    assert [unit.overload for unit in report.units] == ["(String)", "(String...)", "(int, int)"]
    assert [(one.via_overload, one.at_lines) for one in report.callers] == [("(String)", [6]), ("(int, int)", [7])]
    assert {"Callers of Log.java:Log.put(String):", "Callers of Log.java:Log.put(int, int):"} <= set(lines)
    assert "  Log.java:4 Log.put(int, int)" in format_answer(shop.ask(ask.FindCallees(name="Log.both")))


@pytest.mark.parametrize(
    ("name", "line"), [("Log.java:Log.put(String)", 2), ("put(String...)", 3), ("Log.put(int,int)", 4)]
)
def test_a_printed_overload_is_a_name(shop: Repository, name: str, line: int) -> None:
    assert [unit.line for unit in shop.ask(ask.ShowCode(name=name)).units] == [line]


def test_an_unknown_overload_is_refused_with_the_known_ones(shop: Repository) -> None:
    with pytest.raises(NotFound, match=r"has no overload \(long\)") as refused:
        shop.ask(ask.FindCallers(name="Log.put(long)"))

    assert "Log.put(int, int)" in refused.value.hint


def test_a_line_names_the_innermost_symbol(shop: Repository) -> None:
    assert [(one.name, one.line) for one in shop.ask(ask.FindCallers(name="Mode.java:4")).units] == [("step", 3)]


def test_every_result_says_that_much_code_is_not_indexed(tmp_path: Path, home: CodeHome) -> None:
    files = {f"ios/View{n}.swift": f"func draw{n}() {{}}" for n in range(3)} | {"a.dart": "", "b.py": "def f(): pass"}
    app = Repository(tmp_path, home).write(files)
    note = "Not indexed: 4 of 5 source files (3 Swift, 1 Dart). Search those as text."

    for question in (ask.FindCallers(name="f"), ask.FindUnused(), ask.ShowCode(name="f"), ask.DrawCodeMap()):
        assert note in format_answer(app.ask(question))
    assert note in format_hits(app.ask(RunCodeSearch(search=SearchCode(query="draw0($$$)", mode="pattern"))))
    by_text = app.ask(RunCodeSearch(search=SearchCode(query="draw0", mode="words")))
    assert by_text.files[0].path == "ios/View0.swift"
    assert by_text.notes == []
    with pytest.raises(NotFound) as refused:
        app.ask(ask.FindCallers(name="draw0"))
    assert "3 Swift" in refused.value.hint

    app.write({f"m{n}.py": f"N = {n}" for n in range(40)})
    assert app.ask(ask.ShowCode(name="f")).notes == []
