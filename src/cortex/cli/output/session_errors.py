"""Text output of the errors that keep returning in agent sessions."""

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.cli.terminal import Screen, one_line
from cortex.trust.checking.session_errors import RecurringError, SessionErrors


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
