"""Importing one plain file in batches, each a transaction, so that an interrupted import can go on."""

import asyncio
import itertools
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

from msgspec import structs

from cortex import importers
from cortex.base.version import __version__
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.importers import batches, files
from cortex.importers.cortex4 import facts as cortex4_facts
from cortex.importers.cortex4 import votes as cortex4_votes
from cortex.importers.items import Entry, Item, Skip
from cortex.importers.notes import exported, markdown
from cortex.memory.changes import facts, import_runs, restored_facts
from cortex.memory.changes.import_runs import ImportRun
from cortex.memory.model import RevisionContent
from cortex.ops import fields
from cortex.ops.facts import write_guard
from cortex.ops.facts.commands import ImportAdvanced
from cortex.ops.transfer import document_updates, import_cortex4_votes, import_edits
from cortex.ops.transfer.import_cortex4_votes import VotesImport
from cortex.ops.transfer.import_request import FileImported
from cortex.ops.transfer.import_task import ImportTask


async def import_file(task: ImportTask) -> FileImported:
    """Import a file. What goes wrong with it is in its report, and stops no other file."""
    try:
        for warning in [] if task.request.dry_run else await write_guard.read_warnings(task.ctx):
            task.notice(warning)
        if task.request.end_missing and files.is_missing(task.path):
            task.ended = await document_updates.end_document(
                task.ctx, task.name, task.project, dry_run=task.request.dry_run
            )
            if task.ended:
                return task.report()
        task.format = await asyncio.to_thread(_choose_format, task)
        await (import_edits.import_edits if task.format == exported.FORMAT else _import_entries)(task)
    except CortexError as error:
        return task.report(str(error))
    except OSError as error:
        return task.report(f"it cannot be read ({error.strerror})")
    if not task.report().parts:
        task.notice("it holds no text")
    return task.report()


def _choose_format(task: ImportTask) -> str:
    files.check_size(task.path)
    form = task.format or importers.detect(task.path, task.request.read_options())
    # `--format markdown` made the export, so it is a natural thing to say of it when importing.
    may_be_export = form in {"markdown", "obsidian"} or (form == "text" and not task.format)
    return exported.FORMAT if may_be_export and exported.is_export(task.path) else form


def _read(task: ImportTask) -> Iterator[Entry]:
    return importers.read(task.path, task.format, name=task.name, options=task.request.read_options())


async def _import_entries(task: ImportTask) -> None:
    entries: Iterator[Entry] = task.count_remarks(_read(task))
    # Before the file is hashed: a reader refuses one past its limit at the first entry.
    entries = itertools.chain(await asyncio.to_thread(list, itertools.islice(entries, 1)), entries)
    document = await document_updates.begin_update(task) if task.format in markdown.FORMATS else None
    if document is not None:
        entries = document.compare(entries)
    writer = _BatchWriter(task, await _begin_run(task))
    damage = None if task.request.dry_run else await _read_trust(task)
    await writer.write_all(entries)
    if damage is not None:
        raise damage
    if not writer.run.finished and task.trust is not None:
        await import_cortex4_votes.import_votes(task.ctx, task.trust, await _find_voted_facts(task, task.trust.voted))
        await writer.commit(structs.replace(writer.run, finished=True), (), task.ctx.now())
    if document is not None:
        await document.finish(writer.run)


async def _begin_run(task: ImportTask) -> ImportRun:
    """A new run, or the interrupted one that read the same bytes in the same way: only there do positions agree."""
    request = task.request
    flags = (request.project is None, request.all_projects, request.allow_secret, request.restore_forgotten)
    way = (__version__, request.read_options(), *flags)
    run = await asyncio.to_thread(task.new_run, repr(way))
    in_use = os.access(f"{task.path}-wal", os.F_OK)  # the digest of a database misses its write-ahead log
    if task.ctx.reach.limited or request.dry_run or in_use:
        return run
    before = await task.ctx.database.read(
        lambda tx: import_runs.find_unfinished(tx, run.project, run.digest, run.format)
    )
    return before if before is not None and before.name == run.name else run


class _BatchWriter:
    """Moves a run through the entries of its file."""

    def __init__(self, task: ImportTask, run: ImportRun) -> None:
        self.run = run
        self._task = task
        self._recorded = run.position > 0
        # Hashes of what a dry run would have stored, so that it counts a repetition as an import does.
        self._rehearsed: set[int] = set()

    async def write_all(self, entries: Iterator[Entry]) -> None:
        task = self._task
        task.resumed_at, task.stored, task.duplicates = self.run.position, self.run.stored, self.run.duplicates
        if task.resumed_at:
            await self._replay(entries)
        last = False
        while not last:
            now = task.ctx.now()
            batch = await asyncio.to_thread(batches.next_batch, entries)
            new = await self._accept(batch, now)
            last = batches.is_last(batch)
            run = structs.replace(
                self.run,
                position=self.run.position + len(batch),
                skipped=self.run.skipped + len(batch) - len(new),
                finished=last and (task.trust is None or not task.trust.found.agents),  # else votes follow
            )
            await self._write(run, new, now)
            task.stored, task.duplicates = self.run.stored, self.run.duplicates
            task.ctx.progress(self.run.position, 0, task.path.name)

    async def commit(self, run: ImportRun, new: tuple[RevisionContent, ...], now: str) -> None:
        ctx = self._task.ctx
        if ctx.reach.limited:
            # Never gone on with: what it leaves out may be in reach of the next caller with the same file.
            run = structs.replace(run, finished=True)
        self.run = await ctx.journal.commit(ImportAdvanced(actor=ctx.caller.actor, at=now, run=run, facts=new))
        self._recorded = True

    async def _replay(self, entries: Iterator[Entry]) -> None:
        """Pass the entries before the interruption. Its losses are found again, since nobody has seen a report."""
        done = itertools.islice(entries, self.run.position)
        while batch := await asyncio.to_thread(batches.next_batch, done):
            if self.run.skipped:
                await self._accept(batch, self._task.ctx.now())
        self._task.personal = 0

    async def _accept(self, batch: list[Entry], now: str) -> tuple[RevisionContent, ...]:
        task, entries = self._task, batch
        if not task.request.restore_forgotten and any(isinstance(entry, Item) and entry.origin for entry in batch):
            entries = await task.ctx.database.read(lambda tx: [self._skip_forgotten(tx, entry) for entry in batch])
        parts = await asyncio.to_thread(
            lambda: [
                (entry.where, fact)
                for entry in entries
                if (fact := task.accept(entry, now)) and isinstance(entry, Item)
            ]
        )
        return tuple(await task.ctx.database.read(lambda tx: task.respect_decisions(tx, parts, now)))

    def _skip_forgotten(self, tx: Tx, entry: Entry) -> Entry:
        if isinstance(entry, Item) and entry.origin is not None:
            with suppress(CortexError):  # a project out of reach is refused, and reported, by `accept`
                project = fields.project_name(self._task.ctx, self._task.choose_project(entry))
                if restored_facts.was_forgotten(tx, entry.origin.id, project):
                    return Skip(entry.where, "it was forgotten here; --restore-forgotten stores it again", loss=False)
        return entry

    async def _write(self, run: ImportRun, new: tuple[RevisionContent, ...], now: str) -> None:
        read, stored = self._task.ctx.database.read, 0
        counted = restored_facts.list_counted(new)
        if len(counted) < len(new):
            self._task.notice("facts that are retracted in the export are retracted here too, and not counted")
        if self._task.request.dry_run:
            before = len(self._rehearsed)
            await read(lambda tx: self._rehearsed.update(map(_identity, self._unknown(tx, counted, now))))
            stored = len(self._rehearsed) - before
        # A file without news leaves no trace, in the ledger either.
        elif self._recorded or await read(lambda tx: any(self._unknown(tx, new, now))):
            await self.commit(run, new, now)
            if self._task.request.restore_forgotten:
                await self._task.ctx.database.write(lambda tx: self._task.decisions.clear_marks(tx, new))
            return
        self.run = structs.replace(run, stored=run.stored + stored, duplicates=run.duplicates + len(counted) - stored)

    def _unknown(self, tx: Tx, new: Sequence[RevisionContent], now: str) -> Iterator[RevisionContent]:
        return (fact for fact in new if not restored_facts.is_known(tx, fact, now, self._task.ctx.caller.actor))


def _identity(fact: RevisionContent) -> int:
    times = (fact.dated and fact.valid_from, fact.valid_until)
    return hash((fact.project, fact.type, fact.key, fact.thread, fact.seq, fact.content, times))


async def _read_trust(task: ImportTask) -> CortexError | None:
    """Read the agents and votes of an earlier Cortex's file. What is wrong with them does not keep its facts out."""
    if task.format != "cortex4":
        return None
    if task.ctx.settings.is_private_file:
        task.notice("private facts take no votes, so none are imported for them")
        return None
    if task.ctx.reach.limited or task.ctx.caller.grant.agent is not None:
        # Agents are those of the whole memory, and their votes are not this agent's.
        task.skip("agents and votes", "they come with a key to all projects that is no agent's", loss=False)
        return None
    try:
        found = await asyncio.to_thread(cortex4_votes.read, task.path)
    except CortexError as error:
        return error
    if found.agents or found.skips or found.chains:
        task.trust = VotesImport(found, task.file_digest, task.path.name, task.request.allow_secret)
    return None


async def _find_voted_facts(task: ImportTask, wanted: frozenset[int | str]) -> dict[int | str | float, str]:
    """The facts that entries of an earlier Cortex's file are here, by their ids there."""
    here: dict[int | str | float, str] = {}

    def look_up(tx: Tx, batch: list[Entry]) -> None:
        now = task.ctx.now()
        for item in (entry for entry in batch if isinstance(entry, Item)):
            old_id = cortex4_facts.id_of(item)
            if old_id is None or old_id not in wanted or old_id in here:
                continue
            with suppress(CortexError):  # it was reported as skipped
                if found := facts.find_duplicate(tx, task.decide(item, now), now, task.ctx.caller.actor):
                    here[old_id] = found

    entries = _read(task) if wanted else iter(())
    while batch := await asyncio.to_thread(batches.next_batch, entries):
        await task.ctx.database.read(partial(look_up, batch=batch))
    return here
