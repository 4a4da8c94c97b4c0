"""Numbered backups and exports in one folder or prefix.

Names look like `cortex-000042-20260301T090000Z-1a2b3c4d.backup`. The number orders them, so a wrong clock cannot make
an old file the newest. The last part identifies the writer, which deletes only its own files.
"""

import re
from typing import Literal

from msgspec import Struct

from cortex.backup.storage.locations import Storage
from cortex.base import times
from cortex.base.system.files import UNFINISHED
from cortex.errors import Conflict, NotFound

type ArchiveKind = Literal["backup", "export"]

_NAME = re.compile(r"cortex-([0-9]{6,18})-[0-9]{8}T[0-9]{6}Z-([0-9a-f]{8})\.(backup|export)")
_NAMES_SHOWN_MAX = 5


class NumberedFile(Struct, frozen=True, order=True):
    """A numbered backup or export file."""

    number: int
    name: str
    writer: str


def list_series(storage: Storage, kind: ArchiveKind) -> list[NumberedFile]:
    """Return the numbered files of one kind, oldest first."""
    matches = filter(None, map(_NAME.fullmatch, storage.list_files()))
    return sorted(NumberedFile(int(match[1]), match[0], match[2]) for match in matches if match[3] == kind)


def choose_next_name(storage: Storage, kind: ArchiveKind, writer: str) -> str:
    number = max((file.number for file in list_series(storage, kind)), default=0) + 1
    return f"cortex-{number:06}-{times.parse(times.now()):%Y%m%dT%H%M%SZ}-{writer}.{kind}"


def find_newest(storage: Storage, kind: ArchiveKind) -> str:
    """Return the name with the highest number. Raises Conflict if the backups come from more than one server."""
    series = list_series(storage, kind)
    if not series:
        raise NotFound(
            f"cannot find the newest {kind}: {storage.locate()} contains no numbered {kind}",
            "pass a file name; `cortex backup --list` lists the files",
        )
    newest = {file.writer: storage.locate(file.name) for file in series}
    if kind == "backup" and len(newest) > 1:
        choices = ", ".join([*newest.values()][:_NAMES_SHOWN_MAX])
        raise Conflict(
            f"{storage.locate()} contains backups of {len(newest)} different servers",
            f"pass one of these files: {choices}",
        )
    return series[-1].name


def delete_old_backups(storage: Storage, writer: str, keep: int) -> list[str]:
    """Delete all but the writer's newest `keep` backups, and return the deleted names. 0 keeps all backups."""
    names = [file.name for file in list_series(storage, "backup") if file.writer == writer][:-keep] if keep else []
    for name in names:
        storage.delete(name)
    return names


def delete_unfinished_backups(storage: Storage, writer: str) -> None:
    """Delete the temporary files of the writer's interrupted backups. The writer must have no backup running."""
    for name in storage.list_files():
        if name.startswith(".cortex-") and f"-{writer}.backup{UNFINISHED}" in name:
            storage.delete(name)
