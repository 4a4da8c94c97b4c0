"""Revisions that a file causes, recorded with the file so that a later import can tell them from those of others."""

from collections.abc import Sequence
from typing import ClassVar

from msgspec import Struct, structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.ledger.chain import LogAppender
from cortex.memory import pins
from cortex.memory.changes import facts, import_runs
from cortex.memory.changes.import_runs import ImportRun
from cortex.memory.model import RevisionContent
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.ops.transfer.import_task import ImportTask


class ImportedChange(Struct, frozen=True):
    """A new fact, or with `if_revision` the next revision of the fact `new.id`, or with `retract` its end."""

    new: RevisionContent
    if_revision: int | None = None
    retract: bool = False


class FileChangesImported(Command[int], frozen=True, kw_only=True, tag="file_changes_imported"):
    """Changes and a finished run. In the ledger they are the `position` entries before that of the run."""

    order: ClassVar[Order] = "gossip"

    run: ImportRun
    changes: tuple[ImportedChange, ...]

    def apply(self, tx: Tx, log: LogAppender) -> int:
        duplicates = 0
        for new in (change.new for change in self.changes if change.new.pinned and change.if_revision is None):
            pins.add_pin(tx, log, new.id, new.project)  # first, since the changes must directly precede the run
        for change in self.changes:
            if change.if_revision is None:
                duplicates += facts.insert(tx, log, change.new).duplicate
            elif change.retract:
                facts.retract(tx, log, change.new.id, change.if_revision)
            else:
                facts.revise(tx, log, change.new, change.if_revision)
        written = len(self.changes) - duplicates
        run = structs.replace(self.run, position=written, stored=written, duplicates=0, skipped=0, finished=True)
        import_runs.advance(tx, log, run, ())
        return duplicates


async def commit_changes(task: ImportTask, run: ImportRun, changes: Sequence[ImportedChange]) -> None:
    """Write and count changes; in a dry run, only count them."""
    ctx = task.ctx
    for start in range(0, len(changes), limits.IMPORT_BATCH_FACTS):
        some = tuple(changes[start : start + limits.IMPORT_BATCH_FACTS])
        step = structs.replace(run, id=ctx.new_id(), salt=ctx.new_salt(), project=some[0].new.project)
        command = FileChangesImported(actor=ctx.caller.actor, at=ctx.now(), run=step, changes=some)
        duplicates = 0 if task.request.dry_run else await ctx.journal.commit(command)
        revised = sum(change.if_revision is not None for change in some)
        task.revised += revised
        task.duplicates += duplicates
        task.stored += len(some) - revised - duplicates


def find_entries(tx: Tx, run: ImportRun) -> set[tuple[int, int]]:
    """The places in the ledger of the changes that earlier imports of the same file made."""
    rows = tx.execute("SELECT log, idx, position FROM import_run WHERE format = ? AND name = ?", (run.format, run.name))
    return {(log, place) for log, idx, count in rows for place in range(idx - count, idx)}
