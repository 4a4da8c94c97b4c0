"""Chooses the session that a request to continue means."""

import time
from contextlib import suppress
from pathlib import Path

from cortex.errors import Unavailable
from cortex.memory.prompts import terms
from cortex.sessions import tasks, unfinished
from cortex.sessions.kept import recent_sessions
from cortex.sessions.unfinished import SessionState

# A hand-over reads the transcripts of this many earlier sessions of the same work: the first and the latest ones.
CONTINUED_MAX = 3
_PAUSE_SECONDS = 86_400


def choose_session(text: str, states: list[SessionState]) -> SessionState | None:
    """Return the session that a request to continue names by its id, title or client, or else the best one.

    "Finish the README" is a new task, unless a session is about that. A finished session is chosen only by its id, or
    if nothing is unfinished and the request names no subject.
    """
    request = tasks.find_continuation(text)
    if request is None or not states:
        return None
    rest = text[: request.start()] + " " + text[request.end() :]
    if named := [state for state in states if state.short_id in rest.lower()]:
        return named[0]
    states = unfinished.drop_continued(states)

    def count_shared_words(state: SessionState) -> int:
        names = [state.title, state.entry.host, state.entry.branch]
        return len(terms.list_shared_words(rest, " ".join(names)))

    best = max((state for state in states if state.is_unfinished), key=count_shared_words, default=None)
    if best is not None and count_shared_words(best):
        return best
    if request.lastgroup is None:
        return None
    has_subject = bool(terms.extract_request(rest.strip(" ?")))
    if states[0].is_offered:
        return None if has_subject and request.lastgroup == "object" else states[0]
    if has_subject:
        return None
    # A small fix in between does not end the work that was cut off on the same day.
    paused = (state for state in states if state.is_unfinished and time.time() - state.active_at < _PAUSE_SECONDS)
    return states[0] if request.lastgroup == "question" else next(paused, states[0])


def record_takeover(home: Path, session_id: str, chosen: SessionState) -> None:
    """Note that a session continues another, so that its own hand-over includes that one's task."""
    chain = [*chosen.entry.continues, chosen.entry.session]
    if len(chain) > CONTINUED_MAX:
        del chain[1]
    # Without this note, both sessions stay on offer. A client's sandbox may forbid the write.
    with suppress(OSError, Unavailable), recent_sessions.change_sessions(home) as sessions:
        if entry := recent_sessions.find_session(sessions, session_id):
            entry.continues = [earlier for earlier in chain if earlier != session_id]
