"""Answering `POST /v1/sync`, for members and for callers with an API key."""

import time

from cortex.base.system import machine
from cortex.db.connect import Tx, value
from cortex.ledger.exchange.messages import SyncMessage
from cortex.memory.replication import digests
from cortex.ops.context import Context
from cortex.ops.node_state import devices
from cortex.ops.sync import key_rules, round_log, skipping
from cortex.ops.sync.exchange import ExchangeSide, decode_message, encode_message


async def answer_encoded(ctx: Context, body: bytes, *, member: bool) -> bytes:
    """As `answer_message`, from and to deflated JSON."""
    message = await decode_message(body, compressed=True)
    return await encode_message(await answer_message(ctx, message, member=member))


async def answer_message(ctx: Context, message: SyncMessage, *, member: bool) -> SyncMessage:
    """Take in a message and reply with what its sender lacks. A `member` is trusted; others are held to their key."""
    started, peer = time.monotonic(), message.node
    node, key_name = await ctx.database.read(lambda tx: _read_names(tx, ctx))
    if not member:
        key_rules.check_key(ctx.caller.grant)
        peer = f"{peer} ({key_name})"
    if (probe := message.probe) is not None:
        answer = await ctx.database.read(lambda tx: digests.answer_probe(tx, probe))
        return SyncMessage(node=node, at=ctx.now(), probe_answer=answer)
    side = ExchangeSide(ctx, node, peer, member=member)
    refusals: dict[str, devices.Refusal] = {}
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
        invalid = {origin: devices.Refusal(cause) for origin, cause in side.refused.items()}
        await devices.record_sync(ctx, key_name, message, reply, invalid | refusals)
    if (loop := ctx.sync.current_loop()) is not None and not member and side.result.received:
        loop.wake()  # only this node can pass the device's entries on
    if side.result.received or side.result.sent or side.refused:
        side.result.ms = round((time.monotonic() - started) * 1_000)
        await round_log.record_round(ctx, peer, side.result, next(iter(side.refused.values()), None))
    return reply


def _read_names(tx: Tx, ctx: Context) -> tuple[str, str]:
    """The name of this node, and of the caller's API key."""
    key_name = value(tx, "SELECT name FROM api_key WHERE id = ?", (ctx.caller.grant.key,))
    return str(value(tx, "SELECT node FROM member") or machine.machine_name()), str(key_name or "owner")
