"""The databases for the suite's servers. Each is created once and holds facts, vectors and an API key."""

import shutil
from collections.abc import Callable, Coroutine
from contextlib import closing
from pathlib import Path
from typing import Any

from cortex.app import App
from cortex.base import limits
from cortex.bench import corpus, fixture
from cortex.bench.figures import Figure, Task
from cortex.bench.votes.cast import list_fact_ids
from cortex.db.connect import Tx, connect_reader, query_integer
from cortex.errors import Unavailable
from cortex.memory.background import backlog
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.updates.tables import BACKLOG, FRESH
from cortex.trust.ops.people.api_keys import CreateKey

_COUNT_UNLINKED = f"SELECT count(DISTINCT revision_id) FROM link_queue WHERE task IN ({FRESH}, {BACKLOG})"


def make(task: Task) -> list[Figure]:
    async def fill(app: App) -> None:
        await fixture.store(app, corpus.generate_facts(task.size))
        await _link_all(app)

    make_file(fixture.locate_facts_db(task.path, task.size), fill)
    return []


def make_file(path: Path, fill: Callable[[App], Coroutine[Any, Any, None]], *, settled: bool = True) -> None:
    """Create a database with the facts that `fill` stores and an admin API key.

    If `settled` is false, entity extraction is left for the server to do in the background.
    """

    async def work(app: App) -> str:
        await fill(app)
        while settled and await app.context.semantic_index.extract():
            pass
        return (await app.call(CreateKey(name="benchmark", scopes=["admin"]))).secret

    _locate_key_file(path).write_text(fixture.run(path, work), encoding="utf-8")


def embed(task: Task) -> list[Figure]:
    with fixture.open_with_embedder(fixture.locate_facts_db(task.path, task.size)) as app:
        pending = fixture.run_in_loop(app, lambda app: app.call(EmbedFacts())).pending
        fixture.run_in_loop(app, _link_all)
    if pending:
        raise Unavailable(f"{pending} texts could not be embedded")
    return []


async def _link_all(app: App) -> None:
    """Link the loaded facts now. Otherwise the first servers would do it during their measurements."""
    await app.context.semantic_index.link_backlog()


def read_api_key(path: Path) -> str:
    return _locate_key_file(path).read_text(encoding="utf-8")


def copy_database(path: Path, name: str) -> Path:
    """Copy a closed database and its keys, for a probe that writes."""
    copy = path.with_name(f"{name}.db")
    for suffix in ("", ".key"):
        shutil.copyfile(f"{path}{suffix}", f"{copy}{suffix}")
    _locate_key_file(copy).write_text(read_api_key(path), encoding="utf-8")
    return copy


def delete_database(path: Path) -> None:
    """Delete a closed database, with the write-ahead log that a killed server may have left."""
    for suffix in ("", "-wal", "-shm"):
        Path(f"{path}{suffix}").unlink(missing_ok=True)


def read_fact_ids(path: Path) -> list[str]:
    with _connect(path) as connection:
        return list_fact_ids(connection)


def count_backlog(path: Path, *, embedding: bool) -> dict[str, int]:
    """Count the facts that wait for each kind of background work. A server may be using the database."""
    with _connect(path) as connection:
        counts = {
            "entities": backlog.count_unextracted(connection),
            "links": query_integer(connection, _COUNT_UNLINKED),
        }
        if embedding:
            counts["vectors"] = backlog.count_pending(connection)
    return counts


def _connect(path: Path) -> closing[Tx]:
    return closing(connect_reader(path, busy_timeout_ms=limits.BUSY_TIMEOUT_MS))


def _locate_key_file(path: Path) -> Path:
    return path.with_name(f"{path.name}.api-key")
