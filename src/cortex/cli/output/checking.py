"""Text output of `cortex check`."""

from collections import Counter
from collections.abc import Iterator, Sequence

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import quote
from cortex.cli.terminal import Screen, one_line, wrap
from cortex.memory.recall import ranks
from cortex.sessions.learning.model import ConfiguredModel
from cortex.trust.checking.checkup import Checkup
from cortex.trust.checking.model import CheckReport, Contradiction, GoneName
from cortex.trust.checking.session_errors import RecurringError, SessionErrors

# `--json` has all of them.
_GONE_SHOWN = 10
_PLACES_SHOWN = 3
_FACT_CHARS = 100
_KNOWN_CONTRADICTIONS_SHOWN = 10
_DETAIL_INDENT = 11


def describe_plan(checkup: Checkup, model: ConfiguredModel, max_tokens: int) -> Iterator[str]:
    proposals = sum(ranks.is_proposed(item.fact) for item in checkup.due)
    among = f", {format_count(proposals, 'proposal')} among them" if proposals else ""
    branch = f"{one_line(checkup.files.branch)} at {checkup.files.commit[:8]}"
    yield f"To check {format_count(len(checkup.due), 'fact')}{among}, Cortex will send up to {max_tokens:,} tokens"
    yield f"  to {one_line(model.describe())}"
    yield f"The requests contain these facts, file names and source code of {branch}."
    yield "Secrets files and detected secrets are left out. Failed requests are retried."
    if proposals and not checkup.report.may_admit:
        yield "You are not the project's checker, so a confirmation is only a vote for a proposal."


def render_gone(names: Sequence[GoneName], screen: Screen) -> Iterator[str]:
    if not names:
        yield "Found no fact that names a removed path or script."
        return
    yield f"Gone from the repository, but still named ({len(names):,}):"
    for gone in names[:_GONE_SHOWN]:
        places = gone.files or list(map(shorten_id, gone.facts))
        shown = ", ".join(places[:_PLACES_SHOWN]) + (", …" if places[_PLACES_SHOWN:] else "")
        date = times.format_local(gone.removed_at, "%Y-%m-%d")
        yield from _indent(
            f"{gone.name}: removed on {date}, named by {format_count(len(gone.facts), 'fact')} ({shown})", 2, screen
        )
    more = f"{len(names) - _GONE_SHOWN:,} more. " if names[_GONE_SHOWN:] else ""
    yield f"  {more}To decide them, run `cortex review --kind stale`."


def render_contradictions(report: CheckReport, screen: Screen, *, is_new: bool) -> Iterator[str]:
    selected = [each for each in report.contradictions if each.is_new == is_new]
    shown = selected if is_new else selected[:_KNOWN_CONTRADICTIONS_SHOWN]
    if selected:
        yield (
            f"Contradicted by {one_line(report.branch)}:"
            if is_new
            else f"Contradicted in earlier checks ({len(selected):,}):"
        )
    previous = None
    for each in shown:
        if previous != (each.fact, each.statement):
            yield from _indent(f"{shorten_id(each.fact)} {_name_source(each)} says: {each.statement}", 2, screen)
        previous = each.fact, each.statement
        yield from _indent(each.cite(), _DETAIL_INDENT, screen)
        if each.why and is_new:
            yield from _indent(each.why, _DETAIL_INDENT, screen)
    if len(selected) > len(shown):
        yield f"  {len(selected) - len(shown):,} more are in `cortex review --kind disputed`."


def _name_source(contradiction: Contradiction) -> str:
    """Name the line to fix, or else quote the fact, since its false part may be a single word."""
    is_whole = len(contradiction.statement) > _FACT_CHARS // 2
    return contradiction.fix or ("It" if is_whole else quote(contradiction.content, _FACT_CHARS))


def render_summary(report: CheckReport) -> Iterator[str]:
    verdicts = Counter(fact.verdict for fact in report.checked)
    counts = (
        f"{verdicts['confirmed']} confirmed, {verdicts['contradicted']} contradicted, {verdicts['unclear']} cannot tell"
    )
    tokens = f", with about {report.tokens:,} tokens" if report.tokens else ""
    yield f"Checked {format_count(len(report.checked), 'fact')}{tokens}: {counts}."
    yield from _describe_proposals(report)
    if verdicts["contradicted"]:
        yield "Agents now get the objections with those facts. Correct them, or decide in `cortex review`."
    if report.facts_left:
        yield f"Left for the next run: {format_count(report.facts_left, 'fact')}."


def _describe_proposals(report: CheckReport) -> Iterator[str]:
    if report.admitted:
        yield f"Admitted: {' '.join(map(shorten_id, report.admitted))}"
    confirmed = [fact.id for fact in report.checked if fact.is_proposal and fact.verdict == "confirmed"]
    if waiting := [shorten_id(fact_id) for fact_id in confirmed if fact_id not in report.admitted]:
        why = "`cortex show ID` says why" if report.may_admit else "you are not the project's checker"
        yield f"Confirmed, but not admitted ({why}): {' '.join(waiting)}"


def _indent(text: str, cells: int, screen: Screen) -> list[str]:
    line = " " * cells + one_line(text)
    return [line] if screen.width is None else wrap(line, screen.width, " " * _DETAIL_INDENT)


def render_session_errors(result: SessionErrors, screen: Screen) -> list[str]:
    """Return the lines for the errors. The caller reports the result's problems and notes."""
    since = times.format_local(result.since, "%Y-%m-%d")
    if not result.sessions:
        return [f"No agent sessions of this project were found since {since}."]
    sessions = f"{format_count(result.sessions, 'agent session')} since {since}"
    if not result.errors:
        return [f"No error keeps returning in {sessions}."]
    lines = [f"Errors that came back in {sessions}:"]
    for error in result.errors:
        details = [_describe_dates(error), f"command: {error.command}"]
        if error.rule_path:
            details.append(f"{error.rule_path}:{error.rule_line}: {error.rule_text}")
        lines.append(screen.line([("  ", False), (one_line(error.error), not error.is_gone)]))
        lines += [screen.line([(f"    {one_line(detail)}", False)]) for detail in details]
    return lines


def _describe_dates(error: RecurringError) -> str:
    first, last = (f"{times.parse(at).astimezone():%Y-%m-%d}" for at in (error.first_at, error.last_at))
    text = f"{format_count(error.sessions, 'session')}, {first} to {last}"
    if error.is_gone:
        return f"{text}; not seen since, in {format_count(error.sessions_since, 'later session')}"
    return text
