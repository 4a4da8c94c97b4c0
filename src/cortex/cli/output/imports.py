"""What an import came to, for people."""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from cortex.base import limits
from cortex.base.plurals import counted
from cortex.cli.terminal import Screen, one_line
from cortex.importers.sources.folders import SkippedFile
from cortex.ops.transfer.import_cortex4_votes import TrustImported
from cortex.ops.transfer.import_request import FileImported, ImportReport

# Of more files than these, only those with a remark have a line.
_FILES_LISTED = 50
_EXAMPLES = 5


def imported(report: ImportReport, screen: Screen) -> Iterator[str]:
    """What came of each file, what was skipped and why, and the sum."""
    listed = [file for file in report.files if len(report.files) <= _FILES_LISTED or file.ended or any(remarks(file))]
    for file in listed:
        resumed = f", went on at {file.resumed_at}" if file.resumed_at else ""
        yield f"{one_line(file.path)}  {one_line(file.format)}  {counts(file, dry_run=report.dry_run)}{resumed}"
        yield from remarks(file)
    if unlisted := len(report.files) - len(listed):
        yield f"{counted(unlisted, 'file')} read whole; --json has the counts of each"
    yield from passed_over(report.passed_over)
    projects = sorted({project for file in report.files for project in file.projects}) or [report.project]
    yield f"{_some(projects)}: {counts(report, dry_run=report.dry_run)}"
    unread = sum(file.error is not None for file in report.files) + sum(each.unread for each in report.passed_over)
    if report.lost or unread:
        losses = [counted(count, noun) for count, noun in ((report.lost, "part"), (unread, "file")) if count]
        yield f"incomplete: {' and '.join(losses)} could not be imported"
    if report.dry_run:
        yield "nothing was changed: this is what would come of it"


def counts(found: ImportReport | FileImported, *, dry_run: bool) -> str:
    """What came, or would come, of an import in a few words."""
    always = (
        f"{found.stored} {'new' if dry_run else 'stored'}, {found.duplicates} already there, {found.skipped} skipped"
    )
    further = {
        "revised": found.revised,
        "without text of their own" if found.passages > 1 else "without text of its own": found.passages,
        "ended": found.ended,
        "with personal data": found.personal,
    }
    return ", ".join([always, *(f"{count} {label}" for label, count in further.items() if count)])


def remarks(file: FileImported) -> Iterator[str]:
    """How a file was read, what was skipped of it and why, and why it was stopped."""
    yield from (f"  note: {one_line(text)}" for text in file.notices)
    for skip in file.skips:
        yield f"  skipped {one_line(skip.where)}: {one_line(skip.reason)}{'' if skip.loss else ' (no loss)'}"
    if file.skipped > len(file.skips):
        yield f"  and {file.skipped - len(file.skips)} more"
    if file.trust is not None:
        yield from _trust_imported(file.trust)
    if file.error is not None:
        yield f"  stopped: {one_line(file.error)}"


def passed_over(files: Iterable[SkippedFile]) -> Iterator[str]:
    """What was not read of folders and archives: a line for each reason."""
    by_reason = defaultdict(list)
    for each in files:
        by_reason[each.reason].append(each.path)
    return (f"passed over {_some(paths)}: {one_line(reason)}" for reason, paths in by_reason.items())


def _some(names: list[str]) -> str:
    more = f" and {len(names) - _EXAMPLES} more" if len(names) > _EXAMPLES else ""
    return ", ".join(map(one_line, names[:_EXAMPLES])) + more


def _trust_imported(trust: TrustImported) -> Iterator[str]:
    """What an earlier file's ledger was found to be, and what came of its agents and votes."""
    for found in trust.findings:
        state = "ok" if found.ok else "WRONG" if found.first_bad is not None else "unknown"
        checked = f"{counted(found.checked, 'row')} checked"
        yield f"  ledger {one_line(found.table)}: {state}, {checked}: {one_line(found.what)}"
    if trust.tampered:
        yield "  WARNING: the earlier ledger was changed or is damaged; what was imported is only as good as that file"
    agents = f"agents: {trust.agents} imported, {trust.agents_known} already there"
    yield f"  {agents}; votes: {trust.votes} imported, {trust.votes_known} already there; {trust.skipped} skipped"
    for note in trust.notes[: limits.IMPORT_SKIPS_SHOWN]:
        yield f"  {one_line(note)}"
    if len(trust.notes) > limits.IMPORT_SKIPS_SHOWN:
        yield f"  and {len(trust.notes) - limits.IMPORT_SKIPS_SHOWN} more"
    for skip in trust.skips:
        yield f"  skipped {one_line(skip.where)}: {one_line(skip.reason)}"
    if trust.skipped > len(trust.skips):
        yield f"  and {trust.skipped - len(trust.skips)} more"
