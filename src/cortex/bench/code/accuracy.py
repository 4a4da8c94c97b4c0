"""Precision and recall of call edges on small model-labelled programs. Each language has one file of cases:

    === category/name
    --- main.py
    def f(): ...
    f()
    --- calls
    main -> main.f

`a -> b, c` lists all callees of `a`. `a ~> b` expects an edge that is at least possible. `name#2` is the second
symbol with that name in its file. Callees outside the tree are scored for Python only.
"""

import re
from collections.abc import Iterable, Mapping
from importlib.resources import files

from msgspec import Struct

from cortex.bench.figures import Figure, Task, at_least, make_figure
from cortex.code.languages.component_names import name_component
from cortex.code.languages.registry import WITH_EDGES, lower_file
from cortex.code.languages.tree_view import MemoryTree
from cortex.code.resolve.resolver import Resolver
from cortex.code.syntax.detection import detect_indexed_language
from cortex.code.units import UnitId

_FOLDER = files("cortex.bench") / "data" / "code"

Calls = frozenset[tuple[str, str]]


def probe(task: Task) -> list[Figure]:
    """Score every language that has cases; a quick run scores Python only."""
    results = []
    for language in ["python"] if task.quick else list_languages():
        score = score_language(language)
        precision, recall = (0.95, 0.92) if language == "python" else (0.9, 0.85)
        results.append(make_figure(f"calls in {language}: precision", "", [score.precision], at_least(precision)))
        results.append(make_figure(f"calls in {language}: recall", "", [score.recall], at_least(recall)))
    return results


class CallCase(Struct, frozen=True):
    """A program with its labels."""

    language: str
    name: str
    files: dict[str, bytes]
    calls: Calls
    possible_calls: Calls


class CaseOutcome(Struct, frozen=True):
    """The differences between the computed edges and the labels."""

    name: str
    right: int
    missing: Calls
    extra: Calls


class CallScore(Struct, frozen=True):
    """Precision and recall over the edges of all cases of a language."""

    precision: float
    recall: float
    outcomes: list[CaseOutcome]


def list_languages() -> list[str]:
    return sorted(file.name.removesuffix(".txt") for file in _FOLDER.iterdir() if file.name.endswith(".txt"))


def read_cases(language: str) -> list[CallCase]:
    cases = []
    for name, text in _split_sections("===", (_FOLDER / f"{language}.txt").read_text(encoding="utf-8")):
        sections = dict(_split_sections("---", text))
        labels = sections.pop("calls")
        contents = {path: source.encode() for path, source in sections.items()}
        cases.append(CallCase(language, name, contents, _read_labels(labels, " -> "), _read_labels(labels, " ~> ")))
    return cases


def _split_sections(marker: str, text: str) -> Iterable[tuple[str, str]]:
    parts = re.split(rf"(?m)^{marker} (.+)\n", text)
    return zip(parts[1::2], parts[2::2], strict=True)


def _read_labels(text: str, arrow: str) -> Calls:
    lines = [line.split(arrow) for line in text.splitlines() if arrow in line]
    return frozenset((caller, callee.strip()) for caller, callees in lines for callee in callees.split(", "))


def build_tree(contents: Mapping[str, bytes]) -> MemoryTree:
    languages = {path: detect_indexed_language(path, data) or "" for path, data in contents.items()}
    sources = {path: language for path, language in languages.items() if language in WITH_EDGES}
    return MemoryTree(
        contents, {path: lower_file(contents[path], sources[path], name_component(path)) for path in sources}
    )


class _NumberingResolver(Resolver):
    """A resolver that distinguishes overloads by numbering the symbols that share a name."""

    def __init__(self, tree: MemoryTree) -> None:
        super().__init__(tree)
        self._parsed = tree.parsed

    def qualified_name(self, unit: UnitId) -> str:
        names = [one.qualified_name for one in self._parsed[unit.path].units[: unit.ordinal + 1]]
        number = names.count(names[-1])
        return super().qualified_name(unit) + (f"#{number}" if number > 1 else "")


def _score_case(case: CallCase) -> CaseOutcome:
    tree = build_tree(case.files)
    is_numbered = any(re.search(r"#\d+$", name) for call in case.calls | case.possible_calls for name in call)
    resolver = _NumberingResolver(tree) if is_numbered else Resolver(tree)
    edges = _list_calls(resolver.call_graph().calls) - case.possible_calls
    if case.language != "python":
        inside = {
            resolver.qualified_name(UnitId(path, ordinal))
            for path, file in tree.parsed.items()
            for ordinal in range(len(file.units))
        }
        edges = frozenset(call for call in edges if call[1] in inside)
    if case.possible_calls:
        edges |= _list_calls(resolver.call_graph(possible=True).calls) & case.possible_calls
    expected = case.calls | case.possible_calls
    return CaseOutcome(case.name, len(edges & expected), expected - edges, edges - expected)


def _list_calls(graph: Mapping[str, list[str]]) -> Calls:
    return frozenset((caller, callee) for caller, callees in graph.items() for callee in callees)


def score_language(language: str) -> CallScore:
    outcomes = [_score_case(case) for case in read_cases(language)]
    right = sum(one.right for one in outcomes)
    extra = sum(len(one.extra) for one in outcomes)
    missing = sum(len(one.missing) for one in outcomes)
    return CallScore(right / max(1, right + extra), right / max(1, right + missing), outcomes)
