"""Numbered backups and exports in one folder or prefix.

Names look like `cortex-000042-20260301T090000Z-1a2b3c4d.backup`. The number orders them, so a wrong clock cannot make
an old file the newest. The last part identifies the writer, which deletes only its own files.
"""

import re
from typing import Literal, TypeAlias

from msgspec import Struct

from cortex.backup.storage.locations import Storage
from cortex.base import times
from cortex.base.system.files import UNFINISHED
from cortex.errors import Conflict, NotFound

ArchiveKind: TypeAlias = Literal["backup", "export"]

_NAME = re.compile(r"cortex-([0-9]{6,18})-[0-9]{8}T[0-9]{6}Z-([0-9a-f]{8})\.(backup|export)")
_NAMES_SHOWN_MAX = 5


class NumberedFile(Struct, frozen=True, order=True):
    """A file of a series."""

    number: int
    name: str
    writer: str


def list_series(storage: Storage, kind: ArchiveKind) -> list[NumberedFile]:
    """The numbered files of one kind, oldest first."""
    matches = filter(None, map(_NAME.fullmatch, storage.list_files()))
    return sorted(NumberedFile(int(match[1]), match[0], match[2]) for match in matches if match[3] == kind)


def choose_next_name(storage: Storage, kind: ArchiveKind, writer: str) -> str:
    """The name that follows all that exist."""
    number = max((file.number for file in list_series(storage, kind)), default=0) + 1
    return f"cortex-{number:06}-{times.parse(times.now()):%Y%m%dT%H%M%SZ}-{writer}.{kind}"


def find_newest(storage: Storage, kind: ArchiveKind) -> str:
    """The name with the highest number. Among backups of several nodes the user has to choose."""
    series = list_series(storage, kind)
    if not series:
        raise NotFound(f"{storage.locate()} holds no numbered {kind}", "name a file; `cortex backup --list` shows them")
    newest = {file.writer: storage.locate(file.name) for file in series}
    if kind == "backup" and len(newest) > 1:
        choices = ", ".join([*newest.values()][:_NAMES_SHOWN_MAX])
        raise Conflict(f"{storage.locate()} holds backups of {len(newest)} nodes", f"name the newest of one: {choices}")
    return series[-1].name


def delete_old_backups(storage: Storage, writer: str, keep: int) -> list[str]:
    """Delete all but the writer's newest `keep` backups; 0 keeps all. Returns the deleted names."""
    names = [file.name for file in list_series(storage, "backup") if file.writer == writer][:-keep] if keep else []
    for name in names:
        storage.delete(name)
    return names


def delete_unfinished_backups(storage: Storage, writer: str) -> None:
    """Delete the temporary files of the writer's killed backups. None of its backups may be running."""
    for name in storage.list_files():
        if name.startswith(".cortex-") and f"-{writer}.backup{UNFINISHED}" in name:
            storage.delete(name)
