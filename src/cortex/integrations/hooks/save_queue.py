"""What is waiting to be saved: a hook writes down where it is found, and another process saves it after the hook's end.

So no host waits for the memory to be opened, and what a process could not save is there for the next one.
"""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex import ids, settings, times
from cortex.errors import CortexError
from cortex.integrations import clients
from cortex.integrations.hooks import folders, sessions
from cortex.integrations.hooks.events import Event
from cortex.system import file_lock, files
from cortex.transcripts import cues

# How often a session is saved while it goes on.
HOOK_SAVE_SECONDS = 600
HOOK_WAITING_MAX = 100
HOOK_WAITING_SECONDS = 7 * 86_400

_TAKEN = ".taken"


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


def enqueue(home: Path, event: Event, flags: dict[str, str], *, always: bool) -> None:
    """See to it that a session is saved as it is now; unless `always`, only where that was long ago."""
    if not event.session or not (event.transcript or event.prompt):
        return  # the host tells nothing of what happened
    now = time.time()
    with sessions.session_state(home, event.session) as remembered:
        if not always and 0 <= now - remembered.saved < HOOK_SAVE_SECONDS and not _has_lesson(event.answer):
            return
        remembered.saved = now
    prompt, answer = event.prompt, event.answer
    if "private" in prompt.lower():
        from cortex.transcripts.private_text import PrivateWords, split_private  # few prompts need it

        prompt, private = split_private(prompt)
        answer = PrivateWords([private], [prompt]).leave_out(answer)
    told = QueuedSession(
        host=event.host,
        session=event.session,
        folder=str(event.folder),
        transcript=event.transcript,
        prompt=prompt,
        answer=answer,
        flags=_settled(event, flags),
        at=times.now(),
    )
    # In place of what was waiting of it.
    files.replace_whole(
        folders.make_folder(home, "waiting") / f"{ids.uuid8(event.session)}.json", msgspec.json.encode(told)
    )
    from cortex.integrations.hooks.background import save  # not needed after most turns, and slow to import

    save(home)


def _has_lesson(answer: str) -> bool:
    """A turn with a lesson is saved at once: a session whose terminal is closed reports no end."""
    if not cues.may_hold_lesson(answer):
        return False
    from cortex.transcripts.outcomes import find_lessons  # few answers need its patterns

    return bool(find_lessons(answer))


def _settled(event: Event, flags: dict[str, str]) -> dict[str, str]:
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

    To be called within `save_lock`.
    """
    for left in _folder(home).glob(f"*{_TAKEN}"):
        _put_back(left)  # whoever took it was killed
    found = sorted((path.stat().st_mtime, path) for path in _folder(home).glob("*.json"))
    late = time.time() - HOOK_WAITING_SECONDS
    kept = [path for at, path in found[-HOOK_WAITING_MAX:] if at > late]
    for _, path in found:
        if path not in kept:
            path.unlink(missing_ok=True)
    return kept


@contextmanager
def claim_entry(path: Path) -> Iterator[QueuedSession | None]:
    """What a file holds, None for nothing that can be read. It is gone after the block; where that raises, it waits on.

    A hook may write the same session down anew meanwhile: that is another file.
    """
    mine = path.with_suffix(_TAKEN)
    path.replace(mine)
    try:
        yield _read(mine.read_bytes())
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


def _read(held: bytes) -> QueuedSession | None:
    try:
        return msgspec.json.decode(held, type=QueuedSession)
    except msgspec.DecodeError:
        return None


def _folder(home: Path) -> Path:
    return home / "hooks" / "waiting"
