"""The contents of a full backup: the database, keys and settings, and their names in the archive.

An entry is named for its role instead of its path: `database`, `setting/NAME` for a file that a setting points to,
`home/PATH`, and `beside/PATH` for `<db>.PATH`. A backup can therefore be restored under another home folder or database
name.
"""

from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO

import apsw

from cortex.admin.private_backups import create_container, pack_personal_files
from cortex.backup.work_folder import make_work_folder
from cortex.db import backup, migrate
from cortex.db.connect import Tx, connect
from cortex.db.sqlite_errors import translate
from cortex.errors import Invalid
from cortex.ops.code_files import add_work_files
from cortex.settings import SETTINGS, Settings, state_files, value_types

DATABASE = "database"
RECEIPTS = ".receipts"
# The keys that cluster members share are stored next to the node key.
MEMBER_KEYS = tuple(one.replace("<key>", "node_key") for one in state_files.get_state_file("signing key").patterns[1:])
PATH_SETTINGS = tuple(one for one in SETTINGS if one.kind is value_types.PATH and one.name != "home")
# Only keys and certificates are backed up. Each machine provides its own models, programs and mounted secrets.
_LOCAL_SETTINGS = {"db", "embedder_folder", "etcd_bin", "cluster_secret_file"}
CARRIED_SETTINGS = tuple(one.name for one in PATH_SETTINGS if one.name not in _LOCAL_SETTINGS)


class BackupContent:
    """The entries of one backup. Reading them sets `missing` and `files`, the count of non-database files."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.files = 0
        self.missing: list[str] = []
        self.workspace_errors: list[str] = []
        self.private_error: str | None = None

    def _add_side_files(self, copy: Tx) -> None:
        settings = self._settings
        if settings.url is None:
            add_work_files(settings, self.workspace_errors, copy)
        self.private_error = pack_personal_files(settings, copy)

    def read_entries(self) -> Generator[tuple[str, Path | BinaryIO]]:
        """Yield the receipts, then the database, then the keys.

        This order ensures that the backup has the vote for every receipt and the key for every agent.
        """
        settings = self._settings
        receipts = [entry for entry in _list_files(settings) if entry[0].endswith(RECEIPTS)]
        yield from receipts
        with _copy_database(settings, self._add_side_files) as copy:
            yield DATABASE, copy
        named = {name: path for name in CARRIED_SETTINGS if (path := get_setting_path(settings, name)) is not None}
        others = [entry for entry in _list_files(settings) if not entry[0].endswith(RECEIPTS)]
        others += [(f"setting/{name}", path) for name, path in named.items() if path.is_file()]
        self.files = len(receipts) + len(others)
        self.missing = [str(path) for path in named.values() if not path.is_file()]
        yield from others


@contextmanager
def open_database(settings: Settings) -> Iterator[Tx]:
    """Open the database without migrating it. Fail if the file is missing or belongs to another program."""
    try:
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as source:
            migrate.list_pending_migrations(source, str(settings.db), migrate.load_migrations())
            yield source
    except apsw.Error as error:
        raise translate(error, str(settings.db)) from error


@contextmanager
def _copy_database(settings: Settings, extend: Callable[[Tx], None]) -> Iterator[BinaryIO]:
    opening = open_database(settings) if settings.url is None else closing(create_container())
    with opening as source, make_work_folder(settings.db) as folder:
        if settings.url is None and not migrate.read_version(source):
            raise Invalid(f"cannot back up: {settings.db} is empty", "check --db, or restore an earlier backup")
        backup.check_integrity(source, source.filename)
        with backup.open_unnamed_copy(source, folder, extend) as copy:
            source.release_memory()
            yield copy


def get_setting_path(settings: Settings, name: str) -> Path | None:
    if name in MEMBER_KEYS:
        return Path(f"{settings.node_key_path}{Path(name).suffix}")
    return settings.node_key_path if name == "node_key" else getattr(settings, name)


def _list_files(settings: Settings) -> Iterator[tuple[str, Path]]:
    yield from state_files.list_entries(settings, "encrypted").items()
    for name in MEMBER_KEYS:
        if (path := get_setting_path(settings, name)) is not None and path.is_file():
            yield f"setting/{name}", path
