"""Extends an erasure across the links between the facts that `cortex connect` uploaded and their local copies."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from functools import partial

from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError, NotFound
from cortex.memory.erasure.erasure import select_unerased
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.ops.erasure.report import ErasureOutcome
from cortex.memory.ops.erasure.stores import LocalStore, Part, Stores
from cortex.memory.ops.facts import selection
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.projects.project_aliases import load_server_aliases
from cortex.memory.versions import histories, moves
from cortex.ops import spelling
from cortex.settings.connections import list_connections
from cortex.settings.uploads import UploadLink, find_links, read_uploads


async def list_links(stores: Stores) -> list[tuple[str, str, UploadLink]]:
    """List each link with its server's URL and its local id."""
    uploads = await asyncio.to_thread(read_uploads, stores.settings)
    return [(url, fact_id, link) for url, server in uploads.items() for fact_id, link in server.links.items()]


async def map_copies(stores: Stores, server_ids: Collection[str]) -> list[str]:
    """Return the local ids of a server's facts."""
    return [fact_id for _, fact_id, link in await list_links(stores) if link.server_id in server_ids]


async def follow_upload(stores: Stores, name: str) -> str:
    """Return the id of the side of an upload that may remain, or `name` if it was not uploaded."""
    links = await asyncio.to_thread(find_links, stores.settings, name)
    for store in stores.local:
        if remaining := await store.ctx.database.read(partial(select_unerased, fact_ids=links)):
            return remaining[0]
    return next((link.server_id for link in links.values() if link.server_id and link.state == "same"), name)


async def plan_filtered(
    stores: Stores, copies: LocalStore, selector: selection.FactSelector, planned: list[Part]
) -> list[Part]:
    """Plan for the copies that match a filter although the server's facts do not, as by an earlier revision."""
    if selector.types:
        selector = await spelling.respell_filters(copies.ctx, selector)
    selected = await selection.select_ids(copies.ctx, selector)
    for old, new in load_server_aliases(stores.settings).items():  # the copies keep a renamed project's old name
        if not selector.all_projects and new == (selector.project or copies.ctx.caller.project):
            selected += await selection.select_ids(copies.ctx, structs.replace(selector, project=old))
    linked = await map_copies(stores, {fact_id for part in planned for fact_id in part.ids})
    connections = [each for each in list_connections(stores.settings) if each.url == stores.settings.url]

    def select_own(tx: Tx) -> list[str]:
        covered = set(histories.collect_ids(tx, linked))
        projects = {one: str(query_value(tx, PROJECT_OF_FACT, (one,))) for one in selected if one not in covered}
        return [one for one, project in projects.items() if any(each.binds(project) for each in connections)]

    ids = await copies.ctx.database.read(select_own)
    return [await copies.plan_selected(selector, ids)] if ids else []


async def plan_local_sides(stores: Stores, erased: set[str], *, follows_moves: bool) -> list[Part]:
    """Plan for the copies of erased facts. One that was edited after its upload is private by now."""
    fact_ids = await map_copies(stores, erased)
    parts: list[Part] = []
    for store in stores.local:
        find_moved = partial(moves.collect_ids, fact_ids=erased, onward=follows_moves)
        moved = await store.ctx.database.read(find_moved) if store is stores.copies else []
        if ids := await store.ctx.database.read(partial(select_unerased, fact_ids=[*fact_ids, *moved, *erased])):
            parts.append(await store.plan_copies(ids, follows_moves=follows_moves))
    return parts


async def erase_server_sides(
    stores: Stores, outcome: ErasureOutcome, erase_part: Callable[[Part], Awaitable[None]] | None
) -> None:
    """Erase the uploads of erased facts, and record those that remain. Without `erase_part`, only record them."""
    erased = set(outcome.erased)
    links = [
        (url, link) for url, fact_id, link in await list_links(stores) if fact_id in erased and link.state != "file"
    ]
    for url, link in links:
        server_id = link.server_id
        if server_id is None or server_id in erased or url != stores.settings.place.name:
            continue
        try:
            await stores.shared.run(ShowFact(id=server_id))
            if erase_part is not None:
                await erase_part(await stores.shared.plan_statement(server_id, "linked"))
                outcome.linked.append(server_id)
                erased.add(server_id)
        except NotFound as error:
            if error.reason == "forgotten":  # rather than unknown to this API key
                erased.add(server_id)
        except CortexError as error:
            outcome.errors["upload"] = error
            break
    for url, link in links:
        if link.server_id not in erased:
            outcome.uploads_left.setdefault(url, []).extend(filter(None, [link.server_id]))
