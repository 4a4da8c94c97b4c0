"""`CortexEngine`, the Python API of CORTEX 4, for compatibility. New programs use `cortex.Cortex`."""

import asyncio
import threading
import weakref
from collections.abc import Callable, Coroutine, Generator, Iterable, Mapping
from contextlib import ExitStack
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, Literal, NoReturn, Self, TypeVar, cast

from anyio.from_thread import start_blocking_portal
from msgspec import Struct

from cortex import settings
from cortex.app import open_app
from cortex.base import limits
from cortex.errors import Invalid, NotFound
from cortex.importers.cortex4 import facts as cortex4_facts
from cortex.memory.anchors.stored import strip_records
from cortex.memory.fact_numbers import get_fact_number
from cortex.memory.model import Fact
from cortex.ops.facts.read import ListFacts, ShowFact
from cortex.ops.facts.write import NewFact, StoreFacts
from cortex.ops.operation import Request
from cortex.ops.search.search import SearchFacts
from cortex.ops.votes.ballots import CastVote

R = TypeVar("R", bound=Struct)


class EngineRecord(dict[str, Any]):
    """A fact or a hit. Some earlier versions returned objects and some dicts, so fields can be read both ways."""

    def __getattr__(self, name: str) -> Any:
        try:
            return self[name]
        except KeyError:
            raise AttributeError(name) from None

    def to_dict(self) -> dict[str, Any]:
        return dict(self)

    def is_active(self) -> bool:
        return self["valid_until"] is None


class _CallStyle:
    """A flag for whether the last blocking call was run as a coroutine.

    `None` cannot act as a coroutine. So a call without a result returns a placeholder if the previous call was awaited.
    """

    awaited = False


class _Result(Coroutine[Any, Any, Any]):
    """A mixin that lets a blocking call's result act as a finished coroutine, for `asyncio.run(engine.store(…))`."""

    plain: Any = None
    style: _CallStyle

    def send(self, value: object) -> NoReturn:
        self.style.awaited = True
        raise StopIteration(self.plain)

    def throw(self, error: Any, *_: Any) -> NoReturn:
        raise error

    def close(self) -> None:
        """Do nothing, because the call has already finished."""

    def __await__(self) -> Generator[Any, None, Any]:
        yield from ()
        self.style.awaited = True
        return self.plain

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return type(self.plain), (self.plain,)


class _NoResult(_Result):
    def __bool__(self) -> bool:
        return False


_RESULT_TYPES = {kind: type(kind.__name__, (kind, _Result), {}) for kind in (int, float, list, EngineRecord)}


def _make_sync_or_async(method: Callable[..., Any], *, returns: bool = True) -> Callable[..., Any]:
    """Wrap a method so that it is a coroutine inside an event loop, and a blocking call outside of one."""

    def call(engine: "CortexEngine", *arguments: Any, **named: Any) -> Any:
        style = engine.call_style
        if _is_in_event_loop():
            return asyncio.to_thread(method, engine, *arguments, **named)
        plain = method(engine, *arguments, **named)
        was_awaited, style.awaited = style.awaited, False
        if plain is None and returns and not was_awaited:
            return None
        result = _NoResult() if plain is None else _RESULT_TYPES[type(plain)](plain)
        result.plain, result.style = plain, style
        return result

    call.__doc__, call.__name__ = method.__doc__, method.__name__.removesuffix("_sync")
    return call


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class CortexEngine:
    """A database, opened on first use. With `auto_embed=False`, no model is loaded and search is full-text only.

    Methods ending in `_sync` always block. The others are awaited inside an event loop, and block outside of one.
    """

    def __init__(self, db_path: str | Path | None = None, auto_embed: bool = True) -> None:
        flags = {"db": db_path, "embedder_kind": None if auto_embed else "none"}
        self._settings = settings.load(flags={name: value for name, value in flags.items() if value is not None})
        if self._settings.url is not None:
            raise Invalid(
                "CortexEngine cannot connect to a server, but the setting url is set",
                "pass db_path, or use cortex.Cortex",
            )
        self.call_style = _CallStyle()
        self._lock = threading.Lock()
        self._run: Callable[..., Any] | None = None
        self._resources = ExitStack()
        weakref.finalize(self, self._resources.close)  # CORTEX 4 programs often exit without `close`

    def init_db_sync(self) -> None:
        """Open the database, creating it if it is missing. A CORTEX 4 database needs `cortex migrate` first."""
        self._open()

    def close_sync(self) -> None:
        """Close the database. The next call opens it again."""
        with self._lock:
            self._run = None
            self._resources.close()

    def store_sync(self, project: str, content: str, *arguments: Any, **named: Any) -> int:
        """Store a fact and return its number.

        Also takes fact_type, tags, confidence, source, meta, valid_from and replaces.
        """
        return self._store([_build_fact(project, content, *arguments, **named)])[0]

    def store_many_sync(self, facts: Iterable[Mapping[str, Any]]) -> list[int]:
        """Store facts, each a dict of the arguments of `store`, in one transaction per 1,000 facts."""
        new = [_build_fact(**{"project": "", "content": "", **fact}) for fact in facts]
        if not new:
            raise ValueError("the list of facts is empty")
        size = limits.BATCH_FACTS_MAX
        return [number for start in range(0, len(new), size) for number in self._store(new[start : start + size])]

    def search_sync(
        self, query: str, project: str | None = None, top_k: int = 5, as_of: str | datetime | None = None
    ) -> list[EngineRecord]:
        """Return the best hits, each with its `score`. Without `project`, search all projects."""
        request = SearchFacts(
            query=query, project=project or None, all_projects=not project, top_k=top_k, as_of=_read_time(as_of)
        )
        return [EngineRecord(_build_record(hit.fact), score=hit.score) for hit in self._call(request).hits]

    def recall_sync(self, project: str, limit: int | None = None, offset: int = 0) -> list[EngineRecord]:
        """Return the current facts of a project, ordered by consensus score and then newest first."""
        page = self._call(ListFacts(project=project, limit=limits.PAGE_MAX))
        facts = list(page.facts)
        while page.next is not None:
            page = self._call(ListFacts(project=project, limit=limits.PAGE_MAX, cursor=page.next))
            facts += page.facts
        facts.sort(key=lambda fact: -fact.consensus_score)
        return [_build_record(fact) for fact in facts[offset:][:limit]]

    def get_fact_sync(self, fact_id: int | str) -> EngineRecord | None:
        """Return a fact by its number or id, or None if it does not exist."""
        try:
            return _build_record(self._call(ShowFact(id=_format_fact_reference(fact_id))))
        except NotFound:
            return None

    def vote_sync(self, fact_id: int | str, agent: str, value: Literal[1, -1, 0]) -> float:
        """Vote as `agent` and return the fact's new consensus score."""
        return float(self._call(CastVote(id=_format_fact_reference(fact_id), vote=value, agent=agent)).consensus_score)

    init_db = _make_sync_or_async(init_db_sync, returns=False)
    close = _make_sync_or_async(close_sync, returns=False)
    store = _make_sync_or_async(store_sync)
    store_many = _make_sync_or_async(store_many_sync)
    search = _make_sync_or_async(search_sync)
    recall = _make_sync_or_async(recall_sync)
    get_fact = _make_sync_or_async(get_fact_sync)
    vote = _make_sync_or_async(vote_sync)

    def __enter__(self) -> Self:
        self.init_db_sync()
        return self

    def __exit__(self, *_: object) -> None:
        self.close_sync()

    async def __aenter__(self) -> Self:
        await self.init_db()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _open(self) -> Callable[..., Any]:
        with self._lock:
            if self._run is None:
                app = open_app(self._settings, face="python")
                self._resources.callback(app.close)
                self._run = partial(self._resources.enter_context(start_blocking_portal()).call, app.call)
            return self._run

    def _call(self, request: Request[R]) -> R:
        run = self._open()
        try:
            return cast("R", run(request))
        except Invalid as error:
            raise ValueError(str(error)) from error  # CORTEX 4 programs catch ValueError

    def _store(self, facts: list[NewFact]) -> list[int]:
        return [get_fact_number(fact) for fact in self._call(StoreFacts(facts=facts)).facts]


def _build_fact(
    project: str,
    content: str,
    fact_type: str = "knowledge",
    tags: Iterable[str] | str | None = None,
    confidence: str = "stated",
    source: str | None = None,
    meta: Mapping[str, Any] | None = None,
    valid_from: str | datetime | None = None,
    replaces: Iterable[int | str] | int | str = (),
) -> NewFact:
    for name, text in (("project", project), ("content", content)):
        if not isinstance(text, str) or not text.strip():
            raise ValueError(f"{name} cannot be empty")
    if confidence not in {"stated", "inferred"}:
        meta = {**(meta or {}), "cortex4": {"confidence": confidence}}
    return NewFact(
        project=project,
        content=content,
        type=fact_type,
        tags=list(cortex4_facts.parse_tags(tags) if isinstance(tags, str) else tags or ()),
        confidence=cortex4_facts.parse_confidence(confidence),
        source=source or None,
        meta=dict(meta) if meta else None,
        valid_from=_read_time(valid_from),
        replaces=[_format_fact_reference(one) for one in ([replaces] if isinstance(replaces, int | str) else replaces)],
    )


def _build_record(fact: Fact) -> EngineRecord:
    meta = dict(strip_records(fact.meta) or {})
    earlier = meta.pop("cortex4") if isinstance(meta.get("cortex4"), dict) else {}
    decided = fact.verdict in {"verified", "disputed"}
    return EngineRecord(
        id=get_fact_number(fact),
        fact_id=get_fact_number(fact),
        uuid=fact.id,
        project=fact.project,
        content=fact.content,
        fact_type=fact.type,
        tags=list(fact.tags),
        confidence=fact.verdict if decided else earlier.get("confidence", fact.confidence),
        source=fact.source,
        meta=meta,
        valid_from=fact.valid_from,
        valid_until=fact.valid_until or fact.retired_at,
        created_at=earlier.get("created_at", fact.recorded_at),
        updated_at=fact.recorded_at,
        consensus_score=fact.consensus_score,
    )


def _format_fact_reference(fact_id: int | str) -> str:
    return f"#{fact_id}" if isinstance(fact_id, int) or (fact_id.isdecimal() and len(fact_id) != 8) else fact_id


def _read_time(time: str | datetime | None) -> Any:
    """Parse a time. Assume UTC if it has no offset, as CORTEX 4 did. The operation rejects invalid values."""
    return cortex4_facts.parse_time(time.isoformat() if isinstance(time, datetime) else time) or time
