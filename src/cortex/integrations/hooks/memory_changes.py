"""Read-only comparison of the clients' memory folders with the facts that were created from them."""

import math
import time
import zlib
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import times
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.importers import conflict_copies
from cortex.integrations.hooks import memory_folders, memory_notes
from cortex.integrations.hooks.memory_notes import MemoryNote
from cortex.integrations.hooks.save_queue import MemoryFolder
from cortex.memory import captured, lookup
from cortex.memory.captured import ORIGIN_KEY
from cortex.memory.model import Fact

_FOLLOWED = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE r.meta ->> '$.{ORIGIN_KEY}' IS NOT NULL"
    " AND r.number = (SELECT max(number) FROM revision WHERE fact_id = r.fact_id)"
)


class NoteOrigin(Struct, frozen=True, omit_defaults=True):
    """The source of a fact, in its `meta`: the file, the note's checksum, and whether the note was deleted."""

    file: str
    checksum: int
    deleted: bool = False


class NoteChange(Struct, frozen=True):
    """A note that is new, or differs from the stored fact `before`. A `personal` note applies to every project."""

    client: str
    note: MemoryNote
    origin: NoteOrigin
    at: str
    personal: bool
    before: Fact | None


class FolderChanges(Struct):
    """The differences. `deleted` are facts whose notes are gone, and `unread` says why paths were skipped."""

    changed: list[NoteChange] = []
    deleted: list[tuple[Fact, NoteOrigin]] = []
    unread: dict[Path, str] = {}


def compare_folders(
    tx: Tx | None, folders: list[MemoryFolder], root: Path, deadline: float = math.inf
) -> FolderChanges:
    """List the changes to save for the repository at `root`. `tx` reads the private database, if there is one.

    The most recently changed files are read first, until `deadline` on the monotonic clock.
    """
    followed = _read_followed(tx) if tx is not None else {}
    changes = FolderChanges()
    for folder in folders:
        listing = memory_folders.list_folder(Path(folder.path))
        changes.unread |= listing.unread
        present: set[str] = set()
        for path in sorted(listing.files, key=lambda path: listing.files[path][1], reverse=True):
            if time.monotonic() > deadline:
                changes.unread[path] = "the time limit was reached"
                continue
            try:
                notes, at = memory_notes.read_notes(folder.client, path), _read_time(path)
            except (OSError, CortexError) as error:
                changes.unread[path] = error.message if isinstance(error, CortexError) else str(error.strerror)
                continue
            present.update(note.id for note in notes)
            if tx is not None and _is_dismissed(tx, followed, memory_notes.name_whole_file(path)):
                continue  # a dismissed file stays dismissed, even if it now has several notes
            applies = {one: one is None or _is_within(one, root) for one in {note.folders for note in notes}}
            for note in (note for note in notes if applies[note.folders]):
                origin = NoteOrigin(_name_file(path), zlib.crc32(f"{note.type} {note.text}".encode(errors="replace")))
                before, stored_origin = followed.get(note.id, (None, None))
                if origin != stored_origin and (tx is None or not _is_dismissed(tx, followed, note.id)):
                    personal = folder.client == "codex" and note.folders is None
                    changes.changed.append(NoteChange(folder.client, note, origin, at, personal, before))
        changes.deleted += [
            (fact, origin)
            for fact, origin in followed.values()
            if fact.id not in present and not (fact.retired_at or fact.valid_until)
            if _is_below(origin, Path(folder.path))
            and not any(
                _is_below(origin, path) for path, reason in changes.unread.items() if reason != conflict_copies.REASON
            )
        ]
    # A retracted note is not stored again if its file is renamed.
    retracted = {origin.checksum for fact, origin in followed.values() if fact.retired_at}
    unique = {one.note.id: one for one in changes.changed if one.before or one.origin.checksum not in retracted}
    changes.changed = list(unique.values())
    return changes


def _read_followed(tx: Tx) -> dict[str, tuple[Fact, NoteOrigin]]:
    followed = {}
    rows: Any = tx.execute(_FOLLOWED)
    for fact in map(lookup.decode_fact, rows):
        try:
            followed[fact.id] = fact, msgspec.convert((fact.meta or {})[ORIGIN_KEY], NoteOrigin)
        except msgspec.ValidationError:
            continue  # the user stored something else under this key
    return followed


def _is_dismissed(tx: Tx, followed: dict[str, tuple[Fact, NoteOrigin]], fact_id: str) -> bool:
    if fact_id not in followed:
        return captured.is_used(tx, fact_id)
    fact, origin = followed[fact_id]
    return fact.retired_at is not None or (fact.valid_until is not None and not origin.deleted)


def _is_within(folders: tuple[str, ...], root: Path) -> bool:
    paths = (Path(folder.replace("~", str(Path.home()), 1) if folder.startswith("~") else folder) for folder in folders)
    return any(path.is_absolute() and memory_folders.find_root(path) == root for path in paths)


def _is_below(origin: NoteOrigin, path: Path) -> bool:
    return Path(origin.file).is_relative_to(_name_file(path))


def _name_file(path: Path) -> str:
    return str(path).encode(errors="backslashreplace").decode()


def _read_time(path: Path) -> str:
    return min(times.to_stored(datetime.fromtimestamp(path.stat().st_mtime, UTC)), times.now())
