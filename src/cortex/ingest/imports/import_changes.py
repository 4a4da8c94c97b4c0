"""Revisions made by an import. They are recorded so that a later import can distinguish them from other changes."""

from collections.abc import Sequence
from typing import ClassVar

from msgspec import Struct, structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.ingest.imports.import_task import ImportTask
from cortex.ledger.chain import LogAppender
from cortex.memory import pins
from cortex.memory.changes import facts, import_runs
from cortex.memory.changes.import_runs import ImportRun
from cortex.memory.model import RevisionContent
from cortex.ops.journal import Command
from cortex.ops.operation import Order


class ImportedChange(Struct, frozen=True):
    """A new fact. With `if_revision`, it revises the fact `new.id` instead. With `retract`, it retracts that fact.

    `successor` is the id of a fact that takes over its pin.
    """

    new: RevisionContent
    if_revision: int | None = None
    retract: bool = False
    successor: str | None = None


class FileChangesImported(Command[int], frozen=True, kw_only=True, tag="file_changes_imported"):
    """The command that applies a file's changes and records a finished run.

    In the ledger, the changes are the `position` entries directly before the run's entry.
    """

    order: ClassVar[Order] = "gossip"

    run: ImportRun
    changes: tuple[ImportedChange, ...]

    def apply(self, tx: Tx, log: LogAppender) -> int:
        duplicates = 0
        for new in (change.new for change in self.changes if change.new.pinned and change.if_revision is None):
            pins.add_pin(tx, log, new.id, new.project)  # Pin first, because the changes must directly precede the run.
        for change in self.changes:
            if change.successor is not None:
                pins.pass_pin(tx, log, change.new.id, change.successor, change.new.project)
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
    ctx = task.ctx
    for start in range(0, len(changes), limits.IMPORT_BATCH_FACTS):
        batch = tuple(changes[start : start + limits.IMPORT_BATCH_FACTS])
        step = structs.replace(run, id=ctx.new_id(), salt=ctx.new_salt(), project=batch[0].new.project)
        command = FileChangesImported(actor=ctx.caller.actor, at=ctx.now(), run=step, changes=batch)
        duplicates = 0 if task.request.dry_run else await ctx.journal.commit(command)
        revised = sum(change.if_revision is not None for change in batch)
        task.revised += revised
        task.duplicates += duplicates
        task.stored += len(batch) - revised - duplicates


def find_entries(tx: Tx, run: ImportRun) -> set[tuple[int, int]]:
    rows = tx.execute("SELECT log, idx, position FROM import_run WHERE format = ? AND name = ?", (run.format, run.name))
    return {(log, place) for log, idx, count in rows for place in range(idx - count, idx)}
