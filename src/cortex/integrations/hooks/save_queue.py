"""What is waiting to be saved: a hook writes down where it is found, and another process saves it after the hook's end.

So no host waits for the memory to be opened, and what a process could not save is there for the next one.
"""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeAlias

import msgspec
from msgspec import Struct

from cortex import settings
from cortex.base import ids, times
from cortex.base.system import file_lock, files
from cortex.errors import CortexError, Unavailable
from cortex.importers.transcripts import cues
from cortex.integrations import clients
from cortex.integrations.hooks import folders, sessions
from cortex.integrations.hooks.events import Event

# How often a session is saved while it goes on.
HOOK_SAVE_SECONDS = 600
HOOK_WAITING_MAX = 100
RULE_STUCK_SECONDS = 120
HOOK_WAITING_SECONDS = 7 * 86_400

_TAKEN = ".taken"
# The beginnings of the names of files. Those of sessions have none.
_RULE, _CANDIDATE, _FOLDERS = "rule-", "candidate-", "notes-"


class QueuedSession(Struct, frozen=True, kw_only=True):
    """A session to be saved as it is now. `flags` are settings that hold for it in whichever shell that happens."""

    host: str
    session: str
    folder: str
    transcript: str
    prompt: str
    answer: str
    flags: dict[str, str]
    # When it was queued.
    at: str | None = None


class QueuedRule(Struct, frozen=True, kw_only=True):
    """A rule to be stored under the id that the hook has announced."""

    id: str
    text: str
    type: str
    host: str
    at: str
    flags: dict[str, str]


class QueuedCandidate(Struct, frozen=True, kw_only=True):
    """A sentence that may be a rule, to be stored for the review."""

    text: str
    type: str
    host: str
    at: str
    flags: dict[str, str]


class MemoryFolder(Struct, frozen=True):
    """A folder in which a client keeps its own memory."""

    client: str
    path: str


class QueuedFolders(Struct, frozen=True, kw_only=True):
    """Memory folders to be compared with their facts, for the repository at `root`."""

    folders: list[MemoryFolder]
    root: str
    flags: dict[str, str]


QueueEntry: TypeAlias = QueuedSession | QueuedRule | QueuedCandidate | QueuedFolders


def enqueue_rules(home: Path, rules: list[QueuedRule]) -> None:
    """Queue rules durably. Raises Unavailable if so many wait that saving evidently fails."""
    if sum(path.name.startswith(_RULE) for path in queued_paths(home)) >= HOOK_WAITING_MAX:
        raise Unavailable(f"a rule was not stored: {HOOK_WAITING_MAX} others wait", "run `cortex doctor`")
    for rule in rules:
        _write(home, _RULE + ids.uuid8(ascii((rule.id, rule.flags.get("db"), rule.flags.get("url")))), rule)


def enqueue_candidate(home: Path, candidate: QueuedCandidate) -> None:
    """Queue a candidate, in place of an earlier entry for the same one."""
    _write(home, _CANDIDATE + ids.uuid8(ascii((candidate.text, candidate.flags))), candidate)


def enqueue_folders(home: Path, queued: QueuedFolders) -> None:
    """Queue memory folders, in place of an earlier entry for the same ones."""
    _write(home, _FOLDERS + ids.uuid8(ascii(queued)), queued)


def _write(home: Path, name: str, entry: QueueEntry) -> None:
    files.replace_whole(folders.make_folder(home, "waiting") / f"{name}.json", msgspec.json.encode(entry))


def count_stuck_rules(home: Path) -> int:
    """How many rules have waited for longer than saving takes."""
    stamps = (files.stat_or_none(path) for path in _folder(home).glob(f"{_RULE}*"))
    return sum(stamp is not None and time.time() - stamp.st_mtime > RULE_STUCK_SECONDS for stamp in stamps)


def start_saving(home: Path) -> None:
    """Start the process that saves what is queued."""
    from cortex.integrations.hooks.background import save  # not needed after most turns, and slow to import

    save(home)


def enqueue(home: Path, event: Event, flags: dict[str, str], *, always: bool) -> bool:
    """Queue a session as it is now; unless `always`, only if it was last saved long ago. Returns whether it did."""
    if not event.session or not (event.transcript or event.prompt):
        return False  # the host tells nothing of what happened
    now = time.time()
    with sessions.session_state(home, event.session) as remembered:
        if not always and 0 <= now - remembered.saved < HOOK_SAVE_SECONDS and not _has_lesson(event.answer):
            return False
        remembered.saved = now
    prompt, answer = event.prompt, event.answer
    if "private" in prompt.lower():
        from cortex.importers.transcripts.private_text import PrivateWords, split_private  # few prompts need it

        prompt, private = split_private(prompt)
        answer = PrivateWords([private], [prompt]).leave_out(answer)
    told = QueuedSession(
        host=event.host,
        session=event.session,
        folder=str(event.folder),
        transcript=event.transcript,
        prompt=prompt,
        answer=answer,
        flags=settle_flags(event, flags),
        at=times.now(),
    )
    _write(home, ids.uuid8(event.session), told)  # in place of what was waiting of it
    return True


def _has_lesson(answer: str) -> bool:
    """A turn with a lesson is saved at once: a session whose terminal is closed reports no end."""
    if not cues.may_hold_lesson(answer):
        return False
    from cortex.importers.transcripts.outcomes import find_lessons  # few answers need its patterns

    return bool(find_lessons(answer))


def settle_flags(event: Event, flags: dict[str, str]) -> dict[str, str]:
    """Which memory and project a session belongs to, and who writes, by what is set here and now.

    Another hook may save it, from a shell that names others, and when its folder is gone.
    """
    from cortex.memory.project_location import locate_project  # imports SQLite, which most turns do not need

    agent = clients.agent_name(event.host)
    try:
        chosen = settings.load(flags=flags, cwd=event.folder)
    except CortexError:
        return {**flags, "agent": agent}  # whoever saves it meets the same fault, and writes it down
    memory = {"db": str(chosen.db)} if chosen.url is None else {"url": chosen.url}
    return {**memory, "project": locate_project(chosen, event.folder).name, "agent": chosen.agent or agent}


def queued_paths(home: Path) -> set[Path]:
    """The files of what is waiting, also where somebody is saving it."""
    folder = _folder(home)
    return {*folder.glob("*.json"), *(path.with_suffix(".json") for path in folder.glob(f"*{_TAKEN}"))}


@contextmanager
def save_lock(home: Path, *, patient: bool) -> Iterator[bool]:
    """Keep others from saving, since two would store the same session twice. False where another is at it.

    Who is `patient` waits until that one has ended. Raises Unavailable where it does not.
    """
    handle = os.open(folders.make_folder(home) / "saving", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        if patient:
            with file_lock.locked(handle, "what waits to be saved"):
                yield True
        else:
            with file_lock.try_lock(handle) as ours:
                yield ours
    finally:
        os.close(handle)


def next_to_save(home: Path) -> list[Path]:
    """The files of what is to be saved. What has waited for too long, or is too much, is given up.

    Rules come first and are never given up, since the user was told that they are stored.
    To be called within `save_lock`.
    """
    for left in _folder(home).glob(f"*{_TAKEN}"):
        _put_back(left)  # whoever took it was killed
    waiting = sorted((path.stat().st_mtime, path) for path in _folder(home).glob("*.json"))
    rules = [path for _, path in waiting if path.name.startswith(_RULE)]
    found = [(at, path) for at, path in waiting if path not in rules]
    late = time.time() - HOOK_WAITING_SECONDS
    kept = [path for at, path in found[-HOOK_WAITING_MAX:] if at > late]
    for _, path in found:
        if path not in kept:
            path.unlink(missing_ok=True)
    return [*rules, *kept]


@contextmanager
def claim_entry(path: Path) -> Iterator[QueueEntry | None]:
    """What a file holds, None for nothing that can be read. It is gone after the block; where that raises, it waits on.

    A hook may write the same session down anew meanwhile: that is another file.
    """
    mine = path.with_suffix(_TAKEN)
    path.replace(mine)
    try:
        yield _read(mine)
    except BaseException:
        _put_back(mine)
        raise
    mine.unlink()


def _put_back(mine: Path) -> None:
    path = mine.with_suffix(".json")
    if path.exists():
        mine.unlink()  # what was written since says it all
    else:
        mine.replace(path)


def _read(path: Path) -> QueueEntry | None:
    try:
        if path.name.startswith(_RULE):
            return msgspec.json.decode(path.read_bytes(), type=QueuedRule)
        if path.name.startswith(_CANDIDATE):
            return msgspec.json.decode(path.read_bytes(), type=QueuedCandidate)
        if path.name.startswith(_FOLDERS):
            return msgspec.json.decode(path.read_bytes(), type=QueuedFolders)
        return msgspec.json.decode(path.read_bytes(), type=QueuedSession)
    except msgspec.DecodeError:
        return None


def _folder(home: Path) -> Path:
    return home / "hooks" / "waiting"
