"""Text output of `cortex learn`."""

from collections.abc import Iterator, Mapping, Sequence

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli.output.plain import format_pairs
from cortex.cli.terminal import Screen, one_line, wrap
from cortex.sessions.learned.daily import DailyConsent
from cortex.sessions.learning.model import ConfiguredModel, LearnedFact, LearnReport
from cortex.sessions.learning.planning import DEFAULT_DAYS, RunPlan
from cortex.sessions.learning.transcripts.digests import CLIENTS
from cortex.sessions.learning.undoing import UndoneRun

_INDENT = " " * 10
_CONTENTS = (
    "The requests contain your prompts, the start of each answer, and stored facts,",
    "including private ones. Tool output, <private> text and detected secrets are",
    "left out.",
)


def describe_plan(project: str, plan: RunPlan, models: Mapping[str | None, ConfiguredModel]) -> Iterator[str]:
    yield f"To learn about {one_line(project)}, Cortex will send:"
    rows = []
    for client, model in models.items():
        size = plan.sizes[client]
        if client is None:
            subject = f"{format_count(size.facts, 'stored fact')} to tidy"
        else:
            subject = f"{format_count(size.sessions, 'session')} of {client}"
        rows.append((f"  {subject}", f"to {one_line(model.describe())}, up to {size.tokens:,} tokens"))
    yield from format_pairs(rows)
    yield f"Failed requests are retried. Refused ones are resent in parts, up to {plan.resend_tokens:,} more tokens."
    yield from _CONTENTS
    for problem in plan.digests.problems:
        yield f"warning: {one_line(problem)}"


def describe_no_sessions(project: str, since: str | None, clients: Sequence[str]) -> Iterator[str]:
    yield f"No unread sessions of {', '.join(clients or CLIENTS)} in the project {one_line(project)}."
    if since is None:
        yield f"That covers the last {DEFAULT_DAYS} days. To read further back, run `cortex learn --since 90d`."


def describe_daily(consent: DailyConsent, models: Mapping[str, ConfiguredModel]) -> Iterator[str]:
    yield f"To learn about {one_line(consent.project)}, Cortex will send up to {consent.max_tokens:,} tokens a day:"
    yield from format_pairs(
        (f"  unread sessions of {client}", f"to {one_line(model.describe())}") for client, model in models.items()
    )
    yield from _CONTENTS


def render_changes(report: LearnReport, screen: Screen) -> Iterator[str]:
    for line in _list_changes(report):
        yield from [line] if screen.width is None else wrap(line, screen.width, _INDENT)


def _list_changes(report: LearnReport) -> Iterator[str]:
    for fact in report.learned:
        yield from _describe_fact(fact, "unsure" if fact.doubt else "learned")
    for fact in report.repeated:
        yield from _describe_fact(fact, "said again")
    for marked in report.marked:
        yield f"{shorten_id(marked.id)}  marked as {marked.mark}: {one_line(marked.content)}"


def _describe_fact(fact: LearnedFact, label: str) -> Iterator[str]:
    yield f"{shorten_id(fact.id)}  {label}: {one_line(fact.content)}"
    yield _INDENT + one_line(f'"{fact.quote}" ({fact.client}, {times.parse(fact.at).astimezone():%Y-%m-%d})')
    if fact.doubt:
        yield f"{_INDENT}waits in the review: {one_line(fact.doubt)}"


def render_summary(report: LearnReport, *, is_printed: bool) -> Iterator[str]:
    if not (report.sessions or report.judged or report.learned or report.marked):
        if report.problems or report.tokens:
            yield "Nothing was learned."
        return
    unsure = sum(fact.doubt is not None for fact in report.learned)
    if report.sessions:
        facts = format_count(len(report.learned), "fact")
        if unsure:
            facts += f" ({unsure:,} unsure)"
        yield f"Learned {facts} from {format_count(report.sessions, 'session')}."
    if report.judged:
        yield f"Checked {format_count(report.judged, 'stored fact')}."
    yield f"The requests had about {report.tokens:,} tokens."
    if is_printed:
        # The report counts only the sessions of this request's clients.
        yield "To continue, print the next request."
    elif report.sessions_left or report.facts_left:
        sessions = format_count(report.sessions_left, "session")
        left = f"{sessions} to read, {format_count(report.facts_left, 'fact')} to tidy"
        yield f"Left: {left}. To continue, run `cortex learn` again."
    steps = []
    if report.learned or report.marked:
        steps.append(("cortex review", "accept, correct or share the results"))
    if report.learned or report.marked or report.repeated:
        steps.append((f"cortex learn --undo {report.run}", "undo this run"))
    yield from format_pairs((f"  {command}", purpose) for command, purpose in steps)


def render_undone(result: UndoneRun) -> Iterator[str]:
    erased = format_count(len(result.erased), "fact")
    yield f"Undid run {result.run}: erased {erased} and removed {format_count(result.marks, 'mark')}."
    yield "Its repeats no longer count, and the next `cortex learn` reads its sessions again."
    if result.kept:
        yield f"Kept the facts that were accepted, changed, pinned or shared: {' '.join(map(shorten_id, result.kept))}"
