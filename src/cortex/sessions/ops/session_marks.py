"""Writes the marks of agent sessions. `ctx` is always the context of the private database."""

from collections.abc import Sequence
from itertools import batched
from typing import ClassVar

from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import REWOUND
from cortex.memory.changes import derived_data
from cortex.memory.erasure import withdrawal_records
from cortex.memory.erasure.withdrawal_records import Record
from cortex.memory.facts import marks
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.kept import turn_links
from cortex.sessions.kept.hidden_turns import MarkChange
from cortex.sessions.kept.turn_links import TurnLink

BATCH_MARKS = 1_000


class SessionsMarked(Command[None], frozen=True, kw_only=True, tag="sessions_marked"):
    """The command that links facts to their turns, and records withdrawals and what a rewind has changed."""

    order: ClassVar[Order] = "local"

    links: tuple[TurnLink, ...] = ()
    records: tuple[Record, ...] = ()
    changes: tuple[MarkChange, ...] = ()

    def apply(self, tx: Tx, log: LogAppender) -> None:
        turn_links.write_links(tx, log, self.links)
        withdrawal_records.write_records(tx, log, self.records)
        for change in self.changes:
            marks.write_mark(tx, log, change.mark, change.id, change.project, change.value)
            if change.mark == REWOUND and not change.value:
                derived_data.queue_unembedded(tx, change.id)


async def link_turns(ctx: Context, links: Sequence[TurnLink], changes: Sequence[MarkChange] = ()) -> None:
    if links or changes:
        await ctx.journal.commit(
            SessionsMarked(actor=ctx.caller.actor, at=ctx.now(), links=tuple(links), changes=tuple(changes))
        )


async def record_withdrawals(ctx: Context, records: Sequence[Record]) -> None:
    for batch in batched(records, BATCH_MARKS):
        await ctx.journal.commit(SessionsMarked(actor=ctx.caller.actor, at=ctx.now(), records=batch))
