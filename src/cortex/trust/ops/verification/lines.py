"""The text of a verification report, shared by the command line and MCP.

`escape` makes text from the database or from a witness safe for the reader.
"""

from collections.abc import Callable, Iterator

from cortex.base.plurals import format_count
from cortex.ledger.findings import Verification
from cortex.trust.ops.verification.run import VotesReport

# The optional passes over the vote ledger, with their names in a report.
_OPTIONAL_PASSES = {"signatures": "signatures", "policy": "weights", "text": "texts"}


def format_entry_count(count: int) -> str:
    return format_count(count, "entry", "entries")


def describe_extent(size: int, checked_from: int) -> str:
    return format_entry_count(size) + (f", from entry {checked_from:,} on" if checked_from else "")


def describe_failure(report: Verification | VotesReport) -> str:
    return f"NOT valid: {format_count(len(report.findings) + report.more_findings, 'finding')}"


def describe_unchecked(report: Verification | VotesReport, totals: str, escape: Callable[[str], str]) -> str:
    missing = "; ".join(map(escape, report.unchecked))
    return f"could not check everything: no problems in what was read ({totals}), but {missing}"


def describe_votes_outcome(report: VotesReport, escape: Callable[[str], str]) -> str:
    if not report.ok:
        return describe_failure(report)
    if report.origin is None:
        return "nothing was checked: this database has no vote ledger yet"
    skipped = ", ".join(word for name, word in _OPTIONAL_PASSES.items() if name not in report.passes)
    rest = f"; not checked: {skipped}" if skipped else ""
    roots = f", {format_count(report.merkle_roots, 'Merkle root')}" if report.merkle_roots else ""
    totals = f"{format_count(report.votes, 'vote')}{roots}{rest}"
    if report.unchecked:
        return describe_unchecked(report, totals, escape)
    if report.checked_from:
        new_entries = format_entry_count(report.size - report.checked_from)
        return f"no problems in the new entries ({new_entries} of {report.size:,}{rest})"
    return f"chain valid ({totals})"


def list_outside_notes(report: Verification | VotesReport, escape: Callable[[str], str]) -> Iterator[str]:
    yield from map(escape, report.outside)
    if report.not_remembered is not None:
        yield f"result not saved: {escape(report.not_remembered)}"


def list_clone_checks(report: Verification | VotesReport, escape: Callable[[str], str]) -> Iterator[str]:
    if (clone := report.clone) is not None:
        yield from map(escape, clone.done)
        yield from (f"checked by this clone: {escape(line)}" for line in clone.checked)
        yield f"taken from the server {escape(clone.url)}: {clone.taken}"


def list_findings(report: Verification | VotesReport, escape: Callable[[str], str]) -> Iterator[str]:
    for finding in report.findings:
        where = "" if finding.entry is None else f" id={finding.entry}"
        yield f"FAIL {finding.code}{where} {escape(finding.what)}"
    if report.more_findings:
        yield f"and {format_count(report.more_findings, 'more finding')}"
