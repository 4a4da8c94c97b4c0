"""One side of a sync exchange: it receives the peer's message and composes the next. Both sides run this code."""

import asyncio
import time
from contextlib import suppress
from functools import partial

import msgspec

from cortex.base import limits, metrics
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.files import stat_or_none
from cortex.db.connect import Tx
from cortex.errors import Invalid, Unavailable
from cortex.memory.erasure.erasure import list_unscrubbed
from cortex.memory.ops.erasure import received
from cortex.ops.context import Context
from cortex.sync.exchange import heads, messages
from cortex.sync.exchange.foreign_log import CheckedRange
from cortex.sync.exchange.heads import Comparison
from cortex.sync.exchange.messages import LogRange, SyncMessage
from cortex.sync.ops.hub import compression, follow_ups, late_writes, private_changes
from cortex.sync.replication import erasures, intake, outgoing, reasons, validation
from cortex.sync.sync_handle import RoundResult

SCRUB_ATTEMPTS_MAX = 3
# Wait this long before scrubbing erased facts, because a running `forget` may already be scrubbing them.
SCRUB_GRACE_SECONDS = 20

# The wire format allows no longer text.
_CAUSE_CHARS_MAX = 256
# Smaller messages take less time to process than to hand to a thread.
INLINE_BYTES = 16 << 10

_DECODER = msgspec.json.Decoder(SyncMessage)


async def decode_message(body: bytes, *, compressed: bool = False) -> SyncMessage:

    def decode() -> SyncMessage:
        try:
            return _DECODER.decode(compression.inflate(body) if compressed else body)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Invalid(
                f"the body is not a valid sync message ({error})", "see docs/reference/stored-formats.md"
            ) from None

    return decode() if len(body) < INLINE_BYTES else await asyncio.to_thread(decode)


async def encode_message(message: SyncMessage) -> bytes:
    body = msgspec.json.encode(message)
    return compression.deflate(body) if len(body) < INLINE_BYTES else await asyncio.to_thread(compression.deflate, body)


def count_entries(ranges: list[LogRange]) -> int:
    return sum(len(one.leaves) for one in ranges)


def log_sizes(have: dict[str, str]) -> dict[str, int]:
    return {origin: int(head.partition(":")[0]) for origin, head in have.items()}


class ExchangeSide:
    """One node's state in an exchange with `peer`. Vote reasons are exchanged only between cluster members."""

    def __init__(self, ctx: Context, node: str, peer: str, *, member: bool, is_hub: bool = False) -> None:
        # A hub that has a hub leaves the follow-ups to it.
        self._follows_up = is_hub and stat_or_none(ctx.settings.hub_file) is None
        # Only a device's messages are requests that may pass a proxy.
        self._send_bytes = messages.SEND_BYTES if member or is_hub else limits.UPLOAD_BATCH_BYTES
        self._ctx = ctx
        self._node = node
        self._peer = peer
        self._missing = ctx.sync.missing_reasons.setdefault(peer, reasons.MissingReasons()) if member else None
        # The actor of entries that the exchange itself writes.
        self.actor = ctx.caller.actor
        self._api_key = None if member else ctx.caller.grant.key
        self.result = RoundResult()
        # Origins that this side did not accept, with the cause.
        self.refused: dict[str, str] = {}
        # Origins that neither side sends again in this exchange.
        self.skipped: set[str] = set()
        self.reasons_received = 0
        # The number of `erase` entries that this side wrote because no log had them.
        self.adopted = 0

    def refuse(self, causes: dict[str, str]) -> None:
        """Stop accepting entries from these origins, and tell the peer why."""
        self.refused |= {origin: cause[:_CAUSE_CHARS_MAX] for origin, cause in causes.items()}
        self.skipped |= causes.keys()

    async def receive(self, message: SyncMessage, progress: Progress = ignore_progress) -> Comparison:
        """Store a message's entries, and scrub any facts that they erase. Return how the two sides then differ."""
        database = self._ctx.database
        self.skipped |= message.refused.keys()
        forks = await self._take_ranges(message.logs, progress)
        if self._missing is not None and message.reason_texts:
            self.reasons_received += await database.write(lambda tx: reasons.take_reasons(tx, message.reason_texts))
        self.skipped |= {*forks, *message.forks}

        def inspect(tx: Tx) -> tuple[Comparison, list[str], bool]:
            lag = heads.compare_heads(tx, message.have, self.skipped)
            return lag, list_unscrubbed(tx), not lag.to_receive and erasures.has_orphans(tx)

        lag, leftovers, has_orphans = await database.read(inspect)
        await self._record_forks([*forks, *message.forks, *lag.forks], lag.healed)
        if has_orphans:
            at = self._ctx.now()
            self.adopted += await database.write(
                lambda tx: erasures.adopt_orphans(
                    tx, self._ctx.node_key, at=at, actor=self.actor, api_key=self._api_key
                )
            )
            lag = (await database.read(inspect))[0]
        await _scrub_leftovers(self._ctx, leftovers)
        return lag

    async def compose(self, theirs: SyncMessage | None = None, lag: Comparison | None = None) -> SyncMessage:
        """Compose the reply to `theirs`, with the entries that the peer lacks according to `lag`.

        Without arguments, the message has only this side's log heads.
        """
        ctx = self._ctx
        starts = lag.starts if lag else {}
        at = ctx.now()
        if bool(starts) and await ctx.database.read(outgoing.needs_seal):
            await ctx.database.write(lambda tx: outgoing.seal_own_log(tx, ctx.node_key, at=at, actor=self.actor))

        def read(tx: Tx) -> SyncMessage:
            return SyncMessage(
                node=self._node,
                at=at,
                have=heads.read_heads(tx),
                logs=outgoing.read_ranges(tx, starts, bytes_max=self._send_bytes),
                reasons=self._missing.take_next_ids(tx) if self._missing else [],
                reason_texts=reasons.read_reasons(tx, theirs.reasons) if self._missing and theirs else {},
                forks=self.result.forked,
                refused=self.refused,
            )

        return await ctx.database.read(read)

    def count_sent(self, ranges: list[LogRange]) -> None:
        self.result.sent += count_entries(ranges)
        metrics.SYNC_ENTRIES.labels("sent").inc(count_entries(ranges))

    async def _take_ranges(self, ranges: list[LogRange], progress: Progress) -> list[str]:
        """Store ranges in short transactions, so that local writes can proceed and a crash loses little."""
        ctx = self._ctx
        ranges = [one for one in ranges if one.origin not in self.refused]
        forks: list[str] = []
        erased = 0
        if not ranges:
            if await self._complete_follow_ups():
                await ctx.database.write(partial(private_changes.record_erasure, ctx=ctx))
                ctx.semantic_index.on_commit()
                await _scrub_received(ctx)
                await private_changes.attempt_changes(ctx)
            return forks
        # Erasures free space, so they are accepted even when the disk is nearly full.
        if ctx.resource_guard is not None and any(one.texts for one in ranges):
            ctx.resource_guard.check(heavy=False, growing=True)
        rest, invalid = await asyncio.to_thread(validation.check_ranges, ranges)
        self.refuse(invalid)
        versions: set[str] = set()
        valid = [checked.sent for checked in rest]
        if self._follows_up:
            for part in valid:
                await follow_ups.record_unlinked(ctx, self._peer, part)
        watched = await ctx.database.read(partial(late_writes.watch_names, settings=ctx.settings, ranges=valid))
        while rest:
            taken = await ctx.database.write(partial(self._take_slice, ranges=rest, at=ctx.now()))
            rest = taken.rest
            forks += taken.forks
            erased = erased + taken.erased
            versions |= taken.versions
            if taken.has_team_version:
                await asyncio.to_thread(_expire_team_sources, self._ctx)
            self.refuse(taken.refused)
            self._report_clocks(list(taken.clocks_ahead))
            self.result.received += taken.entries
            metrics.SYNC_ENTRIES.labels("received").inc(taken.entries)
            progress(self.result.received, 0, "receiving")
        await late_writes.repeat_renames(ctx, watched)
        erased += await (self._complete_follow_ups() if self._follows_up else received.complete_removals(ctx, versions))
        ctx.semantic_index.on_commit()
        if erased:
            await _scrub_received(ctx)
        await private_changes.attempt_changes(ctx)
        return forks

    def _take_slice(self, tx: Tx, ranges: list[CheckedRange], at: str) -> intake.SliceResult:
        taken = intake.take_slice(tx, ranges, self._ctx.node_key, at=at, actor=self.actor, api_key=self._api_key)
        if self._follows_up:
            follow_ups.record_slice(tx, self._ctx, self._peer, taken)
        if taken.erased:
            private_changes.record_erasure(tx, self._ctx)
        return taken

    async def _complete_follow_ups(self) -> int:
        """Other peers may still be sending, so only the first exchange after a start completes theirs too."""
        if not self._follows_up:
            return 0
        is_first = self._ctx.sync.unscrubbed is None
        return await follow_ups.complete_follow_ups(self._ctx, None if is_first else self._peer)

    def _report_clocks(self, origins: list[str]) -> None:
        self.result.clock_ahead = sorted({*self.result.clock_ahead, *origins})
        for origin in set(origins) - self._ctx.sync.reported_clocks:
            self._ctx.sync.reported_clocks.add(origin)
            self._ctx.alerts.report_findings("sync", "transactions", origin, ["CLOCK_AHEAD"])

    async def _record_forks(self, forks: list[str], healed: list[str]) -> None:
        ctx = self._ctx
        new = sorted(set(forks) - set(self.result.forked))
        if not new and not healed:
            return
        self.result.forked = [*self.result.forked, *new]
        self.skipped |= set(new)
        at = ctx.now()
        for origin in await ctx.database.write(lambda tx: heads.record_forks(tx, self._peer, new, healed, at)):
            ctx.alerts.report_findings("sync", "transactions", origin, ["SPLIT_VIEW"])


async def _scrub_received(ctx: Context) -> None:
    """Scrub erased facts from the files on disk. If a reader blocks this, `_scrub_leftovers` finishes it later."""
    for _ in range(SCRUB_ATTEMPTS_MAX):
        cleanup = await received.scrub_erased(ctx)
        if not cleanup.unscrubbed:
            return


async def _scrub_leftovers(ctx: Context, unscrubbed: list[str]) -> None:
    """Finish a scrub that a crash or slow reader interrupted. Runs at the first exchange or after a grace period."""
    before = ctx.sync.unscrubbed
    now = time.monotonic()
    is_same = before is not None and before[0] == unscrubbed
    is_due = before is None or (is_same and now - before[1] >= SCRUB_GRACE_SECONDS)
    if is_due or not is_same:
        ctx.sync.unscrubbed = unscrubbed, now
    if unscrubbed and is_due:
        await received.scrub_erased(ctx)


def _expire_team_sources(ctx: Context) -> None:
    """Make the next search read the followed clones again, in case they are newer than the peer's."""
    from cortex.documents.watchlist import sources  # most rounds bring no team files

    with suppress(OSError, Unavailable):  # the clones are read again after the next pull
        for source in sources.list_sources(ctx.settings):
            if source.kind == "team" or source.repository:
                sources.expire_source(ctx.settings, source)
