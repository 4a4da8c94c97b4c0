"""What the user has asked to forget, as far as it concerns one agent session."""

from collections.abc import Sequence
from contextlib import closing

import apsw
from msgspec import Struct

from cortex.db.connect import connect_reader
from cortex.db.sqlite_errors import translate
from cortex.memory.erasure import forgotten_phrases
from cortex.memory.projects import private_record
from cortex.memory.sessions import recent_sessions
from cortex.memory.sessions.recent_sessions import RecentSession
from cortex.ops import kept_turns
from cortex.settings import Settings, unkept
from cortex.settings.unkept import Subject


class Withdrawn(Struct):
    """The withdrawals that may concern a session. Two are equal unless the user forgot something in between."""

    turn_ids: set[str]
    until: float | None
    entry: RecentSession | None

    def covers(self, turn_id: str, began: float) -> bool:
        """Check whether a turn that began at this Unix time is forgotten completely."""
        return turn_id in self.turn_ids or (self.until is not None and began <= self.until)

    def has_phrases(self, began: float) -> bool:
        return self.entry is not None

    def mask(self, text: str, began: float) -> str:
        """Replace the forgotten phrases in a text of a turn that began at this Unix time."""
        return text if self.entry is None else forgotten_phrases.remove_phrases(self.entry, text)


def load_withdrawn(settings: Settings, session_ids: Sequence[str], project: str, turn_ids: Sequence[str]) -> Withdrawn:
    """Read the withdrawals for a session and those that it was forked from. Raises OSError or a CortexError."""
    subjects: list[Subject] = [("project", project), *(("session", session_id) for session_id in session_ids)]
    ends = [ended for _, ended in unkept.list_erasures(settings.home, subjects)]
    entry = recent_sessions.find_session(recent_sessions.read_sessions(settings.home), next(iter(session_ids), ""))
    phrases = None
    if entry and entry.forgotten:
        phrases = RecentSession(session="", host="", client="", began_at=0, forgotten=entry.forgotten, salt=entry.salt)
    forgotten: set[str] = set()
    if private_record.has_content(settings.private_db):
        try:
            with closing(connect_reader(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
                forgotten = {turn_id for turn_id in turn_ids if kept_turns.is_forgotten(tx, turn_id)}
        except apsw.Error as error:
            raise translate(error, str(settings.private_db)) from error
    return Withdrawn(forgotten, max(ends, default=None), phrases)
