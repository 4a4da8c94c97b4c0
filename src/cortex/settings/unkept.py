"""The records of what must stay out of kept conversations: pauses, erasures, and the sessions of hooks with --no-keep.

A transcript shows none of them, and may be read again later. So each leaves an empty file, whose name holds no text.
"""

import os
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Literal

from cortex.base import ids
from cortex.settings.settings import PAUSE_FILE
from cortex.settings.table import Settings

# The start and end of a time, in Unix seconds.
type Period = tuple[float, float]
# The id of an agent session, or the name of a project.
type Subject = tuple[Literal["session", "project"], str]

_PAUSE = "pause"
_STOP = "stop"
_START = "start"
_HASHES = "hashes"


def record_pause(home: Path, began: float) -> None:
    """Record a pause that ends now. Raises OSError."""
    _touch(home, f"{_PAUSE} {began:.3f} {time.time():.3f}")


def list_pauses(home: Path) -> list[Period]:
    """Raises OSError."""
    pauses = []
    # A pause is recorded before its marker is removed, so reading in this order misses none.
    with suppress(FileNotFoundError):
        pauses.append(((home / PAUSE_FILE).stat().st_mtime, float("inf")))
    return pauses + _list_periods(home, {_PAUSE})


def list_erasures(home: Path, subjects: Iterable[Subject]) -> list[Period]:
    """List what release 0.4.0 recorded as forgotten. Raises OSError."""
    return _list_periods(home, set(map(_name_subject, subjects)))


def date_hashes(settings: Settings, has_undated: Callable[[], bool]) -> float:
    """Return the Unix time at which a memory's hashes without a time of erasure were first seen, or 0 for none."""
    name = f"{_HASHES}-{ids.uuid8(ascii((str(settings.private_db), settings.url)))}"
    if periods := _list_periods(settings.home, {name}):
        return max(ended for _, ended in periods)
    until = time.time() if has_undated() else 0
    with suppress(OSError):  # the next reading then takes its own time, which masks more
        _touch(settings.home, f"{name} 0 {until}")
    return until


def reset_hash_dates(home: Path) -> None:
    """Have the next reading date the hashes again, because a restore may have dropped their facts. Raises OSError."""
    for path in _locate_folder(home).glob(f"{_HASHES}-*"):
        path.unlink(missing_ok=True)


def record_keeping(home: Path, client: str, project: str | None, *, keeps: bool) -> None:
    """Record that a client's conversations are kept or not from now on, in a project or in all. Raises OSError."""
    if not keeps or any(_locate_folder(home).glob(f"{_STOP}.*")):
        _touch(home, f"{_START if keeps else _STOP}.{_name_scope(client, project)}.{time.time_ns()}")


def list_unkept_periods(home: Path, client: str, project: str) -> list[Period]:
    """List the times after the user turned keeping off. The latest choice for the project or for all counts."""
    scopes = {_name_scope(client, None), _name_scope(client, project)}
    names = (path.name.split(".") for path in _locate_folder(home).glob("*.*.*"))
    choices = sorted((int(name[2]) / 1e9, name[0]) for name in names if name[1] in scopes and name[2].isdigit())
    ends = [*(at for at, _ in choices[1:]), float("inf")]
    return [(at, end) for (at, choice), end in zip(choices, ends, strict=False) if choice == _STOP]


def _name_scope(client: str, project: str | None) -> str:
    return ids.uuid8(ascii((client, project)))


def overlaps(moments: Iterable[float], periods: list[Period]) -> bool:
    return any(began <= moment <= ended for moment in moments for began, ended in periods)


def mark_session(home: Path, session_id: str) -> None:
    """Keep all of a session out, including its future turns. Raises OSError."""
    if not is_marked(home, [session_id]):
        _touch(home, ids.uuid8(session_id))


def is_marked(home: Path, session_ids: list[str]) -> bool:
    return any(os.access(_locate_folder(home) / ids.uuid8(session_id), os.F_OK) for session_id in session_ids)


def _list_periods(home: Path, names: set[str]) -> list[Period]:
    periods = []
    for path in _locate_folder(home).glob("* * *"):
        name, began, ended = path.name.split(" ", 2)
        with suppress(ValueError):  # another program's file
            periods += [(float(began), float(ended))] if name in names else []
    return periods


def _name_subject(subject: Subject) -> str:
    return ids.uuid8("\n".join(subject))


def _locate_folder(home: Path) -> Path:
    return home / "hooks" / "unkept"


def _touch(home: Path, name: str) -> None:
    folder = _locate_folder(home)
    for place in (home, folder.parent, folder):
        place.mkdir(mode=0o700, exist_ok=True)
    (folder / name).touch(0o600)
