"""Text output of import results."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.user_projects import is_user_project
from cortex.cli.terminal import Screen, one_line
from cortex.documents.formats.readers import AGENT_SESSION_FORMATS
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.documents.imports.import_cortex4_votes import TrustImported
from cortex.documents.imports.import_request import FileImported, ImportReport
from cortex.memory.model import AUDIENCE_TEXTS

# If an import has more files than this, only those with losses are listed, and other remarks are grouped.
_FILES_LISTED = 50
_EXAMPLES = 5


def render_import(report: ImportReport, screen: Screen) -> Iterator[str]:
    sessions = [file for file in report.files if _is_session(file)]
    files = [file for file in report.files if not _is_session(file) or _needs_details(file)]
    is_short = len(files) <= _FILES_LISTED
    listed = [file for file in files if is_short or _needs_details(file)]
    others = [file for file in files if not (is_short or _needs_details(file))]
    yield from _summarize_sessions(sessions)
    for file in listed:
        resumed = f", resumed at {file.resumed_at}" if file.resumed_at else ""
        yield f"{one_line(file.path)}  {one_line(file.format)}  {format_counts(file, dry_run=report.dry_run)}{resumed}"
        yield from format_remarks(file)
    yield from _group_remarks(others)
    if unlisted := sum(not (file.notices or file.skips) for file in others):
        yield f"{format_count(unlisted, 'file')} imported without remarks; pass --json for the counts of each"
    yield from format_skipped_files(report.passed_over)
    projects = sorted({project for file in report.files for project in file.projects}) or [report.project]
    yield f"{_join_first_names(projects)}: {format_counts(report, dry_run=report.dry_run)}"
    yield from _describe_audiences(report.files)
    unread = sum(file.error is not None for file in report.files) + sum(each.unread for each in report.passed_over)
    if report.lost or unread:
        losses = [format_count(count, noun) for count, noun in ((report.lost, "part"), (unread, "file")) if count]
        yield f"incomplete: {' and '.join(losses)} could not be imported"
    if report.dry_run:
        yield "dry run: nothing was changed"


def _describe_audiences(files: list[FileImported]) -> Iterator[str]:
    """Say who can read the facts. Name the files only if they differ in that."""
    paths = defaultdict(list)
    for file in files:
        if file.audience and not all(map(is_user_project, file.projects)):
            paths[AUDIENCE_TEXTS[file.audience]].append(file.path)
    for text, some in paths.items():
        yield f"  {text}" if len(paths) == 1 else f"  {_join_first_names(some)}: {text}"


def _needs_details(file: FileImported) -> bool:
    return bool(file.failed or file.trust or (file.ended and not file.skips))


def _is_session(file: FileImported) -> bool:
    return file.format in AGENT_SESSION_FORMATS


def _summarize_sessions(files: list[FileImported]) -> Iterator[str]:
    """Yield each harmless remark once. Most lines of a transcript are tool calls, which are always skipped."""
    for name, count in Counter(file.format for file in files).items():
        yield f"read {format_count(count, 'agent session')} ({one_line(name)}); pass --json for the counts of each"
    reasons = dict.fromkeys(skip.reason for file in files for skip in file.skips if not skip.loss)
    yield from (f"  skipped: {one_line(reason)} (nothing lost)" for reason in reasons)
    notices = dict.fromkeys(text for file in files if not _needs_details(file) for text in file.notices)
    yield from (f"  note: {one_line(text)}" for text in notices)


def _group_remarks(files: Iterable[FileImported]) -> Iterator[str]:
    """Yield each distinct remark once, with the files that it applies to."""
    by_remark = defaultdict(list)
    for file in files:
        remarks = [("note on", text) for text in file.notices]
        remarks += [("skipped parts of", skip.reason) for skip in file.skips]
        for remark in dict.fromkeys(remarks):
            by_remark[remark].append(file.path)
    for (kind, text), paths in by_remark.items():
        yield f"{kind} {_join_first_names(paths)}: {one_line(text)}"


def format_counts(result: ImportReport | FileImported, *, dry_run: bool) -> str:
    verb = "new" if dry_run else "stored"
    main_counts = f"{result.stored} {verb}, {result.duplicates} already stored, {result.skipped} skipped"
    extra_counts = {
        "revised": result.revised,
        "headers or empty parts" if result.passages > 1 else "header or empty part": result.passages,
        "ended": result.ended,
        "with personal data": result.personal,
    }
    return ", ".join([main_counts, *(f"{count} {label}" for label, count in extra_counts.items() if count)])


def format_remarks(file: FileImported) -> Iterator[str]:
    yield from (f"  note: {one_line(text)}" for text in file.notices)
    skips = [skip for skip in file.skips if skip.loss or not _is_session(file)]
    for skip in skips:
        yield f"  skipped {one_line(skip.where)}: {one_line(skip.reason)}{'' if skip.loss else ' (nothing lost)'}"
    total = file.lost if _is_session(file) else file.skipped
    if total > len(skips):
        yield f"  and {total - len(skips)} more"
    if file.trust is not None:
        yield from _format_imported_trust(file.trust)
    if file.error is not None:
        yield f"  stopped: {one_line(file.error)}"


def format_skipped_files(files: Iterable[SkippedFile]) -> Iterator[str]:
    by_reason = defaultdict(list)
    for each in files:
        by_reason[each.reason].append(each.path)
    return (f"skipped {_join_first_names(paths)}: {one_line(reason)}" for reason, paths in by_reason.items())


def _join_first_names(names: list[str]) -> str:
    more = f" and {len(names) - _EXAMPLES} more" if len(names) > _EXAMPLES else ""
    return ", ".join(map(one_line, names[:_EXAMPLES])) + more


def _format_imported_trust(trust: TrustImported) -> Iterator[str]:
    """Yield the verification results of an old database's ledger, and the counts of imported agents and votes."""
    for finding in trust.findings:
        state = "ok" if finding.ok else "WRONG" if finding.first_bad is not None else "unknown"
        checked = f"{format_count(finding.checked, 'row')} checked"
        yield f"  ledger {one_line(finding.table)}: {state}, {checked}: {one_line(finding.what)}"
    if trust.tampered:
        yield "  WARNING: the source database's ledger was altered or is damaged, so the imported data may be wrong"
    agents = f"agents: {trust.agents} imported, {trust.agents_known} already known"
    yield f"  {agents}; votes: {trust.votes} imported, {trust.votes_known} already known; {trust.skipped} skipped"
    for note in trust.notes[: limits.IMPORT_SKIPS_SHOWN]:
        yield f"  {one_line(note)}"
    if len(trust.notes) > limits.IMPORT_SKIPS_SHOWN:
        yield f"  and {len(trust.notes) - limits.IMPORT_SKIPS_SHOWN} more"
    for skip in trust.skips:
        yield f"  skipped {one_line(skip.where)}: {one_line(skip.reason)}"
    if trust.skipped > len(trust.skips):
        yield f"  and {trust.skipped - len(trust.skips)} more"
