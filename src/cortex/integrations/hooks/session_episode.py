"""The parts of an episode for a session that a hook saves: its task, outcome and units."""

import time
from pathlib import Path

from msgspec import structs

from cortex.integrations.hooks.session_summary import SessionSummary
from cortex.integrations.hooks.transcripts import SessionLog
from cortex.memory.episodes.model import EPISODE_UNITS_MAX, EpisodeData, parse_session
from cortex.sensitive import credentials, personal
from cortex.settings import Settings

TOUCHED_SECONDS = 20
_ADDRESS_BYTES_MAX = 300


def describe_episode(
    settings: Settings, host: str, folder: Path, log: SessionLog, summary: SessionSummary
) -> EpisodeData | None:
    """None without changes or without code memory: the summary's text then says all there is to say."""
    if not summary.files or settings.code_enabled == "off" or not settings.code_folder.is_dir():
        return None
    units: list[str] = []
    # The name of a unit may quote what is private.
    if not log.private:
        from cortex.integrations.hooks.code_questions import HookQuestions  # only where code memory is in use

        questions = HookQuestions(settings, host, folder, time.monotonic() + TOUCHED_SECONDS, may_register=False)
        since = f"{next(iter(log.commits))}^" if log.commits else None
        units = questions.list_touched([folder / path for path in summary.files], since)
    return structs.replace(
        parse_session(summary.content),
        units=list(filter(_is_storable, (units or summary.files)[:EPISODE_UNITS_MAX])),
    )


def _is_storable(address: str) -> bool:
    is_plain = address.isprintable() and len(address.encode()) <= _ADDRESS_BYTES_MAX
    return is_plain and not (credentials.find(address) or personal.find(address))
