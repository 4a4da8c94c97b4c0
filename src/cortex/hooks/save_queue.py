"""The save queue. A hook writes an entry, and a background process saves it after the hook has exited.

The client therefore never waits for the database to open, and an entry that fails stays queued for the next process.
"""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from cortex.base import ids, times
from cortex.base.system import file_lock, files
from cortex.documents.notes import MemoryFolder
from cortex.errors import CortexError, Unavailable
from cortex.hooks import folders, sessions
from cortex.hooks.events import Event, get_action, load_settings
from cortex.integrations import clients
from cortex.sessions.transcripts import cues

if TYPE_CHECKING:
    from cortex.sessions.kept.recent_sessions import RecentSession

# The interval at which a running session is saved.
HOOK_SAVE_SECONDS = 600
HOOK_WAITING_MAX = 100
RULE_STUCK_SECONDS = 120
# A session that still cannot be saved after this long is dropped.
HOOK_WAITING_SECONDS = 30 * 86_400

# The option of `cortex hook --waiting` that imports the changed followed files instead of saving the queue.
FOLLOWED = "--followed"
# This option follows it if the hook waits for that import.
AWAITED = "--awaited"
# With this option, it updates the cache of a repository's removed paths and scripts.
REPOSITORY = "--repository"
# With this option, it takes databases over from a crashed system.
TAKE_OVER = "--take-over"
# With this option, it checks the history of a connected project's server.
HISTORY = "--history"

_TAKEN = ".taken"
# File name prefixes. Session entries have none.
_RULE = "rule-"
_CANDIDATE = "candidate-"
_FOLDERS = "notes-"
_START = "start-"
_CONVERSATION = "conversation-"


class QueuedSession(Struct, frozen=True, kw_only=True):
    """A snapshot of a session to save. `flags` pin its settings, because a process from another shell may save it."""

    host: str
    session: str
    folder: str
    transcript: str
    prompt: str
    answer: str
    flags: dict[str, str]
    # The time at which it was queued.
    at: str | None = None
    has_ended: bool = False
    # True if no hook queued it, because it stopped without an event.
    is_abandoned: bool = False
    # True if `forget` has erased its episode because of a turn. `session` is then only the end of the id.
    is_rebuild: bool = False
    was_pinned: bool = False


class QueuedConversation(Struct, frozen=True, kw_only=True):
    """A session whose new turns are to be kept. Unlike its episode, they are saved after every turn."""

    host: str
    session: str
    transcript: str
    flags: dict[str, str]


class QueuedStart(Struct, frozen=True, kw_only=True):
    """A session's start, at which `cortex learn` may read the sessions that sent no end event."""

    session: str
    flags: dict[str, str]


class QueuedRule(Struct, frozen=True, kw_only=True):
    """A rule to store. The hook has already reported its id to the user."""

    id: str
    text: str
    type: str
    host: str
    at: str
    flags: dict[str, str]
    session: str = ""


class QueuedCandidate(Struct, frozen=True, kw_only=True):
    """A sentence that may be a rule, to be stored for the review."""

    text: str
    type: str
    host: str
    at: str
    flags: dict[str, str]
    session: str = ""


class QueuedFolders(Struct, frozen=True, kw_only=True):
    """Memory folders to be compared with their facts, for the repository at `root`."""

    folders: list[MemoryFolder]
    root: str
    flags: dict[str, str]


type QueueEntry = QueuedSession | QueuedConversation | QueuedStart | QueuedRule | QueuedCandidate | QueuedFolders


def enqueue_rules(home: Path, rules: list[QueuedRule]) -> None:
    """Queue rules durably. Raises Unavailable if the queue is full, which means that saving is failing."""
    if sum(path.name.startswith(_RULE) for path in list_queued_paths(home)) >= HOOK_WAITING_MAX:
        raise Unavailable(
            f"a rule was not stored: {HOOK_WAITING_MAX} others are still waiting to be saved", "run `cortex doctor`"
        )
    for rule in rules:
        _write(home, _RULE + ids.uuid8(ascii((rule.id, rule.at, rule.flags.get("db"), rule.flags.get("url")))), rule)


def enqueue_candidate(home: Path, candidate: QueuedCandidate) -> None:
    _write(home, _CANDIDATE + ids.uuid8(ascii((candidate.text, candidate.flags))), candidate)


def enqueue_folders(home: Path, queued: QueuedFolders) -> None:
    _write(home, _FOLDERS + ids.uuid8(ascii(queued)), queued)


def enqueue_conversation(home: Path, host: str, session: str, transcript: str, flags: dict[str, str]) -> None:
    queued = QueuedConversation(host=host, session=session, transcript=transcript, flags=flags)
    _write(home, _CONVERSATION + ids.uuid8(session), queued)


def enqueue_again(home: Path, session: QueuedSession) -> None:
    """Queue a session without an event of its own. An entry that its hook has queued is newer, so it stays."""
    name = ids.uuid8(session.session)
    if not (_locate_queue(home) / f"{name}.json").exists():
        _write(home, name, session)


def describe_session(entry: RecentSession, *, is_abandoned: bool) -> QueuedSession:
    return QueuedSession(
        host=entry.host,
        session=entry.session,
        folder=entry.folder,
        transcript=entry.transcript,
        prompt="",
        answer="",
        flags=entry.flags,
        at=times.now(),
        is_abandoned=is_abandoned,
    )


def enqueue_start(home: Path, start: QueuedStart) -> None:
    _write(home, _START + ids.uuid8(ascii(start.flags)), start)


def _write(home: Path, name: str, entry: QueueEntry) -> None:
    files.replace_atomically(folders.make_folder(home, "waiting") / f"{name}.json", msgspec.json.encode(entry))


def count_stuck_rules(home: Path) -> int:
    stamps = (files.stat_or_none(path) for path in _locate_queue(home).glob(f"{_RULE}*"))
    return sum(stamp is not None and time.time() - stamp.st_mtime > RULE_STUCK_SECONDS for stamp in stamps)


def start_saving(home: Path) -> None:
    from cortex.hooks import background  # not needed after most turns, and slow to import

    background.start_command(home, "hook", "--waiting", "--unless-busy")


def enqueue(home: Path, event: Event, flags: dict[str, str], *, always: bool) -> bool:
    """Queue a session, and return whether it was queued. Without `always`, skip one that was saved recently."""
    if not event.session or not (event.transcript or event.prompt):
        return False  # the client reported nothing to save
    now = time.time()
    with sessions.open_session_state(home, event.session) as state:
        if not always and 0 <= now - state.saved < HOOK_SAVE_SECONDS and not _has_lesson(event.answer):
            return False
        state.saved = now
    prompt = event.prompt
    answer = event.answer
    if "private" in prompt.lower():
        from cortex.documents.formats.private_text import PrivateWords, split_private  # few prompts need it

        prompt, private = split_private(prompt)
        answer = PrivateWords([private], [prompt]).remove_sentences(answer)
    entry = QueuedSession(
        host=event.host,
        session=event.session,
        folder=str(event.folder),
        transcript=event.transcript,
        prompt=prompt,
        answer=answer,
        flags=resolve_flags(event, flags),
        at=times.now(),
        has_ended=get_action(event.name) == "save",
    )
    _write(home, ids.uuid8(event.session), entry)  # replaces the session's earlier entry
    return True


def _has_lesson(answer: str) -> bool:
    """Check whether an answer has a lesson. It is saved at once, as closing a terminal sends no session end event."""
    if not cues.may_hold_lesson(answer):
        return False
    from cortex.sessions.transcripts.outcomes import find_lessons  # few answers need its patterns

    return bool(find_lessons(answer))


def resolve_flags(event: Event, flags: dict[str, str]) -> dict[str, str]:
    """Resolve a session's memory, project and agent from the current settings.

    Another hook may save the session later, with different settings or after its folder is gone.
    """
    from cortex.memory.projects.project_location import locate_project  # imports SQLite, which most turns do not need

    agent = clients.get_agent_name(event.host)
    try:
        config = load_settings(flags, event.folder)
    except CortexError:
        return {**flags, "agent": agent}  # the saving process gets the same error and logs it
    attended = {} if config.attended == "auto" else {"attended": config.attended}
    project = locate_project(config, event.folder).name
    # The flags never name a connection's server. The project may be bound elsewhere by the time that it is saved.
    return {**config.place.flags, **attended, "project": project, "agent": config.agent or agent}


def list_queued_paths(home: Path) -> set[Path]:
    folder = _locate_queue(home)
    paths = folder.glob("*") if os.access(folder, os.R_OK) else ()
    return {path.with_suffix(".json") for path in paths if path.suffix in {".json", _TAKEN}}


@contextmanager
def hold_save_lock(home: Path, *, patient: bool) -> Iterator[bool]:
    """Hold the save lock, so that a session is not stored twice. Yield False if another process holds it.

    With `patient`, wait for the lock instead, and raise Unavailable on a timeout.
    """
    handle = os.open(folders.make_folder(home) / "saving", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        if patient:
            with file_lock.hold_lock(handle, "the save queue"):
                yield True
        else:
            with file_lock.try_lock(handle) as is_acquired:
                yield is_acquired
    finally:
        os.close(handle)


def list_entries_to_save(home: Path) -> list[Path]:
    """Return the entries to save, rules first. The caller must hold the save lock."""
    for abandoned in _locate_queue(home).glob(f"*{_TAKEN}"):
        _put_back(abandoned)  # the process that claimed it was killed
    waiting = sorted((path.stat().st_mtime, path) for path in _locate_queue(home).glob("*.json"))
    rules = [path for _, path in waiting if path.name.startswith(_RULE)]
    return [*rules, *(path for _, path in waiting if not path.name.startswith(_RULE))]


@contextmanager
def claim_entry(path: Path) -> Iterator[QueueEntry | None]:
    """Claim an entry and yield it, or None if it is unreadable. Delete it afterwards, unless the block raises.

    A hook may queue the same session again meanwhile. That creates a separate file.
    """
    claimed = path.with_suffix(_TAKEN)
    path.replace(claimed)
    try:
        yield _read(claimed)
    except BaseException:
        _put_back(claimed)
        raise
    claimed.unlink()


def give_up(path: Path) -> bool:
    """Delete an entry that has failed for too long. A rule stays, since the user was told that it is stored."""
    stamp = files.stat_or_none(path)
    if stamp is None or path.name.startswith(_RULE) or time.time() - stamp.st_mtime < HOOK_WAITING_SECONDS:
        return False
    path.unlink(missing_ok=True)
    return True


def _put_back(claimed: Path) -> None:
    path = claimed.with_suffix(".json")
    if path.exists():
        claimed.unlink()  # the newer entry replaces it
    else:
        claimed.replace(path)


def _read(path: Path) -> QueueEntry | None:
    try:
        if path.name.startswith(_RULE):
            return msgspec.json.decode(path.read_bytes(), type=QueuedRule)
        if path.name.startswith(_CANDIDATE):
            return msgspec.json.decode(path.read_bytes(), type=QueuedCandidate)
        if path.name.startswith(_CONVERSATION):
            return msgspec.json.decode(path.read_bytes(), type=QueuedConversation)
        if path.name.startswith(_START):
            return msgspec.json.decode(path.read_bytes(), type=QueuedStart)
        if path.name.startswith(_FOLDERS):
            return msgspec.json.decode(path.read_bytes(), type=QueuedFolders)
        return msgspec.json.decode(path.read_bytes(), type=QueuedSession)
    except msgspec.DecodeError:
        return None


def _locate_queue(home: Path) -> Path:
    return home / "hooks" / "waiting"
