"""Imports one file in batches. Each batch is one transaction, so an interrupted import can resume."""

import asyncio
import itertools
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache, partial

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.base.letter_case import fold_case
from cortex.base.rule_scopes import META_KEY
from cortex.base.version import __version__
from cortex.db.connect import Tx, query_value
from cortex.documents.formats import files
from cortex.documents.formats.cortex4 import facts as cortex4_facts
from cortex.documents.formats.cortex4 import votes as cortex4_votes
from cortex.documents.formats.items import Entry, Item, Skip
from cortex.documents.formats.notes import exported, markdown
from cortex.documents.imports import (
    document_endings,
    document_updates,
    former_parts,
    import_changes,
    import_cortex4_votes,
    import_edits,
    import_task,
    section_origins,
    suspect_files,
)
from cortex.documents.imports.document_updates import DocumentUpdate
from cortex.documents.imports.import_changes import NewVersion, VersionsImported
from cortex.documents.imports.import_cortex4_votes import VotesImport
from cortex.documents.imports.import_request import FileImported
from cortex.documents.imports.import_screening import choose_format
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.stored import import_runs
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import CortexError
from cortex.memory.changes import facts, restored_facts
from cortex.memory.facts import spellings
from cortex.memory.model import RevisionContent
from cortex.memory.ops.facts import holding_back, write_guard
from cortex.memory.ops.facts.commands import FactsStored, ImportAdvanced
from cortex.ops import fields, spelling
from cortex.ops.consistency import has_reviewed_projects

IMPORT_BATCH_BYTES = 4 << 20
# Each earlier revision counts as at least this size, so that a batch with history stays within LEDGER_BATCH_MAX.
_REVISION_BYTES_MIN = 4 << 10
_FORGOTTEN = "it was forgotten here; --restore-forgotten stores it again"

_STORED = (
    f"""SELECT meta -> '$."{META_KEY}"' FROM revision WHERE project_id = (SELECT id FROM project WHERE name = ?1)"""
    " AND key >= ?2 || '#' AND key < ?2 || '$' AND retired_at IS NULL AND valid_until IS NULL"
    f" AND instr(meta, '{META_KEY}') ORDER BY +id DESC LIMIT 1"
)


async def import_file(task: ImportTask) -> FileImported:
    """Import a file. Errors go into its report and do not stop other files."""
    try:
        for warning in [] if task.request.dry_run else await write_guard.read_warnings(task.ctx):
            task.notice(warning)
        if task.request.end_missing and files.is_missing(task.path):
            task.ended = await document_endings.end_document(
                task.ctx, task.name, task.project, dry_run=task.request.dry_run
            )
            if task.ended:
                return task.report()
        task.format = await asyncio.to_thread(choose_format, task.path, task.format, task.request.read_options())
        if not await write_guard.may_publish(task.ctx, task.project):
            await _import_proposals(task)
        else:
            await (import_edits.import_edits if task.format == exported.FORMAT else _import_entries)(task)
    except CortexError as error:
        return task.report(str(error))
    except OSError as error:
        return task.report(f"cannot read the file ({error.strerror})")
    if not task.report().parts:
        task.notice("the file contains no text")
    return task.report()


def _spell_projects(task: ImportTask, loop: asyncio.AbstractEventLoop) -> Iterator[Entry]:
    """Yield the file's entries, and look up the present name of each project that they name. Run it in a thread.

    Two spellings that both occur in the file stay apart.
    """
    in_file: set[str | None] | None = None
    for entry in task.read_entries():
        name = entry.project if isinstance(entry, Item) and task.request.project is None else None
        if name is not None and name not in task.spellings:
            existing = asyncio.run_coroutine_threadsafe(spelling.spell_project(task.ctx, name), loop).result()
            if existing != name and in_file is None:
                in_file = {other.project for other in task.read_entries() if isinstance(other, Item)}
            task.spellings[name] = name if existing in (in_file or ()) else existing
            if isinstance(entry, Item) and entry.origin is not None:
                follow = partial(task.follow_rename, name=task.spellings[name], origin_id=entry.origin.id)
                task.spellings[name] = asyncio.run_coroutine_threadsafe(task.ctx.database.read(follow), loop).result()
            resolve = partial(task.resolve_alias, name=task.spellings[name])
            task.spellings[name] = asyncio.run_coroutine_threadsafe(task.ctx.database.read(resolve), loop).result()
        yield entry


def _spell_keys(task: ImportTask, entries: Iterator[Entry], loop: asyncio.AbstractEventLoop) -> Iterator[Entry]:
    """Give the keys that a file names the spelling of existing ones, unless it has both. Run it in a thread.

    The facts of a Cortex export keep their keys.
    """

    @cache
    def load_stored(project: str) -> dict[str, list[str]]:
        if not task.ctx.reach.includes(project):
            return {}
        reading = task.ctx.database.read(partial(spellings.map_keys, project=project))
        return asyncio.run_coroutine_threadsafe(reading, loop).result()

    @cache
    def list_in_file() -> set[str | None]:
        return {entry.key for entry in task.read_entries() if isinstance(entry, Item)}

    for entry in entries:
        if isinstance(entry, Item) and entry.key and entry.origin is None and not spellings.is_imported_key(entry.key):
            stored = load_stored(task.choose_project(entry)).get(fold_case(entry.key))
            if stored and entry.key not in stored and stored[0] not in list_in_file():
                yield structs.replace(entry, key=stored[0])
                continue
        yield entry


async def _open_entries(task: ImportTask) -> Iterator[Entry]:
    task.passages = 0
    remaining = await former_parts.read_remaining(task)
    loop = asyncio.get_running_loop()
    entries = remaining or _spell_keys(task, _spell_projects(task, loop), loop)
    if task.format in markdown.FORMATS:
        entries = await _add_scopes(task, entries)
    if task.blame and task.format in markdown.FORMATS:
        entries = section_origins.find_origins(task, entries)
    entries = task.count_remarks(entries)
    # Read the first entry before hashing the file, so that the reader can reject an oversized file early.
    return itertools.chain(await asyncio.to_thread(list, itertools.islice(entries, 1)), entries)


async def _import_proposals(task: ImportTask) -> None:
    """Import a file as proposals. That ends no fact, and leaves the record of the project's documents as it is."""
    ctx = task.ctx
    person = ctx.caller.describe_writer().person
    entries = task.count_remarks(task.read_entries())
    while batch := await asyncio.to_thread(take_batch, entries):
        now = ctx.now()
        new = await ctx.database.read(partial(_accept_proposals, task=task, batch=batch, person=person, now=now))
        duplicates = 0
        if new and not task.request.dry_run:
            command = FactsStored(actor=ctx.caller.actor, at=now, facts=new, proposer=person, by_meta=False)
            duplicates = sum(fact.duplicate for fact in await ctx.journal.commit(command))
        task.duplicates += duplicates
        task.stored += len(new) - duplicates
    if task.stored:
        task.notice(f"{task.project} is reviewed, so these facts are proposals until they are admitted")


def _accept_proposals(
    tx: Tx, task: ImportTask, batch: list[Entry], person: str, now: str
) -> tuple[RevisionContent, ...]:
    forgotten = None if task.request.restore_forgotten else task.decisions.read_forgotten(tx, task.ctx)
    accepted = []
    for entry in batch if forgotten is None else _skip_forgotten(tx, task, batch):
        new = task.accept(entry, now)
        if new is None or not isinstance(entry, Item):
            continue
        if new.project != task.project:
            task.skip(entry.where, f"it belongs to {new.project}: import it with that `--project`")
        elif (entry.origin is not None and entry.origin.retracted) or (new.valid_until or "~") <= now:
            task.skip(entry.where, "it is not current, and a reviewed project takes only proposals", loss=False)
        elif (rest := forgotten.remove_from(tx, new) if forgotten else new) is None:
            task.skip(entry.where, _FORGOTTEN, loss=False)
        else:
            if rest is not new:
                task.notice(f"{entry.where} still has lines that were forgotten here, which are held back")
            accepted.append(structs.replace(rest, person=person))
    return tuple(accepted)


def _skip_forgotten(tx: Tx, task: ImportTask, batch: list[Entry]) -> list[Entry]:
    """Turn the exported facts that were forgotten here into skips."""
    list_names = cache(partial(import_task.list_names, tx, task.ctx))

    def check(entry: Entry) -> Entry:
        if isinstance(entry, Item) and entry.origin is not None:
            with suppress(CortexError):  # `accept` reports an inaccessible project.
                project = fields.project_name(task.ctx, task.choose_project(entry))
                if any(restored_facts.was_forgotten(tx, entry.origin.id, one) for one in list_names(project)):
                    return Skip(entry.where, _FORGOTTEN, loss=False)
        return entry

    return list(map(check, batch))


async def _import_entries(task: ImportTask) -> None:
    entries = await _open_entries(task)
    task.open_line = await asyncio.to_thread(suspect_files.read_open_line, task.path, task.format)
    document = await document_updates.begin_update(task)
    writer = _BatchWriter(task, await _begin_run(task), document)
    if task.request.published:  # other clones read the file in the format of its last run
        before = await task.ctx.database.read(lambda tx: task.index.find_reader(tx, task.name))
        writer.must_record |= before not in {None, task.format}
    damage = None if task.request.dry_run else await _read_trust(task)
    await writer.write_all(await document.compare(entries, partial(_open_entries, task)))
    if damage is not None:
        raise damage
    if not writer.run.finished and task.trust is not None:
        await import_cortex4_votes.import_votes(task.ctx, task.trust, await _find_voted_facts(task, task.trust.voted))
        await writer.commit(structs.replace(writer.run, finished=True), (), task.ctx.now())
    lost = task.report().lost
    await document.finish(writer.run)
    if displaced := document.repeats.list_displaced():
        await _store_displaced(task, document, displaced)
    if lost and lost == task.report().lost:
        task.outdated = document.list_outdated()


async def _store_displaced(task: ImportTask, document: DocumentUpdate, items: list[Item]) -> None:
    """Store entries in a run of their own, and correct their earlier count as duplicates."""
    resumed_at = task.resumed_at
    stored = task.stored
    duplicates = task.duplicates
    added = len(items)  # a dry run has not rewritten their duplicates
    if not task.request.dry_run:
        await _BatchWriter(task, await asyncio.to_thread(task.new_run, "displaced"), document).write_all(iter(items))
        added = task.stored
    task.resumed_at, task.stored, task.duplicates = resumed_at, stored + added, max(0, duplicates - added)


async def _begin_run(task: ImportTask) -> ImportRun:
    """Start a run, or resume an interrupted one. A saved position is valid only for the same bytes and options."""
    request = task.request
    flags = (request.project is None, request.all_projects, request.allow_secret, request.restore_forgotten)
    variant = (__version__, request.read_options(), *flags)
    run = await asyncio.to_thread(task.new_run, repr(variant))
    in_use = os.access(f"{task.path}-wal", os.F_OK)  # A database's digest does not cover its write-ahead log.
    if task.ctx.reach.limited or request.dry_run or in_use:
        return run
    before = await task.ctx.database.read(
        lambda tx: import_runs.find_unfinished(tx, run.project, run.digest, run.format)
    )
    return before if before is not None and before.name == run.name else run


class _BatchWriter:
    """Writes a file's entries in batches and records the progress of the import run."""

    def __init__(self, task: ImportTask, run: ImportRun, document: DocumentUpdate) -> None:
        self.run = run
        self._task = task
        self._document = document
        self.must_record = run.position > 0
        # The entries of the present batch that continue earlier facts.
        self._versions: tuple[NewVersion, ...] = ()
        # Hashes of the facts that a dry run would have stored, so that it counts duplicates as a real import does.
        self._rehearsed: set[int] = set()

    async def write_all(self, entries: Iterator[Entry]) -> None:
        task = self._task
        task.resumed_at, task.stored, task.duplicates = self.run.position, self.run.stored, self.run.duplicates
        if task.resumed_at:
            await self._replay(entries)
        last = False
        while not last:
            now = task.ctx.now()
            batch = await asyncio.to_thread(take_batch, entries)
            new = await self._accept(batch, now)
            last = _is_last_batch(batch)
            run = structs.replace(
                self.run,
                position=self.run.position + len(batch),
                skipped=self.run.skipped + len(batch) - len(new),
                finished=last and (task.trust is None or not task.trust.source.agents),  # otherwise the votes come next
            )
            await self._write(run, new, now)
            task.stored, task.duplicates = self.run.stored, self.run.duplicates
            task.ctx.progress(self.run.position, 0, task.path.name)

    async def commit(self, run: ImportRun, new: tuple[RevisionContent, ...], now: str) -> None:
        ctx = self._task.ctx
        if ctx.reach.limited:
            # Never resume this run, because the next caller may have access to projects that this one skipped.
            run = structs.replace(run, finished=True)
        actor = ctx.caller.actor
        if new and self._task.request.restore_forgotten and ctx.settings.hub_file.exists():
            restored = tuple((one.id, one.project) for one in new)
            await ctx.journal.commit(import_changes.RestoreAnnounced(actor=actor, at=now, facts=restored))
        if new and self._versions:
            closing = import_changes.create_closing_run(ctx, self._versions[0].project)
            command = VersionsImported(
                actor=actor, at=now, run=run, facts=new, versions=self._versions, closing=closing
            )
            self.run = await ctx.journal.commit(command)
        else:
            self.run = await ctx.journal.commit(ImportAdvanced(actor=actor, at=now, run=run, facts=new))
        self.must_record = True

    async def _replay(self, entries: Iterator[Entry]) -> None:
        """Skip the entries imported before the interruption. Recount their losses, which were never reported."""
        done = itertools.islice(entries, self.run.position)
        while batch := await asyncio.to_thread(take_batch, done):
            if self.run.skipped:
                await self._accept(batch, self._task.ctx.now())
        self._task.personal = 0

    async def _accept(self, batch: list[Entry], now: str) -> tuple[RevisionContent, ...]:
        task = self._task
        entries = batch
        if not task.request.restore_forgotten and any(isinstance(entry, Item) and entry.origin for entry in batch):
            entries = await task.ctx.database.read(lambda tx: _skip_forgotten(tx, task, batch))
        parts = await asyncio.to_thread(self._document.accept, entries, now)
        new, self._versions = await task.ctx.database.read(lambda tx: self._document.select(tx, parts, now))
        return new

    async def _write(self, run: ImportRun, new: tuple[RevisionContent, ...], now: str) -> None:
        read = self._task.ctx.database.read
        stored = 0
        counted = restored_facts.list_counted(new)
        if len(counted) < len(new):
            self._task.notice("facts that are retracted in the export are imported as retracted, and are not counted")
        if self._task.request.dry_run:
            before = len(self._rehearsed)
            await read(lambda tx: self._rehearsed.update(map(_hash_fact, self._filter_new(tx, counted, now))))
            stored = len(self._rehearsed) - before
        # A file with nothing new writes nothing, not even a ledger entry.
        elif self.must_record or await read(lambda tx: any(self._filter_new(tx, new, now))):
            await self.commit(run, new, now)
            if self._task.request.restore_forgotten:
                ctx = self._task.ctx
                await holding_back.lift(ctx, await read(lambda tx: self._task.decisions.read_forgotten(tx, ctx)), new)
            return
        self.run = structs.replace(run, stored=run.stored + stored, duplicates=run.duplicates + len(counted) - stored)

    def _filter_new(self, tx: Tx, new: Sequence[RevisionContent], now: str) -> Iterator[RevisionContent]:
        return (fact for fact in new if not restored_facts.is_known(tx, fact, now, self._task.ctx.caller.actor))


def _hash_fact(fact: RevisionContent) -> int:
    times = (fact.dated and fact.valid_from, fact.valid_until)
    return hash((fact.project, fact.type, fact.key, fact.thread, fact.seq, fact.content, times))


async def _read_trust(task: ImportTask) -> CortexError | None:
    """Read a Cortex 4 database's agents and votes. Errors are returned, not raised, so the facts are still imported."""
    if task.format != "cortex4":
        return None
    if task.ctx.settings.is_private_file:
        task.notice("private facts cannot have votes, so no votes are imported")
        return None
    if task.ctx.reach.limited or task.ctx.caller.grant.agent is not None:
        # Agents belong to the entire database, and a key bound to one agent may not vote for others.
        task.skip(
            "agents and votes",
            "importing them needs an API key for all projects that is not bound to an agent",
            loss=False,
        )
        return None
    if not task.ctx.caller.grant.allows("admin") and await has_reviewed_projects(task.ctx):
        # Registering a colleague's agent as untrusted would set its admitted facts apart.
        task.skip("agents and votes", "importing them needs an admin while a project is reviewed", loss=False)
        return None
    try:
        old_trust = await asyncio.to_thread(cortex4_votes.read, task.path)
    except CortexError as error:
        return error
    if old_trust.agents or old_trust.skips or old_trust.chains:
        task.trust = VotesImport(old_trust, task.file_digest, task.path.name, task.request.allow_secret)
    return None


async def _find_voted_facts(task: ImportTask, voted_ids: frozenset[int | str]) -> dict[int | str | float, str]:
    """Map the Cortex 4 ids of the facts with votes to their local ids."""
    local_ids: dict[int | str | float, str] = {}

    def look_up(tx: Tx, batch: list[Entry]) -> None:
        now = task.ctx.now()
        for item in (entry for entry in batch if isinstance(entry, Item)):
            old_id = cortex4_facts.get_original_id(item)
            if old_id is None or old_id not in voted_ids or old_id in local_ids:
                continue
            with suppress(CortexError):  # it was reported as skipped
                if fact_id := facts.find_duplicate(tx, task.decide(item, now), now, task.ctx.caller.actor):
                    local_ids[old_id] = fact_id

    entries = task.read_entries() if voted_ids else iter(())
    while batch := await asyncio.to_thread(take_batch, entries):
        await task.ctx.database.read(partial(look_up, batch=batch))
    return local_ids


def take_batch(entries: Iterator[Entry]) -> list[Entry]:
    """Take up to IMPORT_BATCH_FACTS entries, stopping early once they reach IMPORT_BATCH_BYTES."""
    batch: list[Entry] = []
    size = 0
    while len(batch) < limits.IMPORT_BATCH_FACTS and size < IMPORT_BATCH_BYTES:
        entry = next(entries, None)
        if entry is None:
            break
        batch.append(entry)
        size += _measure_entry(entry)
    return batch


def _is_last_batch(batch: list[Entry]) -> bool:
    return len(batch) < limits.IMPORT_BATCH_FACTS and sum(map(_measure_entry, batch)) < IMPORT_BATCH_BYTES


def _measure_entry(entry: Entry) -> int:
    if not isinstance(entry, Item):
        return 0
    earlier = entry.origin.earlier if entry.origin else ()
    return len(entry.content.encode()) + sum(max(_measure_entry(one), _REVISION_BYTES_MIN) for one in earlier)


async def _add_scopes(task: ImportTask, entries: Iterator[Entry]) -> Iterator[Entry]:
    """Add the request's scopes. Only discovery knows them, so any other import keeps those that are stored."""
    if task.request.scopes is None:
        stored = await task.ctx.database.read(lambda tx: query_value(tx, _STORED, (task.project, task.name)))
        scopes = msgspec.json.decode(str(stored or "null"))
    else:
        scopes = msgspec.json.decode(msgspec.json.encode(task.request.scopes.get(task.name)))
    if not scopes:
        return entries
    return (
        structs.replace(entry, meta={**(entry.meta or {}), META_KEY: scopes}) if isinstance(entry, Item) else entry
        for entry in entries
    )
