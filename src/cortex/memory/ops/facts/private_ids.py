"""Finds out whether an id names a private fact, or one that was private until it was shared."""

from contextlib import suppress
from functools import partial

from cortex.base.ids import to_hex
from cortex.base.request_base import Run
from cortex.db.connect import Tx
from cortex.errors import Conflict, Invalid, NotFound, Unauthenticated, Unavailable
from cortex.memory.facts import lookup
from cortex.memory.versions import histories
from cortex.ops.context import Context

_FULL_ID_DIGITS = 32


async def resolve_private(private: Context, shared: Run, name: str, *, rewound: bool = False) -> str | None:
    """Return the full id of a private fact. Raises Conflict if a short id also matches a shared fact."""
    try:
        fact_id = await private.database.read(partial(lookup.resolve, name=name, reach=private.reach, rewound=rewound))
    except NotFound, Invalid:  # A name that is too short for an id may be the number of a shared fact.
        return None
    if len(to_hex(name)) < _FULL_ID_DIGITS:
        from cortex.memory.ops.facts.read import ShowFact  # imported late for fast start-up

        with suppress(NotFound, Unauthenticated, Unavailable):  # Private facts stay usable while the server is down.
            if (other := (await shared(ShowFact(id=name))).id) != fact_id:
                raise Conflict(f"ambiguous id {name!r}: it matches {fact_id} and {other}", "pass more digits")
    return fact_id


async def follow_share(private: Context, name: str) -> str:
    """Return the id that continues an erased private fact, or else `name`."""

    def read(tx: Tx) -> str:
        try:
            fact_id = lookup.resolve(tx, name, private.reach, forgotten=True)
        except NotFound, Invalid:
            return name
        remaining = histories.list_versions(tx, fact_id)
        if remaining:
            return name if fact_id in remaining else remaining[-1]
        shared = (histories.find_shared_id(tx, one) for one in histories.collect_ids(tx, [fact_id]))
        return max(filter(None, shared), default=name)

    return await private.database.read(read)
