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
    yield from map(_format_unit, [*report.units, *report.exported])
    if report.possibly_used:
        shown = f"{len(report.possibly_used):,} of {report.possibly_used_total:,}"
        yield f"No known use, but not safe to delete ({shown}):"
        yield from map(_format_unit, report.possibly_used)
    if report.exempt:
        yield f"Exempt: {', '.join(f'{reason} ({count:,})' for reason, count in report.exempt.items())}."


def _format_unit(unit: results.UnusedUnit) -> str:
    remark = f"possibly used: {unit.reason}" if unit.certainty == "possibly_used" else unit.reason
    return f"  {unit.path}:{format_span(unit)} {unit.kind} {format_name(unit)} ({remark})"
