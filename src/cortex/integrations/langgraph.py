"""A LangGraph store that keeps each item as a fact, and each namespace as a project."""

import math
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, cast

from msgspec import Struct, ValidationError, convert, structs, to_builtins

from cortex.base import limits, times
from cortex.base.request_base import Deadline, Instant
from cortex.client.api import Cortex, SyncCortex
from cortex.errors import Conflict, Forbidden, Invalid, NotFound
from cortex.integrations.frameworks import json_text, names, secret_values
from cortex.integrations.frameworks.connection import ATTEMPTS_MAX, AdapterConnection, make_contention_error
from cortex.integrations.frameworks.extras import require_extra
from cortex.memory.application_data import ITEM_TYPE, UNINDEXED_TYPE
from cortex.memory.model import Fact
from cortex.requests import ListFacts, NewFact, ReviseFact, SearchFacts

with require_extra("langgraph"):
    from langgraph.store.base import (
        BaseStore,
        GetOp,
        Item,
        ListNamespacesOp,
        Op,
        PutOp,
        Result,
        SearchItem,
        SearchOp,
        TTLConfig,
        get_text_at_path,
    )
    from langgraph.store.memory import InMemoryStore

__all__ = ["CortexStore"]

# Each refresh of a TTL is a revision, so a read refreshes it only after this share of it has passed.
REFRESH_SHARE = 0.05
TTL_MINUTES_MAX = 1_000 * 365 * 24 * 60
# With a shorter TTL, an item could expire before it reaches the database, which refuses such a fact.
SHORT_TTL_MINUTES = 1
# Fields that are not indexed go into `meta` if they take at most this much of it.
UNINDEXED_BYTES_MAX = limits.META_BYTES_MAX // 4

Namespace = tuple[str, ...]


class _ItemMeta(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The `meta` of an item's fact. The namespace and key are encoded paths."""

    namespace: str
    key: str
    # When the namespace and the item were created, in microseconds. Searches without a query sort by this.
    order: tuple[int, int] = (0, 0)
    ttl: float | None = None
    # With a TTL, the time of the last put. The fact's own time also changes when the TTL is refreshed.
    put_at: str | None = None
    # The value as JSON, with null in place of the fields that are in the fact's content.
    unindexed: str | None = None


class _StoredItem(Struct, frozen=True):
    fact: Fact
    meta: _ItemMeta
    namespace: Namespace

    def decode_value(self) -> dict[str, Any]:
        indexed = json_text.decode_object(self.fact.content)
        unindexed = json_text.decode_object(self.meta.unindexed) if self.meta.unindexed else None
        return (unindexed or {}) | ({"content": self.fact.content} if indexed is None else indexed)

    def decode_fields(self) -> dict[str, Any]:
        return {
            "namespace": self.namespace,
            "key": names.decode_path(self.meta.key)[0],
            "value": self.decode_value(),
            "created_at": times.parse(self.fact.valid_from),
            "updated_at": times.parse(self.meta.put_at or self.fact.recorded_at),
        }


class CortexStore(BaseStore):
    """A store for `graph.compile(store=...)`. The namespace `("users", "ana")` is the project `PREFIX/users/ana`.

    A memory from `cortex.open` supports all methods, and a `cortex.Cortex` only the async ones. Deleting an item
    retracts it, or erases it with its history if `erase` is set. A value with a secret is refused unless
    `allow_secret` is set. Expired items are hidden, and stay in the database until they are deleted.
    """

    supports_ttl = True

    def __init__(
        self,
        memory: Cortex | SyncCortex,
        *,
        prefix: str = "langgraph",
        ttl: TTLConfig | None = None,
        allow_secret: bool = False,
        erase: bool = False,
    ) -> None:
        self._connection = AdapterConnection(memory, allow_secret=allow_secret, erase=erase)
        self._prefix = names.check_identifier("prefix", prefix)
        self._last_position = 0
        self.ttl_config = ttl

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        return self._connection.run(self._run_batch, list(ops))

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        return await self._connection.run_async(self._run_batch, list(ops))

    async def _run_batch(self, ops: list[Op]) -> list[Result]:
        """Run all reads before the writes. The last write to a key wins, as in LangGraph's own stores."""
        results = [await self._read(op) for op in ops]
        await self._write({(tuple(op.namespace), op.key): op for op in ops if isinstance(op, PutOp)})
        return results

    async def _read(self, op: Op) -> Result:
        if isinstance(op, GetOp):
            if (item := await self._find(op.namespace, op.key)) is None:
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

    def _name_project(self, namespace: Sequence[str]) -> str:
        return names.make_project_name((self._prefix, *namespace))

    def _list_tags(self, namespace: Sequence[str]) -> list[str]:
        """Return a tag for each prefix of a namespace, so that one request covers all projects below a prefix."""
        return [self._name_project(namespace[:depth]) for depth in range(min(len(namespace) + 1, limits.TAGS_MAX))]

    def _parse_items(self, facts: Iterable[Fact], prefix: Sequence[str]) -> list[_StoredItem]:
        """Return the items below a prefix. A fact counts only in its namespace's project, whatever its tags claim."""
        items: list[_StoredItem] = []
        namespaces: dict[tuple[str, str], Namespace | None] = {}
        for fact in facts:
            with suppress(ValidationError, UnicodeError):  # the fact is not an item
                meta = convert(fact.meta, _ItemMeta)
                if (place := (fact.project, meta.namespace)) not in namespaces:
                    labels = names.decode_path(meta.namespace)
                    is_inside = labels[: len(prefix)] == tuple(prefix)
                    is_inside = is_inside and fact.project.lower() == self._name_project(labels)
                    namespaces[place] = labels if is_inside else None
                if (namespace := namespaces[place]) is not None:
                    items.append(_StoredItem(fact, meta, namespace))
        return items

    async def _find_first(self, namespace: Namespace, fact_key: str | None) -> _StoredItem | None:
        types = [] if fact_key else [ITEM_TYPE, UNINDEXED_TYPE]
        request = ListFacts(project=self._name_project(namespace), key=fact_key, types=types, limit=1)
        return next(iter(self._parse_items((await self._connection.call(request)).facts, namespace)), None)

    async def _find(self, namespace: Namespace, key: str) -> _StoredItem | None:
        return await self._find_first(namespace, names.make_fact_key([key]))

    async def _list_items(self, prefix: Sequence[str]) -> list[_StoredItem]:
        request = ListFacts(all_projects=True, tags=self._list_tags(prefix)[-1:])
        items = self._parse_items(await self._connection.list_all(request), prefix)
        # Two processes may have created a namespace at once. Its items must still be listed together.
        created: dict[Namespace, int] = {}
        for item in items:
            created[item.namespace] = min(item.meta.order[0], created.get(item.namespace, item.meta.order[0]))
        return sorted(items, key=lambda item: (created[item.namespace], item.namespace, item.meta.order[1]))

    async def _list_namespaces(self, op: ListNamespacesOp) -> Result:
        path = next((each.path for each in op.match_conditions or () if each.match_type == "prefix"), ())
        items = await self._list_items(path[: path.index("*")] if "*" in path else path)
        matcher = InMemoryStore()
        matcher.batch(PutOp(namespace, "", {}) for namespace in {item.namespace for item in items})
        return matcher.batch([op])[0]

    async def _search(self, op: SearchOp) -> list[SearchItem]:
        """Return the hits of the query, followed by the other items that match the filter, which have no score."""
        ranked, scores = await self._rank(op)
        items = _filter_items(ranked, op.filter)
        if not ranked or len(items) < op.offset + op.limit or min(op.offset, op.limit) < 0:
            others = [item for item in await self._list_items(op.namespace_prefix) if item.fact.id not in scores]
            items += _filter_items(others, op.filter)
        page = items[op.offset : op.offset + op.limit]
        for item in page if op.refresh_ttl else ():
            await self._refresh_ttl(item)
        return [SearchItem(**item.decode_fields(), score=scores.get(item.fact.id)) for item in page]

    async def _rank(self, op: SearchOp) -> tuple[list[_StoredItem], dict[str, float]]:
        if not op.query or op.query.isspace():
            return [], {}
        # The number of hits can affect their order, so it must not depend on the page.
        request = SearchFacts(
            query=op.query,
            all_projects=True,
            types=[ITEM_TYPE],
            tags=self._list_tags(op.namespace_prefix)[-1:],
            top_k=limits.TOP_K_MAX,
        )
        hits = (await self._connection.call(request)).hits
        return self._parse_items((hit.fact for hit in hits), op.namespace_prefix), {h.fact.id: h.score for h in hits}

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
        drafts = {place: self._draft_fact(op, op.value) for place, op in puts.items() if op.value is not None}
        created: dict[Namespace, int] = {}
        new_facts = []
        for (namespace, key), (fact, meta) in drafts.items():
            if await self._try_update(namespace, key, fact, meta):
                continue
            if namespace not in created:
                sibling = await self._find_first(namespace, None)
                created[namespace] = sibling.meta.order[0] if sibling else self._take_position()
            order = created[namespace], self._take_position()
            new_facts.append(structs.replace(fact, meta=to_builtins(structs.replace(meta, order=order))))
        await self._connection.store_checked(new_facts)
        deleted = []
        for namespace, key in puts.keys() - drafts.keys():
            # A key has several facts if it expired and was put again, or if two processes created it at once.
            request = ListFacts(project=self._name_project(namespace), key=names.make_fact_key([key]))
            facts = await self._connection.list_removable(request)
            deleted += [item.fact for item in self._parse_items(facts, namespace)]
        await self._connection.remove(deleted)

    def _take_position(self) -> int:
        self._last_position = max(self._last_position + 1, times.to_micros(times.to_stored(_read_clock())))
        return self._last_position

    def _draft_fact(self, op: PutOp, value: Mapping[str, Any]) -> tuple[NewFact, _ItemMeta]:
        content, unindexed = _encode_value(dict(value), op.index or [])
        now = _read_clock()
        meta = _ItemMeta(
            namespace=names.encode_path(op.namespace),
            key=names.encode_path([op.key]),
            ttl=op.ttl,
            put_at=None if op.ttl is None else times.to_stored(now),
            unindexed=unindexed,
        )
        fact = NewFact(
            content=content,
            type=UNINDEXED_TYPE if op.index is False else ITEM_TYPE,
            project=self._name_project(op.namespace),
            key=names.make_fact_key([op.key]),
            tags=self._list_tags(op.namespace),
            meta=to_builtins(meta),
            valid_from=Instant(meta.put_at) if op.ttl is not None and op.ttl < SHORT_TTL_MINUTES else None,
            valid_until=None if op.ttl is None else _compute_expiry(now, op.ttl),
        )
        fact.check()
        if not self._connection.allow_secret:
            secret_values.refuse_secrets(content + (unindexed or ""))
        return fact, meta

    async def _try_update(self, namespace: Namespace, key: str, fact: NewFact, meta: _ItemMeta) -> bool:
        """Revise an item. Return False if it does not exist."""
        for _ in range(ATTEMPTS_MAX):
            if (item := await self._find(namespace, key)) is None:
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


def _read_clock() -> datetime:
    return datetime.now(UTC)


def _compute_expiry(now: datetime, ttl_minutes: float) -> Deadline:
    if math.isnan(ttl_minutes) or not 0 <= ttl_minutes <= TTL_MINUTES_MAX:
        raise Invalid(f"invalid ttl {ttl_minutes}", f"pass 0 to {TTL_MINUTES_MAX} minutes, or None")
    return Deadline(times.to_stored(now + max(timedelta(minutes=ttl_minutes), timedelta.resolution)))


def _encode_value(value: dict[str, Any], index: list[str]) -> tuple[str, str | None]:
    """Return the text to search, and the rest of the value. A path in `index` selects its whole top-level field."""
    text = json_text.encode_text(value)
    indexed = {name: part for name, part in value.items() if any(get_text_at_path({name: part}, p) for p in index)}
    if not index or len(indexed) == len(value):
        return text, None
    unindexed = json_text.encode_text(value | dict.fromkeys(indexed))
    if len(unindexed.encode()) > UNINDEXED_BYTES_MAX:
        return text, None
    return json_text.encode_text(indexed), unindexed


def _filter_items(items: list[_StoredItem], conditions: dict[str, Any] | None) -> list[_StoredItem]:
    """Apply a filter. LangGraph's own store evaluates it, so that every operator has the same meaning."""
    if not conditions:
        return items
    matcher = InMemoryStore()
    matcher.batch(PutOp((), str(number), item.decode_value()) for number, item in enumerate(items))
    matches = cast("list[SearchItem]", matcher.batch([SearchOp((), conditions, limit=len(items))])[0])
    return [items[int(match.key)] for match in matches]
