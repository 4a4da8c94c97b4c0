"""`CortexEngine`, the Python API of CORTEX 4, for compatibility. New programs use `cortex.Cortex`."""

import asyncio
import threading
import weakref
from collections import Counter
from collections.abc import Callable, Coroutine, Generator, Iterable, Mapping
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from typing import Any, Literal, NoReturn, Self

from anyio.from_thread import BlockingPortal, start_blocking_portal
from msgspec import Struct, structs

from cortex import settings
from cortex.admin.database_file import read_figures
from cortex.app import App
from cortex.base import limits
from cortex.base.system.blocking import has_running_loop
from cortex.client import lifetime
from cortex.client.opening import open_routed_app
from cortex.documents.formats.cortex4 import facts as cortex4_facts
from cortex.errors import Invalid, NotFound
from cortex.memory.anchors.stored import strip_records
from cortex.memory.facts import counts
from cortex.memory.facts.lookup import get_fact_number
from cortex.memory.model import Fact
from cortex.memory.ops.facts.projects import ListProjects
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.operation import Request
from cortex.settings.value_types import READERS_SETTING_MAX
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import VerifyVotes


class EngineRecord(dict[str, Any]):
    """A fact, hit or report. Earlier versions returned either objects or dicts, so fields can be read both ways."""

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

    def call(engine: CortexEngine, *arguments: Any, **named: Any) -> Any:
        style = engine.call_style
        if has_running_loop():
            return asyncio.to_thread(method, engine, *arguments, **named)
        plain = method(engine, *arguments, **named)
        was_awaited = style.awaited
        style.awaited = False
        if plain is None and returns and not was_awaited:
            return None
        result = _NoResult() if plain is None else _RESULT_TYPES[type(plain)](plain)
        result.plain = plain
        result.style = style
        return result

    call.__doc__, call.__name__ = method.__doc__, method.__name__.removesuffix("_sync")
    return call


class CortexEngine:
    """A database, opened on first use. With `auto_embed=False`, no model is loaded and search is full-text only.

    Methods ending in `_sync` always block. The others are awaited inside an event loop, and block outside of one.
    `max_connections` limits the pool of read connections. Further reads wait, and writes have their own connection.
    The path ":memory:" opens a temporary database, which `close` deletes.
    """

    def __init__(
        self, db_path: str | Path | None = None, auto_embed: bool = True, *, max_connections: int | None = None
    ) -> None:
        flags: dict[str, object] = {"db": db_path, "embedder_kind": None if auto_embed else "none"}
        if max_connections is not None:
            if type(max_connections) is not int or max_connections < 1:
                raise ValueError(f"max_connections must be a positive integer, not {max_connections!r}")
            flags["readers"] = min(max_connections, READERS_SETTING_MAX)
        self._flags = {name: value for name, value in flags.items() if value is not None}
        # A temporary database gets a new folder, and so new settings, each time it opens.
        self._settings = None if db_path == lifetime.TEMPORARY_NAME else settings.load(flags=self._flags)
        if self._settings is not None and self._settings.url is not None:
            raise Invalid(
                "CortexEngine cannot connect to a server, but the setting url is set",
                "pass db_path, or use cortex.Cortex",
            )
        if self._settings is not None and db_path is not None:
            self._settings = structs.replace(self._settings, follows_connections=False)
        self.call_style = _CallStyle()
        self._lock = threading.Lock()
        self._running: tuple[App, BlockingPortal] | None = None
        self._resources = ExitStack()
        weakref.finalize(self, self._resources.close)  # CORTEX 4 programs often exit without `close`

    def init_db_sync(self) -> None:
        """Open the database, creating it if it is missing. A CORTEX 4 database needs `cortex migrate` first."""
        self._open()

    def close_sync(self) -> None:
        """Close the database. The next call opens it again."""
        with self._lock:
            self._running = None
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
        facts = self._list_facts(ListFacts(project=project))
        facts.sort(key=lambda fact: -fact.consensus_score)
        return [_build_record(fact) for fact in facts[offset:][:limit]]

    def history_sync(self, project: str, as_of: str | datetime | None = None) -> list[EngineRecord]:
        """Return a project's facts, including ended and retracted ones, with the latest `valid_from` first.

        With `as_of`, return only the unretracted facts that were valid at that time.
        """
        if as_of:
            facts = self._list_facts(ListFacts(project=project, as_of=_read_time(as_of)))
        else:
            facts = self._list_facts(ListFacts(project=project, every=True))
            facts += self._list_facts(ListFacts(project=project, retracted=True))
        by_id = {fact.id: fact for fact in facts}  # a fact may be retracted between the two lists
        return [_build_record(fact) for fact in sorted(by_id.values(), key=lambda fact: fact.valid_from, reverse=True)]

    def get_fact_sync(self, fact_id: int | str) -> EngineRecord | None:
        """Return a fact by its number or id, or None if it does not exist."""
        try:
            return _build_record(self._call(ShowFact(id=_format_fact_reference(fact_id))))
        except NotFound:
            return None

    def vote_sync(self, fact_id: int | str, agent: str, value: Literal[1, -1, 0]) -> float:
        """Vote as `agent` and return the fact's new consensus score."""
        return float(self._call(CastVote(id=_format_fact_reference(fact_id), vote=value, agent=agent)).consensus_score)

    def vote_v2_sync(
        self, fact_id: int | str, agent_id: str, value: Literal[1, -1, 0], reason: str | None = None
    ) -> float:
        """Vote as the agent named `agent_id` and return the new score. An unknown agent's vote has no weight."""
        if not agent_id:  # otherwise the configured agent would vote
            raise ValueError("agent_id cannot be empty")
        request = CastVote(id=_format_fact_reference(fact_id), vote=value, agent=agent_id, reason=reason or None)
        return float(self._call(request).consensus_score)

    def stats_sync(self) -> EngineRecord:
        """Return the database's counts and size. A fact is active if it is valid now, and deprecated otherwise."""
        app, portal = self._open()
        return portal.call(_read_stats, app)

    def verify_ledger_sync(self) -> EngineRecord:
        """Verify the facts and the votes. `valid` is also false if a witness or receipt could not be read."""
        facts = self._call(VerifyLedger())
        votes = self._call(VerifyVotes())
        unchecked = [*facts.unchecked, *votes.unchecked]
        return EngineRecord(
            valid=facts.ok and votes.ok and not unchecked,
            violations=[structs.asdict(finding) for finding in (*facts.findings, *votes.findings)],
            more_violations=facts.more_findings + votes.more_findings,
            unchecked=unchecked,
            tx_checked=facts.entries,
            roots_checked=sum(log.checkpoints for log in facts.logs) + votes.checkpoints,
            votes_checked=votes.votes,
        )

    init_db = _make_sync_or_async(init_db_sync, returns=False)
    close = _make_sync_or_async(close_sync, returns=False)
    store = _make_sync_or_async(store_sync)
    store_many = _make_sync_or_async(store_many_sync)
    search = _make_sync_or_async(search_sync)
    recall = _make_sync_or_async(recall_sync)
    get_fact = _make_sync_or_async(get_fact_sync)
    vote = _make_sync_or_async(vote_sync)
    vote_v2 = _make_sync_or_async(vote_v2_sync)
    history = _make_sync_or_async(history_sync)
    stats = _make_sync_or_async(stats_sync)
    verify_ledger = _make_sync_or_async(verify_ledger_sync)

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

    def _open(self) -> tuple[App, BlockingPortal]:
        with self._lock:
            if self._running is None:
                config = self._settings or lifetime.make_settings(self._flags, {}, self._resources)
                app = open_routed_app(config, face="python")
                self._resources.callback(app.close)
                self._running = app, self._resources.enter_context(start_blocking_portal())
            return self._running

    def _call[R: Struct](self, request: Request[R]) -> R:
        app, portal = self._open()
        try:
            return portal.call(app.call, request)
        except Invalid as error:
            raise ValueError(str(error)) from error  # CORTEX 4 programs catch ValueError

    def _list_facts(self, request: ListFacts) -> list[Fact]:
        page = self._call(structs.replace(request, limit=limits.PAGE_MAX))
        facts = list(page.facts)
        while page.next is not None:
            page = self._call(structs.replace(request, limit=limits.PAGE_MAX, cursor=page.next))
            facts += page.facts
        return facts

    def _store(self, facts: list[NewFact]) -> list[int]:
        return [get_fact_number(fact) for fact in self._call(StoreFacts(facts=facts)).facts]


async def _read_stats(app: App) -> EngineRecord:
    ctx = app.current_context()
    status = await read_figures(ctx)
    projects = [project.name for project in (await app.call(ListProjects())).projects]
    databases = [ctx.database]
    if ctx.private.exists():  # `recall` and `history` return private facts too
        databases.append((await ctx.private.open()).database)
    total = 0
    types: Counter[str] = Counter()
    for database in databases:
        stored, valid = await database.read(
            lambda tx: (counts.count_stored_facts(tx), counts.count_valid_by_type(tx, ctx.now()))
        )
        total += stored
        types.update(valid)
    active = sum(types.values())
    return EngineRecord(
        total_facts=total,
        active_facts=active,
        deprecated_facts=total - active,
        projects=projects,
        project_count=len(projects),
        types=dict(types),
        transactions=status.entries,
        embeddings=status.vectors,
        db_path=status.path,
        db_size_mb=round((status.bytes + status.log_bytes) / 2**20, 2),
    )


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


def _format_fact_reference(fact_id: object) -> str:
    if not isinstance(fact_id, int | str):
        raise TypeError(f"fact_id must be a fact's number or id, not {type(fact_id).__name__}")
    return f"#{fact_id}" if isinstance(fact_id, int) or (fact_id.isdecimal() and len(fact_id) != 8) else fact_id


def _read_time(time: str | datetime | None) -> Any:
    """Parse a time. Assume UTC if it has no offset, as CORTEX 4 did. The operation rejects invalid values."""
    return cortex4_facts.parse_time(time.isoformat() if isinstance(time, datetime) else time) or time
