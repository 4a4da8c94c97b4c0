"""A mirror session, which bundles the database, the workspaces, the manifest and the SurrealDB connection."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from typing import Protocol

import apsw

from cortex.backup.mirror import fact_changes, fact_sync, old_engine, schema
from cortex.backup.mirror.embedded import ENGINE_FOLDER, EmbeddedSurreal
from cortex.backup.mirror.lock import hold_mirror
from cortex.backup.mirror.manifest import MANIFEST_NAME, MirrorManifest
from cortex.backup.mirror.pool import SurrealPool
from cortex.backup.mirror.protocol import SurrealConnection
from cortex.backup.mirror.writer import MirrorWriter
from cortex.base import times
from cortex.db.backup import read_memory_id
from cortex.db.connect import Tx, connect
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError, Unavailable
from cortex.parts import PartSlot
from cortex.settings import Settings

LAST_ERROR = "last error"
SYNCED_AT = "synced at"

_PAGES_KIB = 2_000


class MirrorSource(Protocol):
    """Records that a part adds to the mirror."""

    def describe_backlog(self) -> tuple[list[str], list[str], list[str]]: ...
    def sync(self, writer: MirrorWriter, notes: list[str]) -> Iterator[str]: ...
    def close(self) -> None: ...


CODE_SOURCE = PartSlot[Callable[[Settings, MirrorManifest], MirrorSource]]("mirror")


@dataclass
class MirrorSession:
    """An open mirror. Its methods require the mirror's lock.

    The sync methods yield after each page, and the caller may stop at any yield.
    """

    settings: Settings
    memory: Tx
    code: MirrorSource | None
    manifest: MirrorManifest
    connection: SurrealConnection
    writer: MirrorWriter
    notes: list[str] = field(default_factory=list)

    def sync_facts(self) -> Iterator[str]:
        if is_outdated(self.settings):
            self.writer.require_same_database()
            old_engine.delete_old_files(self.settings.mirror_folder / ENGINE_FOLDER)
            self.writer.reset()
            self.notes.append("The mirror was in SurrealDB 2's format, so it is being rebuilt.")
        if not self.writer.matches_mirror():
            if self.writer.has_history:
                self.notes.append("SurrealDB does not match the last sync, so the mirror is being rebuilt.")
            self.writer.reset()
        started_at = times.now()
        self.notes += fact_sync.queue_changes(self.memory, self.manifest)
        while fact_sync.send_facts(self.memory, self.writer):
            yield fact_changes.FACTS
        while fact_sync.send_entities(self.memory, self.writer):
            yield fact_changes.ENTITIES
        self.manifest.write_state(SYNCED_AT, started_at)
        self.manifest.delete_state(LAST_ERROR)

    def sync_code(self) -> Iterator[str]:
        """Send the changes in the workspaces. Call `sync_facts` first."""
        if self.code:
            yield from self.code.sync(self.writer, self.notes)

    def empty(self) -> None:
        """Empty the mirror, even if it was filled from another database."""
        connection = self.connection
        settings = self.settings
        if isinstance(connection, EmbeddedSurreal):
            if is_outdated(settings):
                old_engine.delete_old_files(connection.folder)
            schema.read_head(connection)  # Raises if another application's tables use the mirror's names.
            if schema.has_foreign_definitions(connection, settings.surreal_namespace, settings.surreal_database):
                self.notes.append(
                    f"{connection.folder} also holds other data, so its files were not deleted and may contain old "
                    "text."
                )
            else:
                connection.delete_files()
        self.writer.reset()
        self.manifest.db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()  # The WAL holds entity names.


def is_embedded(settings: Settings) -> bool:
    return settings.surreal_url == ("embedded",)


def is_outdated(settings: Settings) -> bool:
    """Check whether the mirror is embedded, and in a format that the engine can no longer open."""
    return is_embedded(settings) and old_engine.has_old_files(settings.mirror_folder / ENGINE_FOLDER)


def make_connection(settings: Settings) -> SurrealConnection:
    """Create the connection that the settings describe. It opens on the first query."""
    return EmbeddedSurreal(settings) if is_embedded(settings) else SurrealPool(settings)


@contextmanager
def open_session(settings: Settings) -> Iterator[MirrorSession]:
    try:
        with ExitStack() as stack:
            memory = connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms, pages_kib=_PAGES_KIB)
            stack.callback(memory.close)
            memory.execute("PRAGMA query_only = ON")
            manifest = stack.enter_context(closing(MirrorManifest(settings.mirror_folder)))
            open_code = CODE_SOURCE.find()
            code = stack.enter_context(closing(open_code(settings, manifest))) if open_code else None
            connection = stack.enter_context(closing(make_connection(settings)))
            writer = MirrorWriter(connection, manifest, read_memory_id(memory))
            yield MirrorSession(settings, memory, code, manifest, connection, writer)
    except apsw.Error as error:
        raise translate(error, f"{settings.db} or {settings.mirror_folder / MANIFEST_NAME}") from error
    except OSError as error:
        raise Unavailable(f"cannot use the mirror's files: {error}", f"check {settings.mirror_folder}") from error


@contextmanager
def lock_session(settings: Settings) -> Iterator[MirrorSession]:
    """Lock and open the mirror for writing. Any error is also recorded for `cortex mirror status`."""
    with hold_mirror(settings.mirror_folder), open_session(settings) as session:
        try:
            yield session
        except CortexError as error:
            session.manifest.write_state(LAST_ERROR, str(error))
            raise
