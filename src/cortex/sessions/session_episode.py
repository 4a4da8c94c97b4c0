"""The episode data of a session that a hook saves: its task, outcome, lessons and symbols."""

from pathlib import Path

from cortex.base.sensitive import credentials, personal
from cortex.parts import LIST_TOUCHED
from cortex.sessions.episodes.model import (
    EPISODE_UNITS_MAX,
    EpisodeData,
    EpisodeOutcome,
    parse_session,
    read_commit_subjects,
)
from cortex.sessions.session_log import SessionLog
from cortex.sessions.session_summary import SessionSummary
from cortex.settings import Settings

_ADDRESS_BYTES_MAX = 300


def describe_episode(
    settings: Settings, host: str, folder: Path, log: SessionLog, summary: SessionSummary
) -> EpisodeData | None:
    """Return a session's episode data, or None if it would add nothing to the summary's text."""
    has_code = uses_code_memory(settings)
    is_tested = log.tests_passed is not None and bool(summary.files or log.commits or log.quiet_commits)
    if not (summary.lessons or (summary.files and has_code) or is_tested):
        return None
    units: list[str] = []
    # A symbol's name may quote private text.
    if has_code and summary.files and not summary.had_private_text and (list_touched := LIST_TOUCHED.find()):
        since = f"{next(iter(log.commits))}^" if log.commits else None
        units = list_touched(settings, host, folder, [folder / path for path in summary.files], since)
    subjects = read_commit_subjects(summary.content)
    outcome = _judge_outcome(log, has_commits=bool(subjects))
    return EpisodeData(
        task=subjects or summary.answer or parse_session(summary.content).task,
        outcome=outcome,
        basis="assumed" if outcome == "unknown" else "tested",
        lessons=summary.lessons,
        units=list(filter(_is_storable, (units or summary.files)[:EPISODE_UNITS_MAX])),
    )


def uses_code_memory(settings: Settings) -> bool:
    return settings.code_enabled != "off" and settings.code_folder.is_dir()


def _judge_outcome(log: SessionLog, *, has_commits: bool) -> EpisodeOutcome:
    """Judge the outcome by the tests. A commit alone is not a success, since a rollback is a commit too."""
    if not (log.files or has_commits):
        return "unknown"
    if log.tests_passed is False:
        return "partial" if has_commits else "failure"
    return "success" if log.tests_passed else "unknown"


def _is_storable(address: str) -> bool:
    is_plain = address.isprintable() and len(address.encode()) <= _ADDRESS_BYTES_MAX
    return is_plain and not (credentials.find(address) or personal.find(address))
