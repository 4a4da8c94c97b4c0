"""Text output of `status`, `doctor`, `health` and the document commands."""

import shlex
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from cortex.admin.database_file import Status, VotesFigures
from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.cli.output import activity, cluster, plain
from cortex.cli.terminal import Screen, one_line
from cortex.memory.recall.fact_lines import format_age
from cortex.sessions.learned.status import LearningStatus
from cortex.trust.ops.verification.run_history import LastRun

if TYPE_CHECKING:  # `status` should not import these operations
    from cortex.admin.doctor import Diagnosis
    from cortex.admin.health import Health
    from cortex.documents.imports.documents import ImportedDocuments

_LEFT_OUT_SHOWN = 3
_PRIVATE = ("private_path", "private_facts", "current_private_facts", "kept_turns", "private_pending")
_LEADING = ("clients", "facts", "current_facts", "last_activity_at", "review_waiting", "review_pending", "learning")


def render_status(result: Status, screen: Screen, sharing: Iterable[tuple[str, str]], label: str) -> Iterator[str]:
    """Render clients, facts and activity first, then database statistics, the vote ledger and the last verifications.

    `sharing` has the rows that say where facts go, and `label` names the row with the database's facts.
    """
    yield from plain.format_pairs([*_list_summary_rows(result, screen, label), *sharing])
    yield ""
    yield from _render_statistics(result) if screen.full else plain.format_pairs(_list_database_rows(result))
    if result.private_path is not None:
        yield ""
        yield from plain.format_pairs(
            [("private", f"{format_count(result.current_private_facts or 0, 'fact')} in {result.private_path}")]
        )
    if ledger_rows := list(_list_ledger_rows(result, screen)):
        yield ""
        yield from plain.format_pairs(ledger_rows)
    if result.backup is not None:
        yield ""
        yield from plain.format_pairs([("last backup", result.backup.describe())])
    if result.resident_pid is not None:
        yield ""
        yield from plain.format_pairs([("resident process", f"{result.resident_pid}; stop it with `cortex stop`")])
    if result.workspaces:
        yield ""
        yield from plain.format_pairs(
            (
                f"workspace {each.name}",
                f"{each.root}, index {each.index_bytes / 1e6:.1f} MB, database {each.work_bytes / 1e6:.1f} MB",
            )
            for each in result.workspaces
        )
    if result.hub is not None:
        yield ""
        yield from cluster.render_hub_status(result.hub, screen)
    if result.suggestion is not None:
        yield ""
        yield one_line(result.suggestion)


def _list_database_rows(result: Status) -> Iterator[tuple[str, str]]:
    yield "version", result.version
    yield "database", f"{result.path}, {result.bytes / 1e6:,.1f} MB"
    if result.trouble is not None:
        yield "trouble", result.trouble


def _render_statistics(result: Status) -> Iterator[str]:
    excluded = [
        "votes_log",
        "verified",
        "hub",
        "suggestion",
        "workspaces",
        "backup",
        "resident_pid",
        "subscriptions",
        "subscribers",
        "postgres",
        "message_learning",
        *_PRIVATE,
        *_LEADING,
    ]
    if result.trouble is None:
        excluded.append("trouble")
    yield from plain.render_fields_except(result, excluded)


def render_postgres_status(result: Status, screen: Screen) -> Iterator[str]:
    last = result.last_activity_at
    rows = [
        ("users", f"{result.projects:,}"),
        ("facts", f"{result.facts:,} (with messages, current or not)"),
        ("last activity", "none yet" if last is None else f"{format_age(last, screen.now)} ago"),
        ("embedder", result.embedder or "none yet"),
        ("not embedded", format_count(result.pending, "text")),
        ("database", f"{result.path}, {result.bytes / 1e6:,.0f} MB, schema {result.schema}"),
        ("versions", f"Cortex {result.version}, PostgreSQL {result.postgres}"),
    ]
    if result.message_learning is not None:
        rows.append(("users' messages", one_line(result.message_learning.describe())))
    yield from plain.format_pairs(rows)


def _list_summary_rows(result: Status, screen: Screen, label: str) -> Iterator[tuple[str, str]]:
    yield from activity.list_client_rows(result.clients, screen)
    private = f", and {result.current_private_facts:,} private" if result.current_private_facts else ""
    if result.current_facts is None:  # PostgreSQL only estimates its rows
        yield label, f"{result.facts:,} (current or not){private}"
    else:
        yield label, f"{result.current_facts:,}{private}"
    if result.kept_turns:
        yield "conversations", f"{format_count(result.kept_turns, 'turn')} kept in the private database"
    last = result.last_activity_at
    yield "last activity", "none yet" if last is None else f"{format_age(last, screen.now)} ago"
    if result.review_pending >= limits.REVIEW_MENTION_ITEMS:
        yield "review", f"{result.review_pending:,} items pending: run `cortex review`"
    if result.unscrubbed:
        facts = format_count(result.unscrubbed, "forgotten fact")
        yield "sweep", f"pending for {facts}: `cortex doctor` runs it now"
    for state in result.subscriptions:
        yield "subscription", one_line(f"{state.name}: {state.describe(screen.now)}")
    for subscriber in result.subscribers:
        yield "subscriber", one_line(f"{subscriber.describe()} keeps a copy of {subscriber.project}")
    if result.message_learning is not None:
        yield "users' messages", one_line(result.message_learning.describe())
    if result.learning is not None:
        yield from _list_learning_rows(result.learning, screen)


def _list_learning_rows(learning: LearningStatus, screen: Screen) -> Iterator[tuple[str, str]]:
    if (run := learning.last_run) is not None:
        counts = f"{format_count(run.sessions, 'session')}, {format_count(run.facts, 'fact')}, {run.tokens:,} tokens"
        yield "last learn run", f"{run.run}, {format_age(run.started_at, screen.now)} ago, {run.state}: {counts}"
        if run.failure and f"run {run.run} {run.failure}" not in learning.left_out:
            yield "", run.failure
        yield (
            "your repeats",
            f"{learning.repeats:,}, of which the agent had been shown {learning.repeats_after_shown:,}",
        )
    for line in learning.left_out[:_LEFT_OUT_SHOWN]:
        yield "left out", line
    if more := learning.left_out[_LEFT_OUT_SHOWN:]:
        yield "", f"and {len(more):,} more in `cortex status --json`"
    if (daily := learning.daily) is None:
        yield "auto learning", "off: turn it on with `cortex learn --auto`"
        return
    routes = ", ".join(f"{client} to {recipient}" for client, recipient in daily.recipients.items())
    if daily.is_auto:
        yield "auto learning", f"{daily.tokens_today:,} of {daily.max_tokens:,} tokens today; {routes}"
    else:
        yield "daily learning", f"up to {daily.max_tokens:,} tokens; {routes}"
        yield "", "to learn after each session, run `cortex learn --auto`"
    if daily.is_budget_spent:
        yield "", "today's budget is spent; unread prompts wait until tomorrow"
    if daily.attempted_at is None:
        yield "", "starts when the hooks next save a session"
    elif daily.failure:
        yield "", f"failed {format_age(daily.attempted_at, screen.now)} ago: {daily.failure}"
    else:
        yield "", f"last started {format_age(daily.attempted_at, screen.now)} ago"


def _list_ledger_rows(result: Status, screen: Screen) -> Iterator[tuple[str, str]]:
    """Describe the ledgers. Without `--full`, leave out what has never been used and has no problem."""
    log = result.votes_log
    shows_all = screen.full or (log is not None and (log.votes > 0 or not log.takes_votes))
    if shows_all:
        yield from _list_votes_log_rows(log)
    yield from _list_verification_rows(result.verified, screen, shows_unverified=shows_all)


def _list_votes_log_rows(log: VotesFigures | None) -> Iterator[tuple[str, str]]:
    if log is None:
        yield "vote ledger", "none yet: the first vote creates it"
        return
    yield "vote ledger", log.origin
    totals = f"{format_count(log.entries, 'entry', 'entries')}, {format_count(log.votes, 'vote')}"
    yield "holds", f"{totals}, {format_count(log.agents, 'agent')}; last entry at {log.last_entry_at}"
    yield "accepts votes", "yes" if log.takes_votes else f"no: {log.closed}"


def _list_verification_rows(
    runs: list[LastRun], screen: Screen, *, shows_unverified: bool
) -> Iterator[tuple[str, str]]:
    last = {run.log: run for run in runs}
    for log, name, command in (("transactions", "ledger", "ledger"), ("votes", "vote ledger", "vote-ledger")):
        run = last.pop(log, None)
        verify_command = f"`cortex {command} verify`"
        if run is not None:
            yield f"{name} verified", _describe_run(run, screen, verify_command)
        elif shows_unverified:
            yield f"{name} verified", f"never: run {verify_command}"
    for run in last.values():
        yield "verification records", f"damaged: unknown log {run.log[: limits.FINDING_SAID_CHARS]!r}"


def _describe_run(run: LastRun, screen: Screen, verify_command: str) -> str:
    if run.damaged is not None:
        return f"unknown, because the record is damaged ({run.damaged}): run {verify_command}"
    outcome = "valid" if run.ok else f"NOT valid: {', '.join(run.codes)}"
    if run.unchecked:
        outcome = "no problems found" if run.ok else outcome
        outcome += f", but not everything could be read: {'; '.join(run.unchecked)}"
    part = ", new entries only" if run.incremental else ""
    return f"{run.at} ({format_age(run.at, screen.now)}){part}, {outcome}"


def render_diagnosis(result: Diagnosis, screen: Screen) -> Iterator[str]:
    for check in result.checks:
        if check.is_routine and not screen.full:
            continue
        passed = "WARN " if check.warning else "ok   "
        yield f"{passed if check.ok else 'WRONG'}  {one_line(check.name)}: {one_line(check.found)}"
        if check.hint:
            yield f"         {one_line(check.hint)}"
    failed = sum(not check.ok for check in result.checks)
    warnings = [one_line(check.name) for check in result.checks if check.warning]
    if failed:
        yield f"{failed} of {len(result.checks)} checks failed"
    elif warnings:
        yield f"no check failed, but a problem could not be ruled out: {', '.join(dict.fromkeys(warnings))}"
    elif not screen.full and any(check.is_routine for check in result.checks):
        yield "all checks passed; `cortex doctor --full` lists them"
    else:
        yield "all checks passed"


def render_health(result: Health, screen: Screen) -> Iterator[str]:
    yield from (f"{check.status:8}  {one_line(check.name)}: {one_line(check.found)}" for check in result.checks)


def render_documents(result: ImportedDocuments, screen: Screen) -> Iterator[str]:
    documents = [document for document in result.documents if document.name not in result.unknown]
    if documents or not result.unknown:
        yield f"{one_line(result.project)}: {format_count(len(documents), 'document')}"
    for document in documents:
        state = " ended" if result.ended else ", followed" if document.followed else ""
        if result.erased:
            state = " erased from the shared memory"
        state += ", private" if document.private else ""
        yield f"  {one_line(document.name)}  {format_count(document.facts, 'fact')}{state}"
    yield from (f"note: {one_line(note)}" for note in result.notes)
    for each in result.followed:
        pause = f"; paused: {one_line(each.paused)}" if each.paused else ""
        kind = "a client's notes, while the hooks have --follow-memory" if each.kind == "notes" else each.kind
        kind += ", for the project" if each.is_adopted else ""
        project = f" into {one_line(each.project)}" if each.project != result.project else ""
        yield f"following {one_line(each.path)} ({kind}){project}{pause}"
        if each.held:
            yield f"  not imported: {one_line(each.held)}"
        yield from (f"  failed: {one_line(path)}: {one_line(problem)}" for path, problem in each.problems.items())
    yield from (f"no longer following {one_line(name)}" for name in result.unfollowed)
    for name in result.unknown:
        yield f"not found: no imported document or folder is named {one_line(repr(name))}; see `cortex document list`"
    if result.unknown:
        yield "To keep a path out before it is imported, run `cortex import --discover --exclude PATH`."
    if result.next is not None:
        yield f"more: --cursor {shlex.quote(one_line(result.next))}"
