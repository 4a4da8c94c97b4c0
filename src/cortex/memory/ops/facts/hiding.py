"""Hides a user's messages from recall, search and learning, after a fact that came from them is deleted.

Each message gets a record, like those of a model's progress. Changing the message itself would overwrite an edit that
another machine has not synced yet.
"""

from collections.abc import Collection, Iterable
from typing import ClassVar

from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.memory.facts.application_data import EDITED_AT, HIDDEN_PREFIX, HIDDEN_TAG, PROGRESS_TYPE, RECORD_PERIOD
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts.commands import Hiding
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.learned import source_messages
from cortex.sessions.learned.messages import find_original_id, list_repeats


class MessagesHidden(Command[None], frozen=True, kw_only=True, tag="messages_hidden"):
    """The command that hides messages."""

    order: ClassVar[Order] = "gossip"

    hiding: Hiding

    def apply(self, tx: Tx, log: LogAppender) -> None:
        self.hiding.apply(tx, log)


def plan_hiding(tx: Tx, ctx: Context, messages: Iterable[Fact]) -> Hiding:
    by_id = {message.id: message for message in messages}
    shown = (message for message in by_id.values() if not source_messages.is_hidden(tx, message))
    records = tuple(_build_record(tx, ctx, message) for message in shown)
    return Hiding(tuple(by_id), records, source_messages.describe_hidden(by_id))


async def plan_for_statement(ctx: Context, fact_id: str, kept_text: str = "") -> Hiding:
    """Plan for a fact that is about to be retracted or corrected, and for its repeats."""

    def read(tx: Tx) -> Hiding:
        ids = [fact_id, *(repeat.id for repeat in list_repeats(tx, [fact_id]))]
        return plan_hiding(tx, ctx, source_messages.list_sources(tx, ids, kept_text))

    return await ctx.database.read(read)


async def hide_sources(ctx: Context, fact_ids: Collection[str]) -> list[str]:
    """Hide the messages that would repeat these facts, and return their ids."""
    hiding = await ctx.database.read(lambda tx: plan_hiding(tx, ctx, source_messages.list_sources(tx, fact_ids)))
    if hiding.records:
        await ctx.journal.commit(MessagesHidden(actor=ctx.caller.actor, at=ctx.now(), hiding=hiding))
    return list(hiding.message_ids)


def _build_record(tx: Tx, ctx: Context, message: Fact) -> RevisionContent:
    valid_from, valid_until = RECORD_PERIOD
    return RevisionContent(
        id=ctx.new_id(),
        project=message.project,
        content="Left out of recall",
        type=PROGRESS_TYPE,
        tags=fields.encode_tags([HIDDEN_TAG, PROGRESS_TYPE]),
        key=HIDDEN_PREFIX + find_original_id(tx, message.id),
        meta=fields.encode_meta({EDITED_AT: (message.meta or {}).get(EDITED_AT)}),
        valid_from=valid_from,
        valid_until=valid_until,
        source=None,
        confidence="stated",
        thread=None,
        seq=None,
        salt=ctx.new_salt(),
        dated=True,
    )
