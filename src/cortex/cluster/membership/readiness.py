"""The readiness check, which decides when a newly started member can serve clients."""

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress

from cortex.cluster.consensus.journal import ClusterJournal
from cortex.errors import Unavailable
from cortex.ops.node_state.cluster import ClusterStatus

POLL_SECONDS = 0.2
# Stop waiting once the fact lag stops shrinking: with constant writes or a forked ledger, it never reaches zero.
STALLED_SECONDS = 30


async def wait_until_caught_up(journal: ClusterJournal, get_status: Callable[[], ClusterStatus]) -> None:
    """Wait until the member is part of a majority and has the other members' API keys, votes and facts."""
    smallest_lag, improved = math.inf, time.monotonic()
    while True:
        await asyncio.sleep(POLL_SECONDS)
        status = get_status()
        lags = {member.node: member.fact_lag or 0 for member in status.members if member.reachable}
        if status.state not in {"ok", "degraded"} or 2 * len(lags) <= len(status.members):
            continue
        lag = lags[status.node or ""]
        if lag < smallest_lag:
            smallest_lag, improved = lag, time.monotonic()
        if lag == 0 or time.monotonic() - improved > STALLED_SECONDS:
            with suppress(Unavailable):  # The cluster status reports the reason.
                return await journal.catch_up()
