"""Applies the team's decisions to the hidden local copies of uploaded facts, which `disconnect` shows again."""

from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from itertools import batched

from msgspec import structs

from cortex.app import open_app
from cortex.base.request_base import Deadline, Run
from cortex.db.connect import Tx
from cortex.errors import Conflict, NotFound
from cortex.memory.erasure.erasure import select_unerased
from cortex.memory.facts import lookup
from cortex.memory.model import Fact
from cortex.memory.ops.facts.write import ForgetFact, ReviseFact
from cortex.memory.ops.facts.write_fates import WRITES_MAX, mark_write
from cortex.memory.recall.ranks import is_document_part
from cortex.memory.versions.versions import is_current
from cortex.settings import Settings
from cortex.settings.connections import ignore_connections, read_connections
from cortex.settings.uploads import read_uploads
from cortex.trust.ops.ledger.growth import Growth, ProveGrowth


async def settle_uploads(settings: Settings, call: Run, send: Callable[[ProveGrowth], Awaitable[Growth]]) -> None:
    """Erase the copies of erased facts, and end those of withdrawn ones. A section stays as long as its file has it."""
    record = read_uploads(settings).get(str(settings.url))
    if record is None or not record.links or not settings.db.exists():
        return
    server_ids = {fact_id: link.server_id for fact_id, link in record.links.items() if link.server_id}
    connections = [each for each in read_connections(settings) if each.url == settings.url]

    def list_copies(tx: Tx) -> list[Fact]:
        copies = [lookup.get_current(tx, fact_id) for fact_id in select_unerased(tx, server_ids)]
        return [fact for fact in copies if any(each.binds(fact.project) for each in connections)]

    with closing(open_app(ignore_connections(settings), face="cli", create=False)) as app:
        ctx = app.context
        for copies in batched(await ctx.database.read(list_copies), WRITES_MAX):
            marks = [mark_write(structs.replace(fact, id=server_ids[fact.id], recorded_at="")) for fact in copies]
            fates = (await send(ProveGrowth(writes=marks))).fates
            for fact in copies:
                fate = fates.get(server_ids[fact.id])
                is_withdrawn = fate == "withdrawn" and not is_document_part(fact)
                with suppress(NotFound, Conflict):  # another process has just done it
                    if fate == "erased":
                        await call(ForgetFact(id=fact.id))
                    elif is_withdrawn and await ctx.database.read(partial(is_current, fact_id=fact.id, now=ctx.now())):
                        # A retraction would bring back the previous value of its key.
                        await ctx.call(ReviseFact(id=fact.id, valid_until=Deadline(ctx.now())))
