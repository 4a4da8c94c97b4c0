"""One side of a sync exchange: it receives the peer's message and composes the next. Both sides run this code."""

import asyncio
import logging
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import ClassVar

import msgspec
from msgspec import Struct

from cortex.base import limits, metrics
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.files import stat_or_none
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError, Invalid, TooLarge, Unavailable
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import merge_projects
from cortex.memory.erasure.erasure import list_unscrubbed
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.ops.erasure import received
from cortex.memory.ops.private import undone_shares
from cortex.memory.projects import project_aliases, projects
from cortex.memory.state_records import UNCHECKED_QUOTES
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.settings import Settings
from cortex.sync.exchange import heads, messages
from cortex.sync.exchange.foreign_log import CheckedRange
from cortex.sync.exchange.heads import Comparison
from cortex.sync.exchange.messages import LogRange, SyncMessage
from cortex.sync.ops.hub import compression, follow_ups
from cortex.sync.replication import intake, outgoing, reasons, validation
from cortex.sync.sync_handle import RoundResult

SCRUB_ATTEMPTS_MAX = 3
# Wait this long before scrubbing erased facts, because a running `forget` may already be scrubbing them.
SCRUB_GRACE_SECONDS = 20

# The wire format allows no longer text.
_CAUSE_CHARS_MAX = 256
# Smaller messages take less time to process than to hand to a thread.
INLINE_BYTES = 16 << 10

_DECODER = msgspec.json.Decoder(SyncMessage)

logger = logging.getLogger("cortex.sync")

_OLDEST_FACT = "SELECT fact_id FROM revision WHERE project_id = ? ORDER BY recorded_at LIMIT 1"
_HAS_FACT_FROM = "SELECT 1 FROM revision AS r JOIN ledger_log AS l ON l.id = r.log WHERE project_id = ? AND origin = ?"
_LAST_RENAME_TO = (
    "SELECT project FROM transactions INDEXED BY transactions_rename WHERE kind = 'rename'"
    " AND ? IN (subject, project) ORDER BY ts DESC LIMIT 1"
)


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
            return lag, list_unscrubbed(tx), not lag.to_receive and intake.has_orphans(tx)

        lag, leftovers, has_orphans = await database.read(inspect)
        await self._record_forks([*forks, *message.forks, *lag.forks], lag.healed)
        if has_orphans:
            at = self._ctx.now()
            self.adopted += await database.write(
                lambda tx: intake.adopt_orphans(tx, self._ctx.node_key, at=at, actor=self.actor, api_key=self._api_key)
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
                await ctx.database.write(partial(_record_erasure, ctx=ctx))
                ctx.semantic_index.on_commit()
                await _scrub_received(ctx)
                await _attempt_changes(ctx)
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
        watched = await ctx.database.read(partial(_watch_names, settings=ctx.settings, ranges=valid))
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
        await _repeat_renames(ctx, watched)
        erased += await (self._complete_follow_ups() if self._follows_up else received.complete_removals(ctx, versions))
        ctx.semantic_index.on_commit()
        if erased:
            await _scrub_received(ctx)
        await _attempt_changes(ctx)
        return forks

    def _take_slice(self, tx: Tx, ranges: list[CheckedRange], at: str) -> intake.SliceResult:
        taken = intake.take_slice(tx, ranges, self._ctx.node_key, at=at, actor=self.actor, api_key=self._api_key)
        if self._follows_up:
            follow_ups.record_slice(tx, self._ctx, self._peer, taken)
        if taken.erased:
            _record_erasure(tx, self._ctx)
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


# Moves the facts that a machine stored under a project's old name before it heard of the rename. They would recreate
# the old project, which ends the alias and splits the team. The merge rule moves only facts that are older than a
# rename, and all nodes must agree on that rule. The hub therefore repeats the rename.


class WatchedName(Struct, frozen=True):
    """A name in arriving entries, the oldest fact of the project that it means, and the log that renames it."""

    name: str
    fact_id: str
    renamed_by: str | None = None


class RenameRepeated(Command[None], frozen=True, kw_only=True, tag="rename_repeated"):
    """The command that merges late writes into their renamed project."""

    order: ClassVar[Order] = "gossip"

    watched: WatchedName

    def apply(self, tx: Tx, log: LogAppender) -> None:
        name = self.watched.name
        project_id = projects.find_number(tx, name)
        present = query_value(tx, PROJECT_OF_FACT, (self.watched.fact_id,))
        if project_id is None or present in (None, name):
            return
        # The name is reused on purpose if a project was renamed to it, or if the machine that renamed it stores there.
        is_taken = query_value(tx, _LAST_RENAME_TO, (name,)) == name
        if is_taken or query_value(tx, _HAS_FACT_FROM, (project_id, self.watched.renamed_by)):
            return
        merge_projects.join(tx, name, str(present))
        projects.rename(tx, log, name, str(present))


def _watch_names(tx: Tx, settings: Settings, ranges: Sequence[LogRange]) -> list[WatchedName]:
    """List the aliases that these entries use, and the projects that they rename. Call it before they are stored."""
    if settings.has_hub_file:  # a device's API key may not allow a rename
        return []
    aliases = project_aliases.read_aliases(tx, settings, has_key=True)
    names: dict[str, str | None] = {}
    for part in ranges:
        for leaf in part.leaves:
            if leaf.kind == "rename":
                names[str(leaf.subject)] = part.origin
            elif leaf.project in aliases:
                names.setdefault(leaf.project, None)
    watched = []
    for name, origin in names.items():
        if fact_id := query_value(tx, _OLDEST_FACT, (projects.find_number(tx, aliases.get(name, name)),)):
            watched.append(WatchedName(name, str(fact_id), origin))
    return watched


async def _repeat_renames(ctx: Context, names: Sequence[WatchedName]) -> None:
    for watched in names:
        try:
            await ctx.journal.commit(RenameRepeated(actor=ctx.caller.actor, at=ctx.now(), watched=watched))
        except TooLarge as error:
            logger.warning("facts stay under a project's former name: %s", error.message)


def _record_erasure(tx: Tx, ctx: Context) -> None:
    """Record that a private episode may quote a fact that has just been erased."""
    if ctx.private.exists() or ctx.private.find_loss():
        UNCHECKED_QUOTES.write(tx, ctx.now())


async def complete_changes(ctx: Context) -> None:
    """Update the private database, or raise. The changes stay pending until they succeed."""
    try:
        await _remove_quotes(ctx)
        await undone_shares.complete_shares(ctx)
    except CortexError as error:
        error.message = f"synced, but the private database may still hold forgotten or shared text: {error.message}"
        raise


async def _attempt_changes(ctx: Context) -> None:
    """Update the private database during an exchange, which a lost or damaged one must not stop."""
    try:
        await complete_changes(ctx)
    except CortexError as error:
        logger.warning("%s", error.message)


async def _remove_quotes(ctx: Context) -> None:
    recorded_at = await ctx.database.read(UNCHECKED_QUOTES.read)
    if recorded_at is None:
        return

    def clear(tx: Tx) -> None:
        if UNCHECKED_QUOTES.read(tx) == recorded_at:  # or another erasure has arrived
            UNCHECKED_QUOTES.clear(tx)

    await received.settle_synced(ctx)
    await ctx.database.write(clear)
