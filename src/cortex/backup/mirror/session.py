"""An open mirror: the memory file, the workspaces, the manifest and SurrealDB together."""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field

import apsw

from cortex.backup.mirror import fact_changes, fact_sync, schema
from cortex.backup.mirror.code_sync import CodeSource
from cortex.backup.mirror.embedded import EmbeddedSurreal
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
from cortex.settings import Settings

LAST_ERROR = "last error"
SYNCED_AT = "synced at"

_PAGES_KIB = 2_000


@dataclass
class MirrorSession:
    """Its methods need the mirror's lock. Those that sync yield after each page, and may be abandoned there."""

    settings: Settings
    memory: Tx
    code: CodeSource
    manifest: MirrorManifest
    connection: SurrealConnection
    writer: MirrorWriter
    notes: list[str] = field(default_factory=list)

    def sync_facts(self) -> Iterator[str]:
        """Check that the mirror is as it was left, and send the facts and entities that changed."""
        if not self.writer.matches_mirror():
            if self.writer.has_history:
                self.notes.append("SurrealDB does not hold what was last sent to it, so it is filled again.")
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
        """Send what changed in the workspaces. Call `sync_facts` first."""
        backlog = self.code.find_backlog()
        self.notes += backlog.hints
        yield from self.code.send_backlog(backlog, self.writer)
        self.notes += backlog.errors

    def empty(self) -> None:
        """Empty the mirror, whichever memory file filled it."""
        connection, settings = self.connection, self.settings
        if isinstance(connection, EmbeddedSurreal):
            schema.read_head(connection)  # refuses foreign tables that have our names
            if schema.has_foreign_definitions(connection, settings.surreal_namespace, settings.surreal_database):
                self.notes.append(f"{connection.folder} holds more than the mirror: its files, and old text, stay.")
            else:
                connection.delete_files()
        self.writer.reset()
        self.manifest.db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()  # its log has names of entities


def is_embedded(settings: Settings) -> bool:
    return settings.surreal_url == ("embedded",)


def make_connection(settings: Settings) -> SurrealConnection:
    """The SurrealDB of the settings. It is opened by the first query."""
    return EmbeddedSurreal(settings) if is_embedded(settings) else SurrealPool(settings)


@contextmanager
def open_session(settings: Settings) -> Iterator[MirrorSession]:
    """Open the mirror without its lock, to look at it."""
    try:
        with ExitStack() as stack:
            memory = connect(settings.db, busy_timeout_ms=settings.busy_timeout_ms, pages_kib=_PAGES_KIB)
            stack.callback(memory.close)
            memory.execute("PRAGMA query_only = ON")
            manifest = stack.enter_context(closing(MirrorManifest(settings.mirror_folder)))
            code = stack.enter_context(closing(CodeSource(settings, manifest)))
            connection = stack.enter_context(closing(make_connection(settings)))
            writer = MirrorWriter(connection, manifest, read_memory_id(memory))
            yield MirrorSession(settings, memory, code, manifest, connection, writer)
    except apsw.Error as error:
        raise translate(error, f"{settings.db} or {settings.mirror_folder / MANIFEST_NAME}") from error
    except OSError as error:
        raise Unavailable(f"the mirror's files cannot be used: {error}", f"check {settings.mirror_folder}") from error


@contextmanager
def lock_session(settings: Settings) -> Iterator[MirrorSession]:
    """Open the mirror to change it. An error is also recorded for `cortex mirror status`."""
    with hold_mirror(settings.mirror_folder), open_session(settings) as session:
        try:
            yield session
        except CortexError as error:
            session.manifest.write_state(LAST_ERROR, str(error))
            raise
