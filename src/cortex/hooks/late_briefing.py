"""Briefings that wait for a later event, because the client sent no start event that could carry them."""

import os
from contextlib import suppress
from pathlib import Path

from cortex.base.system.files import read_up_to
from cortex.hooks import sessions
from cortex.hooks.events import Event

# Gemini CLI has no event for a finished compaction. It appends the summary and this fixed reply to its transcript.
_GEMINI_COMPACTED = b'"Got it. Thanks for the additional context!"'
_SCANNED_BYTES_MAX = 16 << 20


def take_start_event(home: Path, event: Event) -> Event | None:
    """Return the start event that the session still needs, if any. Of several concurrent hooks, only one gets it."""
    with sessions.open_session_state(home, event.context) as state:
        if event.host == "gemini" and scan_gemini_transcript(state, event.transcript):
            state.pending_start = "compact"
        source = state.pending_start
        if not source or lacks_inherited_text(source, event.transcript):
            return None
        state.pending_start = ""
        state.source = ""  # so that the start is not mistaken for a duplicate
    return event._replace(source=source)


def lacks_inherited_text(source: str, transcript: str) -> bool:
    """Check whether a fork's context is still unknown. Claude Code writes its transcript after the first prompt."""
    return source == "fork" and not os.access(transcript, os.R_OK)


def scan_gemini_transcript(state: sessions.Session, transcript: str) -> bool:
    """Read what the transcript has gained since the last scan, and return whether that includes a compaction."""
    path = Path(transcript)
    with suppress(OSError):  # the session is not recorded
        if path.is_file():
            with path.open("rb") as file:
                size = path.stat().st_size
                file.seek(max(state.scanned_bytes, size - _SCANNED_BYTES_MAX))
                state.scanned_bytes = size
                return _GEMINI_COMPACTED in read_up_to(file, _SCANNED_BYTES_MAX)
    return False
