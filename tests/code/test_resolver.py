"""The resolver on small Python trees."""

import pytest

from cortex.bench.code.accuracy import build_tree
from cortex.code.languages.registry import lower_file
from cortex.code.resolve.edges import EdgeList
from cortex.code.resolve.resolver import Resolver
from cortex.code.units import UnitId, UnitParameter


class Project:
    def __init__(self, main: str, others: dict[str, str] | None = None) -> None:
        self.tree = build_tree({path: text.encode() for path, text in {"m.py": main, **(others or {})}.items()})
        self.resolver = Resolver(self.tree)
        ids = [UnitId(path, ordinal) for path, file in self.tree.parsed.items() for ordinal in range(len(file.units))]
        self.units = {self.resolver.qualified_name(unit): unit for unit in reversed(ids)}

    def sources(self, found: EdgeList) -> list[str]:
        return [f"{self.resolver.qualified_name(edge.source)} {edge.certainty} {edge.kind}" for edge in found.edges]

    def targets(self, found: EdgeList) -> list[str]:
        return [
            f"{self.resolver.qualified_name(edge.target) if edge.target else edge.name} {edge.certainty}"
            for edge in found.edges
        ]

    def callers(self, name: str) -> list[str]:
        return self.sources(self.resolver.callers(self.units[name]))


PENS = """
class Pen:
    colour = "blue"
    def write(self): return self.colour
class Quill(Pen):
    def write(self): pass
    @property
    def colour(self): pass
    def __eq__(self, other): pass
def direct(): Quill().write()
def passed(tool): tool.write()
def typed(pen: Pen): pen.write()
def unknown(thing): thing.write(), print()
def other(): Pen().write()
passed(Quill())
"""


def test_each_caller_has_a_certainty() -> None:
    assert Project(PENS).callers("m.Quill.write") == [
        "m.direct certain call",
        "m.passed argument call",
        "m.typed possible dispatch",
        "m.unknown possible call",
    ]


def test_importing_a_same_named_symbol_does_not_hide_other_uses() -> None:
    user = """from other import root
import m
def plain(): root()
def dotted(): m.root()
def shadowed():
    from m import root
    root()
"""
    project = Project("def root(): pass", {"other.py": "def root(): pass", "b.py": user})

    assert project.callers("m.root") == ["b.dotted certain call", "b.shadowed certain call"]
    assert project.callers("other.root") == ["b.plain certain call"]
    assert "b.shadowed certain import" in project.sources(project.resolver.references(project.units["m.root"]))


def test_callees_include_overrides_name_matches_and_external_names() -> None:
    project = Project(PENS)

    typed, unknown = (
        project.targets(project.resolver.callees(project.units[name])) for name in ("m.typed", "m.unknown")
    )

    assert typed == ["m.Pen.write certain", "m.Quill.write possible"]
    assert unknown == ["<builtin>.print outside", "m.Pen.write possible", "m.Quill.write possible"]


def test_classes_properties_and_special_methods_have_callers() -> None:
    project = Project(PENS)

    assert project.callers("m.Pen") == ["m.other certain instantiate"]
    assert project.callers("m.Quill.colour") == ["m.Pen.write possible dispatch"]
    assert project.callers("m.Quill.__eq__") == ["m.direct possible instantiate", "m possible instantiate"]


def test_the_hierarchy_is_found_in_both_directions_and_through_aliases() -> None:
    project = Project(PENS, {"b.py": "from m import Quill as Base\nclass Reed(Base, dict):\n def write(self): pass"})
    resolver = project.resolver
    units = project.units

    assert project.targets(resolver.bases(units["b.Reed"])) == ["<builtin>.dict outside", "m.Quill certain"]
    assert project.sources(resolver.subclasses(units["m.Quill"])) == ["b.Reed certain inherit"]
    assert project.targets(resolver.overrides(units["b.Reed.write"])) == [
        "m.Pen.write certain",
        "m.Quill.write certain",
    ]
    assert project.sources(resolver.overriders(units["m.Pen.write"])) == [
        "b.Reed.write certain override",
        "m.Quill.write certain override",
    ]


def test_constant_references_follow_imports_and_skip_name_matches() -> None:
    project = Project(
        "LIMIT = 1", {"b.py": "from m import LIMIT as TOP\ndef use(n): return n < TOP\ndef own(LIMIT): return LIMIT"}
    )

    assert project.sources(project.resolver.references(project.units["m.LIMIT"])) == [
        "b certain import",
        "b.use certain read",
    ]


def test_imports_lead_to_submodules_and_mark_those_for_type_checkers() -> None:
    project = Project(
        "import os\nfrom kit import saw\nif TYPE_CHECKING:\n from kit.saw import Saw",
        {"src/kit/__init__.py": "", "src/kit/saw.py": "class Saw: pass"},
    )

    assert project.targets(project.resolver.imports("m.py")) == [
        "os outside",
        "src.kit.saw certain",
        "src.kit.saw certain",
    ]
    assert project.sources(project.resolver.importers("src/kit/saw.py")) == [
        "m certain import",
        "m certain type_import",
    ]


def test_a_call_of_a_wrapped_function_is_one_of_its_callers() -> None:
    project = Project("def log(f):\n def wrapper(): f()\n return wrapper\n@log\ndef work(): pass\ndef use(): work()")

    assert project.callers("m.work") == ["m.log.wrapper argument call", "m.use certain decorated"]


MANY = range(70)


@pytest.mark.parametrize(
    "source",
    [
        "".join(f"def f{n}(): pass\n" for n in MANY) + f"def run(n): [{', '.join(f'f{n}' for n in MANY)}][n]()",
        "jobs = []\ndef add(f):\n jobs.append(f)\n return f\n"
        + "".join(f"@add\ndef f{n}(): pass\n" for n in MANY)
        + "def run(n): jobs[n]()",
        "def f1(): pass\ndef call(f): f()\ndef run():\n" + " call(f1)\n" * 70,
        "import threading\ndef f1(): pass\ndef run(): threading.Thread(target=f1)",
        "def f1(): pass\ndef run(module, loop): loop.later(module.f1)",
        "from web import Request\ndef f1(): pass\ndef run(request: Request): request.user.f1()",
    ],
    ids=["wide table", "wide registry", "many calls", "outside callback", "unknown owner", "held outside"],
)
def test_unresolved_use_is_a_possible_caller(source: str) -> None:
    assert {caller.rpartition(" ")[0] for caller in Project(source).callers("m.f1")} == {"m.run possible"}


@pytest.mark.parametrize(
    "source",
    [
        "a = work\n" + "a = a\n" * 1500 + "a()",
        "def f0(): return work\n" + "".join(f"def f{n + 1}(): return f{n}()\n" for n in range(400)) + "f400()()",
        "class C0:\n job = work\n" + "".join(f"class C{n + 1}(C{n}): pass\n" for n in range(90)) + "C90.job()",
        "def f0(): return f200() or work\n"
        + "".join(f"def f{n + 1}(): return f{n}()\n" for n in range(200))
        + "f0()()",
        "class A(B): pass\ndef make(): return B\nclass B(make()): pass\nB().x(work())",
        "x = " + "[" * 3000 + "work()" + "]" * 3000,
        "x = work()" + " + 1" * 3000,
        "x = work()" + ".next()" * 1000,
        "[" * 1500 + "x" + "]" * 1500 + " = work()",
        "def broken(:\n  pass\n\nwork()",
    ],
    ids=["aliases", "returns", "bases", "cycle", "own base", "lists", "sum", "chain", "pattern", "syntax error"],
)
def test_a_call_is_found_in_deep_circular_and_broken_code(source: str) -> None:
    assert "m.work" in Project("def work(): pass\n" + source).resolver.call_graph().calls["m"]


def test_symbol_describes_its_definition() -> None:
    source = b'class Cart:\n    @cached(3)\n    def total(self, tax: float = 0.2) -> int:  # sum\n        """Add up."""\n        return 1 if tax and self else 0\n'

    unit = lower_file(source, "python").units[2]

    assert unit.kind == "method"
    assert unit.qualified_name == "Cart.total"
    assert unit.parent == 1
    assert unit.line == 2
    assert unit.name_line == 3
    assert unit.end_line == 5
    assert unit.signature == "def total(self, tax: float = 0.2) -> int"
    assert unit.parameters == (UnitParameter("self"), UnitParameter("tax", "float", "0.2"))
    assert unit.return_type == "int"
    assert unit.docstring == "Add up."
    assert unit.decorators == ("cached(3)",)
    assert unit.complexity == 3


def test_body_hash_changes_only_with_the_meaning() -> None:
    def hash_last(source: bytes) -> str:
        return lower_file(source, "python").units[-1].body_hash

    original = hash_last(b"def f(x):\n  if x:\n    a()\n    b()\n")

    assert original == hash_last(b"class C:\r\n  def g(x):\r\n\r\n    if x:\r\n      a()\r\n      b()\r\n")
    assert original != hash_last(b"def f(x):\n  if x:\n    a()\n  b()\n")


def test_syntax_error_preserves_surrounding_symbols() -> None:
    parsed = lower_file(b"def before(): pass\n\ndef broken():\n    x = foo(1,\n\ndef after(): pass\n", "python")

    assert {"before", "after"} <= {unit.name for unit in parsed.units}
    assert parsed.error_lines


def test_two_syntax_errors_preserve_the_following_statement() -> None:
    project = Project("def work(): pass\ndef broken():\n  x = = 1\n  y = (1,\nwork()\n")

    assert project.callers("m.work") == ["m certain call"]


@pytest.mark.parametrize("bases", ["Mixin", "Mixin, View"])
def test_widely_used_mixin_is_reached_through_other_bases(bases: str) -> None:
    source = "class View:\n def run(self): self.draw()\n def draw(self): pass\nclass Mixin:\n def draw(self): pass\n"
    source += "".join(f"class Page{number}({bases}): pass\n" for number in range(40))

    project = Project(source + "class Last(Mixin, View): pass")

    assert project.callers("m.Mixin.draw") == ["m.View.run possible dispatch"]


def test_a_root_that_is_a_package_may_be_imported_by_any_name() -> None:
    project = Project("def work(): pass", {"__init__.py": "", "user.py": "from shop.m import work\nwork()"})

    assert project.callers("m.work") == ["user possible call"]


def test_definition_from_a_shadowing_wildcard_import_has_callers() -> None:
    fallback = "def work(): pass\nfrom m import *\ndef run(): work()"

    project = Project("def work(): pass", {"slow.py": fallback, "user.py": "from slow import work\nwork()"})

    assert project.callers("m.work") == ["slow.run certain call", "user certain call"]
