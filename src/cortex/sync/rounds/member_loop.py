"""A cluster member's sync loop. It copies each change to a peer before the change is acknowledged."""

import asyncio
import json
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from msgspec import Struct

from cortex.errors import Unavailable
from cortex.ledger import chain
from cortex.ops.context import Context
from cortex.ops.operation import Operation, Request
from cortex.sync.rounds.loop import Outcome, SyncLoop, logger
from cortex.sync.rounds.peer import Peer

# A write waits this long for its copy. It then succeeds without one, so that stores continue during a partition.
COPY_SECONDS = 2


class MemberLoop(SyncLoop):
    """A sync loop whose acknowledged writes survive the loss of this node's disk, as long as one peer responds."""

    def __init__(self, ctx: Context, node: str, peers: Callable[[], Sequence[Peer]]) -> None:
        super().__init__(ctx, node, peers)
        # The rounds that a write gave up on, by peer. Later writes do not wait for that peer until its round ends.
        self._overdue: dict[str, asyncio.Task[Outcome]] = {}
        self._has_warned = False

    async def run_operation(self, ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
        result = await super().run_operation(ctx, operation, request)
        if operation.effect == "write" and operation.order == "gossip":
            with suppress(Unavailable):  # The write is committed, so it must not fail because the node is closing.
                await self._thread.run(self._copy_or_warn())
        return result

    async def _copy_or_warn(self) -> None:
        """Wait for a copy. Of consecutive writes that get none, only the first is logged."""
        if await self._wait_for_copy():
            self._has_warned = False
        elif self._links and not self._has_warned:
            self._has_warned = True
            logger.warning(json.dumps({"event": "write_not_copied", "peers": sorted(self._links)}))

    async def _wait_for_copy(self) -> bool:
        """Wait until one peer has all entries of this node. Return False if no responsive peer is left."""
        own = await self._ctx.database.read(chain.find_active_log)
        links = dict(self._links)

        def is_copied() -> bool:
            return own is None or any(link.shared.get(own.origin, 0) >= own.size for link in links.values())

        if is_copied():
            return True
        self._overdue = {name: task for name, task in self._overdue.items() if not task.done()}
        responsive = [name for name, link in links.items() if not link.failures and name not in self._overdue]
        rounds = {name: self._request_round(links[name]) for name in responsive}
        pending = set(rounds.values())
        deadline = time.monotonic() + COPY_SECONDS
        while pending and not is_copied():
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                self._overdue |= rounds
                return False
            _, pending = await asyncio.wait(pending, timeout=remaining, return_when=asyncio.FIRST_COMPLETED)
        return is_copied()
