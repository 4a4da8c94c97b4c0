"""The text of a report of unused code."""

from collections.abc import Iterator

from cortex.base.plurals import format_count
from cortex.code.answers import results
from cortex.code.answers.phrases import (
    format_empty_result,
    format_name,
    format_span,
)


def format_unused(report: results.UnusedReport) -> Iterator[str]:
    if report.total:
        yield f"Not used in this tree ({report.total:,} of {format_count(report.checked, 'symbol')}):"
    else:
        yield format_empty_result(report, "unused functions or classes")
    for units, remark in ((report.units, ""), (report.exported, " (exported: other projects may use it)")):
        yield from (f"  {unit.path}:{format_span(unit)} {unit.kind} {format_name(unit)}{remark}" for unit in units)
    if report.exempt:
        yield f"Exempt: {', '.join(f'{reason} ({count:,})' for reason, count in report.exempt.items())}."
