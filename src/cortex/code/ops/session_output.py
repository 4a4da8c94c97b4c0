"""Text output for work sessions, their changes and their merges."""

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from cortex.base.plurals import format_count
from cortex.base.quoting import flatten, format_label, quote
from cortex.code.merge.resolution import format_auto_resolved
from cortex.code.merge.worktree.model import TreeConflict
from cortex.code.model import CodeSession
from cortex.code.sessions import results
from cortex.code.trees.model import name_some, quote_path

_PURPOSE_CHARS_MAX = 80
_MOVES_MAX = 5
_TEXT_HEADINGS = {"ours": "ours (the target)", "theirs": "theirs (the session)"}
# Limits to try in turn until a response fits: (items per list, characters per text).
_SIZES = ((100, 20_000), (30, 8_000), (10, 4_000), (3, 4_000), (1, 2_000), (1, 200))


def format_details(details: results.SessionDetails) -> Iterator[str]:
    session = details.session
    yield _format_heading(session)
    if session.folder:
        yield f"  folder   {quote_path(session.folder)}" + (f" (branch {session.branch})" if session.branch else "")
    elif session.kind == "virtual":
        yield f"  files    virtual: pass {session.name} as the tree in vfs and code commands"
    target = "the main checkout" if session.target == "." else quote_path(session.target)
    yield f"  target   {target} (isolation: {session.isolation})"
    for name, globs in (("write", session.write), ("read", session.read)):
        if globs:
            yield f"  {name:<8} {', '.join(map(quote_path, globs))}"
    yield f"  {'ended' if session.ended_at else 'expires':<8} {(session.ended_at or session.expires_at)[:19]}Z"
    for merge in details.merges:
        yield (
            f"  merge    {merge.at[:19]}Z by {format_label(merge.author)}, {merge.strategy}: "
            f"{format_count(merge.files, 'file')}"
            + (f", committed as {merge.commit[:8]} on {quote_path(merge.branch or 'HEAD')}" if merge.commit else "")
        )
        yield from (
            f"    {quote_path(one.path)}: {one.choice}, by {format_label(one.author)}" for one in merge.decisions
        )
        yield from (f"    {quote_path(path)}: overwritten" for path in merge.overwritten)
    yield from format_auto_resolved(details.auto_resolved)
    yield from map(flatten, details.notes)


def format_list(listing: results.SessionList) -> Iterator[str]:
    for session in listing.sessions:
        heading = _format_heading(session, is_done=session.name in listing.done)
        yield heading + (f"  {quote_path(session.folder)}" if session.folder else "")
    if listing.done:
        yield "Sessions that are done were merged elsewhere. `cortex session clean` ends them."
    if not listing.total:
        yield "No matching work sessions. `cortex session start` starts one."
        yield "To list your agents' conversations, run `cortex activity`."
    yield from _format_omitted(listing.total - len(listing.sessions))


def format_changes(changes: results.SessionChanges) -> Iterator[str]:
    if not any(file.patch for file in changes.files):
        heading = _format_heading(changes.session) if changes.session else "This folder is not a work session"
        yield heading if changes.files else f"{heading}; no changes"
    yield from _format_files(changes.files)
    yield from _format_collisions(changes.collisions)
    yield from _format_omitted(changes.omitted)
    yield from map(flatten, changes.notes)


def encode_changes(changes: results.SessionChanges) -> bytes:
    """Encode changes for a pipe or file, preserving tabs and line endings so that the patch can be applied."""
    return "".join(f"{line}\n" for line in format_changes(changes)).encode()


def format_merge(merge: results.SessionMerge) -> Iterator[str]:
    subject = f"{merge.session.name} into {quote_path(merge.target)}"
    yield from format_warnings(merge.warnings)
    if merge.committed:
        place = f"the branch {quote_path(merge.branch)}" if merge.branch else "its detached HEAD"
        yield f"Merged {merge.session.name} into {place}" + (":" if merge.commits else ". It had nothing to commit.")
        yield from (f"  {one.id[:8]} {flatten(one.subject)} ({flatten(one.author)})" for one in merge.commits)
    elif merge.merged:
        yield f"Merged {subject}. The changes are not committed."
    elif merge.ok:
        yield f"Ready to merge {subject} (at revision {merge.target_revision}, result {merge.result_revision})."
    else:
        yield f"Cannot merge {subject}" + (
            f": {format_count(merge.open_conflicts, 'conflict')}." if merge.open_conflicts else "."
        )
    yield from _format_files(merge.files)
    for conflict in merge.conflicts:
        yield from _format_conflict(conflict)
    if merge.conflicts:
        strategy = " --strategy manual" * (merge.strategy == "manual")
        yield f"Decide each: cortex session resolve {merge.session.name} ID --take CHOICE (or --text LINES){strategy}"
    yield from (f"Resolved {one.id} in {quote_path(one.path)}: {one.resolution}" for one in merge.resolved)
    yield from format_auto_resolved(merge.auto_resolved)
    yield from (f"The decision on {one.conflict} in {quote_path(one.path)} no longer applies." for one in merge.stale)
    yield from _format_collisions([one for one in merge.collisions if f"{one.message}." not in merge.warnings])
    if merge.commit_failure:
        yield "Nothing was changed, since a git hook or the signing failed:"
        yield from _indent(merge.commit_failure)
    if merge.check:
        yield f"The check {merge.check.command} {'passed.' if merge.check.passed else 'failed:'}"
        yield from () if merge.check.passed else _indent(merge.check.output)
    yield from _format_omitted(merge.omitted)
    yield from (flatten(note) for note in merge.notes if note not in merge.warnings)


def format_warnings(warnings: Sequence[str]) -> list[str]:
    return [f"Warning: {flatten(warning)}" for warning in warnings]


def format_cleanup(cleanup: results.SessionCleanup) -> Iterator[str]:
    yield f"Removed {format_count(len(cleanup.removed), 'folder')}."
    if cleanup.deleted_sessions:
        yield f"Deleted {format_count(cleanup.deleted_sessions, 'ended session')}."
    yield from map(flatten, cleanup.notes)


def format_step(step: results.SessionStep) -> Iterator[str]:
    yield from format_details(step.details) if step.details else ()
    yield from format_list(step.listing) if step.listing else ()
    yield from format_changes(step.changes) if step.changes else ()
    yield from format_merge(step.merge) if step.merge else ()


def shorten_report[Report: (results.SessionChanges, results.SessionMerge)](
    report: Report, fits: Callable[[Report], bool]
) -> Report:
    """Truncate lists and texts until the report fits. Omitted items are counted, and truncated texts are marked."""
    shorter = report
    for items, chars in _SIZES:
        if fits(shorter):
            break
        files = [_cut_file(file, items, chars) for file in report.files]
        lists: dict[str, Sequence[object]] = {"files": files, "collisions": report.collisions, "notes": report.notes}
        if isinstance(report, results.SessionMerge):
            lists["conflicts"] = [conflict.abridge(chars) for conflict in report.conflicts]
            lists["resolved"] = [conflict.abridge(0) for conflict in report.resolved]
            lists["warnings"], lists["commits"] = report.warnings, report.commits
            lists["auto_resolved"] = report.auto_resolved
            if report.commit_failure:
                shorter = replace(shorter, commit_failure=report.commit_failure[-chars:])
            if report.check:
                shorter = replace(shorter, check=replace(report.check, output=report.check.output[-chars:]))
        omitted = report.omitted + sum(len(entries[items:]) for name, entries in lists.items() if name != "warnings")
        omitted += sum(len(file.units[items:]) for file in report.files[:items])
        shorter = replace(shorter, omitted=omitted, **{name: entries[:items] for name, entries in lists.items()})
    return shorter


def shorten_step(step: results.SessionStep, fits: Callable[[results.SessionStep], bool]) -> results.SessionStep:
    if step.merge:
        return replace(step, merge=shorten_report(step.merge, lambda merge: fits(replace(step, merge=merge))))
    if step.changes:
        return replace(step, changes=shorten_report(step.changes, lambda cut: fits(replace(step, changes=cut))))
    while step.listing and step.listing.sessions and not fits(step):
        step = replace(step, listing=replace(step.listing, sessions=step.listing.sessions[:-1]))
    return step


def _cut_file(file: results.SessionFile, items: int, chars: int) -> results.SessionFile:
    patch = f"{file.patch[:chars]}\n[patch truncated]\n" if file.patch and file.patch[chars:] else file.patch
    return replace(file, patch=patch, units=file.units[:items], moved=dict(list(file.moved.items())[:items]))


def _format_heading(session: CodeSession, *, is_done: bool = False) -> str:
    purpose = f", {quote(session.purpose, _PURPOSE_CHARS_MAX)}" if session.purpose else ""
    return f"Session {session.name} of {format_label(session.agent)}: {'done' if is_done else session.state}{purpose}"


def _format_files(files: Sequence[results.SessionFile]) -> Iterator[str]:
    for file in files:
        if file.patch:
            yield from file.patch.removesuffix("\n").split("\n")
        else:
            units = name_some([unit.qualified_name for unit in file.units if unit.qualified_name not in file.moved])
            path = " -> ".join(map(quote_path, filter(None, (file.old_path, file.path))))
            yield f"  {file.change:<8} {path}" + (f": {units}" if units else "")
            moves = [f"{format_label(name)} {move}" for name, move in file.moved.items() if name]
            yield from (f"           {line}" for line in moves[:_MOVES_MAX] + _format_omitted(len(moves[_MOVES_MAX:])))


def _format_conflict(conflict: TreeConflict) -> Iterator[str]:
    place = quote_path(conflict.path) + (f":{conflict.line}" if conflict.line else "")
    unit = f" ({format_label(conflict.unit)})" if conflict.unit else ""
    yield f"Conflict {conflict.id} in {place}{unit}: {flatten(conflict.reason)}"
    for name, text in conflict.texts.items():
        yield f"  {_TEXT_HEADINGS.get(name, name)}:"
        yield from _indent(text)
    yield (
        f"  choices: {', '.join(conflict.choices)}"
        + "; the texts are truncated, preview this path to see more" * conflict.abridged
    )


def _format_collisions(collisions: Sequence[results.SessionCollision]) -> Iterator[str]:
    return (f"Warning: {collision.message}." for collision in collisions)


def _format_omitted(count: int) -> list[str]:
    return [f"{count:,} more not shown."] if count else []


def _indent(text: str) -> Iterator[str]:
    return (f"    | {line}" for line in text.splitlines())
