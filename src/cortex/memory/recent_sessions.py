"""The list of this machine's recent agent sessions, from which another session can take over.

An entry points to a transcript, which is read only for a hand-over. So no copy of its text can reach a database.
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, TypeAlias

import msgspec
from msgspec import Struct

from cortex.base.system import file_lock, files

RECENT_SECONDS = 7 * 86_400
RECENT_SESSIONS_MAX = 200
RECENT_PROJECT_SESSIONS_MAX = 30

# The last event that the hooks saw: a prompt, the end of its turn, or the end of the session during a turn.
SessionPhase: TypeAlias = Literal["prompted", "answered", "ended"]


class RecentSession(Struct, kw_only=True, omit_defaults=True):
    """One session. Times are Unix seconds, and `flags` name its memory, project and agent."""

    session: str
    host: str
    client: str
    began_at: float
    flags: dict[str, str] = {}
    folder: str = ""
    transcript: str = ""
    prompted_at: float = 0.0
    worktree: str = ""
    branch: str = ""
    phase: SessionPhase = "prompted"
    # The title of its latest task. It stays empty after a prompt with a secret, which later prompts may repeat.
    title: str = ""
    has_secret: bool = False
    # True if the transcript has turns from before this entry. `forget` missed them, so they are not handed over.
    is_resumed: bool = False
    # The sessions whose work it took over, oldest first.
    continues: list[str] = []
    # What the last save found: the id of its episode, the transcript's size, and whether its plan had steps left.
    episode: str = ""
    saved_bytes: int = 0
    has_steps_left: bool = False
    # True if a later session has changed files in its worktree.
    is_superseded: bool = False
    # The number of words and the salted hash of each phrase that was forgotten since it began.
    forgotten: list[tuple[int, bytes]] = []
    salt: bytes = b""

    @property
    def project(self) -> str:
        return self.flags.get("project", "")


def locate_list(home: Path) -> Path:
    return home / "hooks" / "recent.json"


def read_sessions(home: Path) -> list[RecentSession]:
    """Return the sessions, the most recently prompted first. Raises OSError if the list exists but is unreadable."""
    try:
        sessions = msgspec.json.decode(locate_list(home).read_bytes(), type=list[RecentSession])
    except (FileNotFoundError, NotADirectoryError, msgspec.DecodeError):  # A power loss may leave it empty.
        return []
    oldest = time.time() - RECENT_SECONDS
    return [session for session in sessions if session.prompted_at > oldest]


def find_session(sessions: list[RecentSession], session_id: str) -> RecentSession | None:
    return next((session for session in sessions if session.session == session_id), None)


@contextmanager
def change_sessions(home: Path, *, is_durable: bool = False) -> Iterator[list[RecentSession]]:
    """Yield the sessions, and save any change to them. Raises OSError or Unavailable.

    Hooks do not wait for the disk. An erasure does, with `is_durable`.
    """
    path = locate_list(home)
    handle = os.open(path.with_suffix(".lock"), os.O_RDWR | os.O_CREAT, 0o600)
    try:
        with file_lock.hold_lock(handle, "the list of recent sessions"):
            sessions = read_sessions(home)
            yield sessions
            content = msgspec.json.encode(_limit_sessions(sessions))
            # A killed hook may have left this file behind, with a title that is now being erased.
            temporary = path.with_suffix(".new")
            files.remove_file(temporary)
            if is_durable:
                files.replace_atomically(path, content)
            else:
                temporary.touch(0o600)
                temporary.write_bytes(content)
                files.move_file(temporary, path)
    finally:
        os.close(handle)


def remove_sessions(home: Path, is_removed: Callable[[RecentSession], bool]) -> None:
    if locate_list(home).exists():
        with change_sessions(home, is_durable=True) as sessions:
            sessions[:] = [session for session in sessions if not is_removed(session)]


def _limit_sessions(sessions: list[RecentSession]) -> list[RecentSession]:
    retained = []
    counts: dict[str, int] = {}
    for session in sorted(sessions, key=lambda session: session.prompted_at, reverse=True):
        counts[session.project] = counts.get(session.project, 0) + 1
        if counts[session.project] <= RECENT_PROJECT_SESSIONS_MAX:
            retained.append(session)
    return retained[:RECENT_SESSIONS_MAX]
