"""Reports of what was checked or imported as lines for people."""

import shlex
from collections.abc import Iterator
from typing import TYPE_CHECKING

from cortex.base import limits
from cortex.base.plurals import counted
from cortex.cli.output import activity, hub, plain
from cortex.cli.terminal import Screen, one_line
from cortex.memory.recall.fact_lines import age
from cortex.ops.node.database_file import Status, VotesFigures
from cortex.ops.verification.run_history import LastRun

if TYPE_CHECKING:  # `status` should not import these operations
    from cortex.ops.node.doctor import Diagnosis
    from cortex.ops.node.health import Health
    from cortex.ops.transfer.documents import ImportedDocuments

_PRIVATE = ("private_path", "private_facts")
_LEADING = ("clients", "facts", "last_activity_at", "review_waiting")


def status(found: Status, screen: Screen) -> Iterator[str]:
    """Clients, facts and last activity; then the figures of the file, the votes log and each log's verification."""
    yield from plain.details(_list_leading(found, screen))
    yield ""
    apart = ["votes_log", "verified", "hub", "suggestion", "workspaces", "backup", "resident_pid", *_PRIVATE, *_LEADING]
    yield from plain.part(found, apart)
    if found.private_path is not None:
        yield ""
        yield from plain.details([("private", f"{counted(found.private_facts or 0, 'fact')} in {found.private_path}")])
    yield ""
    yield from plain.details([*_votes_log(found.votes_log), *_verified(found.verified, screen)])
    if found.backup is not None:
        yield ""
        yield from plain.details([("last backup", found.backup.describe())])
    if found.resident_pid is not None:
        yield ""
        yield from plain.details([("resident process", f"{found.resident_pid}; `cortex stop` ends it")])
    if found.workspaces:
        yield ""
        yield from plain.details(
            (
                f"workspace {one.name}",
                f"{one.root}, index {one.index_bytes / 1e6:.1f} MB, work file {one.work_bytes / 1e6:.1f} MB",
            )
            for one in found.workspaces
        )
    if found.hub is not None:
        yield ""
        yield from hub.render_status(found.hub, screen)
    if found.suggestion is not None:
        yield ""
        yield one_line(found.suggestion)


def _list_leading(found: Status, screen: Screen) -> Iterator[tuple[str, str]]:
    yield from activity.list_client_rows(found.clients, screen)
    private = f", and {found.private_facts:,} private" if found.private_facts else ""
    yield "facts", f"{found.facts:,}{private}"
    last = found.last_activity_at
    yield "last activity", "none yet" if last is None else f"{age(last, screen.now)} ago"
    if found.review_waiting >= limits.REVIEW_MENTION_ITEMS:
        yield "review", f"{found.review_waiting:,} items wait: run `cortex review`"


def _votes_log(log: VotesFigures | None) -> Iterator[tuple[str, str]]:
    if log is None:
        yield "votes log", "none yet: the first vote begins it"
        return
    yield "votes log", log.origin
    sums = f"{counted(log.entries, 'entry', 'entries')}, {counted(log.votes, 'vote')}"
    yield "holds", f"{sums}, {counted(log.agents, 'agent')}, the last of {log.last_entry_at}"
    yield "takes votes", "yes" if log.takes_votes else f"no: {log.closed}"


def _verified(runs: list[LastRun], screen: Screen) -> Iterator[tuple[str, str]]:
    last = {run.log: run for run in runs}
    for log, name, command in (("transactions", "ledger", "ledger"), ("votes", "votes log", "vote-ledger")):
        run, again = last.pop(log, None), f"`cortex {command} verify`"
        yield f"{name} verified", f"never: {again}" if run is None else _run(run, screen, again)
    for run in last.values():
        yield "runs written down", f"damaged: one is of {run.log[: limits.FINDING_SAID_CHARS]!r}, which is no log"


def _run(run: LastRun, screen: Screen, again: str) -> str:
    if run.damaged is not None:
        return f"unknown, since what is written down of it is damaged ({run.damaged}): {again}"
    came = "valid" if run.ok else f"NOT valid: {', '.join(run.codes)}"
    if run.unchecked:
        came = "nothing wrong in what was read" if run.ok else came
        came += f", but not everything could be read: {'; '.join(run.unchecked)}"
    part = ", only what was new" if run.incremental else ""
    return f"{run.at} ({age(run.at, screen.now)}){part}, {came}"


def diagnosis(found: "Diagnosis", screen: Screen) -> Iterator[str]:
    """Each check on a line, and below what is not in order what to do about it."""
    for check in found.checks:
        yield f"{'ok   ' if check.ok else 'WRONG'}  {one_line(check.name)}: {one_line(check.found)}"
        if check.hint:
            yield f"         {one_line(check.hint)}"
    wrong = sum(not check.ok for check in found.checks)
    yield f"{wrong} of {len(found.checks)} checks found something wrong" if wrong else "everything is in order"


def health(found: "Health", screen: Screen) -> Iterator[str]:
    """Each check on a line, after how it is."""
    yield from (f"{check.status:8}  {one_line(check.name)}: {one_line(check.found)}" for check in found.checks)


def documents(found: "ImportedDocuments", screen: Screen) -> Iterator[str]:
    """Documents, each with how many facts it has, or had."""
    yield f"{one_line(found.project)}: {counted(len(found.documents), 'document')}"
    for each in found.documents:
        yield f"  {one_line(each.name)}  {counted(each.facts, 'fact')}{' ended' if found.ended else ''}"
    if found.next is not None:
        yield f"more: --cursor {shlex.quote(one_line(found.next))}"
