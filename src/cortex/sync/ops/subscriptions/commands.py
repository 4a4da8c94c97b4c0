"""The journal commands of subscriptions. They are the server's own work, whoever asked for the refresh."""

from typing import ClassVar

from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import bulk_erase, facts
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.ops.permissions import ACTING_GRANT, ACTING_KEY, ACTING_WRITER, EVERYTHING
from cortex.sync.subscriptions import copies, readers
from cortex.sync.subscriptions.copies import CopiedFact


class CopyChanged(Command[None], frozen=True, kw_only=True, tag="copy_changed"):
    """The command that applies a publisher's changes to its copy."""

    order: ClassVar[Order] = "gossip"

    project: str
    stored: tuple[CopiedFact, ...] = ()
    retracted: tuple[str, ...] = ()
    erased: tuple[str, ...] = ()

    def apply(self, tx: Tx, log: LogAppender) -> None:
        if self.erased:
            bulk_erase.erase_facts(tx, log, self.erased)
        for fact_id in self.retracted:
            facts.retract(tx, log, fact_id, None)
        copies.store_facts(tx, log, self.project, self.stored)


class CopyMarked(Command[None], frozen=True, kw_only=True, tag="copy_marked"):
    """The command that marks the facts of a copy as outdated since a time, or with None as up to date."""

    order: ClassVar[Order] = "gossip"

    project: str
    since: str | None

    def apply(self, tx: Tx, log: LogAppender) -> None:
        copies.mark_outdated(tx, log, self.project, self.since)


class SubscriberSeen(Command[None], frozen=True, kw_only=True, tag="subscriber_seen"):
    """The command that records that its actor keeps a copy of a project."""

    order: ClassVar[Order] = "gossip"

    project: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        readers.record_subscriber(tx, log, self.project)


async def commit_as_server(ctx: Context, command: Command[None]) -> None:
    """Commit a command that is neither attributed to the caller's API key nor limited by it."""
    key = ACTING_KEY.set(None)
    grant = ACTING_GRANT.set(EVERYTHING)
    writer = ACTING_WRITER.set(None)
    try:
        await ctx.journal.commit(command)
    finally:
        ACTING_KEY.reset(key)
        ACTING_GRANT.reset(grant)
        ACTING_WRITER.reset(writer)
