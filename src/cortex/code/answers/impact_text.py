"""The text of impact and test reports."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby

from cortex.code.answers.phrases import (
    format_addresses,
    format_empty_result,
    format_name,
    format_related,
    join_some,
)
from cortex.code.answers.results import CallReport, RelatedUnit


def format_impact(report: CallReport) -> Iterator[str]:
    if report.changes is None:
        yield f"{report.mode.capitalize()} of {format_addresses(report.units)}, to depth {report.depth}"
    elif report.changes:
        yield f"Uncommitted changes: {join_some([f'{unit.address} ({unit.change})' for unit in report.changes])}"
    else:
        yield format_empty_result(report, "uncommitted changes to code")
        return
    if report.risk is not None:
        yield f"Risk: {report.risk.level} ({'; '.join(report.risk.reasons)})"
    for depth, units in groupby(report.affected or (), lambda unit: unit.depth):
        yield f"Depth {depth}:"
        yield from (format_related(unit, via=True) for unit in units)
    yield from _format_tests(report.tests or ())
    yield from (f"Run from the root: {command}" for command in report.commands or ())


def _format_tests(tests: Sequence[RelatedUnit]) -> Iterator[str]:
    files: dict[str, list[str]] = defaultdict(list)
    for test in tests:
        name = format_name(test) if test.qualified_name else "the whole file"
        files[test.path].append(name + " (possible)" * (test.certainty == "possible"))
    if files:
        yield "Tests to run:"
    yield from (f"  {path}: {join_some(names)}" for path, names in files.items())
