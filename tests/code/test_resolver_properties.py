"""Resolver properties on arbitrary trees, and the published scores."""

import itertools
import random
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from cortex.bench.code.accuracy import build_tree, list_languages, read_cases, score_language
from cortex.code.languages.tree_view import MemoryTree
from cortex.code.resolve.cache import ResolverCache
from cortex.code.resolve.evaluate import solver
from cortex.code.resolve.resolver import Resolver
from cortex.code.units import UnitId

DOCS = Path(__file__).parents[2] / "docs" / "reference" / "languages.md"


@pytest.mark.parametrize("language", list_languages())
def test_the_published_scores_hold(language: str) -> None:
    title = {"cpp": "c++", "csharp": "c#"}.get(language, language)
    cases, precision, recall = (100, 0.95, 0.92) if language == "python" else (20, 0.90, 0.85)

    score = score_language(language)

    row = re.search(rf"(?im)^\| {re.escape(title)} \| (\d+) \| ([\d.]+) \| ([\d.]+) \|", DOCS.read_text())
    assert row
    assert len(score.outcomes) >= int(row[1]) >= cases
    assert round(score.precision, 2) >= float(row[2]) >= precision
    assert round(score.recall, 2) >= float(row[3]) >= recall


@pytest.mark.parametrize("language", list_languages())
def test_every_call_is_found_from_its_target_too(language: str) -> None:
    missed = []
    for case in read_cases(language):
        resolver = Resolver(build_tree(case.files))
        edges = [edge for path in case.files for edge in resolver.calls_in(path).edges if edge.certainty != "possible"]
        missed += [(case.name, one) for one in edges if one.target and one not in resolver.callers(one.target).edges]

    assert missed == []


def make_tangled_tree(chance: random.Random) -> MemoryTree:
    """Three modules that import each other, full of recursion through results, fields, lists and arguments."""

    def value(depth: int = 2) -> str:
        if not depth:
            return chance.choice(["p", "x", "table", f"f{chance.randrange(3)}", f"C{chance.randrange(3)}()"])
        shape = chance.choice(["{}({})", "{}.step({})", "{}.field", "({} or {})", "[{}, {}][0]", "{}", "table[{}]"])
        return shape.format(value(depth - 1), value(depth - 1))

    return build_tree(
        {
            f"m{n}.py": f"""from m{(n + 1) % 3} import *
table = []
class C{n}(C{chance.randrange(4)}):
    def step(self, p):
        x = self
        self.field = {value()}
        return {value()} or self.field
def f{n}(p):
    x = {value(0)}
    while p:
        x = {value()}
        table.append({value(1)})
    return {value()}({value(1)}) or x
""".encode()
            for n in range(3)
        }
    )


@pytest.mark.parametrize("seed", range(8))
def test_answers_do_not_depend_on_order_eviction_or_deadlines(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    chance = random.Random(seed)
    tree = make_tangled_tree(chance)
    units = [UnitId(path, ordinal) for path, file in tree.parsed.items() for ordinal in range(len(file.units))]
    questions = list(itertools.product([Resolver.callers, Resolver.callees, Resolver.references], units))
    calm = Resolver(tree)
    expected = {(ask, unit): ask(calm, unit) for ask, unit in questions}
    clock = itertools.count()
    monkeypatch.setattr(solver, "time", SimpleNamespace(monotonic=clock.__next__))
    monkeypatch.setattr(solver, "STACK_QUERIES_MAX", 7)
    pressed = Resolver(tree, cache=ResolverCache(form_bytes_max=25_000, memo_bytes_max=100_000))
    chance.shuffle(questions)

    interrupted = 0
    for ask, unit in questions:
        hurried = ask(pressed, unit, deadline=next(clock) + chance.randrange(40))
        interrupted += hurried.partial

        assert hurried.partial or expected[ask, unit] == hurried
        assert expected[ask, unit] == ask(pressed, unit)
    assert interrupted


def test_a_question_reads_only_the_files_that_concern_it() -> None:
    files = {f"p/m{n}.py": f"from p.m{n + 1} import f{n + 1}\ndef f{n}(): f{n + 1}()".encode() for n in range(100)}
    cache = ResolverCache()

    found = Resolver(build_tree(files), cache=cache).callers(UnitId("p/m50.py", 1))

    assert [edge.source.path for edge in found.edges] == ["p/m49.py"]
    assert len(cache.forms) == 2


def test_damaged_programs_are_still_answered() -> None:
    chance = random.Random(1)
    for case in read_cases("python"):
        source = case.files["main.py"]
        cut = chance.randrange(len(source))
        damaged = source[:cut] + chance.choice([b"", b"(", b"'", b"\xff", b":", b"\n"]) + source[cut + 3 :]
        tree = build_tree({"main.py": b"def first(): len([])\n\npass\n" + damaged})

        assert "<builtin>.len" in Resolver(tree).call_graph(possible=True).calls["main.first"], damaged
