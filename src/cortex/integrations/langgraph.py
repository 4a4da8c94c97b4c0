"""A LangGraph store that keeps each item as a fact, and each namespace as a project."""

import asyncio
import dataclasses
import math
import threading
import warnings
import weakref
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from datetime import UTC, date, datetime, time, timedelta
from enum import Enum
from pathlib import Path
from typing import Any, Self, get_args
from uuid import UUID

from msgspec import Struct, structs, to_builtins

from cortex.base import limits, times
from cortex.base.request_base import Deadline, Instant
from cortex.client import api
from cortex.client.api import Cortex, SyncCortex
from cortex.errors import Conflict, Forbidden, Invalid, NotFound
from cortex.integrations.frameworks import secret_values
from cortex.integrations.frameworks.connection import (
    ATTEMPTS_MAX,
    AdapterConnection,
    logger,
    make_contention_error,
    require_extra,
)
from cortex.memory.facts.application_data import ITEM_TYPE, UNINDEXED_TYPE
from cortex.memory.items import json_text, names
from cortex.memory.items.item_format import (
    ITEM_TYPES,
    ItemMeta,
    ItemOrder,
    ItemScope,
    compile_value_filter,
    decode_value,
)
from cortex.memory.model import Fact
from cortex.requests import ListFacts, ListItemNamespaces, NewFact, RetractFact, ReviseFact, SearchItems

with require_extra("langgraph"):
    from langgraph.store.base import (
        BaseStore,
        GetOp,
        Item,
        ListNamespacesOp,
        MatchCondition,
        Op,
        PutOp,
        Result,
        SearchItem,
        SearchOp,
        TTLConfig,
    )

__all__ = ["AsyncCortexStore", "CortexStore"]

# Each refresh of a TTL is a revision, so a read refreshes it only after this share of it has passed.
REFRESH_SHARE = 0.05
TTL_MINUTES_MAX = 1_000 * 365 * 24 * 60
# With a shorter TTL, an item could expire before it reaches the database, which refuses such a fact.
SHORT_TTL_MINUTES = 1
SWEEP_MINUTES_DEFAULT = 5
SWEEP_BATCH_ITEMS = 5_000

Namespace = tuple[str, ...]


class _StoredItem(Struct, frozen=True):
    fact: Fact
    meta: ItemMeta

    def decode_fields(self) -> dict[str, Any]:
        created_at = times.parse(self.fact.valid_from)
        put_at = times.parse(self.meta.put_at or self.fact.recorded_at)
        return {
            "namespace": names.decode_path(self.meta.namespace),
            "key": names.decode_path(self.meta.key)[0],
            "value": decode_value(self.fact.content, self.meta),
            "created_at": created_at,
            "updated_at": max(created_at, put_at),  # the first put begins before its fact is stored
        }


class _ItemStore(BaseStore):
    """The methods that the synchronous and the asynchronous store have in common."""

    supports_ttl = True

    def __init__(
        self,
        memory: Cortex | SyncCortex,
        *,
        prefix: str = "langgraph",
        index: Mapping[str, Any] | None = None,
        order: ItemOrder = "oldest",
        ttl: TTLConfig | None = None,
        allow_secret: bool = False,
        erase: bool | None = None,
    ) -> None:
        if order not in get_args(ItemOrder):
            raise Invalid(f"invalid order {order!r}", "pass 'oldest' or 'newest'")
        if index and index.keys() & {"embed", "dims"}:
            warnings.warn(
                "the index's `embed` and `dims` are not used, because an open memory has its own embedder; "
                "leave them out, or create the store with `from_conn_string`",
                stacklevel=2,
            )
        self._connection = AdapterConnection(memory, allow_secret=allow_secret, erase=erase)
        self._prefix = names.check_identifier("prefix", prefix)
        self._indexed_paths = _read_indexed_paths(index or {})
        self._order = order
        self._last_put = datetime.min.replace(tzinfo=UTC)
        self.index_config = index
        self.ttl_config = ttl
        self._sweeper: _TtlSweeper | None = None
        self._sweep_minutes: float = SWEEP_MINUTES_DEFAULT
        if ttl and (minutes := ttl.get("sweep_interval_minutes")):
            self._start_sweeper(minutes)

    @classmethod
    @contextmanager
    def _open(cls, path: str | Path, index: Mapping[str, Any] | None, options: dict[str, Any]) -> Iterator[Self]:
        paths = _read_indexed_paths(index or {})
        embedder = None
        if index and "embed" in index:
            embedder = _IndexEmbedder(index)
        elif index and "dims" in index:
            raise Invalid("the index has `dims` but no `embed`", "pass both or neither")
        with api.open(path, embedder=embedder) as memory:
            store = cls(memory, index={"fields": paths}, **options)
            store.index_config = index
            try:
                yield store
            finally:
                store._stop_sweeper(None)

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        return self._connection.run(self._run_batch, list(ops))

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        return await self._connection.run_async(self._run_batch, list(ops))

    async def _run_batch(self, ops: list[Op]) -> list[Result]:
        """Run all reads before the writes. The last write to a key wins, as in LangGraph's own stores."""
        if self._sweeper and self._sweeper.is_lost:
            self._start_sweeper(None)
        results = [await self._read(op) for op in ops]
        await self._write({(tuple(op.namespace), op.key): op for op in ops if isinstance(op, PutOp)})
        return results

    async def _read(self, op: Op) -> Result:
        if isinstance(op, GetOp):
            if (item := await self._find(self._make_scope(op.namespace), op.key)) is None:
                return None
            if op.refresh_ttl:
                await self._refresh_ttl(item)
            return Item(**item.decode_fields())
        if isinstance(op, SearchOp):
            return await self._search(op)
        if isinstance(op, ListNamespacesOp):
            return await self._list_namespaces(op)
        if not isinstance(op, PutOp):
            raise Invalid(f"unknown store operation {type(op).__name__}", "upgrade Cortex")
        return None

    def _make_scope(self, namespace: Sequence[str]) -> ItemScope:
        return ItemScope.from_labels(self._prefix, namespace)

    async def _find(self, scope: ItemScope, key: str) -> _StoredItem | None:
        page = await self._connection.call(ListFacts(project=scope.project, key=names.make_fact_key([key]), limit=1))
        return next(iter(_parse_items(page.facts, scope)), None)

    async def _list_namespaces(self, op: ListNamespacesOp) -> list[Namespace]:
        conditions = op.match_conditions or ()
        path = next((each.path for each in conditions if each.match_type == "prefix"), ())
        scope = self._make_scope(path[: path.index("*")] if "*" in path else path)
        start, end = _locate_page(op)
        is_plain_prefix = "*" not in path and all(each == MatchCondition("prefix", path) for each in conditions)
        limit = max(end, 1) if is_plain_prefix and op.max_depth is None else None
        request = ListItemNamespaces(prefix=scope.prefix, namespace=scope.namespace, limit=limit)
        namespaces = list(map(names.decode_path, (await self._connection.call(request)).namespaces))
        for condition in conditions:
            namespaces = [namespace for namespace in namespaces if _match_namespace(namespace, condition)]
        return sorted(dict.fromkeys(namespace[: op.max_depth] for namespace in namespaces))[start:end]

    async def _list_items(self, request: SearchItems) -> list[Fact]:
        facts: dict[str, Fact] = {}
        while True:
            page = await self._connection.call(request)
            facts |= {fact.id: fact for fact in page.facts}
            if not page.truncated:
                return list(facts.values())
            count = len(page.facts)
            request = structs.replace(request, offset=request.offset + count, limit=request.limit - count)

    async def _search(self, op: SearchOp) -> list[SearchItem]:
        """Return the hits of the query, followed by the other items that match the filter, which have no score."""
        scope = self._make_scope(op.namespace_prefix)
        start, end = _locate_page(op)
        where = _encode_filter(op.filter)
        if start == end:
            return []
        request = SearchItems(prefix=scope.prefix, namespace=scope.namespace, where=where, order=self._order, limit=end)
        scores: dict[str, float] = {}
        if op.query and not op.query.isspace():
            ranked = await self._connection.call(structs.replace(request, query=op.query))
            facts = list(ranked.facts)
            scores = ranked.scores
            if len(facts) < end:
                others = await self._list_items(request)
                facts += [fact for fact in others if fact.id not in scores]
            facts = facts[start:end]
        else:
            request = structs.replace(request, offset=start, limit=end - start)
            facts = await self._list_items(request)
        items = _parse_items(facts, scope)
        if op.refresh_ttl:
            for item in items:
                await self._refresh_ttl(item)
        return [SearchItem(**item.decode_fields(), score=scores.get(item.fact.id)) for item in items]

    async def _refresh_ttl(self, item: _StoredItem) -> None:
        if item.meta.ttl is None or item.fact.valid_until is None:
            return
        ttl = timedelta(minutes=item.meta.ttl)
        expiry = _read_clock() + ttl
        if expiry - times.parse(item.fact.valid_until) > ttl * REFRESH_SHARE:
            until = Deadline(times.to_stored(expiry))
            # A concurrent change makes the refresh unnecessary, and a read-only API key must still be able to read.
            with suppress(Conflict, NotFound, Forbidden):
                await self._connection.call(
                    ReviseFact(id=item.fact.id, valid_until=until, if_revision=item.fact.revision)
                )

    async def _write(self, puts: Mapping[tuple[Namespace, str], PutOp]) -> None:
        # Check every value first, so that an invalid one leaves the store unchanged.
        drafts: dict[ItemScope, dict[str, tuple[NewFact, ItemMeta]]] = defaultdict(dict)
        for op in puts.values():
            if op.value is not None:
                scope = self._make_scope(op.namespace)
                drafts[scope][op.key] = self._draft_fact(scope, op, op.value)
        new_facts = []
        for scope, by_key in drafts.items():
            new_facts += await self._update_existing(scope, by_key)
        await self._connection.store_checked(new_facts)
        deleted = []
        for op in puts.values():
            if op.value is None:
                deleted += await self._list_values(self._make_scope(op.namespace), names.make_fact_key([op.key]))
        await self._connection.remove(deleted)

    async def _list_values(self, scope: ItemScope, fact_key: str) -> list[Fact]:
        """List a key's facts. It has several if it expired and was put again, or two processes created it at once."""
        facts = await self._connection.list_removable(ListFacts(project=scope.project, key=fact_key))
        return [item.fact for item in _parse_items(facts, scope)]

    async def _update_existing(self, scope: ItemScope, drafts: dict[str, tuple[NewFact, ItemMeta]]) -> list[NewFact]:
        """Revise the items of one namespace that exist. Return the facts for the others."""
        request = ListFacts(project=scope.project, types=list(ITEM_TYPES), limit=min(len(drafts), limits.PAGE_MAX))
        page = await self._connection.call(request)
        siblings = _parse_items(page.facts, scope)
        keys = {item.meta.key for item in siblings}
        created = siblings[0].meta.order[0] if siblings else min(meta.order[0] for _, meta in drafts.values())
        new_facts = []
        for key, (fact, meta) in drafts.items():
            may_exist = page.next is not None or meta.key in keys
            if not (may_exist and await self._try_update(scope, key, fact, meta)):
                order = created, meta.order[1]
                new_facts.append(structs.replace(fact, meta=to_builtins(structs.replace(meta, order=order))))
        return new_facts

    def _take_put_time(self) -> datetime:
        """Return a time that increases with every put, even within one tick of the clock."""
        self._last_put = max(self._last_put + timedelta.resolution, _read_clock())
        return self._last_put

    def _draft_fact(self, scope: ItemScope, op: PutOp, value: Mapping[str, Any]) -> tuple[NewFact, ItemMeta]:
        text = json_text.encode_text(dict(value), _convert_to_json)
        parts = None if op.index is False else _split_value(text, op.index or self._indexed_paths)
        content, unindexed = parts or (text, None)
        put_at = times.to_stored(self._take_put_time())
        position = times.to_micros(put_at)
        now = _read_clock()
        meta = ItemMeta(
            namespace=scope.namespace,
            key=names.encode_path([op.key]),
            order=(position, position),
            ttl=op.ttl,
            put_at=put_at if op.ttl is not None or self._order == "newest" else None,
            unindexed=unindexed,
        )
        fact = NewFact(
            content=content,
            type=ITEM_TYPE if parts else UNINDEXED_TYPE,
            project=scope.project,
            key=names.make_fact_key([op.key]),
            tags=scope.list_tags(),
            meta=to_builtins(meta),
            valid_from=Instant(times.to_stored(now)) if op.ttl is not None and op.ttl < SHORT_TTL_MINUTES else None,
            valid_until=None if op.ttl is None else _compute_expiry(now, op.ttl),
        )
        fact.check()
        if not self._connection.allow_secret:
            secret_values.refuse_secrets(content + (unindexed or ""))
        return fact, meta

    async def _try_update(self, scope: ItemScope, key: str, fact: NewFact, meta: ItemMeta) -> bool:
        """Revise an item. Return False if it does not exist."""
        for _ in range(ATTEMPTS_MAX):
            if (item := await self._find(scope, key)) is None:
                return False
            request = ReviseFact(
                id=item.fact.id,
                content=fact.content,
                type=fact.type,
                meta=to_builtins(structs.replace(meta, order=item.meta.order)),
                valid_until=fact.valid_until,
                clear=[] if fact.valid_until else ["valid_until"],
                if_revision=item.fact.revision,
                allow_secret=True,  # `_draft_fact` has checked the value
            )
            with suppress(Conflict, NotFound):  # another process changed or deleted it
                await self._connection.call(request)
                return True
        raise make_contention_error(f"the item {key!r}")

    async def _sweep(self) -> int:
        scope = self._make_scope(())
        request = SearchItems(prefix=scope.prefix, state="expired", limit=SWEEP_BATCH_ITEMS)
        count = 0
        while True:
            expired = await self._list_items(request)
            retracted = [item.fact for item in _parse_items(expired, scope) if await self._retract_expired(item)]
            if self._connection.erase:
                await self._connection.remove(retracted)
            count += len(retracted)
            if len(expired) < SWEEP_BATCH_ITEMS:
                break
        # An earlier sweep may have been interrupted, or may not have erased.
        while self._connection.erase:
            swept = await self._list_items(structs.replace(request, state="swept"))
            await self._connection.remove(swept)
            if len(swept) < SWEEP_BATCH_ITEMS:
                break
        return count

    async def _retract_expired(self, item: _StoredItem) -> bool:
        """Retract an item. Return False if another process has renewed or removed it."""
        scope = self._make_scope(names.decode_path(item.meta.namespace))
        values = await self._list_values(scope, item.fact.key) if item.fact.key else []
        # An earlier value of the key would become current again, unless it has expired too.
        earlier = [fact for fact in values if fact.valid_from < item.fact.valid_from]
        expiry = item.fact.valid_until or ""
        await self._connection.remove([fact for fact in earlier if not fact.valid_until or fact.valid_until > expiry])
        try:
            await self._connection.call(RetractFact(id=item.fact.id, if_revision=item.fact.revision))
        except Conflict, NotFound:
            return False
        return True

    def _sweep_in_background(self) -> bool:
        return self._connection.run_in_background(self._sweep)

    def _start_sweeper(self, minutes: float | None) -> Future[None]:
        if minutes is not None and not minutes > 0:
            raise Invalid(f"invalid sweep_interval_minutes {minutes}", "pass a positive number")
        if self._sweeper and self._sweeper.is_running and minutes in {None, self._sweep_minutes}:
            return self._sweeper.finished
        self._sweep_minutes = minutes or self._sweep_minutes
        sweeper = _TtlSweeper(self._sweep_in_background, self._sweep_minutes)
        # Another thread may have started one in the meantime.
        previous = self._sweeper
        self._sweeper = sweeper
        if previous and previous.is_running:
            previous.stop(0)
        return sweeper.finished

    def _stop_sweeper(self, timeout: float | None) -> bool:
        return self._sweeper is None or self._sweeper.stop(timeout)


class CortexStore(_ItemStore):
    """A store for `graph.compile(store=...)`. The namespace `("users", "ana")` is the project `PREFIX/users/ana`.

    A memory from `cortex.open` supports all methods, and a `cortex.Cortex` only the async ones. `index["fields"]` names
    the fields that a query searches. Without a query, `order` lists the oldest or the most recently put items first.
    Deleting or sweeping an item erases it with its history. `erase=True` also scrubs the raw files at once, and
    `erase=False` only retracts it. A value with a credential is refused unless `allow_secret` is set.
    """

    @classmethod
    @contextmanager
    def from_conn_string(
        cls, conn_string: str | Path, *, index: Mapping[str, Any] | None = None, **options: Any
    ) -> Iterator[Self]:
        """Open a memory that embeds with `index["embed"]`, and a store in it. `options` are those of the store."""
        with cls._open(conn_string, index, options) as store:
            yield store

    def setup(self) -> None:
        """Do nothing, because opening a memory creates its tables. Programs for LangGraph's stores call this."""

    def sweep_ttl(self) -> int:
        """Delete the expired items, and return their number."""
        return self._connection.run(self._sweep)

    def start_ttl_sweeper(self, sweep_interval_minutes: float | None = None) -> Future[None]:
        """Sweep at an interval in the background. Cancelling the result stops that."""
        return self._start_sweeper(sweep_interval_minutes)

    def stop_ttl_sweeper(self, timeout: float | None = None) -> bool:
        """Stop sweeping. Return False if a sweep is still running after `timeout` seconds."""
        return self._stop_sweeper(timeout)


class AsyncCortexStore(_ItemStore):
    """`CortexStore` for programs written for `AsyncSqliteStore`, which also await the methods below."""

    @classmethod
    @asynccontextmanager
    async def from_conn_string(
        cls, conn_string: str | Path, *, index: Mapping[str, Any] | None = None, **options: Any
    ) -> AsyncIterator[Self]:
        stack = ExitStack()
        try:
            yield await asyncio.to_thread(stack.enter_context, cls._open(conn_string, index, options))
        finally:
            await asyncio.to_thread(stack.close)

    async def setup(self) -> None:
        """Do nothing, because opening a memory creates its tables."""

    async def sweep_ttl(self) -> int:
        return await self._connection.run_async(self._sweep)

    async def start_ttl_sweeper(self, sweep_interval_minutes: float | None = None) -> asyncio.Future[None]:
        return asyncio.wrap_future(self._start_sweeper(sweep_interval_minutes))

    async def stop_ttl_sweeper(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109  # LangGraph's signature
        return await asyncio.to_thread(self._stop_sweeper, timeout)


def _read_clock() -> datetime:
    return datetime.now(UTC)


def _compute_expiry(now: datetime, ttl_minutes: float) -> Deadline:
    if math.isnan(ttl_minutes) or not 0 <= ttl_minutes <= TTL_MINUTES_MAX:
        raise Invalid(f"invalid ttl {ttl_minutes}", f"pass 0 to {TTL_MINUTES_MAX} minutes, or None")
    return Deadline(times.to_stored(now + max(timedelta(minutes=ttl_minutes), timedelta.resolution)))


def _parse_items(facts: Iterable[Fact], scope: ItemScope) -> list[_StoredItem]:
    return [_StoredItem(fact, meta) for fact in facts if (meta := scope.read_meta(fact))]


def _locate_page(op: SearchOp | ListNamespacesOp) -> tuple[int, int]:
    """Return the start and end of a page. As in SQLite, a negative limit means no limit."""
    start = max(op.offset, 0)
    return start, start + (limits.SEQ_MAX if op.limit < 0 else op.limit)


def _match_namespace(namespace: Namespace, condition: MatchCondition) -> bool:
    if condition.match_type not in {"prefix", "suffix"}:
        raise ValueError(f"unsupported match type {condition.match_type!r}; use 'prefix' or 'suffix'")
    if len(namespace) < len(condition.path):
        return False
    if condition.match_type == "suffix":
        namespace = namespace[len(namespace) - len(condition.path) :]
    return all(wanted in {"*", label} for wanted, label in zip(condition.path, namespace, strict=False))


def _encode_filter(conditions: dict[str, Any] | None) -> str | None:
    """Encode a filter. Like LangGraph's own stores, raise ValueError for an unknown operator."""
    if not conditions:
        return None
    text = json_text.encode_text(dict(conditions), _convert_to_json)
    compile_value_filter(json_text.decode_object(text) or {})
    return text


def _convert_to_json(value: object) -> object:
    """Convert the types that SqliteStore accepts besides those of JSON."""
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"it contains a {type(value).__name__}")


with require_extra("langgraph"):
    from langgraph.store.base import ensure_embeddings, get_text_at_path

# Fields that are not indexed go into `meta` if they take at most this much of it.
UNINDEXED_BYTES_MAX = limits.META_BYTES_MAX // 4
WHOLE_VALUE = ["$"]

_OPTIONS = frozenset({"fields", "text_fields", "embed", "dims", "distance_type"})


class _IndexEmbedder:
    """The `embed` of an index, as the embedder of a memory."""

    def __init__(self, index: Mapping[str, Any]) -> None:
        self._embeddings = ensure_embeddings(index["embed"])
        # A search falls back to full text if its embedder fails, which would hide a mistake in the configuration.
        dims = len(self._embeddings.embed_documents(["test"])[0])
        if dims != index.get("dims", dims):
            raise Invalid(f"`embed` returns {dims} dimensions, but `dims` is {index['dims']}", "correct `dims`")
        if dims > limits.DIMENSION_MAX:
            raise Invalid(f"`embed` returns {dims} dimensions", f"use a model with at most {limits.DIMENSION_MAX}")
        self._padding = [0.0] * (limits.DIMENSION_MIN - dims)  # zeros change no cosine
        self.name = f"langgraph/{_name_model(index['embed'])}/{dims}"

    def embed(self, texts: Sequence[str], /) -> list[list[float]]:
        return [[*vector, *self._padding] for vector in self._embeddings.embed_documents(list(texts))]


def _name_model(embed: object) -> str:
    """Return a name that is the same in every process. Cortex never compares vectors with different names."""
    candidates = [embed, *(getattr(embed, name, None) for name in ("model", "model_name", "model_id", "__name__"))]
    return next((name for name in candidates if isinstance(name, str)), type(embed).__name__)


def _read_indexed_paths(index: Mapping[str, Any]) -> list[str]:
    """Check an index's options and return its paths. `text_fields` is SqliteStore's name for `fields`."""
    if unknown := sorted(index.keys() - _OPTIONS):
        raise Invalid(f"unknown index option {unknown[0]!r}", "use `fields`, `embed` or `dims`")
    if index.get("distance_type", "cosine") != "cosine":
        raise Invalid(f"unsupported distance_type {index['distance_type']!r}", "use 'cosine'")
    paths = index.get("fields") or index.get("text_fields") or WHOLE_VALUE
    return [paths] if isinstance(paths, str) else list(paths)


def _split_value(text: str, paths: list[str]) -> tuple[str, str | None] | None:
    """Split a value's JSON into the text to search and the rest. Return None if it has nothing to search.

    A path selects its whole top-level field.
    """
    if paths == WHOLE_VALUE:
        return text, None
    value = json_text.decode_object(text) or {}
    indexed = {name: part for name, part in value.items() if any(get_text_at_path({name: part}, p) for p in paths)}
    if not indexed:
        return None
    unindexed = json_text.encode_text(value | dict.fromkeys(indexed))
    if len(indexed) == len(value) or len(unindexed.encode()) > UNINDEXED_BYTES_MAX:
        return text, None
    return json_text.encode_text(indexed), unindexed


class _TtlSweeper:
    """Calls the method `sweep` until it returns False, its object is freed, or `finished` is cancelled."""

    def __init__(self, sweep: Callable[[], bool], interval_minutes: float) -> None:
        self._stopping = stopping = threading.Event()
        self._sweep = weakref.WeakMethod(sweep, lambda _: stopping.set())
        self._interval_seconds = min(interval_minutes * 60, threading.TIMEOUT_MAX)
        self.finished: Future[None] = Future()
        self.finished.add_done_callback(lambda _: stopping.set())
        self._thread = threading.Thread(target=self._run, name="cortex-ttl-sweeper", daemon=True)
        self._thread.start()

    @property
    def is_lost(self) -> bool:
        """Whether the thread is gone although nobody stopped it. A forked process has none of its parent's threads."""
        return not self._thread.is_alive() and not self._stopping.is_set()

    @property
    def is_running(self) -> bool:
        return self._thread.is_alive() and not self._stopping.is_set()

    def stop(self, timeout_seconds: float | None = None) -> bool:
        """Stop sweeping. Return False if a sweep is still running after the timeout."""
        self._stopping.set()
        self._thread.join(timeout_seconds)
        return not self._thread.is_alive()

    def _run(self) -> None:
        while not self._stopping.wait(self._interval_seconds) and self._sweep_once():
            pass
        with suppress(InvalidStateError):  # it was cancelled
            self.finished.set_result(None)

    def _sweep_once(self) -> bool:
        sweep = self._sweep()
        try:
            return sweep is not None and sweep()
        except Exception:  # noqa: BLE001  # no caller would see the error
            logger.exception("cannot delete expired items; the next sweep will try again")
            return True
