"""Operations on the entity graph: list entities, show their neighbours, find a path, and add a relation."""

from collections.abc import Callable
from contextlib import closing, suppress
from typing import Annotated, Any, cast

import apsw
from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.request_base import Run
from cortex.base.result import Result
from cortex.db.sqlite_errors import is_out_of_space
from cortex.errors import Conflict, CortexError, Invalid, NotFound
from cortex.memory.anchors.stored import strip_records
from cortex.memory.background import backlog
from cortex.memory.gate import gated
from cortex.memory.gate.labels import has_state, list_doubts
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.graph import extract, name_patterns, tables, traversal
from cortex.memory.graph.entity_graph import (
    EntityGraph,
    EntitySummary,
    GraphEdge,
    GraphNode,
    GraphSource,
    Node,
    build_source,
)
from cortex.memory.model import Fact, StoredFact
from cortex.memory.ops.facts.commands import FactsStored
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.server_facts import fetch_facts, find_server
from cortex.memory.ops.facts.write import NewFact, decide
from cortex.memory.ops.facts.write_guard import find_proposer
from cortex.memory.ops.search.learned import select_briefed
from cortex.memory.ops.sources import open_sources
from cortex.memory.projects import projects
from cortex.ops import fields, refuse_secrets
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Steps, Tool, operation
from cortex.sessions.kept import kept_sessions

GRAPH_NODES_DEFAULT = 25
GRAPH_NODES_MAX = 200
PATH_HOPS_DEFAULT = 4
PATH_HOPS_MAX = 6
# The most facts that a client fetches from its server, to join their graph with the private one.
GRAPH_FETCHED_MAX = 5_000

EntityName = Annotated[
    str,
    Meta(description="Name of an entity (case-insensitive).", min_length=1, max_length=limits.ENTITY_NAME_CHARS_MAX),
]
EntityKind = Annotated[
    str,
    Meta(
        description=f"Kind of entity: {', '.join(extract.KINDS)}, or your own word.",
        min_length=1,
        max_length=limits.TYPE_CHARS_MAX,
    ),
]
Partial = Annotated[bool, Meta(description="True if some facts were left out. `notes` says why.")]
_TYPE = "relation"

MENTIONS_MAX = 20

# The order of the join makes SQLite start at the fact, and not read its whole project.
_CURRENT = (
    "SELECT r.id FROM revision AS r CROSS JOIN project AS p ON p.id = r.project_id"
    " WHERE r.fact_id = ? AND p.name = ? AND +r.retired_at IS NULL"
)


class EntityList(Result, frozen=True, kw_only=True):
    """Entities, most mentioned first.

    `pending` counts the facts not yet scanned for entities. `more` is true if the list was truncated.
    """

    entities: list[EntitySummary]
    more: bool
    pending: int
    notes: list[str] = []
    partial: Partial = False

    @property
    def exit_code(self) -> int:
        """1 if some facts were left out."""
        return 1 if self.partial else 0


class ListEntities(Request[EntityList], frozen=True, kw_only=True):
    """List entities."""

    project: fields.Project | None = None
    kind: EntityKind | None = None
    query: Annotated[
        str, Meta(description="Only names that start with this text.", max_length=limits.ENTITY_NAME_CHARS_MAX)
    ] = ""
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None
    limit: fields.Limit = limits.PAGE_DEFAULT


@operation(
    "graph.entities",
    effect="read",
    runs_on="project",
    method="entities",
    returns="entities",
    cli=(Cli("entities"),),
    mcp=Tool("all", title="List entities"),
    http=("GET /v1/entities",),
    access=Access(confined=True),
    private=Private(reads_sources=True),
    remote=Remote(outage_flag="partial"),
)
async def entities(ctx: Context, request: ListEntities) -> EntityList:
    """List the entities that a project's facts mention.

    Entities are people, projects, files, packages, symbols, dates and tags. The most mentioned come first, each with
    its number of facts.
    """
    kind = None if request.kind is None else name_patterns.clean_name(request.kind.lower())

    def read(graph: EntityGraph, pending: int) -> EntityList:
        summaries, more = traversal.list_entities(graph, kind=kind, prefix=request.query, limit=request.limit)
        return EntityList(entities=summaries, more=more, pending=pending)

    return await _read_graph(ctx, request, read)


class Neighbourhood(Result, frozen=True, kw_only=True):
    """An entity and its neighbours.

    `evidence` lists the latest facts that mention the entity. `more` is true if some neighbours were left out.
    """

    entity: str
    kind: str
    evidence: list[str]
    nodes: list[GraphNode]
    edges: list[GraphEdge]
    more: bool
    pending: int
    notes: list[str] = []
    partial: Partial = False

    @property
    def exit_code(self) -> int:
        """1 if some facts were left out."""
        return 1 if self.partial else 0


class ShowGraph(Request[Neighbourhood], frozen=True, kw_only=True):
    """Show the graph around an entity."""

    entity: EntityName
    project: fields.Project | None = None
    depth: Annotated[int, Meta(description="Number of hops from the entity.", ge=1, le=limits.GRAPH_DEPTH_MAX)] = 1
    limit: Annotated[int, Meta(description="Maximum number of entities.", ge=2, le=GRAPH_NODES_MAX)] = (
        GRAPH_NODES_DEFAULT
    )
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None


@operation(
    "graph.show",
    effect="read",
    runs_on="project",
    method="graph",
    cli=(Cli("graph ENTITY"),),
    mcp=Tool("all", title="Show the graph around an entity"),
    http=("GET /v1/graph",),
    access=Access(confined=True),
    private=Private(reads_sources=True),
    remote=Remote(outage_flag="partial"),
    example={"entity": "billing"},
)
async def show(ctx: Context, request: ShowGraph) -> Neighbourhood:
    """Show an entity's relations, with the supporting facts.

    Includes relations that facts state, and entities that facts mention together. The strongest come first.
    """
    name = fields.project_name(ctx, request.project)

    def read(graph: EntityGraph, pending: int) -> Neighbourhood:
        start = _require_entity(graph, name, request.entity)
        around = traversal.find_subgraph(graph, start, depth=request.depth, limit=request.limit)
        return Neighbourhood(
            entity=around.nodes[0].name,
            kind=around.nodes[0].kind,
            evidence=graph.list_mentioning_facts(start, limit=limits.GRAPH_EVIDENCE_MAX),
            nodes=around.nodes,
            edges=around.edges,
            more=around.more,
            pending=pending,
        )

    return await _read_graph(ctx, request, read)


class EntityPath(Result, frozen=True, kw_only=True):
    """A shortest path: its entities in order, and the edges between them. Both are empty if no path was found.

    `complete` is false if the search reached its limit before it had covered the graph.
    """

    nodes: list[GraphNode]
    edges: list[GraphEdge]
    complete: bool
    pending: int
    notes: list[str] = []
    partial: Partial = False

    @property
    def exit_code(self) -> int:
        """1 if some facts were left out."""
        return 1 if self.partial else 0


class FindPath(Request[EntityPath], frozen=True, kw_only=True):
    """Find how two entities are connected."""

    start: EntityName
    end: EntityName
    project: fields.Project | None = None
    hops: Annotated[int, Meta(description="Maximum length of the path, in hops.", ge=1, le=PATH_HOPS_MAX)] = (
        PATH_HOPS_DEFAULT
    )
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None


@operation(
    "graph.path",
    effect="read",
    runs_on="project",
    method="path",
    cli=(Cli("path FROM TO", rename={"start": "from", "end": "to"}),),
    mcp=Tool("all", title="Find a path between entities"),
    http=("GET /v1/graph/path",),
    access=Access(confined=True),
    private=Private(reads_sources=True),
    remote=Remote(outage_flag="partial"),
)
async def path(ctx: Context, request: FindPath) -> EntityPath:
    """Find a shortest path between two entities, with the facts behind each step."""
    name = fields.project_name(ctx, request.project)

    def read(graph: EntityGraph, pending: int) -> EntityPath:
        start, end = (_require_entity(graph, name, entity) for entity in (request.start, request.end))
        route = traversal.find_path(graph, start, end, hops=request.hops)
        return EntityPath(nodes=route.nodes, edges=route.edges, complete=route.complete, pending=pending)

    return await _read_graph(ctx, request, read)


class RelateEntities(Request[StoredFact], frozen=True, kw_only=True):
    """Record a relation between two entities."""

    subject: EntityName
    predicate: Annotated[
        str,
        Meta(
            description=f"The relation: {', '.join(extract.PREDICATES)}, or your own word.",
            min_length=1,
            max_length=limits.TYPE_CHARS_MAX,
        ),
    ]
    object: EntityName
    subject_kind: EntityKind | None = None
    object_kind: EntityKind | None = None
    project: fields.Project | None = None
    tags: fields.Tags = []
    source: fields.Source | None = None
    valid_from: fields.ValidFrom | None = None
    valid_until: fields.ValidUntil | None = None
    allow_secret: refuse_secrets.AllowSecret = False

    def check(self) -> None:
        for name in ("subject", "predicate", "object", "subject_kind", "object_kind"):
            fields.check_name(name, getattr(self, name))
        if extract.normalize_predicate(self.predicate) is None:
            raise Invalid(f"invalid predicate {self.predicate!r}", "say how the two are related, such as uses or owns")
        if name_patterns.make_comparison_key(
            name_patterns.clean_name(self.subject) or ""
        ) == name_patterns.make_comparison_key(name_patterns.clean_name(self.object) or ""):
            raise Invalid(f"cannot relate {self.subject!r} to itself", "name two different entities")
        _build_relation_fact(self).check()


@operation(
    "memory.relate",
    effect="write",
    runs_on="project",
    order="gossip",
    method="relate",
    cli=(Cli("relate SUBJECT PREDICATE OBJECT", rename={"tags": "tag"}),),
    mcp=Tool("all", title="Relate two entities", idempotent=True, hidden=("allow_secret",)),
    http=("POST /v1/graph/relations",),
    access=Access(confined=True),
    steps=Steps(labels="new"),
    private=Private(route="by_project"),
    example={"subject": "billing", "predicate": "uses", "object": "Postgres"},
)
async def relate(ctx: Context, request: RelateEntities) -> StoredFact:
    """Record that two entities are related.

    The relation is stored as a fact, so it can be revised, retracted and forgotten.
    """
    now = ctx.now()
    fact = _build_relation_fact(request)
    decided = decide(ctx, fact, now, allow_secret=request.allow_secret)
    proposer = await find_proposer(ctx)
    command = FactsStored(actor=ctx.caller.actor, at=now, facts=(decided,), proposer=proposer, by_meta=False)
    stored = (await ctx.journal.commit(command))[0]
    if stored.duplicate and not has_state(stored, "proposed") and strip_records(stored.meta) != fact.meta:
        raise Conflict(
            f"fact {stored.id} has the same text but different metadata",
            f"change its relation with `cortex revise {stored.id} --meta JSON`",
        )
    return stored


def _build_relation_fact(request: RelateEntities) -> NewFact:
    kinds = {request.subject: request.subject_kind, request.object: request.object_kind}
    stated = [{"name": name, "kind": kind} for name, kind in kinds.items() if kind is not None]
    relation = {"subject": request.subject, "predicate": request.predicate, "object": request.object}
    return NewFact(
        content=extract.format_relation(request.subject, request.predicate, request.object),
        type=_TYPE,
        tags=request.tags,
        source=request.source,
        meta={**({"entities": stated} if stated else {}), "relations": [relation]},
        valid_from=request.valid_from,
        valid_until=request.valid_until,
        project=request.project,
    )


async def _read_graph[R: Struct](
    ctx: Context, request: ListEntities | ShowGraph | FindPath, read: Callable[[EntityGraph, int], R]
) -> R:
    """Call `read` with the project's graph over all the caller's sources, and the number of facts not yet scanned.

    A client does not walk its server's graph, because the requests would reveal the names in private facts. It fetches
    the server's facts instead.
    """
    name = fields.project_name(ctx, request.project)
    filters = fields.filters(ctx, "derived", (name,)).read_at(request.known_at)
    sources = await open_sources(ctx)
    pending = sum([await _extract_pending(each) for each in sources.contexts])
    fetched: list[Fact] = []
    notes = []
    if server := await find_server(ctx, name):
        if not await ctx.database.read(lambda tx: projects.has_facts(tx, name)):
            return cast("R", await server(request))
        listing = ListFacts(project=request.project, as_of=request.as_of, known_at=request.known_at)
        page = await fetch_facts(server, listing, GRAPH_FETCHED_MAX)
        fetched = page.facts[::-1]
        if page.next is not None:
            with suppress(NotFound):  # only private facts may mention the entity
                note = f"private facts were left out: the project has over {GRAPH_FETCHED_MAX:,} facts on the server"
                return cast("R", structs.replace(await server(request), notes=[note], partial=True))
            notes.append(f"only the server's newest {len(fetched):,} facts were read")
        fetched = await _keep_usable(server, listing, fetched)

    def read_sources(files: list[FactSource], now: str) -> R:
        parts = build_sources(ctx, files, name, fields.view(request.as_of, request.known_at, now))
        if not fetched:
            return read(EntityGraph(parts), pending)
        with closing(apsw.Connection(":memory:")) as scratch:
            tables.fill_scratch(scratch, files[0].tx, fetched)
            return read(EntityGraph([GraphSource(scratch, tables.SCRATCH_PROJECT, "TRUE", {}), *parts]), pending)

    result = await sources.read(filters, read_sources)
    return structs.replace(result, notes=notes, partial=bool(notes))


async def _keep_usable(server: Run, listing: ListFacts, facts: list[Fact]) -> list[Fact]:
    """Leave out the server's facts that its own graph would not use. It can judge only the current ones for us."""
    if listing.known_at:
        return [fact for fact in facts if not has_state(fact, "proposed")]
    if listing.as_of:
        return [fact for fact in facts if not list_doubts(fact)]
    briefed = await select_briefed(server, listing.project, [fact.id for fact in facts])
    return [fact for fact in facts if fact.id in briefed and not has_state(fact, "proposed")]


def build_sources(ctx: Context, files: list[FactSource], project: str, view: TimeView) -> list[GraphSource]:
    """Return the project's graph in each database."""
    readers = [(tx, filters.reader) for tx, filters in files if filters.projects]
    sources = [build_source(tx, reader, projects.find_number(tx, project), view) for tx, reader in readers]
    if ctx.caller.face != "dashboard" or ctx.caller.grant.key is None:
        return sources
    # A server's dashboard shows no prompts, and a saved session's entities and relations may come from them.
    return [source._replace(visible=f"{source.visible} AND NOT {kept_sessions.IS_SAVED_SESSION}") for source in sources]


def _require_entity(graph: EntityGraph, project: str, name: str) -> Node:
    entity = traversal.find_entity(graph, name)
    if entity is not None:
        return entity
    similar = traversal.suggest_names(graph, name)
    hint = "`cortex entities` lists them, and `cortex search` finds any word, also in disputed or proposed facts"
    if similar:
        hint = f"similar names: {', '.join(map(repr, similar))}"
    raise NotFound(f"{name!r} is not a known entity in the project {project!r}", hint)


async def _extract_pending(ctx: Context) -> int:
    """Extract entities from pending facts for a few seconds at most. Return the number of facts still pending."""
    if ctx.database.writable:
        try:
            await backlog.renew_outdated_graph(ctx.database)
            return await ctx.semantic_index.extract(ctx.reach)
        except CortexError as error:
            if not is_out_of_space(error):
                raise
    return await ctx.database.read(lambda tx: backlog.count_unextracted(tx, ctx.reach))


# The texts behind the dashboard's graph. This variant of `graph.show` reads only this machine's databases.


class Mentions(Struct, frozen=True):
    """The ids of the latest facts that mention an entity, and those facts and the requested ones by id."""

    latest: list[str]
    facts: dict[str, Fact]


class ReadMentions(Request[Mentions], frozen=True, kw_only=True):
    """Read the facts that mention an entity, and other facts of its project."""

    entity: EntityName
    project: fields.Project | None
    other_ids: list[str]


async def _read_mentions(ctx: Context, request: ReadMentions) -> Mentions:
    project = fields.project_name(ctx, request.project)

    def read(files: list[FactSource], now: str) -> Mentions:
        entities = EntityGraph(build_sources(ctx, files, project, TimeView(now)))
        node = traversal.find_entity(entities, request.entity)
        latest = [] if node is None else entities.list_mentioning_facts(node, limit=MENTIONS_MAX)
        facts = {}
        for fact_id in {*latest, *request.other_ids}:
            for tx, filters in files:
                row_id: Any = tx.execute(_CURRENT, (fact_id, project)).get if filters.projects else None
                if row_id is not None and (found := gated.read_rows(tx, filters.reader, [row_id])):
                    facts[fact_id] = found[row_id]
        return Mentions(latest, facts)

    return await (await open_sources(ctx)).read(fields.filters(ctx, "derived", (project,)), read)


read_mentions = structs.replace(show, request=ReadMentions, response=Mentions, run=_read_mentions)
