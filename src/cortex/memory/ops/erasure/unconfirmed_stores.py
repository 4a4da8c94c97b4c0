"""Finds the copies that a server has of private facts whose store it never confirmed."""

import msgspec

from cortex.base import limits, times
from cortex.base.request_base import Instant, LastInstant, Run
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.facts import lookup
from cortex.memory.model import UNCONFIRMED_KEY, Fact
from cortex.memory.ops.facts.read import ListFacts
from cortex.ops.context import Context
from cortex.settings.project_detection import USER

# A copy is dated by the server's clock.
_CLOCK_DIFFERENCE_SECONDS = 3_600
_UNCONFIRMED = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE r.fact_id IN (SELECT value FROM json_each(?)) AND r.number = 1"
    f""" AND r.meta -> '$."{UNCONFIRMED_KEY}"' IS NOT NULL AND p.name <> '{USER}'"""
)


async def find_delivered(private: Context, server: Run, fact_ids: list[str]) -> list[str] | None:
    """Return the ids of the server's copies, or None if it has none. The list is empty if it cannot be asked."""

    def read(tx: Tx) -> list[Fact]:
        return list(map(lookup.decode_fact, tx.execute(_UNCONFIRMED, (msgspec.json.encode(fact_ids).decode(),))))

    copies = []
    for fact in await private.database.read(read):
        # The texts are compared here, because the server may never have seen this one.
        since = times.add_seconds(fact.valid_from, seconds=-_CLOCK_DIFFERENCE_SECONDS)
        until = times.add_seconds(fact.valid_from, seconds=_CLOCK_DIFFERENCE_SECONDS)
        request = ListFacts(
            project=fact.project, since=Instant(since), until=LastInstant(until), every=True, limit=limits.PAGE_MAX
        )
        try:
            page = await server(request)
        except CortexError:
            return []
        copies += [other.id for other in page.facts if other.content == fact.content]
        if page.next is not None and not copies:
            return []
    return copies or None
