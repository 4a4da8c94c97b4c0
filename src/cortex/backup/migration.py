"""Database upgrades: migrations for an older schema, and an import for a CORTEX 4 database."""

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
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.files import sync_folder
from cortex.db import backup, migrate
from cortex.db.connect import Tx, connect, is_writable, query_value, refuse_taken_over
from cortex.db.cortex4_file import is_cortex4
from cortex.db.sqlite_errors import translate
from cortex.documents.formats.cortex4 import facts as cortex4_facts
from cortex.documents.imports.import_request import ImportFiles, ImportReport
from cortex.errors import Unavailable
from cortex.memory.projects import private_record
from cortex.settings import Settings, get_default_project

# Name prefixes of the tables that are imported or that only index the facts.
_COVERED_TABLES = ("facts", "fact_embeddings", "agents", "consensus_votes", "sqlite_", "schema_version", "cortex_meta")


class Migrated(Struct, frozen=True, kw_only=True):
    """The schema versions before and after a migration, and the path of the old database's backup.

    For a CORTEX 4 database, `schema_before` is 0, `imported` is the import report, and `only_in_backup` lists the
    tables that were not imported.
    """

    path: str
    schema_before: int
    schema: int
    backup: str | None
    imported: ImportReport | None = None
    only_in_backup: list[str] = []

    @property
    def exit_code(self) -> int:
        return 0 if self.imported is None else self.imported.exit_code


def migrate_file(settings: Settings, progress: Progress = ignore_progress) -> Migrated:
    """Upgrade the database to the current schema. An older database is first backed up to the same folder."""
    result = Migrated(path=str(settings.db), schema_before=0, schema=len(migrate.load_migrations()), backup=None)
    try:
        with closing(connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as connection:
            if is_cortex4(connection):
                _lock_file(connection, settings.db)
            if is_cortex4(connection):  # Check again: another process may have migrated it first.
                result = _convert_cortex4(connection, settings, result, progress)
            else:
                result = structs.replace(result, schema_before=migrate.read_version(connection))
    except apsw.Error as error:
        raise translate(error, str(settings.db)) from error
    except OSError as error:
        raise Unavailable(f"cannot write to {settings.db.parent}: {error.strerror}", "free some disk space") from None
    app = open_app(settings, face="cli", create=False)
    app.close()
    backup_path = app.context.database.kept
    return result if backup_path is None else structs.replace(result, backup=str(backup_path))


def _lock_file(connection: Tx, path: Path) -> None:
    """Lock out other processes until the connection closes, so that none of their writes is lost."""
    if not is_writable(path):
        raise Unavailable(
            f"cannot migrate {path}: it is read-only",
            "make it and its folder writable, or read it with `cortex import`",
        )
    try:
        connection.execute("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT").fetchall()
    except apsw.BusyError:
        raise Unavailable(
            f"another process has {path} open; nothing was changed",
            "stop the old CORTEX (its server, daemon and MCP clients), then run `cortex migrate` again",
        ) from None


def _convert_cortex4(connection: Tx, settings: Settings, result: Migrated, progress: Progress) -> Migrated:
    """Build a new database next to the old one, then swap the content in one transaction.

    A crash leaves either the old or the new database intact.
    """
    path = settings.db
    folder = path.with_name(f".{path.name}.migrating")
    shutil.rmtree(folder, ignore_errors=True)  # A killed migration may have left this folder.
    folder.mkdir(mode=0o700)
    try:
        old = folder / "old.db"
        new = folder / "new.db"
        backup.copy_to(connection, old)
        report = _import_copy(settings, old, new, progress)
        skipped_tables = _list_uncovered_tables(connection)
        names = (Path(f"{path}.v4.bak{f'.{number}' if number else ''}") for number in itertools.count())
        backup_path = old.rename(next(name for name in names if not os.path.lexists(name)))
        sync_folder(path.parent)
        connection.execute("PRAGMA journal_mode = DELETE").fetchall()  # WAL mode forbids a page size change.
        with closing(connect(new, busy_timeout_ms=settings.busy_timeout_ms)) as source:
            backup.overwrite(connection, source)
        refuse_taken_over(connection)
        with suppress(PermissionError):  # Another user owns the file; `cortex doctor` reports its mode.
            path.chmod(0o600)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    return structs.replace(result, backup=str(backup_path), imported=report, only_in_backup=skipped_tables)


def _import_copy(settings: Settings, old: Path, new: Path, progress: Progress) -> ImportReport:
    staged = structs.replace(
        settings, db=new, node_key=settings.node_key_path, project=get_default_project(settings, None)
    )
    # Only this one file is kept. The personal facts move to the real private database at its first use.
    private_record.update_record(staged, keeps_user=False)
    # This is the user's own data, so facts that look like secrets are imported too. `cortex audit` lists them.
    request = ImportFiles(paths=[str(old)], format="cortex4", allow_secret=True, all_projects=True)
    with closing(open_app(staged, face="cli", progress=progress)) as app:
        report = asyncio.run(app.call(request, context=replace(app.context, called={str(old): settings.db.name})))
    (file,) = report.files
    if file.error is not None:
        raise Unavailable(f"{settings.db} was not migrated and is unchanged: {file.error}")
    return structs.replace(report, files=[structs.replace(file, path=str(settings.db))])


def _list_uncovered_tables(tx: Tx) -> list[str]:
    names = [name for name in cortex4_facts.list_tables(tx) if not name.startswith(_COVERED_TABLES)]
    return [name for name in names if not name.isidentifier() or query_value(tx, f'SELECT 1 FROM "{name}" LIMIT 1')]
