"""The parts of an episode for a session that a hook saves: its task, outcome and units."""

import time
from pathlib import Path

from cortex.integrations.hooks.session_summary import SessionSummary
from cortex.integrations.hooks.transcripts import SessionLog
from cortex.memory.episodes.model import EPISODE_UNITS_MAX, EpisodeData
from cortex.sensitive import credentials, personal
from cortex.settings import Settings

TOUCHED_SECONDS = 20
_SUBJECTS_MAX = 3
_ADDRESS_BYTES_MAX = 300


def describe_episode(
    settings: Settings, host: str, folder: Path, log: SessionLog, summary: SessionSummary
) -> EpisodeData | None:
    """None for a session that changed nothing. A commit is the only sign of success that needs no model to read."""
    if not (summary.files or summary.subjects):
        return None
    units: list[str] = []
    # The name of a unit may quote what is private.
    if summary.files and not log.private and settings.code_enabled != "off" and settings.code_folder.is_dir():
        from cortex.integrations.hooks.code_questions import HookQuestions  # only where code memory is in use

        questions = HookQuestions(settings, host, folder, time.monotonic() + TOUCHED_SECONDS, may_register=False)
        since = f"{next(iter(log.commits))}^" if log.commits else None
        units = questions.list_touched([folder / path for path in summary.files], since)
    return EpisodeData(
        task="; ".join(summary.subjects[:_SUBJECTS_MAX]) or summary.content.partition("\n")[0],
        outcome="success" if summary.subjects else "unknown",
        units=list(filter(_is_storable, (units or summary.files)[:EPISODE_UNITS_MAX])),
    )


def _is_storable(address: str) -> bool:
    is_plain = address.isprintable() and len(address.encode()) <= _ADDRESS_BYTES_MAX
    return is_plain and not (credentials.find(address) or personal.find(address))
