"""The handler of `POST /v1/sync`, for cluster members and for callers with an API key."""

import time
from contextlib import suppress
from typing import ClassVar

from msgspec import structs

from cortex.base import times
from cortex.base.protocol import PROTOCOL, make_mismatch_error
from cortex.base.system import machine
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError
from cortex.ledger.chain import LogAppender
from cortex.ledger.encoding import REVISION_KINDS
from cortex.ledger.mark_entries import ADMITTED
from cortex.memory.facts import marks
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.state_records import DEVICES, DeviceRecord, Refusal, SkippableEntry
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sync.exchange import heads
from cortex.sync.exchange.messages import SyncMessage
from cortex.sync.ops.hub import key_rules, round_log, skipping
from cortex.sync.ops.hub.exchange import ExchangeSide, decode_message, encode_message
from cortex.sync.ops.hub.skipping import ACTOR, BATCH_FACTS
from cortex.sync.replication import digests
from cortex.sync.state import devices
from cortex.trust.ops.admission.project_policy import write_policy_mark

# A sync that changes nothing is recorded at most once per this interval.
IDLE_WRITE_SECONDS = 300

_BY_MAINTAINER = 1
_PROJECT = (
    f"SELECT p.name FROM revision AS r JOIN project AS p ON p.id = r.project_id WHERE r.rev = ? AND NOT {IS_PROPOSAL}"
)


async def answer_encoded(ctx: Context, body: bytes, *, member: bool) -> bytes:
    message = await decode_message(body, compressed=True)
    return await encode_message(await answer_message(ctx, message, member=member))


async def answer_message(ctx: Context, message: SyncMessage, *, member: bool) -> SyncMessage:
    """Receive a sync message and reply with the entries that its sender lacks.

    A cluster `member` is trusted. Other senders are limited by their API key.
    """
    started = time.monotonic()
    peer = message.node
    node, key_name = await ctx.database.read(lambda tx: _read_names(tx, ctx))
    if message.v != PROTOCOL:
        own, sender = (node, peer) if member else ("the hub", "this device")
        raise make_mismatch_error(own, sender, message.v)
    if not member:
        key_rules.check_key(ctx.caller.grant)
        peer = f"{peer} ({key_name})"
    if (probe := message.probe) is not None:
        answer = await ctx.database.read(lambda tx: digests.answer_probe(tx, probe))
        return SyncMessage(node=node, at=ctx.now(), probe_answer=answer)
    side = ExchangeSide(ctx, node, peer, member=member, is_hub=not member)
    refusals: dict[str, Refusal] = {}
    if not member and message.logs:
        refusals = await ctx.database.read(lambda tx: key_rules.find_refusals(tx, ctx, key_name, message.logs))
        side.refuse({origin: refusal.cause for origin, refusal in refusals.items()})
        await skipping.rescue_facts(ctx, key_name, [one for one in message.logs if one.origin not in side.refused])
        if begun := [one.origin for one in message.logs if one.start == 0 and one.origin not in side.refused]:
            await ctx.database.write(lambda tx: key_rules.claim_origins(tx, begun, key_name))
    reply = await side.compose(message, await side.receive(message))
    side.count_sent(reply.logs)
    if not member:
        await skipping.undo_skipped(ctx, key_name)
        await _mark_admitted(ctx, key_name)
        invalid = {origin: Refusal(cause) for origin, cause in side.refused.items()}
        await _record_sync(ctx, key_name, message, reply, invalid | refusals)
    if (loop := ctx.sync.current_loop()) is not None and not member and side.result.received:
        loop.wake()  # Only this node can forward the device's entries.
    if side.result.received or side.result.sent or side.refused:
        side.result.ms = round((time.monotonic() - started) * 1_000)
        await round_log.record_round(ctx, peer, side.result, next(iter(side.refused.values()), None))
    return reply


def _read_names(tx: Tx, ctx: Context) -> tuple[str, str]:
    """Return the names of this node and of the caller's API key."""
    key_name = query_value(tx, "SELECT name FROM api_key WHERE id = ?", (ctx.caller.grant.key,))
    return str(query_value(tx, "SELECT node FROM member") or machine.get_machine_name()), str(key_name or "owner")


async def _record_sync(
    ctx: Context, name: str, message: SyncMessage, reply: SyncMessage, refusals: dict[str, Refusal]
) -> None:
    """Update a device's record after one message. A failure to record it does not fail the sync."""
    now = ctx.now()
    hub_sizes = {origin: heads.parse_size(head) for origin, head in reply.have.items()}
    sizes = {origin: heads.parse_size(head) for origin, head in message.have.items()}
    sizes |= {part.origin: part.start + len(part.leaves) for part in reply.logs}
    offered = {part.origin for part in message.logs}

    def find_update(tx: Tx) -> DeviceRecord | None:
        old = devices.read_record(tx, name)
        waiting = {
            origin: refusal
            for origin, refusal in old.refusals.items()
            if origin not in offered and sizes.get(origin, 0) > hub_sizes.get(origin, 0)
        }
        new = structs.replace(old, sizes=sizes, refusals=waiting | refusals)
        is_recent = times.add_seconds(now, seconds=-IDLE_WRITE_SECONDS) < (old.synced_at or "") <= now
        return None if new == old and is_recent else structs.replace(new, node=message.node, synced_at=now)

    def write(tx: Tx) -> None:
        if (record := find_update(tx)) is not None:
            DEVICES.write(tx, name, record)

    if await ctx.database.read(find_update) is not None:
        with suppress(CortexError):
            await ctx.database.write(write)


async def _mark_admitted(ctx: Context, device: str) -> None:
    """Write the marks for the admitted entries that have arrived."""
    while await ctx.database.read(lambda tx: _find_arrived(tx, device)):
        await ctx.journal.commit(AdmissionsMarked(actor=ACTOR, at=ctx.now(), device=device))


class AdmissionsMarked(Command[None], frozen=True, kw_only=True, tag="admissions_marked"):
    """The command that marks one batch of entries, each under the name of the maintainer who admitted it."""

    order: ClassVar[Order] = "gossip"

    device: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        batch = dict(_find_arrived(tx, self.device)[:BATCH_FACTS])
        for entry, admitter in batch.items():
            log.split_batch(admitter)
            if entry.kind == "rename":
                write_policy_mark(tx, log, entry.target)
            elif entry.kind in REVISION_KINDS and (project := query_value(tx, _PROJECT, (entry.target,))):
                marks.write_mark(tx, log, ADMITTED, entry.subject, str(project), _BY_MAINTAINER)
        record = devices.read_record(tx, self.device)
        unmarked = [(entry, admitter) for entry, admitter in record.unmarked if entry not in batch]
        DEVICES.write(tx, self.device, structs.replace(record, unmarked=unmarked))


def _find_arrived(tx: Tx, device: str) -> list[tuple[SkippableEntry, str]]:
    unmarked = devices.read_record(tx, device).unmarked
    return [(entry, admitter) for entry, admitter in unmarked if devices.has_arrived(tx, entry)]
