"""The mirror's status and lag, which can be read during a sync and while SurrealDB is down."""

from contextlib import closing

from msgspec import Struct
from msgspec.structs import replace

from cortex.backup.mirror import fact_changes
from cortex.backup.mirror.embedded import ENGINE_FOLDER
from cortex.backup.mirror.fact_changes import ENTITIES, FACTS, MemoryPosition
from cortex.backup.mirror.lock import try_following
from cortex.backup.mirror.pool import SurrealPool
from cortex.backup.mirror.records import EDGE_TABLES, NODE_TABLES
from cortex.backup.mirror.session import LAST_ERROR, SYNCED_AT, MirrorSession, is_embedded, is_outdated, open_session
from cortex.backup.mirror.writer import MirrorWriter
from cortex.base import times
from cortex.db.backup import read_memory_id
from cortex.errors import CortexError
from cortex.settings import Settings

_OK = "ok"
_UNFILLED = "needs a full sync: run `cortex mirror sync`"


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
