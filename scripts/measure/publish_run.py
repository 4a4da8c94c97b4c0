"""Publish benchmark runs:

    cortex benchmark --suite ledger --json > ledger.json
    python scripts/measure/publish_run.py ledger.json

`published_figures.json` holds the latest figures of all suites. This script updates it from the runs, generates
docs/reference/benchmark-results.md from it, and updates the table of service targets and the scores that a test
checks.

To publish another figure, add a row with its name to that file, below the bold name of its suite. Rows that a run
lacks keep their values and are reported. A run of part of a suite has a section of its own: name it with `--section`.
"""

import argparse
import json
import re
import sys
from collections.abc import Mapping
from pathlib import Path

import msgspec

from cortex.bench import published_scores
from cortex.bench.figures import Benchmark, Figure, Machine, Target, at_least, at_most, below
from cortex.bench.retrieval.suite import RetrievalSets

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "reference" / "benchmark-results.md"
METHODS = ROOT / "docs" / "reference" / "benchmarks.md"
FIGURES = ROOT / "scripts" / "measure" / "published_figures.json"
SCORES = ROOT / "src" / "cortex" / "bench" / "data" / published_scores.FILE


# Maps each service target on the benchmarks page to its row on the results page, and the bound in that row's unit.
SERVICE_TARGETS: dict[str, tuple[str, Target]] = {
    "99.9% of requests succeed under faults": ("under faults: succeeded", at_least(99.9)),
    "No acknowledged vote is lost": ("under faults: votes lost", at_most(0)),
    "No node ends with different facts": ("under faults: nodes differ at the end", at_most(0)),
    "A wiped node is back within 5 minutes": ("wiped node rejoined and caught up: slowest", at_most(300)),
    "Failover under 5 s": ("next acknowledged vote after the leader's death: p99", below(5)),
    "A cold query under 50 ms": ("new search, by words, 1 client: p99", below(50)),
    "A cached query under 1 ms": ("kept search, 1 client: p99", below(1)),
    "1,000 MCP requests/s": ("kept search through MCP over HTTP, 32 clients: rate", at_least(1_000)),
    "10,000 cached requests/s": ("kept search, 32 clients: rate", at_least(10_000)),
    "A cache hit rate of 80%": ("10,000 questions in 100 projects, 5% writes: kept answers", at_least(80)),
    "256 MB with the model": ("memory of a node in edge mode with the embedder, 10,000 facts", at_most(256)),
    "128 MB without the model": ("memory of a node in edge mode, 10,000 facts", at_most(128)),
    "A start under 3 s": ("start to first search by meaning", below(3_000)),
    "Recall in 10 ms": ("uncached recall of a project, 1 client: p50", at_most(10)),
    "p99 under 20 ms at 1,000 requests/s, full-text": ("steady full-text load, 1,000 requests/s: p99", below(20)),
    "p99 under 20 ms at 1,000 requests/s, hybrid": ("steady hybrid load, 1,000 requests/s: p99", below(20)),
    "At 500 requests/s, p99 at most .7 of `2f9b56ae`'s": (
        "steady full-text load, 500 requests/s: p99 against the baseline",
        at_most(0.7),
    ),
    "At 500 requests/s, p99 at most half of `2f9b56ae`'s without related facts": (
        "steady full-text load without related facts, 500 requests/s: p99 against the baseline",
        at_most(0.5),
    ),
    "At 500 requests/s, at most .95 of `2f9b56ae`'s CPU time": (
        "steady full-text load, 500 requests/s: CPU against the baseline",
        at_most(0.95),
    ),
    "A cached search in at most 1.15 of `2f9b56ae`'s CPU time": (
        "cached search: CPU against the baseline",
        at_most(1.15),
    ),
    "A million symbols indexed within 110 MB": ("65,000 files, worker's peak memory: after indexing", at_most(110)),
    "Warm `callers` at most twice as slow with a million symbols: p50": (
        "65,000 against 15,000 files, callers, warm: p50",
        at_most(2),
    ),
    "The first page of `callers` at most five times as slow with a million symbols: p95": (
        "65,000 against 15,000 files, callers, warm: p95",
        at_most(5),
    ),
    "Verify 10,000 votes in 100 ms: the hash pass": ("integrity of 10,000 votes: CPU", below(100)),
    "Verify 10,000 votes in 100 ms: the first command": (
        "vote-ledger verify of 10,000 votes, first: with resident",
        below(100),
    ),
    "Verify 10,000 votes in 100 ms: a repeated command": (
        "vote-ledger verify of 10,000 votes, repeated: with resident",
        below(100),
    ),
    "Verify 10,000 votes in 100 ms: `--incremental`": (
        "vote-ledger verify of 10,000 votes, incremental: with resident",
        below(100),
    ),
}

# The commands table is measured with 5,000 facts, and has one row for all figures of a command.
COMMAND_FIGURE = re.compile(r"(.+), 5,000 facts, (with|without) resident: (CPU|wall|memory)")

# Cell texts by row name and column heading.
Cells = Mapping[str, Mapping[str, str]]
# The rows of each table, by its title. The first row is the header.
Tables = dict[str, list[list[str]]]

PAGE_HEADER = """\
<!-- Generated by scripts/measure/publish_run.py. Do not edit. -->

# Benchmark results

[Benchmarks](benchmarks.md) and [Accuracy](accuracy.md) explain how these figures were measured.
**A bold figure misses its target.** These targets are the suites' own budgets, and some are stricter than the
[service targets](benchmarks.md#service-targets). A range spans the rounds of one run.
"""


def format_number(value: float) -> str:
    """Format a number with three significant digits, or all integer digits, and never an exponent."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def collect_cells(result: Benchmark | RetrievalSets) -> Cells:
    """Return a run's cells for every row that can be published."""
    run = {result.suite: _describe_run(result.machine, result.started_at, result.seconds)}
    if isinstance(result, RetrievalSets):
        scores = {one.data: published_scores.extract_means(one) for one in result.sets}
        return run | {
            f"{data}, {mode}: {name}": {"figure": f"{value:.3f}"}
            for data, modes in scores.items()
            for mode, values in modes.items()
            for name, value in values.items()
        }
    if result.suite == "commands":
        return run | _list_command_cells(result.figures)
    if result.suite == "applications":
        return _list_application_cells(result, run[result.suite])
    cells = {figure.name: _format_row_cells(figure) for figure in result.figures if figure.value is not None}
    for peer in result.peers:
        for one in peer.figures:
            if one.value is not None and one.name in cells:
                # A comparison must show Cortex's figure from the same run as the peers' figures.
                cells[one.name] |= {"cortex": cells[one.name]["figure"], peer.name: _format_figure(one)["figure"]}
    return cells | run | _describe_comparison(result)


def _describe_comparison(result: Benchmark) -> Cells:
    """Return the rows with the compared versions and the date. A run without peers does not change them."""
    versions = {peer.name: peer.version for peer in result.peers if peer.version}
    if not versions:
        return {"version": {}, "date and loop of the run": {}}
    run = _describe_run(result.machine, result.started_at, result.seconds)
    return {
        "version": {"cortex": result.machine.cortex, **versions},
        "date and loop of the run": {"cortex": f"{run['date']}, {run['loop']}"},
    }


def _list_command_cells(figures: list[Figure]) -> Cells:
    cells: dict[str, dict[str, str]] = {}
    for figure in figures:
        if figure.value is None or not (match := COMMAND_FIGURE.fullmatch(figure.name)):
            continue
        name, variant, measure = match.groups()
        row = cells.setdefault(f"{name}: memory" if measure == "memory" else name, {})
        if measure == "wall":
            row[f"wall {variant}"] = _format_figure(figure)["figure"]
            continue
        digits = 2 if figure.target is not None and figure.target.value < 2 else 1
        value = f"{figure.value:.{digits}f}" if measure == "CPU" else _format_figure(figure)["figure"]
        row[variant] = _mark_miss(value, figure)
        row[f"target {variant}"] = "" if figure.target is None else f"{figure.target.value:g}"
    return cells


def _list_application_cells(result: Benchmark, run: dict[str, str]) -> Cells:
    """Return each figure as its own row, and as a cell if it is named `row: column`."""
    cells: dict[str, dict[str, str]] = {}
    for figure in result.figures:
        if figure.value is None:
            continue
        cells.setdefault(figure.name, {}).update(_format_row_cells(figure))
        name, _, column = figure.name.rpartition(": ")
        text = _format_figure(figure)["figure"] if figure.unit else f"{figure.value:.3f}"
        cells.setdefault(name, {})[column.lower()] = _mark_miss(text, figure)
    for peer in result.peers:
        if peer.version and peer.name in cells:
            cells[peer.name]["version"] = peer.version
    return cells | {name_section(result): run}


def name_section(result: Benchmark | RetrievalSets) -> str:
    """Return the bold name above a run's rows."""
    if isinstance(result, Benchmark) and any(figure.name == "for_user: recall@10" for figure in result.figures):
        return "applications --data"
    return result.suite


def fill_tables(tables: Tables, suite: str, cells: Cells) -> list[str]:
    """Update a suite's rows in place. Return the names of the rows that the run lacks."""
    missing = []
    for header, *rows in tables.values():
        section = ""
        for row in rows:
            name = row[0].strip("`")
            if name.startswith("**"):
                section = name.strip("*")
            elif section == suite or row[0] == f"`{suite}`":
                if name not in cells:
                    missing.append(row[0])
                row[:] = [cells.get(name, {}).get(column.lower(), old) for column, old in zip(header, row, strict=True)]
    return missing


def render_page(tables: Tables) -> str:
    lines = [PAGE_HEADER]
    for title, (header, *rows) in tables.items():
        lines += [f"## {title}", "", _format_row(header), "|" + "---|" * len(header), *map(_format_row, rows), ""]
    return "\n".join(lines)


def render_figures(tables: Tables) -> str:
    """Return the tables as JSON with one row on each line, so that diffs are readable."""
    members = [
        f" {json.dumps(title)}: [\n" + ",\n".join(f"  {json.dumps(row)}" for row in rows) + "\n ]"
        for title, rows in tables.items()
    ]
    return "{\n" + ",\n".join(members) + "\n}\n"


def update_service_targets(methods: str, page: str) -> str:
    """Return the benchmarks page with each service target's figure from the results page, and whether it is met."""
    known = _read_figures(page)
    lines = methods.split("\n")
    for number, row in enumerate(map(_parse_row, lines)):
        if not row or row[0] not in SERVICE_TARGETS:
            continue
        name, target = SERVICE_TARGETS[row[0]]
        verdict = "Yes" if target.is_met_by(parse_number(known[name])) else "**No**"
        lines[number] = _format_row([row[0], known[name], verdict, row[-1]])
    return "\n".join(lines)


def parse_number(cell: str) -> float:
    return float(cell.strip("*").split()[0].replace(",", ""))


def _read_figures(page: str) -> dict[str, str]:
    return {row[0]: row[1].strip("*") for row in map(_parse_row, page.split("\n")) if len(row) in (3, 4)}


def _format_row_cells(figure: Figure) -> dict[str, str]:
    cells = _format_figure(figure)
    return cells | {"figure": _mark_miss(cells["figure"], figure)}


def _mark_miss(text: str, figure: Figure) -> str:
    return f"**{text}**" if figure.verdict == "missed" else text


def _publish_scores(result: RetrievalSets) -> None:
    """Write the scores that a test checks. Scores for the docstrings of other Python versions are preserved."""
    if notes := [note for one in result.sets for note in one.notes]:
        sys.exit(f"not all modes were measured: {notes}")
    scores = published_scores.read() | {one.data: published_scores.extract_means(one) for one in result.sets}
    SCORES.write_text(json.dumps(scores, indent=1, sort_keys=True) + "\n")


def _format_figure(figure: Figure) -> dict[str, str]:
    assert figure.value is not None, "only measured figures are published"
    target = "" if figure.target is None else f"{figure.target.bound} {figure.target.value:,.10g}"
    number = format_number(figure.value)
    if figure.unit == "%" and figure.value > 99:  # Do not round 99.96% up to 100%.
        number = f"{figure.value:g}"
    return {"figure": f"{number} {figure.unit}".strip(), "target": target, "range": _format_range(figure)}


def _format_range(figure: Figure) -> str:
    if figure.low is None or figure.high is None or figure.low == figure.high:
        return ""
    return f"{format_number(figure.low)} to {format_number(figure.high)}"


def _describe_run(machine: Machine, started_at: str, seconds: float) -> dict[str, str]:
    speeds = {"loop": machine.loop.value, "sync": machine.sync.value}
    return {
        "date": started_at[:10],
        "python": machine.python,
        "took": f"{format_number(seconds)} s",
        **{name: "" if value is None else f"{format_number(value)} ms" for name, value in speeds.items()},
    }


def _parse_row(line: str) -> list[str]:
    return [cell.strip() for cell in line.strip("|").split("|")] if line.startswith("|") else []


def _format_row(row: list[str]) -> str:
    return "|" + "".join(f" {cell} |" if cell else " |" for cell in row)


def main() -> None:
    parser = argparse.ArgumentParser(description="Publish benchmark runs.")
    parser.add_argument("runs", nargs="*", type=Path)
    parser.add_argument("--section", help="the bold name above the rows to fill (default: the run's suite)")
    arguments = parser.parse_args()
    tables: Tables = json.loads(FIGURES.read_text())
    for path in arguments.runs:
        content = path.read_bytes()
        kind = RetrievalSets if msgspec.json.decode(content)["suite"] == "retrieval" else Benchmark
        result = msgspec.json.decode(content, type=kind)
        if isinstance(result, RetrievalSets):
            _publish_scores(result)
        section = arguments.section or name_section(result)
        cells = collect_cells(result)
        for name in fill_tables(tables, section, {**cells, section: cells[name_section(result)]}):
            print(f"{path} has no figure for: {name}", file=sys.stderr)
    page = render_page(tables)
    FIGURES.write_text(render_figures(tables))
    PAGE.write_text(page)
    METHODS.write_text(update_service_targets(METHODS.read_text(), page))


if __name__ == "__main__":
    main()
