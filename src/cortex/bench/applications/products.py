"""The compared products behind one interface. Optional packages are imported only when their product is opened."""

import importlib
import secrets
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from datetime import datetime
from pathlib import Path
from types import MappingProxyType, ModuleType, SimpleNamespace
from typing import Any, Protocol

from msgspec import Struct

from cortex.bench.clock import Lap
from cortex.bench.memory.peers import find_version
from cortex.bench.process_tree import ServerLap
from cortex.client import api
from cortex.client.api import SyncCortex
from cortex.errors import Unavailable
from cortex.memory.embed.embedder import Embedder, embed_texts
from cortex.memory.index.full_text import STOP_WORDS

FOR_USER = "for_user"
CORTEX_STORE = "CortexStore"
SQLITE_STORE = "SqliteStore"
MEM0 = "mem0"
MEM0_FAISS = "mem0-faiss"
MEM0_PGVECTOR = "mem0-pgvector"
POSTGRES = "for_user on PostgreSQL"
MEM0_STORES = (MEM0, MEM0_FAISS, MEM0_PGVECTOR)
OWN = (FOR_USER, CORTEX_STORE)
PEERS = (SQLITE_STORE, *MEM0_STORES)

# The distributions that each product needs. The first one gives a peer's version.
PACKAGES = MappingProxyType(
    {
        FOR_USER: (),
        CORTEX_STORE: ("langgraph",),
        SQLITE_STORE: ("langgraph-checkpoint-sqlite",),
        MEM0: ("mem0ai", "fastembed"),
        MEM0_FAISS: ("mem0ai", "faiss-cpu"),
        MEM0_PGVECTOR: ("mem0ai",),
        POSTGRES: ("psycopg", "psycopg-pool"),
    }
)

# Longer than the pause for which Cortex's background work waits.
_IDLE_SECONDS = 2.5
_IDLE_SECONDS_QUICK = 0.05
_IDLE_CPU_MS_MAX = 25
_FILTER = MappingProxyType({"role": "user"})


class ScratchDatabase(Struct, frozen=True):
    """A temporary PostgreSQL database, and the main process of its server."""

    url: str
    server_pid: int


class BenchTurn(Struct, frozen=True, kw_only=True):
    """One message. Its id is unique for its user."""

    id: str
    role: str
    text: str
    speaker: str | None = None
    thread: str | None = None
    date: str | None = None

    def format_text(self) -> str:
        """Return the text with its speaker and date, for products that rank only by text."""
        text = f"{self.speaker}: {self.text}" if self.speaker else self.text
        if self.date is None:
            return text
        date = datetime.fromisoformat(self.date)
        return f"{text} ({date.day} {date:%B %Y})"


class ChatProduct(Protocol):
    """A memory for the messages of many users."""

    def add(self, user: str, turns: Sequence[BenchTurn]) -> None:
        """Store turns of one thread in one call."""

    def search(self, user: str, query: str, limit: int) -> list[str]:
        """Return the ids of the best turns."""


class ViewProduct:
    """Cortex through `for_user`."""

    def __init__(self, memory: SyncCortex) -> None:
        self._memory = memory
        self._turn_ids: dict[str, str] = {}
        self._fact_ids: dict[tuple[str, str], str] = {}

    def add(self, user: str, turns: Sequence[BenchTurn]) -> None:
        messages = [
            {"role": turn.role, "content": turn.text, "name": turn.speaker, "created_at": turn.date} for turn in turns
        ]
        added = self._memory.for_user(user).add(messages, thread=turns[0].thread)
        for turn, fact in zip(turns, added.facts, strict=True):
            self._turn_ids[fact.id] = turn.id
            self._fact_ids[user, turn.id] = fact.id

    def search(self, user: str, query: str, limit: int) -> list[str]:
        return [self._turn_ids[hit.fact.id] for hit in self._memory.for_user(user).search(query, top_k=limit)]

    def get(self, user: str, turn_id: str) -> object:
        return self._memory.for_user(user).show(self._fact_ids[user, turn_id])

    def filter(self, user: str, limit: int) -> object:
        return self._memory.for_user(user).list_facts(meta=dict(_FILTER), limit=limit)


class StoreProduct:
    """Any LangGraph store, with a namespace for each user."""

    def __init__(self, store: Any) -> None:
        self._store = store
        self._make_put = importlib.import_module("langgraph.store.base").PutOp

    def add(self, user: str, turns: Sequence[BenchTurn]) -> None:
        values = {turn.id: {"text": turn.format_text(), "role": turn.role} for turn in turns}
        self._store.batch([self._make_put(("users", user), key, value, ["text"]) for key, value in values.items()])

    def search(self, user: str, query: str, limit: int) -> list[str]:
        return [item.key for item in self._store.search(("users", user), query=query, limit=limit)]

    def get(self, user: str, turn_id: str) -> object:
        return self._store.get(("users", user), turn_id)

    def filter(self, user: str, limit: int) -> object:
        return self._store.search(("users", user), filter=dict(_FILTER), limit=limit)


class Mem0Product:
    """mem0 without its language model, on embedded Qdrant with BM25, on FAISS, or on pgvector in `database`.

    Each user has a separate store, because embedded Qdrant scans all users and the others filter after ranking.
    """

    def __init__(
        self, name: str, users: Sequence[str], folder: Path, embedder: Embedder, database: ScratchDatabase | None
    ) -> None:
        # With spaCy, mem0 is slower, finds no more, and downloads a model without asking.
        sys.modules["spacy"] = None  # type: ignore[assignment]
        self._memories = {user: _open_mem0(name, folder / name / user, embedder, database) for user in users}
        self._turn_ids: dict[str, str] = {}

    def add(self, user: str, turns: Sequence[BenchTurn]) -> None:
        messages = [{"role": turn.role, "content": turn.format_text(), "name": turn.speaker} for turn in turns]
        added = self._memories[user].add(messages, user_id=user, run_id=turns[0].thread, infer=False)
        for turn, stored in zip(turns, added["results"], strict=True):
            self._turn_ids[stored["id"]] = turn.id

    def search(self, user: str, query: str, limit: int) -> list[str]:
        hits = self._memories[user].search(query, filters={"user_id": user}, top_k=limit)["results"]
        return [self._turn_ids[hit["id"]] for hit in hits]


def explain_missing(name: str) -> str | None:
    """Return the reason that a product cannot run, or None."""
    for package in PACKAGES[name]:
        if find_version(package) is None:
            return f"{package} is not installed"
    if name == SQLITE_STORE and not hasattr(_import_sqlite().Connection, "enable_load_extension"):
        return "this Python's sqlite3 cannot load extensions, and pysqlite3-binary is not installed"
    return None


def open_product(stack: ExitStack, name: str, path: Path, embedder: Embedder) -> ViewProduct | StoreProduct:
    """Open one of the products that have all users in one file. `stack` closes it."""
    if name == SQLITE_STORE:
        return StoreProduct(_open_sqlite_store(stack, path, embedder))
    memory = stack.enter_context(api.open(path, embedder=embedder))
    if name == FOR_USER:
        return ViewProduct(memory)
    from cortex.integrations.langgraph import CortexStore  # it needs the optional LangGraph

    return StoreProduct(CortexStore(memory))


def open_postgres(stack: ExitStack, database: ScratchDatabase, embedder: Embedder) -> SyncCortex:
    return stack.enter_context(api.open(database.url, embedder=embedder, signing_key=secrets.token_hex()))


@contextmanager
def time_writes(name: str, server_pid: int | None = None, *, quick: bool) -> Iterator[Lap]:
    """Measure a block and the background work that it causes. The probe's time limit bounds the wait."""
    with ServerLap(server_pid) as total:
        yield total
        is_busy = name in (*OWN, POSTGRES)
        while is_busy:
            with Lap() as pause:
                time.sleep(_IDLE_SECONDS_QUICK if quick else _IDLE_SECONDS)
            is_busy = pause.cpu_ms > _IDLE_CPU_MS_MAX


def _import_sqlite() -> ModuleType:
    return importlib.import_module("pysqlite3" if find_version("pysqlite3-binary") else "sqlite3")


def _count_dimensions(embedder: Embedder) -> int:
    return len(embed_texts(embedder, ["memory"])[0])


def _open_sqlite_store(stack: ExitStack, path: Path, embedder: Embedder) -> Any:
    connection = stack.enter_context(closing(_import_sqlite().connect(path, isolation_level=None)))
    connection.execute("PRAGMA journal_mode = WAL")
    index = {"dims": _count_dimensions(embedder), "embed": lambda texts: embed_texts(embedder, texts).tolist()}
    store = importlib.import_module("langgraph.store.sqlite").SqliteStore(connection, index=index)
    store.setup()
    return store


def _open_mem0(name: str, folder: Path, embedder: Embedder, database: ScratchDatabase | None) -> Any:
    folder.mkdir(parents=True)
    vectors: dict[str, object] = {"embedding_model_dims": _count_dimensions(embedder)}
    if database is None:
        vectors["path"] = str(folder / "vectors")
    else:
        vectors |= {"connection_string": database.url, "collection_name": secrets.token_hex(8), "maxconn": 1}
    stores = {
        MEM0: {"provider": "qdrant", "config": vectors},
        MEM0_FAISS: {"provider": "faiss", "config": vectors | {"distance_strategy": "cosine"}},
        MEM0_PGVECTOR: {"provider": "pgvector", "config": vectors},
    }
    # mem0 always creates clients for a language model and an embedder. Neither is called.
    unused = {"provider": "openai", "config": {"api_key": "unused"}}
    memory = importlib.import_module("mem0").Memory.from_config(
        {"vector_store": stores[name], "history_db_path": str(folder / "history.db"), "llm": unused, "embedder": unused}
    )
    memory.llm = None
    memory.embedding_model = SimpleNamespace(embed=lambda text, _action: embed_texts(embedder, [text])[0].tolist())
    if name == MEM0:
        _enable_bm25(memory.vector_store, folder)
    return memory


def _enable_bm25(store: Any, folder: Path) -> None:
    """Give mem0 its usual BM25 encoder, with Cortex's stop words instead of the list that it would download."""
    store._bm25_encoder = importlib.import_module("fastembed").SparseTextEmbedding(  # noqa: SLF001
        "Qdrant/bm25", cache_dir=str(folder), specific_model_path=str(folder), stopwords=set(STOP_WORDS)
    )
    # mem0 hides such a failure, and would be measured with vectors only.
    if store.keyword_search("memory") is None:
        raise Unavailable("cannot turn on BM25 in this version of mem0")
