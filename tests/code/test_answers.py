"""Code queries against a small example project."""

import json
from collections.abc import Iterator

import pytest

from cortex.base import token_count
from cortex.code.answers import questions as ask
from cortex.code.answers.budget import shorten_answer
from cortex.code.answers.dependencies import find_components, find_shortest_loop
from cortex.code.answers.text import format_answer
from cortex.errors import Invalid, NotFound
from repositories import CodeHome, Repository

BILLING = '''import json


def add_tax(amount):
    return amount * 2


def charge(amount: int) -> str:
    """Take the money."""
    return json.dumps(add_tax(amount))


class Invoice:
    def charge(self):
        return 1

    def send(self):
        return 2


class Reminder(Invoice):
    def send(self):
        return 3
'''
SHOP = {
    "shop/__init__.py": "",
    "shop/billing.py": BILLING,
    "shop/cart.py": "from shop.billing import charge\n\n\ndef checkout():\n    return charge(3)\n",
    "shop/jobs.py": "def retry(paper):\n    paper.send()\n\n\ndef nightly():\n    pass\n\n\nJOBS = [nightly]\n",
    "shop/long.py": "def long():\n" + "".join(f"    value_{n} = {n}\n" for n in range(200)),
    "shop/loose.py": (
        "import flask\n__all__ = ['public']\n"
        "def forgotten(): forgotten()\ndef public(): pass\ndef main(): pass\ndef script(): pass\ndef hidden(): pass\n"
        "@flask.route('/')\ndef page(): pass\n"
        "class Page(flask.View):\n    def dispatch(self): pass\n"
        "class Base:\n    url = ''\nclass Site(Base):\n    @property\n    def url(self): pass\nSite()\n"
        "class Scale:\n    def factor(self): pass\nflask.parse(Scale).unit.factor()\n"
        "class Dead:\n    def __len__(self): pass\n    def rest(self): pass\n"
    ),
    "broken.py": "def f(:\n    )) hidden ((\n",
    "ring/a.py": "import ring.b\n",
    "ring/b.py": "import ring.a\n",
    "ring/c.py": "import ring.d\n",
    "ring/d.py": "def late():\n    import ring.c\n",
    "odd/a[b] c.py": "def end():\n    end()  # \x1b[2J\u2028Tree: elsewhere\n",
    "tests/conftest.py": "import pytest\nfrom shop.cart import checkout\n@pytest.fixture\ndef order():\n    return checkout()\n",
    "tests/test_orders.py": (
        "from shop.cart import checkout\ndef test_checkout():\n    checkout()\ndef test_order(order): pass\ndef test_other(): pass\n"
    ),
    "pyproject.toml": '[project.scripts]\nrun = "shop.loose:script"\n',
    "README.md": "# charge\n",
    "deploy.sh": "release() { echo; }\nrelease\n",
}

pytestmark = pytest.mark.xdist_group("answers")


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home"), code_deadline_ms=60_000) as home:
        yield Repository(tmp_path_factory.mktemp("shop"), home).write(SHOP).commit()


def names(units) -> list[str]:
    return [unit.qualified_name for unit in units]


def text(answer) -> str:
    return "\n".join(format_answer(answer))


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("charge", ["charge", "Invoice.charge"]),
        ("Invoice.charge()", ["Invoice.charge"]),
        ("Invoice::charge", ["Invoice.charge"]),
        ("Reminder#charge", ["Invoice.charge"]),
        ("shop.billing.charge", ["charge"]),
        ("shop.Invoice", ["Invoice"]),
        ("shop/billing.py:charge", ["charge"]),
        ("billing.py::Invoice::send", ["Invoice.send"]),
        ("/shop/billing.py:15:3", ["Invoice.charge"]),
        ("shop.billing", [""]),
    ],
)
def test_symbol_is_found_by_each_form_of_its_name(shop: Repository, name: str, meant: list[str]) -> None:
    units = shop.ask(ask.ShowCode(name=name)).units

    assert names(units) == meant
    assert {unit.path for unit in units} == {"shop/billing.py"}


def test_paths_count_from_the_current_folder_and_stay_in_the_tree(shop: Repository) -> None:
    assert names(shop.ask(ask.ListUnits(path="../shop/cart.py"), folder=shop.root / "ring").units) == ["checkout"]
    with pytest.raises(Invalid, match="outside the tree"):
        shop.ask(ask.ShowCode(name="../other.py"))


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("checkoot", "checkout"),
        ("Cart.checkout", "shop/cart.py:checkout"),
        ("biling.py", "shop/billing.py"),
        ("cart.py:99", "last line is 5"),
        ("::", "search"),
    ],
)
def test_unknown_name_gets_suggestions(shop: Repository, name: str, hint: str) -> None:
    with pytest.raises(NotFound, match=hint):
        shop.ask(ask.FindCallers(name=name))


@pytest.mark.parametrize("mode", ["source", "definition", "outline"])
def test_the_whole_text_keeps_its_token_budget(shop: Repository, mode) -> None:
    for name in ("long", "charge", "shop/"):
        for budget in (64, 150, 400):
            assert token_count.count(text(shop.ask(ask.ShowCode(name=name, mode=mode, max_tokens=budget)))) <= budget


def test_source_that_was_cut_continues_without_a_gap(shop: Repository) -> None:
    parts = []
    line = 1
    while line:
        [unit] = shop.ask(ask.ShowCode(name="long", from_line=line, max_tokens=900)).units
        parts.append(unit.source)
        line = unit.next_line

    assert len(parts) > 1
    assert SHOP["shop/long.py"] == "\n".join(parts) + "\n"


def test_source_cannot_pose_as_a_line_of_the_answer(shop: Repository) -> None:
    assert r"2|     end()  # \x1b[2J\u2028Tree: elsewhere" in text(shop.ask(ask.ShowCode(name="end"))).splitlines()


def test_callers_come_with_their_line_their_certainty_and_the_tree(shop: Repository) -> None:
    assert [
        "Callers of shop/billing.py:charge:",
        "  shop/cart.py:5 checkout | return charge(3)",
        "Edges: 1 certain, 0 through an argument, 0 possible, 0 outside.",
        f"Tree: {shop.root} (main at {shop.git('rev-parse', 'HEAD')[:8]})",
    ] == format_answer(shop.ask(ask.FindCallers(name="billing.charge")))[:4]


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("Invoice.send", "retry (possible)"),
        ("nightly", "JOBS"),
        ("hidden", "broken.py"),
        ("release", "not followed in shell"),
        ("factor", "shop/loose.py"),
        ("main", "entry point"),
    ],
)
def test_possible_callers_are_not_reported_as_no_callers(shop: Repository, name: str, said: str) -> None:
    answer = text(shop.ask(ask.FindCallers(name=name)))

    assert said in answer
    assert "No callers" not in answer


def test_an_answer_past_its_deadline_is_partial_and_claims_nothing(shop: Repository) -> None:
    assert "No callers" in text(shop.ask(ask.FindCallers(name="retry")))
    for question in (
        ask.FindCallers(name="retry", deadline_ms=0),
        ask.FindUnused(deadline_ms=0),
        ask.FindCycles(deadline_ms=0),
    ):
        answer = shop.ask(question)
        assert answer.partial
        assert text(answer).startswith("Unknown whether")


def test_a_limit_cuts_the_list_but_not_the_counts(shop: Repository) -> None:
    answer = shop.ask(ask.FindCallers(name="checkout", limit=1))

    assert len(answer.callers) == 1
    assert answer.omitted == 1
    assert answer.edges.certain == 2


def test_response_shortened_for_a_model_stays_accurate(shop: Repository) -> None:
    whole = shop.ask(ask.AssessImpact(name="add_tax"))

    impact = shorten_answer(whole, lambda part: len(part.affected) < 2)
    graph = shorten_answer(shop.ask(ask.DrawCodeGraph(format="dot")), lambda part: len(part.links) < 3)

    assert len(impact.tests) == 2
    assert impact.omitted == 2
    assert impact.commands == whole.commands
    assert graph.text.count("->") == 2
    assert graph.text[-1] == "}"


def test_callees_and_references(shop: Repository) -> None:
    callees = shop.ask(ask.FindCallers(name="billing.charge", mode="callees"))
    references = shop.ask(ask.FindReferences(name="billing.charge")).references

    assert names(callees.callees) == ["add_tax"]
    assert [one.name for one in callees.outside] == ["json.dumps"]
    assert [(one.relation, one.at_lines) for one in references] == [("call", [5]), ("import", [1])]


def test_the_hierarchy_of_classes_and_of_methods(shop: Repository) -> None:
    assert names(shop.ask(ask.ShowHierarchy(name="Invoice")).subtypes) == ["Reminder"]
    assert "Base methods of shop/billing.py:Reminder.send:" in text(shop.ask(ask.ShowHierarchy(name="Reminder.send")))
    assert "extends flask.View" in text(shop.ask(ask.ShowHierarchy(name="Page")))


def test_impact_reaches_tests_through_calls_and_fixtures(shop: Repository) -> None:
    impact = shop.ask(ask.AssessImpact(name="add_tax"))

    assert [(unit.name, unit.depth) for unit in impact.affected] == [("charge", 1), ("checkout", 2), ("order", 3)]
    assert impact.commands == ["python -m pytest tests/test_orders.py::test_checkout tests/test_orders.py::test_order"]
    assert "Risk: low (affects 2 symbols in 2 files; reached by 2 tests)" in text(impact)
    assert names(shop.ask(ask.AssessImpact(name="add_tax", depth=1)).affected) == ["charge"]
    assert impact.commands == shop.ask(ask.FindTests(name="shop/billing.py")).commands


def test_dependencies_in_both_directions(shop: Repository) -> None:
    answer = shop.ask(ask.ListDependencies(path="shop/cart.py"))

    assert [link.target for link in answer.dependencies] == ["shop/billing.py"]
    assert [link.path for link in answer.dependents] == ["tests/conftest.py", "tests/test_orders.py"]


def test_cycles_at_load_time_come_first(shop: Repository) -> None:
    assert format_answer(shop.ask(ask.FindCycles()))[:3] == [
        "2 cycles of imports:",
        "  ring/a.py -> ring/b.py -> ring/a.py",
        "  ring/c.py -> ring/d.py -> ring/c.py (not at load time)",
    ]
    assert [one.loop for one in shop.ask(ask.FindCycles(path="shop", calls=True)).cycles] == [
        ["shop/loose.py:forgotten"]
    ]


def test_a_very_long_cycle_needs_no_recursion() -> None:
    ring = {node: [(node + 1) % 5_000, -1] for node in range(5_000)}

    assert find_components(ring) == [set(ring)]
    assert find_shortest_loop(ring, 0) == list(ring)


def test_unused_omits_possibly_used_code(shop: Repository) -> None:
    assert names(shop.ask(ask.FindUnused(path="shop/loose.py")).units) == ["forgotten", "Dead"]
    assert names(shop.ask(ask.FindUnused(path="shop/jobs.py")).units) == ["retry"]


def test_paths_follow_calls_in_their_direction(shop: Repository) -> None:
    assert text(shop.ask(ask.FindCallPaths(source="checkout", target="add_tax"))).startswith(
        "checkout -> charge -> add_tax\n"
    )
    assert shop.ask(ask.FindCallPaths(source="add_tax", target="checkout")).paths == []
    assert [path.certainty for path in shop.ask(ask.FindCallPaths(source="retry", target="Invoice.send")).paths] == [
        "possible"
    ]


def test_graphs_escape_names(shop: Repository) -> None:
    assert '"odd.a[b] c.end" -> "odd.a[b] c.end";' in shop.ask(ask.DrawCodeGraph(name="end", format="dot")).text
    assert (
        shop.ask(ask.DrawCodeGraph(name="end", format="mermaid")).text
        == 'flowchart LR\n  n0["odd.a#91;b#93; c.end"]\n  n0 --> n0'
    )


def test_the_call_graph_alone_is_on_standard_output(shop: Repository) -> None:
    done = shop.run_cli("code", "graph", "--calls", "--json")

    calls = json.loads(done.stdout)
    assert calls["shop.billing.charge"] == ["json.dumps", "shop.billing.add_tax"]
    assert not calls.get("shop.jobs.retry")
    assert str(shop.root) in done.stderr


def test_the_map_names_used_code_first_and_keeps_its_budget(shop: Repository) -> None:
    maps = {budget: shop.ask(ask.DrawCodeMap(max_tokens=budget)).text for budget in (64, 150, 600)}

    assert all(token_count.count(drawn) <= budget for budget, drawn in maps.items())
    assert "billing.py: charge" in maps[600]
    assert "test_checkout" not in maps[600]
