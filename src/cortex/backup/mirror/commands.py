"""The commands that sync, rebuild and query the mirror."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext
from datetime import datetime
from itertools import chain
from typing import Any

import msgspec
from msgspec import Struct
from surrealdb import Null, PreciseDatetime

from cortex.app import open_app
from cortex.backup.mirror.embedded import ENGINE_FOLDER
from cortex.backup.mirror.lock import hold_mirror
from cortex.backup.mirror.session import is_embedded, lock_session, make_connection
from cortex.base.progress import Progress, ignore_progress
from cortex.errors import NotFound
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.settings import Settings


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
