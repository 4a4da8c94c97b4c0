"""A mirror session, which sends the changes of the database and its workspaces to SurrealDB."""

import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, Protocol

import apsw

from cortex.backup.mirror import fact_changes, writer
from cortex.backup.mirror.embedded import ENGINE_FOLDER, EmbeddedSurreal
from cortex.backup.mirror.fact_changes import ENTITIES, FACTS, MemoryPosition
from cortex.backup.mirror.lock import hold_mirror
from cortex.backup.mirror.manifest import MANIFEST_NAME, MirrorManifest
from cortex.backup.mirror.pool import SurrealPool
from cortex.backup.mirror.protocol import SurrealConnection
from cortex.backup.mirror.records import MirrorRecord
from cortex.backup.mirror.writer import OWN_MARK, MirrorWriter
from cortex.base import times
from cortex.db.backup import read_memory_id
from cortex.db.connect import Tx, connect
from cortex.db.sqlite_errors import translate
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.parts import PartSlot
from cortex.settings import Settings

LAST_ERROR = "last error"
SYNCED_AT = "synced at"

_PAGES_KIB = 2_000

PAGE_OWNERS = 250
PAGE_CHARS = 1 << 20

# The folder of the engine's log. SurrealDB 3 has none of this name.
_LOG_FOLDER = "clog"
# A number in the header of every log file.
_LOG_MAGIC = bytes.fromhex("fb98f92d")
# A record starts with a checksum, a version, a transaction id and a time.
_RECORD_PREFIX_BYTES = 22
# The key of a table, function, user or similar definition. Namespaces and databases hold no data of their own.
_DEFINITION_KEY = re.compile(rb"/(?:\*[^\0]*\0){0,2}!(?!ns|db)")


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
            _delete_old_files(self.settings.mirror_folder / ENGINE_FOLDER)
            self.writer.reset()
            self.notes.append("The mirror was in SurrealDB 2's format, so it is being rebuilt.")
        if not self.writer.matches_mirror():
            if self.writer.has_history:
                self.notes.append("SurrealDB does not match the last sync, so the mirror is being rebuilt.")
            self.writer.reset()
        started_at = times.now()
        self.notes += queue_changes(self.memory, self.manifest)
        while _send_facts(self.memory, self.writer):
            yield fact_changes.FACTS
        while _send_entities(self.memory, self.writer):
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
                _delete_old_files(connection.folder)
            writer.read_head(connection)  # Raises if another application's tables use the mirror's names.
            if writer.has_foreign_definitions(connection, settings.surreal_namespace, settings.surreal_database):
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
    return is_embedded(settings) and _has_old_files(settings.mirror_folder / ENGINE_FOLDER)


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


# Syncing of facts and entities to the mirror. Changes are queued in the manifest and sent one page at a time. No read
# transaction stays open while waiting for SurrealDB, because it would block WAL checkpoints and `cortex forget`.


def queue_changes(memory: Tx, manifest: MirrorManifest) -> list[str]:
    """Queue the facts that changed since the last call, and return notes for the user."""
    before = manifest.read_state(FACTS, MemoryPosition)
    with memory, manifest.db:
        now = fact_changes.read_position(memory)
        if now == before:
            return []
        manifest.write_state(FACTS, now)
        manifest.enqueue(FACTS, fact_changes.list_changed_facts(memory, manifest, before, now))
        if before is None or fact_changes.is_continuation(memory, before, now):
            return []
    return ["The database was restored or reindexed, so all facts are compared."]


def _send_facts(memory: Tx, writer: MirrorWriter) -> bool:
    """Send one page of queued facts, and queue their entities. Return False if the queue was empty."""
    manifest = writer.manifest
    with memory:
        page = _read_page(memory, manifest.list_queued(FACTS, PAGE_OWNERS))
        summaries = [summary for fact_id in page for summary in fact_changes.read_summaries(memory, fact_id)]
    records = [record for own in page.values() for record in own]
    old_keys = manifest.list_keys(FACTS, page)
    entities = manifest.list_targets(old_keys) | {record.fields["out"] for record in records if "out" in record.fields}
    manifest.enqueue(ENTITIES, (entity.encode() for entity in entities))
    writer.replace(FACTS, old_keys, records)
    with manifest.db:
        manifest.db.executemany("DELETE FROM mark WHERE fact = ?", [(fact_id,) for fact_id in page])
        manifest.db.executemany("INSERT INTO mark VALUES (?, ?)", summaries)
        manifest.dequeue(FACTS, page)
    return bool(page)


def _send_entities(memory: Tx, writer: MirrorWriter) -> bool:
    """Send one page of queued entities. Return False if the queue was empty."""
    page = writer.manifest.list_queued(ENTITIES, PAGE_OWNERS)
    with memory:
        records = [record for key in page for record in fact_changes.read_entity(memory, key)]
    writer.replace(ENTITIES, writer.manifest.list_keys(ENTITIES, page), records)
    writer.manifest.dequeue(ENTITIES, page)
    return bool(page)


def _read_page(tx: Tx, fact_ids: list[str]) -> dict[str, list[MirrorRecord]]:
    page = {}
    chars = 0
    for fact_id in fact_ids:
        page[fact_id] = fact_changes.read_fact(tx, fact_id)
        chars += sum(len(record.fields.get("content", "")) for record in page[fact_id])
        if chars >= PAGE_CHARS:
            break
    return page


def _has_old_files(folder: Path) -> bool:
    return (folder / _LOG_FOLDER).is_dir()


def _delete_old_files(folder: Path) -> None:
    """Delete the old engine's files. Raises Conflict if they may hold anything but a mirror."""
    if not _holds_only_mirror(folder / _LOG_FOLDER):
        raise Conflict(
            f"cannot replace {folder}: it is in SurrealDB 2's format, and may hold data that Cortex did not create",
            "export your own data with SurrealDB 2, then delete that folder and run `cortex mirror sync`",
        )
    if (folder / "manifest").exists():
        shutil.rmtree(folder / "manifest")
    shutil.rmtree(folder / _LOG_FOLDER)  # The log goes last, so that the next sync finishes an interrupted deletion.


def _holds_only_mirror(log_folder: Path) -> bool:
    foreign_keys = set()
    for path in sorted(log_folder.iterdir()):
        with path.open("rb") as log:
            if _LOG_MAGIC not in _read_field(log, 4):
                return False
            for key, value in _read_definitions(log):
                if value and OWN_MARK.encode() not in value:
                    foreign_keys.add(key)
                else:
                    foreign_keys.discard(key)
    return not foreign_keys


def _read_definitions(log: BinaryIO) -> Iterator[tuple[bytes, bytes]]:
    """Yield the key and the value of each change to a definition. A removal has an empty value."""
    while log.read(_RECORD_PREFIX_BYTES):
        _read_field(log, 2)  # metadata
        key = _read_field(log, 4)
        value = _read_field(log, 4)
        if _DEFINITION_KEY.match(key):
            yield key, value


def _read_field(log: BinaryIO, length_bytes: int) -> bytes:
    """Read a field that starts with its length. It is empty if a crash has cut the log short."""
    length = int.from_bytes(log.read(length_bytes))
    field = log.read(length)
    return field if len(field) == length else b""
