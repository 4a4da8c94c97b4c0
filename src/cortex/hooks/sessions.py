"""The hooks' state for each agent session, in one small file that is locked while in use."""

import os
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from cortex.base import ids, limits
from cortex.base.system import file_lock, invocation
from cortex.hooks import folders

if TYPE_CHECKING:
    from cortex.sessions.activity.events import FactRef

# An identical event within this time is a duplicate.
HOOK_TWICE_SECONDS = 10
HOOK_SESSION_BYTES_MAX = 128 << 10
# The most facts to remember as shown. Beyond this, a session may see the earliest ones again.
HOOK_TOLD_MAX = 2_000
HOOK_SESSIONS_MAX = 200
# Subagents have a separate limit, so that many of them do not displace the state of their parent.
SUBAGENT_PREFIX = "subagent-"


class Received(Struct, frozen=True, array_like=True):
    """The revision of a fact that a session knows. `is_own` is true if the session wrote it."""

    project: str
    recorded_at: str
    is_own: bool = False


class Session(Struct):
    """A session's state. Times are Unix seconds, and `told` has a checksum of each fact shown to the model.

    `episode` is the id of the session's fact in the memory at `place`. `context_start` is the offset in the transcript
    at which the model's current context begins.
    """

    asked: float = 0.0
    source: str = ""
    told: list[int] = []
    context_start: int = 0
    is_compacted: bool = False
    # The prompts so far. Resuming, forking or compacting a conversation counts as one, since it must have had some.
    prompts: int = 0
    # The source of a start event whose briefing is still due, and how much of the transcript was searched for one.
    pending_start: str = ""
    scanned_bytes: int = 0
    # The ids of the rules that the user stated in the current context.
    stated: list[str] = []
    saved: float = 0.0
    place: str = ""
    episode: str | None = None
    # The number of the turns that the episode was made from, and a digest of their ids.
    episode_turns: tuple[int, str] | None = None
    # True if the next episode replaces a pinned one.
    needs_pin: bool = False
    # True if the code map has not been shown yet, because the index was not ready.
    lacks_map: bool = False
    # True if the briefing omitted facts and no prompt has been matched since.
    lacks_facts: bool = False
    # True once a prompt with a subject was matched, and the number of replies that had pointers to earlier sessions.
    has_task: bool = False
    pointer_replies: int = 0
    # The recorded time of the newest learned fact that a briefing or a prompt's reply has considered.
    learned_until: str = ""
    # The ids of the learned preferences that did not fit in the briefing.
    omitted_rules: list[str] = []
    # True if the user has been told that the server's facts, or those of a database, are missing.
    knows_outage: bool = False
    # True if it was told that the server's history has changed.
    knows_history: bool = False
    # The counts of stored lessons, rules and candidates, and of reminders to store something.
    lessons: int = 0
    rules: int = 0
    candidates: int = 0
    nudges: int = 0
    # The checksum and time of the last prompt that produced a rule or a reminder to store one.
    last_cue: tuple[int, float] = (0, 0.0)
    # The facts whose changes the session is told of, by id, and those that its last prompt's reply corrected.
    received: dict[str, Received] = {}
    corrected: dict[str, Received] = {}
    # The time up to which the activity record was searched for the session's tool calls.
    tools_read_at: str = ""
    # The folder in which it began, its repository's main working tree, and the other repositories that it wrote in.
    folders: list[str] = []


@contextmanager
def open_session_state(home: Path, session: str) -> Iterator[Session]:
    """Yield a session's state and save any changes. Without a session id or a writable file, changes are lost."""
    handle = _open(home, session) if session else None
    if handle is None:
        yield Session()
        return
    try:
        with file_lock.hold_lock(handle, "a session's hook state"):
            stored = os.read(handle, HOOK_SESSION_BYTES_MAX)
            state = _read(stored)
            yield state
            invocation.require_client()
            if (changed := msgspec.json.encode(state)) != stored:
                with suppress(OSError):  # on a full disk, the hook must still reply
                    os.lseek(handle, 0, os.SEEK_SET)
                    os.ftruncate(handle, 0)
                    os.write(handle, changed)
    finally:
        os.close(handle)


def is_duplicate_event(state: Session, source: str) -> bool:
    """Check whether the same event was handled a moment ago. If not, record it as handled now.

    A client that runs another client's hooks as well as its own reports every event twice.
    """
    now = time.time()
    if state.source == source and 0 <= now - state.asked < HOOK_TWICE_SECONDS:
        return True
    state.asked = now
    state.source = source
    return False


def mark_shown(state: Session, checksums: list[int]) -> bool:
    """Record what the model is shown, and return whether any of it is new."""
    unseen = set(checksums).difference(state.told)
    state.told = [*state.told, *unseen][-HOOK_TOLD_MAX:]
    return bool(unseen)


def mark_received(state: Session, facts: Iterable[FactRef], *, is_own: bool = False) -> None:
    """Watch facts for changes. An earlier revision stays on the list until the session is told that it changed."""
    for fact in facts:
        if fact.project:  # some references name no revision
            earlier = state.received.pop(fact.id, None)
            state.received[fact.id] = earlier or Received(fact.project, fact.recorded_at, is_own)
    state.received = dict(list(state.received.items())[-limits.HOOK_RECEIVED_MAX :])


def reset_context(state: Session, transcript: str) -> None:
    """Record that the model has lost the conversation so far."""
    state.told = []
    state.stated = []
    state.context_start = 0
    state.is_compacted = True
    if transcript:
        with suppress(OSError):  # a new session has no transcript yet
            state.context_start = Path(transcript).stat().st_size


def forget_answers(home: Path, session: str, subagent: str) -> None:
    """Reset the state, because the last reply may have been lost. It is better to repeat a fact than to omit it."""
    for name in (SUBAGENT_PREFIX + subagent if subagent else session, name_code_session(session, subagent)):
        with open_session_state(home, name) as state:
            state.told = []
            state.source = ""
            state.last_cue = (0, 0.0)
            state.has_task = state.has_task and state.prompts > 1
            state.learned_until = ""
            state.received |= state.corrected


def name_code_session(session: str, subagent: str) -> str:
    return session and f"code {session} {subagent}"


def has_saved_episode(home: Path, place: str) -> bool:
    """Check whether any of the recent sessions was saved in the memory at `place`."""
    for path in home.glob("hooks/sessions/*"):  # creates no folder, because `install --dry-run` calls this
        with suppress(OSError):  # another hook is deleting it
            if _read(path.read_bytes()).place == place:
                return True
    return False


def forget_old(home: Path) -> None:
    with suppress(OSError):  # another hook is deleting them, or the folder is read-only
        paths = list(folders.make_folder(home, "sessions").iterdir())
        for is_subagent in (False, True):
            group = [path for path in paths if path.name.startswith(SUBAGENT_PREFIX) == is_subagent]
            if len(group) > HOOK_SESSIONS_MAX:
                for path in sorted(group, key=lambda path: path.stat().st_mtime)[:-HOOK_SESSIONS_MAX]:
                    path.unlink(missing_ok=True)


def _open(home: Path, session: str) -> int | None:
    prefix = SUBAGENT_PREFIX if session.startswith(SUBAGENT_PREFIX) else ""
    try:
        return os.open(
            folders.make_folder(home, "sessions") / f"{prefix}{ids.uuid8(session)}.json", os.O_RDWR | os.O_CREAT, 0o600
        )
    except OSError:
        return None


def _read(stored: bytes) -> Session:
    try:
        return msgspec.json.decode(stored, type=Session)
    except msgspec.DecodeError:  # a new or truncated file
        return Session()
