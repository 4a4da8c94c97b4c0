"""Requests for a namespace's items. For a server that lacks those operations, this reads all facts with its tag."""

from datetime import UTC, datetime

from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.errors import Unavailable
from cortex.integrations.frameworks.connection import AdapterConnection
from cortex.memory.items.item_format import ItemScope, ItemState, select_items
from cortex.memory.model import Fact
from cortex.ops.facts.items import ItemPage, build_ranked_page
from cortex.ops.operation import Request
from cortex.requests import ListFacts, ListItemNamespaces, SearchItems


async def rank_items(connection: AdapterConnection, request: SearchItems) -> ItemPage:
    if (page := await _call_if_supported(connection, request)) is not None:
        return page
    tags = ItemScope(request.prefix, request.namespace).list_tags()[-1:]
    result = await connection.call(structs.replace(request.to_fact_search(), tags=tags, top_k=limits.TOP_K_MAX))
    return build_ranked_page(request, result)


async def list_items(connection: AdapterConnection, request: SearchItems) -> list[Fact]:
    facts: dict[str, Fact] = {}
    rest = request
    while (page := await _call_if_supported(connection, rest)) is not None:
        facts |= {fact.id: fact for fact in page.facts}
        if not page.truncated:
            return list(facts.values())
        rest = structs.replace(rest, offset=rest.offset + len(page.facts), limit=rest.limit - len(page.facts))
    scope = ItemScope(request.prefix, request.namespace)
    facts = {fact.id: fact for fact in await _list_tagged(connection, scope, request.state)}
    ids = select_items(facts.values(), scope, request.compile_where(), request.order)
    return [facts[fact_id] for fact_id in ids[request.offset : request.offset + request.limit]]


async def list_namespaces(connection: AdapterConnection, scope: ItemScope, limit: int | None) -> list[str]:
    """Return at least the first `limit` encoded namespaces, in any order."""
    request = ListItemNamespaces(prefix=scope.prefix, namespace=scope.namespace, limit=limit)
    if (result := await _call_if_supported(connection, request)) is not None:
        return result.namespaces
    metas = map(scope.read_meta, await _list_tagged(connection, scope, "current"))
    return list({meta.namespace for meta in metas if meta})


async def _call_if_supported[R: Struct](connection: AdapterConnection, request: Request[R]) -> R | None:
    try:
        return await connection.call(request)
    except Unavailable as error:
        if error.reason != "unsupported_operation":
            raise
        return None


async def _list_tagged(connection: AdapterConnection, scope: ItemScope, state: ItemState) -> list[Fact]:
    request = ListFacts(all_projects=True, tags=scope.list_tags()[-1:])
    if state == "current":
        return await connection.list_all(request)
    now = times.to_stored(datetime.now(UTC))
    return [
        fact
        for fact in await connection.list_removable(request)
        if "ttl" in (fact.meta or ()) and fact.valid_until and fact.valid_until <= now
        if (fact.retired_at is not None) == (state == "swept")
    ]
