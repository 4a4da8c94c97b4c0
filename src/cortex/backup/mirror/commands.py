"""The commands that sync, rebuild and query the mirror, and report its status."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext
from datetime import datetime
from itertools import chain
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace
from surrealdb import Null, PreciseDatetime

from cortex.app import open_app
from cortex.backup.mirror import fact_changes
from cortex.backup.mirror.embedded import ENGINE_FOLDER
from cortex.backup.mirror.fact_changes import ENTITIES, FACTS, MemoryPosition
from cortex.backup.mirror.lock import hold_mirror, try_following
from cortex.backup.mirror.pool import SurrealPool
from cortex.backup.mirror.records import EDGE_TABLES, NODE_TABLES
from cortex.backup.mirror.session import (
    LAST_ERROR,
    SYNCED_AT,
    MirrorSession,
    is_embedded,
    is_outdated,
    lock_session,
    make_connection,
    open_session,
)
from cortex.backup.mirror.writer import MirrorWriter
from cortex.base import times
from cortex.base.progress import Progress, ignore_progress
from cortex.db.backup import read_memory_id
from cortex.errors import CortexError, NotFound
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.settings import Settings

_OK = "ok"
_UNFILLED = "needs a full sync: run `cortex mirror sync`"


class MirrorSynced(Struct, frozen=True):
    """The numbers of records written and deleted."""

    written: int
    deleted: int
    notes: list[str]


def sync_mirror(settings: Settings, progress: Progress = ignore_progress, *, rebuild: bool = False) -> MirrorSynced:
    """Send all changes to the mirror. With `rebuild`, empty it first and send everything."""
    with lock_session(settings) as session:
        if rebuild:
            session.empty()
        for scope in chain(session.sync_facts(), session.sync_code()):
            progress(session.writer.written, 0, f"records mirrored ({scope})")
        return MirrorSynced(session.writer.written, session.writer.deleted, session.notes)


@contextmanager
def open_deriver(settings: Settings, progress: Progress = ignore_progress) -> Iterator[Callable[[], None]]:
    """Yield a function that computes pending entities and vectors, which `cortex store` defers to the next search."""
    with closing(open_app(settings, face="cli", create=False)) as app:
        yield lambda: asyncio.run(app.context.semantic_index.try_embed_pending(progress))


def embed_parameters(settings: Settings, texts: Mapping[str, str]) -> dict[str, list[float]]:
    embedder = EmbedderHandle(settings)
    return {name: embedder.embed_texts([embedder.prefixes.query + text])[0].tolist() for name, text in texts.items()}


def query_mirror(settings: Settings, text: str, parameters: Mapping[str, Any]) -> Any:
    if is_embedded(settings) and not (settings.mirror_folder / ENGINE_FOLDER).exists():
        raise NotFound(f"there is no mirror in {settings.mirror_folder}", "run `cortex mirror sync` to create it")
    lock = hold_mirror(settings.mirror_folder) if is_embedded(settings) else nullcontext()
    with lock, closing(make_connection(settings)) as connection:
        results = connection.query(text, parameters, repeatable=False)
    return msgspec.to_builtins(results[-1], enc_hook=_encode_value) if results else None


def _encode_value(value: object) -> object:
    """Convert one of the SDK's own types to a type that JSON has."""
    if isinstance(value, PreciseDatetime):
        return datetime.combine(value.date(), value.timetz())
    return None if value is Null else str(value)


class MirrorLag(Struct, frozen=True):
    """The pending changes. If facts or entities are pending, `seconds` is the time since their last complete sync."""

    facts: int
    entities: int
    code: list[str]
    seconds: int | None


class MirrorStatus(Struct, frozen=True, kw_only=True):
    """The mirror's status. `endpoints` maps each endpoint to "ok" or its problem. `records` counts records by table."""

    up_to_date: bool
    following: bool
    synced_at: str | None
    last_error: str | None
    lag: MirrorLag
    endpoints: dict[str, str]
    records: dict[str, int]
    notes: list[str]


def read_status(settings: Settings) -> MirrorStatus:
    with try_following(settings.mirror_folder) as is_free:
        following = not is_free
    with open_session(settings) as session:
        manifest = session.manifest
        code, errors, hints = session.code.describe_backlog() if session.code else ([], [], [])
        synced_at = manifest.read_state(SYNCED_AT, str)
        facts = _count_waiting_facts(session)
        entities = len(manifest.list_queued(ENTITIES))
        age = round((times.parse(times.now()) - times.parse(synced_at)).total_seconds()) if synced_at else None
        if is_embedded(settings):  # Do not open the engine, because that requires the lock.
            folder = settings.mirror_folder / ENGINE_FOLDER
            endpoints = {str(folder): _OK if folder.exists() and not is_outdated(settings) else _UNFILLED}
        else:
            endpoints = {url: _check_endpoint(session, url) for url in settings.surreal_url}
        return MirrorStatus(
            up_to_date=_OK in endpoints.values() and not (facts or entities or code or errors),
            following=following,
            synced_at=synced_at,
            last_error=manifest.read_state(LAST_ERROR, str),
            lag=MirrorLag(facts, entities, code, age if facts or entities else 0),
            endpoints=endpoints,
            records={table: manifest.count_records(table) for table in (*NODE_TABLES, *EDGE_TABLES)},
            notes=errors + hints,
        )


def _count_waiting_facts(session: MirrorSession) -> int:
    memory = session.memory
    manifest = session.manifest
    with memory, manifest.db:
        before = manifest.read_state(FACTS, MemoryPosition)
        now = fact_changes.read_position(memory)
        waiting = {*manifest.list_queued(FACTS), *fact_changes.list_changed_facts(memory, manifest, before, now)}
    return len(waiting)


def _check_endpoint(session: MirrorSession, url: str) -> str:
    with closing(SurrealPool(replace(session.settings, surreal_url=(url,), surreal_retries=0))) as pool:
        writer = MirrorWriter(pool, session.manifest, read_memory_id(session.memory))
        try:
            return _OK if writer.matches_mirror() or writer.is_overtaken() else _UNFILLED
        except CortexError as error:
            return str(error)
