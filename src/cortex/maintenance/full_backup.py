"""A backup of the database with keys and settings: which files belong to it, and under which names.

Names say what a file is, not where it was: `database`, `setting/NAME` for a file that a setting names, `home/PATH`, and
`beside/PATH` for `<db>.PATH`. So it can be restored under another home or database name.
"""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import BinaryIO

import apsw
from msgspec import Struct

from cortex.app import open_app
from cortex.db import backup, migrate
from cortex.db.connect import connect
from cortex.db.sqlite_errors import translate
from cortex.errors import Unavailable
from cortex.maintenance.archive import write_archive
from cortex.maintenance.work_folder import make_work_folder
from cortex.ops.node.code_files import add_work_files, has_only_code
from cortex.progress import Progress
from cortex.settings import CONFIG_FILE, SETTINGS, Settings, value_types
from cortex.system.files import UNFINISHED, new_file

DATABASE = "database"
RECEIPTS = ".receipts"
IN_HOME = (CONFIG_FILE, "admin", "agents", "custody")
# Not `<db>.cluster`: a member's identity and etcd's data must never go back in time. A restored member joins again.
BESIDE_DATABASE = ("folders", "hub/hub.json", "hub/ca.pem")
# The keys that members of a cluster share lie beside the node key.
MEMBER_KEYS = ("node_key.votes", "node_key.cluster")
PATH_SETTINGS = tuple(one for one in SETTINGS if one.kind is value_types.PATH and one.name != "home")
# Keys and certificates. Models and programs are installed on each machine.
CARRIED_SETTINGS = tuple(one.name for one in PATH_SETTINGS if one.name not in {"db", "embedder_folder", "etcd_bin"})


class FullBackup(Struct, frozen=True, kw_only=True):
    """An encrypted backup, how many `files` of keys and settings it holds, and those `missing` that settings name."""

    path: str
    bytes: int
    files: int
    missing: list[str]


def back_up_all(settings: Settings, target: Path, passphrase: str, progress: Progress) -> FullBackup:
    """Write the new file `target`. The database may be in use; its plain copy never lies in the target's folder."""
    if has_only_code(settings):
        open_app(settings, face="cli", create=True).close()
    named = {name: path for name in CARRIED_SETTINGS if (path := setting_path(settings, name)) is not None}
    written: list[str] = []

    def list_entries(scratch: Path) -> Iterator[tuple[str, Path | BinaryIO]]:
        # Receipts before the database and keys after it: every receipt has its vote, and every agent its key.
        receipts = [entry for entry in _list_files(settings) if entry[0].endswith(RECEIPTS)]
        yield from receipts
        backup.check_integrity(source, source.filename)
        with backup.open_unnamed_copy(source, scratch, partial(add_work_files, settings)) as copy:
            yield DATABASE, copy
        others = [entry for entry in _list_files(settings) if not entry[0].endswith(RECEIPTS)]
        others += [(f"setting/{name}", path) for name, path in named.items() if path.is_file()]
        written.extend(name for name, _ in receipts + others)
        yield from others

    try:
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as source:
            migrate.pending_migrations(source, str(settings.db), migrate.load_migrations())  # refuses foreign files
            with make_work_folder(settings.db) as folder, new_file(target) as out:
                write_archive(out, list_entries(folder), passphrase, progress)
    except apsw.Error as error:
        raise translate(error, str(settings.db)) from error
    missing = [str(path) for name, path in named.items() if f"setting/{name}" not in written]
    return FullBackup(path=str(target.absolute()), bytes=target.stat().st_size, files=len(written), missing=missing)


def setting_path(settings: Settings, name: str) -> Path | None:
    """The file that a setting names."""
    if name in MEMBER_KEYS:
        return Path(f"{settings.node_key_path}{Path(name).suffix}")
    return settings.node_key_path if name == "node_key" else getattr(settings, name)


def _list_files(settings: Settings) -> Iterator[tuple[str, Path]]:
    for name in IN_HOME:
        yield from _walk(f"home/{name}", settings.home / name)
    for name in MEMBER_KEYS:
        yield from _walk(f"setting/{name}", Path(str(setting_path(settings, name))))
    for name in BESIDE_DATABASE:
        yield from _walk(f"beside/{name}", Path(f"{settings.db}.{name}"))


def _walk(name: str, path: Path) -> Iterator[tuple[str, Path]]:
    if name.endswith((".lock", ".bak")) or UNFINISHED in path.name:
        return
    try:
        if path.is_dir():
            for child in sorted(path.iterdir()):
                yield from _walk(f"{name}/{child.name}", child)
        elif path.is_file():
            if ":" in name or "\\" in name:
                raise Unavailable(f"{path} has a name that `restore` would refuse", "rename it or move it away")
            yield name, path
    except OSError as error:
        raise Unavailable(f"{path} cannot be read ({error.strerror})", "no backup was written") from None
