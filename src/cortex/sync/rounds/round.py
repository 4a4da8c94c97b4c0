"""One sync round with a peer. Messages are exchanged until each side has all entries that the other started with."""

from collections.abc import Awaitable, Callable

from cortex.base.progress import Progress
from cortex.errors import Corrupt, Forbidden, Invalid, Unavailable
from cortex.ops.context import Context
from cortex.sync.exchange import heads
from cortex.sync.exchange.heads import Comparison
from cortex.sync.exchange.messages import SyncMessage
from cortex.sync.ops.hub.exchange import ExchangeSide, decode_message, encode_message, log_sizes
from cortex.sync.rounds.peer import PeerConnection

# A round fails after this many consecutive messages without progress.
IDLE_MESSAGES_MAX = 3
# The limit on extra messages that carry only vote reasons. Remaining reasons wait for the next round.
REASON_MESSAGES_MAX = 20


async def send_message(connection: PeerConnection, message: SyncMessage) -> SyncMessage:
    body = await connection.exchange(await encode_message(message))
    try:
        return await decode_message(body)
    except Invalid as error:
        raise connection.make_bad_response_error(error.message) from None


class SyncRound:
    """One round. No state is kept between rounds, because the two databases' log heads show where to resume.

    `shared` is updated with the number of entries of each origin that the peer has.
    """

    def __init__(
        self, ctx: Context, node: str, connection: PeerConnection, shared: dict[str, int], progress: Progress
    ) -> None:
        self._ctx = ctx
        self._shared = shared
        self._progress = progress
        self.connection = connection
        self.side = ExchangeSide(ctx, node, connection.peer.name, member=connection.peer.key is None)
        self.result = self.side.result
        self.lag: Comparison | None = None
        self.peer_heads: dict[str, str] | None = None
        self._refused_by_peer: dict[str, str] = {}

    async def run(self, prepare: Callable[[SyncMessage], Awaitable[SyncMessage]] | None = None) -> None:
        """Exchange entries. `prepare` can modify each outgoing message that contains entries."""
        reply = await send_message(self.connection, await self.side.compose())
        theirs: dict[str, int] | None = None
        ours: dict[str, int] = {}
        idle = 0
        for_reasons = 0
        before = None
        while True:
            reasons_before = self.side.reasons_received
            forks_before = len(self.result.forked)
            adopted_before = self.side.adopted
            await self._receive(reply)
            local_sizes = log_sizes(await self._ctx.database.read(heads.read_heads))
            # Set the target once, at the start. Otherwise a round would never end while either side keeps writing.
            if theirs is None or self.side.adopted > adopted_before:
                theirs = log_sizes(reply.have)
                ours = local_sizes
            done = self._has_reached(local_sizes, theirs) and self._has_reached(self._shared, ours)
            has_news = self.side.reasons_received > reasons_before or len(self.result.forked) > forks_before
            if done and not (has_news or reply.reasons):
                return
            message = await self.side.compose(reply, self.lag)
            for_reasons += done
            if done and (not (has_news or message.reason_texts) or for_reasons > REASON_MESSAGES_MAX):
                return
            progress = [(local_sizes.get(origin), self._shared.get(origin)) for origin in (*theirs, *ours)]
            idle = idle + 1 if progress == before and not done else 0
            before = progress
            if idle >= IDLE_MESSAGES_MAX:
                raise Unavailable(
                    f"the sync with {self.connection.peer.name} is making no progress",
                    "run `cortex ledger verify` on both sides",
                )
            reply = await self._send(await prepare(message) if prepare and message.logs else message)

    def check_refusals(self) -> None:
        """Raise an error if either side rejected an origin. All other origins have been synced."""
        name = self.connection.peer.name
        for origin, cause in self._refused_by_peer.items():
            raise Forbidden(
                f"{name} rejected entries: {cause}", f"the entries of {origin} stay here; everything else was synced"
            )
        for origin, cause in self.side.refused.items():
            raise Corrupt(f"{name} sent invalid entries of {origin}: {cause}", "run `cortex ledger verify` there")

    def _has_reached(self, sizes: dict[str, int], goal: dict[str, int]) -> bool:
        return all(sizes.get(origin, 0) >= size for origin, size in goal.items() if origin not in self.side.skipped)

    async def _send(self, message: SyncMessage) -> SyncMessage:
        total = self.result.sent + (self.lag.to_send if self.lag else 0)
        if message.logs:
            self._progress(self.result.sent, total, "sending")
        reply = await send_message(self.connection, message)
        if message.logs:
            rejected = {*reply.refused, *reply.forks}
            self.side.count_sent([one for one in message.logs if one.origin not in rejected])
            self._progress(self.result.sent, max(total, self.result.sent), "sending")
        return reply

    async def _receive(self, reply: SyncMessage) -> None:
        total = self.result.received
        if reply.logs:
            self.lag = await self._ctx.database.read(lambda tx: heads.compare_heads(tx, reply.have, self.side.skipped))
            total += self.lag.to_receive
        self.lag = await self.side.receive(reply, lambda done, _, label: self._progress(done, total, label))
        self.peer_heads = reply.have
        self._refused_by_peer |= reply.refused
        self._shared.clear()
        self._shared |= {
            origin: size for origin, size in log_sizes(reply.have).items() if origin not in self.result.forked
        }
