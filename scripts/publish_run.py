"""Fill the figures of docs/benchmarks.md and README.md from runs, and the scores that a test holds:

    cortex benchmark --suite ledger --json > ledger.json
    python scripts/publish_run.py ledger.json

The page says what is published: rows of its tables begin with the name of a figure, below the name of their
suite in bold. Rows that a run does not have stay as they are, and are named.
"""

import json
import re
import sys
from collections.abc import Mapping
from pathlib import Path

import msgspec

from cortex.bench import published_scores
from cortex.bench.figures import Benchmark, Figure, Machine
from cortex.bench.retrieval.suite import RetrievalSets

ROOT = Path(__file__).parent.parent
PAGE, README = ROOT / "docs" / "benchmarks.md", ROOT / "README.md"
SCORES = ROOT / "src" / "cortex" / "bench" / "data" / published_scores.FILE

# What a row of the README says in words, by the page's names.
HEADLINES = {
    "`cortex list`, 5,000 facts": "cortex list",
    "`cortex search`, hybrid, 5,000 facts": "cortex search",
    "first search of 100,000 facts in a new process": "first answer from 100,000 facts: from the start of the process",
    "hybrid search of 100,000 facts in a running server": "search 100,000 facts, all projects, hybrid: p50",
    "recall@10 on our own dialogues, on which the ranking was tuned": "dialogues, hybrid: recall@10",
    "store a fact on disk in a running server": "add one by one: wall per fact",
    "verify the hashes of 10,000 ledger entries, processor time": "integrity of 10,000 entries: CPU",
    "verify 10,000 votes with all signatures, processor time": "integrity and all signatures of 10,000 votes: CPU",
    "repeated searches over HTTP on one core, from the cache": "kept search, 32 clients: rate",
    "memory of each MCP server after a hybrid search, 5,000 facts": "MCP server: memory",
    "memory of the resident process, with the model": "resident process: memory",
    "first `cortex code callers` in a generated project of 1,500 files": "1,500 files, first answer in a fresh clone",
    "each later `cortex code callers` command": "cortex code callers",
    "callers after an edit, in a running server": "1,500 files, edit to answer: p50",
}

# The table of whole commands is for 5,000 facts. It has one row for all figures of a command.
COMMAND_FIGURE = re.compile(r"(.+), 5,000 facts, (with|without) resident: (CPU|wall|memory)")
COMMANDS_HEADING = "| **commands** |"

# By the name of a row, then by the head of a column.
Cells = Mapping[str, Mapping[str, str]]


def number(value: float) -> str:
    """Three digits, or all before the point; no exponent."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def cells_of(result: Benchmark | RetrievalSets) -> Cells:
    """What a run says, for each row that may be published."""
    run = {result.suite: _run(result.machine, result.started_at, result.seconds)}
    if isinstance(result, RetrievalSets):
        scores = {one.data: published_scores.mean_scores(one) for one in result.sets}
        return run | {
            f"{data}, {mode}: {name}": {"figure": f"{value:.3f}"}
            for data, modes in scores.items()
            for mode, values in modes.items()
            for name, value in values.items()
        }
    if result.suite == "commands":
        return run | _list_command_cells(result.figures)
    found: dict[str, dict[str, str]] = {one.name: _figure(one) for one in result.figures if one.value is not None}
    for peer in result.peers:
        for one in peer.figures:
            if one.value is not None and one.name in found:
                # The figure of Cortex beside others is that of the same run.
                found[one.name] |= {"cortex": found[one.name]["figure"], peer.name: _figure(one)["figure"]}
    return found | run | _describe_comparison(result)


def _describe_comparison(result: Benchmark) -> Cells:
    """The rows that say what was compared and when. A run without peers leaves them as they are."""
    versions = {peer.name: peer.version for peer in result.peers if peer.version}
    if not versions:
        return {"version": {}, "date and loop of the run": {}}
    run = _run(result.machine, result.started_at, result.seconds)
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
            row[f"wall {variant}"] = _figure(figure)["figure"]
            continue
        value = f"{figure.value:.1f}" if measure == "CPU" else _figure(figure)["figure"]
        row[variant] = f"**{value}**" if figure.verdict == "missed" else value
        row[f"target {variant}"] = "" if figure.target is None else f"{figure.target.value:g}"
    return cells


def filled(page: str, suite: str, cells: Cells) -> tuple[str, list[str]]:
    """The page with the cells of a suite's rows filled in, and the names of the rows that the run does not have."""
    lines, lacking = page.split("\n"), []
    head: list[str] = []
    section = ""
    for index, line in enumerate(lines):
        row = _row(line)
        if not row:
            head = []
        elif not head:
            head = row
        elif row[0].startswith("**"):
            section = row[0].strip("*")
        elif section == suite or row[0] == f"`{suite}`":
            new = cells.get(row[0].strip("`"), {})
            if row[0].strip("`") not in cells:
                lacking.append(row[0])
            lines[index] = _line([new.get(name.lower(), old) for name, old in zip(head, row, strict=True)])
        if not row:
            section = ""
    return "\n".join(lines), lacking


def with_headlines(readme: str, page: str) -> str:
    """The README with the figures that the page has."""
    known = {row[0]: row[1] for row in map(_row, page.split("\n")) if len(row) == 3}
    commands = page.partition(COMMANDS_HEADING)[2].partition("\n\n")[0].split("\n")[1:]
    for name, with_resident, _, without, _, wall_with, wall_without in map(_row, commands):
        first, second = (cell.strip("*") for cell in (wall_with or with_resident, wall_without or without))
        known[name] = f"{first} ({second} without the resident process)" if second else first
    lines = [
        _line([row[0], known[HEADLINES[row[0]]]]) if (row := _row(line)) and row[0] in HEADLINES else line
        for line in readme.split("\n")
    ]
    return "\n".join(lines)


def _publish_scores(result: RetrievalSets) -> None:
    """Write the scores that a test holds. Those of docstrings of other versions of Python stay."""
    if notes := [note for one in result.sets for note in one.notes]:
        sys.exit(f"not all modes were measured: {notes}")
    scores = published_scores.read() | {one.data: published_scores.mean_scores(one) for one in result.sets}
    SCORES.write_text(json.dumps(scores, indent=1, sort_keys=True) + "\n")


def _figure(found: Figure) -> dict[str, str]:
    assert found.value is not None, "only what was measured is published"
    target = "" if found.target is None else f"{found.target.bound} {found.target.value:,g}"
    return {"figure": f"{number(found.value)} {found.unit}".strip(), "target": target}


def _run(machine: Machine, started_at: str, seconds: float) -> dict[str, str]:
    speeds = {"loop": machine.loop.value, "sync": machine.sync.value}
    return {
        "date": started_at[:10],
        "python": machine.python,
        "took": f"{number(seconds)} s",
        **{name: "" if value is None else f"{number(value)} ms" for name, value in speeds.items()},
    }


def _row(line: str) -> list[str]:
    return [cell.strip() for cell in line.strip("|").split("|")] if line.startswith("|") else []


def _line(row: list[str]) -> str:
    return "|" + "".join(f" {cell} |" if cell else " |" for cell in row)


def main() -> None:
    for path in map(Path, sys.argv[1:]):
        content = path.read_bytes()
        kind = RetrievalSets if msgspec.json.decode(content)["suite"] == "retrieval" else Benchmark
        result = msgspec.json.decode(content, type=kind)
        if isinstance(result, RetrievalSets):
            _publish_scores(result)
        page, lacking = filled(PAGE.read_text(), result.suite, cells_of(result))
        PAGE.write_text(page)
        README.write_text(with_headlines(README.read_text(), page))
        for name in lacking:
            print(f"{path} has no figure for: {name}", file=sys.stderr)


if __name__ == "__main__":
    main()
