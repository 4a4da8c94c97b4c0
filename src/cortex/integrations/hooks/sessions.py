"""What hooks remember of a session between two events: a small file for each, locked while it is looked at."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base import ids
from cortex.base.system import file_lock, invocation
from cortex.integrations.hooks import folders

# Within how long the same start of a session, told again, is the same.
HOOK_TWICE_SECONDS = 10
HOOK_SESSION_BYTES_MAX = 32 << 10
# Beyond this many facts, a session may hear the earliest again.
HOOK_TOLD_MAX = 2_000
HOOK_SESSIONS_MAX = 200


class Session(Struct):
    """Times in seconds since 1970. `told` has a checksum of each fact that its model was told.

    `episode` is the id of the fact that says what happened, in the memory at `place`. `context_start` is the offset in
    the transcript from which on the model still has it.
    """

    asked: float = 0.0
    source: str = ""
    told: list[int] = []
    context_start: int = 0
    saved: float = 0.0
    place: str = ""
    episode: str | None = None
    # Whether the map of the code is still to be told, because the index was not ready.
    lacks_map: bool = False
    # Whether the briefing left facts out, and no prompt has been matched since.
    lacks_facts: bool = False
    # How many lessons, rules and candidates were stored, and how often the model was nudged to store.
    lessons: int = 0
    rules: int = 0
    candidates: int = 0
    nudges: int = 0
    # The checksum and time of the last prompt that gave a rule or a nudge.
    last_cue: tuple[int, float] = (0, 0.0)


@contextmanager
def session_state(home: Path, session: str) -> Iterator[Session]:
    """What is remembered of a session, to be changed. Where nothing can be written, or it has no name, that is lost."""
    handle = _open(home, session) if session else None
    if handle is None:
        yield Session()
        return
    try:
        with file_lock.locked(handle, "what hooks remember of a session"):
            os.lseek(handle, 0, os.SEEK_SET)  # on Windows the lock is taken elsewhere in the file
            held = os.read(handle, HOOK_SESSION_BYTES_MAX)
            remembered = _read(held)
            yield remembered
            invocation.require_client()
            if (changed := msgspec.json.encode(remembered)) != held:
                os.lseek(handle, 0, os.SEEK_SET)
                os.ftruncate(handle, 0)
                os.write(handle, changed)
    finally:
        os.close(handle)


def is_second(remembered: Session, source: str) -> bool:
    """Whether the same event was answered a moment ago; if not, it is noted as answered now.

    A host that runs the hooks of another besides its own tells everything twice.
    """
    now = time.time()
    if remembered.source == source and 0 <= now - remembered.asked < HOOK_TWICE_SECONDS:
        return True
    remembered.asked, remembered.source = now, source
    return False


def add_told(remembered: Session, checksums: list[int]) -> bool:
    """Note what the model is told. Returns whether any of it is new."""
    news = set(checksums).difference(remembered.told)
    remembered.told = [*remembered.told, *news][-HOOK_TOLD_MAX:]
    return bool(news)


def reset_context(remembered: Session, transcript: str) -> None:
    """Note that the model has lost all that it was told, as in a compaction."""
    remembered.told, remembered.context_start = [], 0
    if transcript:
        with suppress(OSError):  # a new session has none yet
            remembered.context_start = Path(transcript).stat().st_size


def forget_answers(home: Path, session: str, subagent: str) -> None:
    """Note that the last answer may not have reached the model. Telling a fact twice is better than never."""
    for name in (session, name_code_session(session, subagent)):
        with session_state(home, name) as remembered:
            remembered.told, remembered.source, remembered.last_cue = [], "", (0, 0.0)


def name_code_session(session: str, subagent: str) -> str:
    """The name under which the hooks of code memory remember a session or one of its subagents."""
    return session and f"code {session} {subagent}"


def forget_old(home: Path) -> None:
    """Delete the files of all but the sessions that were looked at last."""
    with suppress(OSError):  # another hook is deleting them, or nothing can be written
        found = list(folders.make_folder(home, "sessions").iterdir())
        if len(found) > HOOK_SESSIONS_MAX:
            for path in sorted(found, key=lambda path: path.stat().st_mtime)[:-HOOK_SESSIONS_MAX]:
                path.unlink(missing_ok=True)


def _open(home: Path, session: str) -> int | None:
    try:
        return os.open(
            folders.make_folder(home, "sessions") / f"{ids.uuid8(session)}.json", os.O_RDWR | os.O_CREAT, 0o600
        )
    except OSError:
        return None


def _read(held: bytes) -> Session:
    try:
        return msgspec.json.decode(held, type=Session)
    except msgspec.DecodeError:  # a new file, or one that was cut short
        return Session()
