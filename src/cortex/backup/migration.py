"""Bringing a file to this version: an older schema by its migrations, a file of CORTEX 4 by importing it."""

import asyncio
import itertools
import os
import shutil
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import apsw
from msgspec import Struct, structs

from cortex.app import open_app
from cortex.base.progress import Progress, silent
from cortex.base.system.files import sync_folder
from cortex.db import backup, migrate
from cortex.db.connect import Tx, connect, value, writable
from cortex.db.cortex4_file import is_cortex4
from cortex.db.sqlite_errors import translate
from cortex.errors import Unavailable
from cortex.importers.cortex4 import facts as cortex4_facts
from cortex.ops.transfer.import_request import ImportFiles, ImportReport
from cortex.settings import Settings, default_project

# Beginnings of the names of tables that are imported, or that only index the facts.
_COVERED_TABLES = ("facts", "fact_embeddings", "agents", "consensus_votes", "sqlite_", "schema_version", "cortex_meta")


class Migrated(Struct, frozen=True, kw_only=True):
    """The schema before and after, and the copy that was kept of the file before.

    For a file of CORTEX 4 (`schema_before` 0) also what was `imported`, and the tables that are `only_in_backup`.
    """

    path: str
    schema_before: int
    schema: int
    backup: str | None
    imported: ImportReport | None = None
    only_in_backup: list[str] = []

    @property
    def exit_code(self) -> int:
        """That of the import."""
        return 0 if self.imported is None else self.imported.exit_code


def migrate_file(settings: Settings, progress: Progress = silent) -> Migrated:
    """Bring the file to this version's schema; an older file is copied beside itself first."""
    result = Migrated(path=str(settings.db), schema_before=0, schema=len(migrate.load_migrations()), backup=None)
    try:
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as connection:
            if is_cortex4(connection):
                _lock_file(connection, settings.db)
            if is_cortex4(connection):  # unless another migration had the lock first
                result = _take_over(connection, settings, result, progress)
            else:
                result = structs.replace(result, schema_before=migrate.version(connection))
    except apsw.Error as error:
        raise translate(error, str(settings.db)) from error
    except OSError as error:
        raise Unavailable(f"{settings.db.parent} cannot be written ({error.strerror})", "free space there") from None
    app = open_app(settings, face="cli", create=False)
    app.close()
    kept = app.context.database.kept
    return result if kept is None else structs.replace(result, backup=str(kept))


def _lock_file(connection: Tx, path: Path) -> None:
    """Keep all other processes out until the connection is closed, so that no write of theirs is lost."""
    if not writable(path):
        raise Unavailable(
            f"{path} is read-only here", "make it and its folder writable, or read it with `cortex import`"
        )
    try:
        connection.execute("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT").fetchall()
    except apsw.BusyError:
        raise Unavailable(
            f"another process has {path} open; nothing was changed",
            "stop the earlier CORTEX (its server, daemon and MCP clients), then run `cortex migrate` again",
        ) from None


def _take_over(connection: Tx, settings: Settings, result: Migrated, progress: Progress) -> Migrated:
    """Build the new file beside the old one, then replace the content in one transaction: a crash leaves either."""
    path = settings.db
    folder = path.with_name(f".{path.name}.migrating")
    shutil.rmtree(folder, ignore_errors=True)  # left by a migration that was killed
    folder.mkdir(mode=0o700)
    try:
        old, new = folder / "old.db", folder / "new.db"
        backup.copy_to(connection, old)
        report, left = _import_copy(settings, old, new, progress), _list_uncovered_tables(connection)
        names = (Path(f"{path}.v4.bak{f'.{number}' if number else ''}") for number in itertools.count())
        kept = old.rename(next(name for name in names if not os.path.lexists(name)))
        sync_folder(path.parent)
        connection.execute("PRAGMA journal_mode = DELETE").fetchall()  # with a log the page size could not change
        with closing(connect(new, busy_timeout_ms=settings.busy_timeout_ms)) as source:
            backup.overwrite(connection, source)
        with suppress(PermissionError):  # another user owns it; `cortex doctor` reports the mode
            path.chmod(0o600)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    return structs.replace(result, backup=str(kept), imported=report, only_in_backup=left)


def _import_copy(settings: Settings, old: Path, new: Path, progress: Progress) -> ImportReport:
    staged = structs.replace(settings, db=new, node_key=settings.node_key_path, project=default_project(settings, None))
    # It is the user's own memory: what looks like a secret stays in it, and `cortex audit` shows it.
    request = ImportFiles(paths=[str(old)], format="cortex4", allow_secret=True, all_projects=True)
    with closing(open_app(staged, face="cli", progress=progress)) as app:
        report = asyncio.run(app.call(request, context=replace(app.context, called={str(old): settings.db.name})))
    (file,) = report.files
    if file.error is not None:
        raise Unavailable(f"{settings.db} was not migrated and is unchanged: {file.error}")
    return structs.replace(report, files=[structs.replace(file, path=str(settings.db))])


def _list_uncovered_tables(tx: Tx) -> list[str]:
    names = [name for name in cortex4_facts.tables(tx) if not name.startswith(_COVERED_TABLES)]
    return [name for name in names if not name.isidentifier() or value(tx, f'SELECT 1 FROM "{name}" LIMIT 1')]
