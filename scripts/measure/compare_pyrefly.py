"""Compare the calls that Cortex finds in a Python project with those that the type checker pyrefly reports.

    (cd PROJECT && pyrefly check . --report-glean REPORT)
    python scripts/measure/compare_pyrefly.py PROJECT REPORT [--verbose]

Compared are pairs of a function and a function or class of the project that it calls, in the files that pyrefly has
checked. pyrefly reports only calls that are written out, under the name that is written. So a lambda counts as the
function around it, a constructor as its class, and of Cortex's certain edges those count whose line spells the callee.
The second figure of precision leaves out that last condition. The second line scores every edge between functions
that `cortex code graph --calls` prints, apart from constructors, which pyrefly reports under their class. Its
second figure leaves out all special methods, since pyrefly reports no call for `with`, `for` or a callable object.
"""

import argparse
import json
import re
from collections.abc import Iterator
from pathlib import Path

from cortex.bench.code.accuracy import build_tree
from cortex.code.languages.tree_view import MemoryTree
from cortex.code.resolve.resolver import Resolver
from cortex.code.units import UnitId

Call = tuple[str, str]


def read_report(folder: Path) -> tuple[dict[str, str], set[Call]]:
    """Return the module name of each checked file, and all calls."""
    modules = {}
    calls = set()
    for file in folder.iterdir():
        facts = {
            one["predicate"]: [fact["key"] for fact in one["facts"]]
            for one in json.loads(file.read_bytes())
            if "predicate" in one
        }
        modules[facts["src.FileLanguage.1"][0]["file"]["key"]] = facts["python.Module.4"][-1]["name"]["key"]
        for call in facts["python.CalleeToCaller.4"]:
            calls.add((call["caller"]["key"].replace(".<locals>", ""), call["callee"]["key"].replace(".<locals>", "")))
    return modules, calls


def name_units(tree: MemoryTree, modules: dict[str, str], kinds: set[str]) -> dict[UnitId, str]:
    return {
        UnitId(path, ordinal): f"{modules[path]}.{unit.qualified_name.partition('.<lambda')[0]}"
        for path, file in tree.parsed.items()
        for ordinal, unit in enumerate(file.units)
        if path in modules and unit.kind in kinds
    }


def find_calls(tree: MemoryTree, callers: dict[UnitId, str], callees: dict[UnitId, str]) -> Iterator[tuple[Call, bool]]:
    """Yield each certain call, and whether its line contains the callee's name or import alias."""
    resolver = Resolver(tree)
    for path in sorted({unit.path for unit in callers}):
        text = tree.contents[path].decode(errors="replace")
        lines = text.split("\n")
        aliases = dict(re.findall(r"\b(\w+) as (\w+)", text))
        for edge in resolver.calls_in(path, level=0).edges:
            if (
                edge.certainty == "certain"
                and edge.kind != "property"
                and edge.source in callers
                and edge.target in callees
            ):
                name = callees[edge.target].rpartition(".")[2]
                is_spelled = any(f"{one}(" in lines[edge.line - 1] for one in (name, aliases.get(name, name)))
                if is_spelled or not name.startswith("__"):
                    yield (callers[edge.source], callees[edge.target]), is_spelled


def list_graph_calls(tree: MemoryTree, callers: dict[UnitId, str], callees: dict[UnitId, str]) -> set[Call]:
    """Return the edges of Cortex's call graph, using pyrefly's names."""
    resolver = Resolver(tree)
    sources, targets = ({resolver.qualified_name(unit): names[unit] for unit in names} for names in (callers, callees))
    return {
        (sources[caller], targets[callee])
        for caller, called in resolver.call_graph().calls.items()
        for callee in called
        if caller in sources and callee in targets
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("project", type=Path)
    parser.add_argument("report", type=Path)
    parser.add_argument("--verbose", action="store_true", help="print each difference")
    options = parser.parse_args()
    modules, reported = read_report(options.report)
    tree = build_tree(
        {file.relative_to(options.project).as_posix(): file.read_bytes() for file in options.project.rglob("*.py")}
    )
    functions = set(name_units(tree, modules, {"function", "method"}).values())
    callers = {
        unit: name
        for unit, name in name_units(tree, modules, {"function", "method", "lambda"}).items()
        if name in functions
    }
    callees = name_units(tree, modules, {"function", "method", "class"})
    defined = set(callees.values())
    expected = {call for call in reported if call[0] in functions and call[1] in defined}
    edges = list(find_calls(tree, callers, callees))
    spelled = {call for call, is_spelled in edges if is_spelled}
    every = {call for call, _ in edges}
    for label, calls in (("only pyrefly", expected - spelled), ("only Cortex", spelled - expected)):
        for caller, callee in sorted(calls) if options.verbose else ():
            print(f"{label}: {caller} -> {callee}")
    print(
        f"{len(expected)} calls: precision {len(spelled & expected) / len(spelled):.3f} "
        f"({len(every & expected) / len(every):.3f}), recall {len(spelled & expected) / len(expected):.3f}"
    )
    plain = {name for name in functions if not name.endswith((".__init__", ".__new__"))}
    graph, wanted = (
        {call for call in calls if call[1] in plain} for calls in (list_graph_calls(tree, callers, callees), expected)
    )
    for caller, callee in sorted(graph - wanted) if options.verbose else ():
        print(f"only the graph: {caller} -> {callee}")
    ordinary = {call for call in graph if not call[1].endswith("__")}
    print(
        f"graph: precision {len(graph & wanted) / len(graph):.3f} ({len(ordinary & wanted) / len(ordinary):.3f}), "
        f"recall {len(graph & wanted) / len(wanted):.3f}"
    )


if __name__ == "__main__":
    main()
