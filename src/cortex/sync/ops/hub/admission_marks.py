"""Records in the hub's ledger who let a device's entries into a reviewed project."""

from typing import ClassVar

from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.encoding import REVISION_KINDS
from cortex.ledger.mark_entries import ADMITTED
from cortex.memory.facts import marks
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.state_records import DEVICES, SkippableEntry
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sync.ops.hub.skipping import ACTOR, BATCH_FACTS
from cortex.sync.state import devices
from cortex.trust.ops.admission.project_policy import write_policy_mark

_BY_MAINTAINER = 1
_PROJECT = (
    f"SELECT p.name FROM revision AS r JOIN project AS p ON p.id = r.project_id WHERE r.rev = ? AND NOT {IS_PROPOSAL}"
)


async def mark_admitted(ctx: Context, device: str) -> None:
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
