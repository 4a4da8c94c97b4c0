"""`list --stale` on a server's client. Only the client has the clone, so it selects from the plain list."""

from collections.abc import Awaitable, Callable, Collection

from msgspec.structs import replace

from cortex.base import limits
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.ops.facts.read import FactPage, ListFacts

# One page of the result examines this many facts. Its cursor continues with the older ones.
EXAMINED_FACTS_MAX = 20_000
# Marks a cursor of the plain list. It stays valid if the facts with gone names are corrected between two pages.
_CURSOR_PREFIX = "all."

PageReader = Callable[[ListFacts], Awaitable[FactPage]]


async def list_stale(read: PageReader, request: ListFacts, gone_ids: Collection[str]) -> FactPage:
    """List the facts in `gone_ids` together with those that are stale for other reasons."""
    selects_here = request.cursor.startswith(_CURSOR_PREFIX) if request.cursor else bool(gone_ids)
    if not selects_here:
        return await read(request)
    stale_ids, unchecked = await _read_stale_ids(read, request)
    cursor = request.cursor and request.cursor.removeprefix(_CURSOR_PREFIX)
    plain = replace(request, stale=False, limit=limits.PAGE_MAX, cursor=cursor)
    facts, cursor = await _select_facts(read, plain, stale_ids.union(gone_ids), request.limit)
    return FactPage(facts=facts, next=cursor and _CURSOR_PREFIX + cursor, unchecked=unchecked)


async def _read_stale_ids(read: PageReader, request: ListFacts) -> tuple[set[str], int]:
    """Return the facts that are old or whose code changed, and the number whose code could not be checked."""
    request = replace(request, limit=limits.PAGE_MAX, cursor=None)
    page = await read(request)
    ids = {fact.id for fact in page.facts}
    while page.next is not None:
        page = await read(replace(request, cursor=page.next))
        ids.update(fact.id for fact in page.facts)
    return ids, page.unchecked


async def _select_facts(
    read: PageReader, request: ListFacts, ids: set[str], limit: int
) -> tuple[list[Fact], str | None]:
    """Return the first `limit` listed facts that are in `ids`, and the cursor for the rest."""
    selected: list[Fact] = []
    for _ in range(EXAMINED_FACTS_MAX // request.limit):
        page = await read(request)
        for position, fact in enumerate(page.facts):
            if fact.id not in ids or is_resolved_false(fact):
                continue
            if len(selected) < limit:
                selected.append(fact)
            elif position == 0:
                return selected, request.cursor
            else:
                return selected, (await read(replace(request, limit=position))).next
        if page.next is None:
            return selected, None
        request = replace(request, cursor=page.next)
    return selected, request.cursor
