"""Code that is used indirectly is never reported as unused."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cortex.code.answers import mentions
from cortex.code.answers import questions as ask
from cortex.code.answers.text import format_answer
from cortex.code.languages.registry import lower_file
from repositories import CodeHome, Repository

FILES = {
    "window.cpp": 'struct Window {\n void onClick() {}\n void wire() { connect(this, SLOT(onClick()), "x"); }\n};',
    "Cart.kt": "class Cart {\n    val total: Int\n        get() = 1\n}\n",
    "Till.java": "class Till { int sum(Cart cart) { return cart.getTotal(); } }",
    "Log.java": "class Log {\n void put(Cart c) {}\n void put(Till t) {}\n void any() { put(lib.X.y()); }\n"
    " void top() { any(); }\n void till(Till t) { put(t); }\n}",
    "views.py": "".join(f"class View{n}:\n    def get(self): pass\n" for n in range(7)),
    "urls.py": "import views\ndef last(): views.View6().get()\ndef blind(x):\n" + "    x.get()\n" * 101,
    "money.js": "export function price() {}\nexport function round() {}\nround()",
    "Shop.vue": "<script setup>price(round())</script>",
    "jobs.py": 'def nightly(): pass\ndef dead(): pass\n# dead\ndef f():\n    """Not dead."""\nRUN = "call nightly now"',
    "other.py": "def dead(): pass\ndead()\ndef banner(): pass",
    "walker.py": 'class Walker:\n    def walk(self, kind):\n        getattr(self, f"_visit_{kind}")()',
    "printer.py": "from walker import Walker\nclass Printer(Walker):\n    def _visit_list(self): pass",
    "keys.js": "class Keyboard {\n press(key) { this[`on_${key}`]() }\n on_enter() {}\n}",
    "page.html": "<p>{{ banner() }}</p>",
    "types.ts": "type Blank = {}\ntype Keys = 'a'\ntype T = 1\nexport type Row<T = Blank> = { [K in Keys]: T }\n"
    "declare module 'web' {\n interface Variables {}\n}",
    "lazy.ts": "let lazy = () => {\n lazy = () => 1\n}\nlazy()\nexport namespace JSX {\n export interface Element {}\n}",
    "speed.js": "import { round } from './money'\nbench('round', () => round())",
}

pytestmark = pytest.mark.xdist_group("answers in doubt")


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=60_000) as home:
        yield Repository(tmp_path_factory.mktemp("shop"), home).write(FILES)


@pytest.mark.parametrize(
    ("name", "place"),
    [
        ("onClick", "window.cpp:3"),
        ("total", "Till.java:1"),
        ("price", "Shop.vue"),
        ("round", "Shop.vue"),
        ("nightly", "jobs.py:6"),
        ("banner", "page.html:1"),
        ("_visit_list", "walker.py:3"),
        ("on_enter", "keys.js:2"),
    ],
)
def test_unresolved_use_is_reported(shop: Repository, name: str, place: str) -> None:
    for question in (ask.FindCallers, ask.FindReferences, ask.AssessImpact):
        text = "\n".join(format_answer(shop.ask(question(name=name))))

        assert place in text
        assert not text.startswith("No ")


def test_comments_and_same_named_symbols_are_not_possible_uses(shop: Repository) -> None:
    assert format_answer(shop.ask(ask.FindCallers(name="jobs.py:dead")))[0] == "No callers of jobs.py:dead."


def test_only_dead_code_is_unused(shop: Repository) -> None:
    report = shop.ask(ask.FindUnused())
    unused = {unit.name for unit in report.units + report.exported}

    assert "dead" in unused
    assert not unused & {"total", "price", "nightly", "banner", "Blank", "Keys", "Variables", "lazy", "Element"}


@pytest.mark.parametrize("name", ["Blank", "Keys"])
def test_type_parameters_and_mapped_keys_refer_to_types(shop: Repository, name: str) -> None:
    assert shop.ask(ask.FindReferences(name=name)).edges.certain == 1


def test_impact_follows_a_call_that_fits_several_overloads(shop: Repository) -> None:
    report = shop.ask(ask.AssessImpact(name="Log.java:2"))

    assert [unit.name for unit in report.affected] == ["any", "top"]
    assert "or another overload" in "\n".join(format_answer(report))


def test_the_call_of_one_overload_is_no_caller_of_another(shop: Repository) -> None:
    assert [unit.name for unit in shop.ask(ask.FindCallers(name="Log.java:2")).callers] == ["any"]


def test_same_named_symbols_share_only_their_possible_callers(shop: Repository) -> None:
    callers = shop.ask(ask.FindCallers(name="get")).callers

    assert [(one.name, one.via) for one in callers] == [("last", "views.py:View6.get"), ("blind", "views.py:View0.get")]


def test_a_benchmark_is_not_a_test_to_run(shop: Repository) -> None:
    assert shop.ask(ask.FindTests(name="round")).commands == []


@pytest.mark.parametrize("broken", ["if (x) {", "call(1,", 'call("text', "x = = ;", "x."])
@pytest.mark.parametrize(
    ("language", "owner", "keyword"),
    [("java", "class", "void"), ("csharp", "class", "void"), ("kotlin", "class", "fun"), ("rust", "impl", "fn")],
)
def test_the_methods_around_a_syntax_error_stay(language: str, owner: str, keyword: str, broken: str) -> None:
    bodies = {"before": "go();", "edited": broken, "after": 'go("a");'}
    methods = "".join(f"    {keyword} {name}() {{\n        {body}\n    }}\n" for name, body in bodies.items())

    parsed = lower_file(f"{owner} A {{\n{methods}}}\n".encode(), language)

    assert {"A.before", "A.edited", "A.after"} <= {unit.qualified_name for unit in parsed.units}


def test_impact_finds_the_tests_behind_symbols_over_its_limit(tmp_path: Path) -> None:
    users = "".join(f"def user{number}(): core()\n" for number in range(410))
    files = {"wide.py": f"def core(): pass\n{users}", "far_test.py": "import wide\ndef test_far(): wide.user409()"}
    (tmp_path / "home").mkdir()
    (tmp_path / "wide").mkdir()
    with CodeHome(tmp_path / "home", code_deadline_ms=60_000) as home:
        wide = Repository(tmp_path / "wide", home).write(files)

        short, whole = (wide.ask(ask.AssessImpact(name="core", limit=limit)) for limit in (100, 500))
        tests = wide.ask(ask.FindTests(name="core"))

    assert short.omitted == 310
    assert short.affected_total == 410
    assert short.tests == whole.tests
    assert ["test_far"] == [test.name for test in whole.tests or ()] == [test.name for test in tests.tests or ()]


def test_a_call_graph_that_is_cut_fails_its_command(shop: Repository) -> None:
    whole, cut = (shop.ask(ask.DrawCodeGraph(calls=True, deadline_ms=deadline)) for deadline in (None, 0))

    assert [whole.exit_code, cut.exit_code] == [0, 3]


def test_mentions_are_searched_once_and_again_after_a_change(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    searched = []
    describe = mentions._describe_mentions
    monkeypatch.setattr(mentions, "_describe_mentions", lambda *given: searched.append(1) or describe(*given))

    def list_notes() -> str:
        return " ".join(repository.ask(ask.FindCallers(name="banner")).notes)

    repository.write({"other.py": "def banner(): pass"})
    assert list_notes() == ""
    assert list_notes() == ""
    assert len(searched) == 1
    repository.write({"page.erb": "<%= banner %>"})
    assert "page.erb:1" in list_notes()
    repository.write({"page.erb": None})
    assert list_notes() == ""
