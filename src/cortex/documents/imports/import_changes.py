"""Revisions made by an import. They are recorded so that a later import can distinguish them from other changes."""

from collections.abc import Sequence
from itertools import batched
from typing import ClassVar

from msgspec import Struct, structs

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts, versions
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.stored import file_parts, import_runs
from cortex.documents.stored.import_runs import ImportRun
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import ENTRY_GONE, RESTORED
from cortex.memory.changes import facts
from cortex.memory.facts import marks
from cortex.memory.gate.time_view import clamp_clock_step
from cortex.memory.model import RevisionContent
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.sessions.kept import captured


class ImportedChange(Struct, frozen=True):
    """A new fact. With `if_revision`, it revises the fact `new.id` instead. With `retract`, it retracts that fact.

    `successor` is the id of a fact that continues it.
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
            marks.add_pin(tx, log, new.id, new.project)  # Pin first, because the changes must directly precede the run.
        for change in self.changes:
            if change.successor is not None:
                versions.continue_statement(tx, log, change.new.id, change.successor, change.new.project)
        for change in self.changes:
            if change.if_revision is None:
                duplicates += facts.insert(tx, log, change.new).duplicate
            elif change.retract:
                facts.retract(tx, log, change.new.id, change.if_revision)
            else:
                facts.add_revision(tx, log, change.new, change.if_revision)
        written = len(self.changes) - duplicates
        run = structs.replace(self.run, position=written, stored=written, duplicates=0, skipped=0, finished=True)
        import_runs.advance(tx, log, run, ())
        return duplicates


class NewVersion(Struct, frozen=True, kw_only=True):
    """What follows when the fact `id` is stored: its further revisions, and the end of the fact that it continues."""

    id: str
    project: str
    revisions: tuple[RevisionContent, ...]
    earlier_id: str | None
    ending: ImportedChange | None


class VersionsImported(Command[ImportRun], frozen=True, kw_only=True, tag="versions_imported"):
    """The command that stores a batch of entries and ends their earlier versions, so that never both are current.

    The run `closing` records that an import made the changes.
    """

    order: ClassVar[Order] = "gossip"

    run: ImportRun
    facts: tuple[RevisionContent, ...]
    versions: tuple[NewVersion, ...]
    closing: ImportRun

    def apply(self, tx: Tx, log: LogAppender) -> ImportRun:
        run = import_runs.advance(tx, log, self.run, self.facts)
        # Another process may have stored an entry first, which made it a duplicate here.
        stored = [version for version in self.versions if captured.is_used(tx, version.id)]
        for version in stored:
            _complete_version(tx, log, version)
        _unpin_newcomers(tx, log, self.facts, stored)
        endings = tuple(_end_on_recording(version.ending, log.ts) for version in stored if version.ending)
        FileChangesImported(actor=self.actor, at=self.at, run=self.closing, changes=endings).apply(tx, log)
        return run


def _complete_version(tx: Tx, log: LogAppender, version: NewVersion) -> None:
    for revision in version.revisions:
        facts.revise(tx, log, facts.date_from_recording(revision, log.ts), None)
    if version.earlier_id is None:
        return
    versions.continue_statement(tx, log, version.earlier_id, version.id, version.project)
    if not marks.is_pinned(tx, log, version.earlier_id):  # its key may have brought another's pin
        marks.set_pinned(tx, log, version.id, version.project, pinned=False)


def _unpin_newcomers(tx: Tx, log: LogAppender, entries: Sequence[RevisionContent], stored: list[NewVersion]) -> None:
    """Take back the pin that a new entry got with the key of a statement that continues under another key."""
    vacated = {version.ending.new.key for version in stored if version.ending}
    continuing = {version.id for version in stored}
    for new in entries:
        if new.key and new.key in vacated and new.id not in continuing and not new.pinned:
            marks.set_pinned(tx, log, new.id, new.project, pinned=False)


def _end_on_recording(ending: ImportedChange, recorded_at: str) -> ImportedChange:
    """End a fact at the very time at which its next version begins, which the ledger may have moved forward."""
    until = clamp_clock_step(str(ending.new.valid_until), recorded_at)
    return structs.replace(
        ending, new=structs.replace(ending.new, valid_until=until), retract=ending.new.valid_from >= until
    )


class EntriesMarked(Command[None], frozen=True, kw_only=True, tag="entries_marked"):
    """The command that records whether facts, given with their projects, have outlived their entries."""

    order: ClassVar[Order] = "gossip"

    facts: tuple[tuple[str, str], ...]
    is_gone: bool
    # The file that the entries have moved to.
    document: str | None = None

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for fact_id, project in self.facts:
            if self.document is None:
                file_parts.set_mark(tx, log, ENTRY_GONE, fact_id, project, is_set=self.is_gone)
            elif marks.can_mark(tx, log.actor):
                marks.write_mark(tx, log, ENTRY_GONE, fact_id, project, document_facts.hash_document(self.document))


class RestoreAnnounced(Command[None], frozen=True, kw_only=True, tag="restore_announced"):
    """The command that tells the hub not to hold back these facts, given with their projects. It precedes them."""

    order: ClassVar[Order] = "gossip"

    facts: tuple[tuple[str, str], ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for fact_id, project in self.facts:
            marks.write_mark(tx, log, RESTORED, fact_id, project, 1)


def create_closing_run(ctx: Context, project: str, name: str = "", form: str = "ended") -> ImportRun:
    """Create a run that reads no file, and only shows that an import made the changes before its ledger entry."""
    return ImportRun(
        id=ctx.new_id(), project=project, name=name, format=form, digest=b"", salt=ctx.new_salt(),
        position=0, stored=0, duplicates=0, skipped=0, finished=True,
    )  # fmt: skip


async def commit_changes(task: ImportTask, run: ImportRun, changes: Sequence[ImportedChange]) -> None:
    ctx = task.ctx
    for batch in batched(changes, limits.IMPORT_BATCH_FACTS):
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
