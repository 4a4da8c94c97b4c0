"""The list of this machine's recent agent sessions, from which another session can take over.

An entry points to a transcript, which is read only for a hand-over. So no copy of its text can reach a database.
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct

from cortex.base.system import file_lock, files
from cortex.errors import Unavailable
from cortex.settings import Settings

RECENT_SECONDS = 7 * 86_400
RECENT_SESSIONS_MAX = 200
# A project keeps this many finished sessions, and as many unfinished ones. Idle ones count separately.
RECENT_GROUP_SESSIONS_MAX = 20
# These clients delete the turns that a rewind undoes from the transcript.
DELETES_UNDONE_TURNS = ("copilot",)

# The last event that the hooks saw: a prompt, the end of its turn, or the end of the session during a turn.
type SessionPhase = Literal["prompted", "answered", "ended"]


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
    keeps_conversation: bool = False
    phase: SessionPhase = "prompted"
    answered_at: float = 0.0
    # True if subagents were still working when its last turn ended.
    has_running_subagents: bool = False
    # The transcript's size at each prompt that has not been checked for a rewind yet.
    unchecked_offsets: list[int] = []
    # Its size at the prompt that gave the title.
    title_offset: int = 0
    # True if the user edited a prompt and the client began a new file, of which no save knows yet.
    has_new_file: bool = False
    # The title of its latest task. It stays empty after a prompt with a secret, which later prompts may repeat.
    title: str = ""
    # True if a `forget` has dropped the title, which must then be read from the transcript.
    is_title_stale: bool = False
    has_secret: bool = False
    # The checksums of its prompts with a secret or private text, if its client deletes undone turns.
    sensitive_prompts: set[int] = set()
    # True if all its turns so far are forgotten. Like the title, this only spares the hooks a look at the transcript.
    is_withdrawn: bool = False
    # The sessions whose work it took over, oldest first.
    continues: list[str] = []
    # What the last save found: the transcript's size, and whether its plan had steps left.
    saved_bytes: int = 0
    has_steps_left: bool = False
    # True if a script ran it, and it changed nothing.
    is_idle: bool = False
    # True if a later session has changed files in its worktree.
    is_superseded: bool = False
    # Only release 0.4.0 wrote these: the hashes of forgotten phrases, and the time up to which it had too many.
    forgotten: list[tuple[int, int, bytes]] = []
    lacks_phrases: bool = False
    since: float | None = None
    salt: bytes = b""

    @property
    def project(self) -> str:
        return self.flags.get("project", "")

    def uses_memory(self, settings: Settings) -> bool:
        if "url" in self.flags:
            return self.flags["url"] == settings.url
        return self.flags.get("db") == str(settings.place.db)


def locate_list(home: Path) -> Path:
    return home / "hooks" / "recent.json"


def read_sessions(home: Path, *, with_expired: bool = False) -> list[RecentSession]:
    """Return the sessions, the most recently prompted first. Raises OSError if the list exists but is unreadable."""
    try:
        sessions = msgspec.json.decode(locate_list(home).read_bytes(), type=list[RecentSession])
    except FileNotFoundError, NotADirectoryError, msgspec.DecodeError:  # A power loss may leave it empty.
        return []
    oldest = time.time() - RECENT_SECONDS
    return [session for session in sessions if with_expired or session.prompted_at > oldest]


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


def rename_project(settings: Settings, old: str, new: str) -> None:
    def is_affected(session: RecentSession) -> bool:
        return session.project == old and session.uses_memory(settings)

    with suppress(OSError, Unavailable):  # The sessions are then no longer offered under the new name.
        if any(map(is_affected, read_sessions(settings.home))):
            with change_sessions(settings.home) as sessions:
                for session in filter(is_affected, sessions):
                    session.flags["project"] = new


def _limit_sessions(sessions: list[RecentSession]) -> list[RecentSession]:
    """Keep each project's latest sessions. A script's many finished sessions must not displace an unfinished one."""
    retained = []
    counts: dict[tuple[str, bool, bool], int] = {}
    for session in sorted(sessions, key=lambda session: session.prompted_at, reverse=True):
        is_finished = session.phase == "answered" and not (session.has_steps_left or session.has_running_subagents)
        group = session.project, is_finished, session.is_idle
        counts[group] = counts.get(group, 0) + 1
        if counts[group] <= RECENT_GROUP_SESSIONS_MAX:
            retained.append(session)
    return retained[:RECENT_SESSIONS_MAX]
