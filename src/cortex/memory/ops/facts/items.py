"""The operations with which the LangGraph store reads a namespace. Items are never in the private database."""

from typing import Annotated

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory.facts.application_data import ITEM_TYPE
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.items import item_queries, json_text, names
from cortex.memory.items.item_format import ItemOrder, ItemScope, ItemState, Matcher, compile_value_filter, select_items
from cortex.memory.model import Fact
from cortex.memory.ops.search import search
from cortex.memory.ops.search.fact_query import OpenQuery, SearchWords
from cortex.memory.ops.sources import Sources
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Request, operation

# A query names at most this many projects. It selects more than that by their tag.
NAMED_PROJECTS_MAX = 200

StorePrefix = Annotated[
    str, Meta(description="The store's prefix, encoded as in project names.", max_length=limits.META_BYTES_MAX)
]
NamespacePath = Annotated[
    str,
    Meta(description="A namespace and its children, encoded as in project names.", max_length=limits.META_BYTES_MAX),
]
# This is text because a filter may hold infinity, which a JSON request cannot.
ValueFilter = Annotated[str, Meta(description="A LangGraph filter, as JSON.", max_length=limits.QUERY_BYTES_MAX)]


class ItemPage(Result, frozen=True, kw_only=True):
    """The facts of items. With a query, `scores` maps their ids to scores from 0 to 1."""

    facts: list[Fact]
    scores: dict[str, float] = {}
    truncated: Annotated[bool, Meta(description="True if the page ended early because of its size.")] = False


class SearchItems(Request[ItemPage], frozen=True, kw_only=True):
    """Search or list the items of a LangGraph store."""

    prefix: StorePrefix = "langgraph"
    namespace: NamespacePath = ""
    query: SearchWords | None = None
    where: ValueFilter | None = None
    order: Annotated[ItemOrder, Meta(description="The order without a query.")] = "oldest"
    state: Annotated[ItemState, Meta(description="Swept items are expired and retracted.")] = "current"
    offset: Annotated[int, Meta(description="The number of items to skip.", ge=0)] = 0
    limit: Annotated[int, Meta(description="Maximum number of items.", ge=1)] = limits.TOP_K_DEFAULT

    def check(self) -> None:
        _check_scope(self)
        self.compile_where()
        if self.query is not None:
            self.to_fact_search().check()
            if self.state != "current":
                raise Invalid(f"cannot rank {self.state} items", "leave out `query` or `state`")

    def compile_where(self) -> Matcher | None:
        if self.where is None:
            return None
        if (conditions := json_text.decode_object(self.where)) is None:
            raise Invalid("invalid filter", "pass a JSON object")
        try:
            return compile_value_filter(conditions)
        except ValueError as error:
            raise Invalid("invalid filter", str(error)) from None

    def to_fact_search(self) -> search.SearchFacts:
        top_k = self.offset + self.limit
        if 2 * top_k > limits.LIST_DEPTH:
            top_k = limits.TOP_K_MAX  # From here on, the number of hits can affect their order.
        return search.SearchFacts(
            query=self.query or "", all_projects=True, types=[ITEM_TYPE], top_k=top_k, use_cache=False
        )

    def list_projects(self) -> list[str | None]:
        return [f"{self.prefix}/"]


@operation(
    "item.search",
    effect="read",
    runs_on="project",
    method="search_items",
    http=("POST /v1/items/search",),
    access=Access(confined=True),
    example={"namespace": "users/ana", "query": "food"},
)
async def search_items(ctx: Context, request: SearchItems) -> ItemPage:
    """Search or list the items of a LangGraph store.

    `CortexStore` calls this. The filter applies before ranking.
    """
    scope = ItemScope(request.prefix, request.namespace)
    matches = request.compile_where()

    def select_ids(tx: Tx, projects: dict[int, str], order: ItemOrder | None) -> list[str]:
        now = compute_effective_now(tx, ctx.now())
        rows = item_queries.iter_rows(tx, projects, request.state, now, has_content=matches is not None)
        return select_items(rows, scope, matches, order)

    def read_page(tx: Tx) -> ItemPage:
        ids = select_ids(tx, item_queries.find_projects(tx, scope, ctx.reach), request.order)
        ids = ids[request.offset : request.offset + request.limit]
        facts = item_queries.read_facts(tx, ctx.describe_reader("maintenance"), ids)
        return ItemPage(facts=facts, truncated=len(facts) < len(ids))

    def build_filters(tx: Tx) -> Filters:
        projects = item_queries.find_projects(tx, scope, ctx.reach)
        filters = fields.filters(ctx, "asked", tuple(projects.values()), [ITEM_TYPE])
        if len(projects) > NAMED_PROJECTS_MAX:
            filters = structs.replace(filters, projects=None, tags=(scope.list_tags()[-1],))
        if matches or len(scope.path) >= names.PROJECT_CHARS_KEPT:
            filters = structs.replace(filters, only_ids=tuple(select_ids(tx, projects, None)))
        return filters

    if request.query is None:
        return await ctx.database.read(read_page)
    filters = await ctx.database.read(build_filters)
    if () in (filters.projects, filters.only_ids):
        return ItemPage(facts=[])
    wanted = request.to_fact_search()
    result = await search.run_query(ctx, wanted, OpenQuery(wanted, Sources((ctx,)), filters, None))
    return _build_ranked_page(request, result)


def _build_ranked_page(request: SearchItems, result: search.SearchResult) -> ItemPage:
    """Return the hits that are matching items. An item may have changed since the filter selected it."""
    hits = {hit.fact.id: hit for hit in result.hits}
    scope = ItemScope(request.prefix, request.namespace)
    ids = select_items((hit.fact for hit in result.hits), scope, request.compile_where(), None)
    best = hits[ids[0]].score if ids else 0
    # Full-text scores have no fixed range, so the best one becomes 1.
    scale = best if result.mode == "text" and best > 0 else max(best, 1)
    ids = ids[request.offset : request.offset + request.limit]
    scores = {fact_id: max(hits[fact_id].score / scale, 0.0) for fact_id in ids}
    return ItemPage(facts=[hits[fact_id].fact for fact_id in ids], scores=scores)


class ItemNamespaces(Result, frozen=True, kw_only=True):
    """Namespaces, encoded as in project names."""

    namespaces: list[str]


class ListItemNamespaces(Request[ItemNamespaces], frozen=True, kw_only=True):
    """List the namespaces of a LangGraph store."""

    prefix: StorePrefix = "langgraph"
    namespace: NamespacePath = ""
    limit: Annotated[int, Meta(description="Maximum number of namespaces.", ge=1)] | None = None

    def check(self) -> None:
        _check_scope(self)

    def list_projects(self) -> list[str | None]:
        return [f"{self.prefix}/"]


@operation(
    "item.namespaces",
    effect="read",
    runs_on="project",
    method="list_item_namespaces",
    http=("POST /v1/items/namespaces",),
    access=Access(confined=True),
    example={"namespace": "users"},
)
async def list_namespaces(ctx: Context, request: ListItemNamespaces) -> ItemNamespaces:
    """List the namespaces of a LangGraph store that have a current item."""
    scope = ItemScope(request.prefix, request.namespace)

    def read(tx: Tx) -> list[str]:
        return item_queries.list_namespaces(tx, scope, ctx.reach, compute_effective_now(tx, ctx.now()), request.limit)

    return ItemNamespaces(namespaces=await ctx.database.read(read))


def _check_scope(request: SearchItems | ListItemNamespaces) -> None:
    if not (request.prefix and names.is_path(request.prefix) and names.is_path(request.namespace)):
        raise Invalid("invalid prefix or namespace", "encode them as in project names, such as users/^ana for Ana")
