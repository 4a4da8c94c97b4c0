"""Ending the facts of entries that a file no longer contains. `--as-of` still finds them."""

from collections.abc import Sequence
from itertools import batched
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.base.request_base import Deadline
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts, statements
from cortex.documents.entries.document_facts import DocumentIndex
from cortex.documents.imports import import_changes
from cortex.documents.imports.import_changes import EntriesMarked, FileChangesImported, ImportedChange
from cortex.documents.stored import file_parts
from cortex.documents.stored.file_parts import FilePart
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import RevisionConflict
from cortex.ledger.mark_entries import ENTRY_GONE
from cortex.memory.facts import lookup
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts import replacing
from cortex.memory.ops.facts.write import RetractFact, ReviseFact, retract, revise
from cortex.memory.versions import histories, slots
from cortex.ops import fields
from cortex.ops.context import Context

# A moved entry is looked for among this many of the project's latest revisions.
MOVED_REVISIONS_MAX = 5_000
_TAIL_CHARS_MIN = 8
_RECENT = (
    f"SELECT r.fact_id, r.recorded_at, {file_parts.COLUMNS} FROM (SELECT id FROM revision"
    f" WHERE project_id = (SELECT id FROM project WHERE name = :project) ORDER BY id DESC LIMIT {MOVED_REVISIONS_MAX})"
    f" AS recent CROSS JOIN revision AS r ON r.id = recent.id WHERE r.recorded_at > :since AND r.key IS NOT NULL"
    f" AND substr(r.content, -:chars) IN (SELECT value FROM json_each(:tails))"
)


class Ending(NamedTuple):
    """A fact to end. It `frees_key` if it would hide the key's new value. The fact `successor` continues it."""

    fact: Fact
    frees_key: bool = False
    successor: str | None = None


async def end_document(ctx: Context, name: str, project: str, *, dry_run: bool, missing: bool = True) -> int:
    """End the facts of an imported file, and return their number. Unless it is `missing`, a person asked for that."""

    def read(tx: Tx) -> tuple[list[Ending], list[Fact]]:
        now = compute_effective_now(tx, ctx.now())
        fact_ids = DocumentIndex(project).list_ids(tx, name)
        endings = [
            Ending(fact)
            for is_current, fact in document_facts.read_facts(tx, fact_ids, now, ctx.reach)
            if (is_current or fact.valid_from > now) and name in (file_parts.list_files(fact.meta) or [name])
        ]
        if not missing:
            return endings, []
        endings, kept = decide_endings(tx, endings, now)
        return endings, [fact for fact in kept if not file_parts.is_marked(tx, ENTRY_GONE, fact.id)]

    endings, outlived = await ctx.database.read(read)
    if not dry_run:
        await mark_gone(ctx, [(fact.id, fact.project) for fact in outlived])
    return await end_entries(ctx, name, endings, dry_run=dry_run, missing=missing)


def decide_endings(tx: Tx, endings: Sequence[Ending], now: str) -> tuple[list[Ending], list[Fact]]:
    """Decide about facts whose entries are gone. Return those that end, and those that stay as a person's own."""
    copies = _find_moved(tx, [ending.fact for ending in endings], now)
    ended: list[Ending] = []
    kept: list[Fact] = []
    for ending in endings:
        fact = ending.fact
        if len(file_parts.list_files(fact.meta)) > 1 or not statements.is_live(fact, now):
            ended.append(ending)
        elif ending.successor is None and fact.id in copies:
            ended.append(ending._replace(successor=copies[fact.id]))
        elif _must_stay(tx, fact, now):
            kept.append(fact)
        else:
            ended.append(ending)
    return ended, kept


def _must_stay(tx: Tx, fact: Fact, now: str) -> bool:
    if statements.is_as_imported(tx, fact):
        return False
    statement = statements.read_statement(tx, fact.id, now)
    return statement is not None and statement.describe().outlives_entry


def _find_moved(tx: Tx, gone: list[Fact], now: str) -> dict[str, str]:
    """Find the entries that were imported from their new file before they were missed in the old one."""
    parts = {statements.to_part(fact): fact for fact in gone if fact.key is not None}
    wanted = {part.identify(): fact for part, fact in parts.items()}
    if not wanted:
        return {}
    visible, bindings = TimeView(now).to_sql()
    # A moved section may get other headings, so only the end of its text can be looked up.
    shortest = min(len(part.split_label()[1]) for part in parts)
    chars = max(shortest, _TAIL_CHARS_MIN)
    bindings = {**bindings, "chars": chars}
    tails = msgspec.json.encode([fact.content[-chars:] for fact in wanted.values()]).decode()
    bindings |= {"project": gone[0].project, "since": min(fact.recorded_at for fact in gone), "tails": tails}
    rows: list[Any] = tx.execute(f"{_RECENT} AND {visible}", bindings).fetchall()
    moved: dict[str, str] = {}
    for fact_id, recorded_at, *values in rows:
        part = FilePart(*values)
        fact = wanted.get(part.identify())
        if fact is None or fact.project != gone[0].project or recorded_at <= fact.recorded_at:
            continue
        is_elsewhere = statements.find_document(part) not in (None, statements.find_document(statements.to_part(fact)))
        if is_elsewhere and not histories.list_earlier(tx, fact_id):
            moved.setdefault(fact.id, fact_id)
    return moved


async def mark_gone(
    ctx: Context, facts: Sequence[tuple[str, str]], *, is_gone: bool = True, document: str | None = None
) -> None:
    """Record that facts, given with their projects, have outlived their entries, or that the entries are back."""
    for batch in batched(facts, limits.IMPORT_BATCH_FACTS):
        command = EntriesMarked(actor=ctx.caller.actor, at=ctx.now(), facts=batch, is_gone=is_gone, document=document)
        await ctx.journal.commit(command)


async def end_entries(
    ctx: Context,
    name: str | None,
    endings: Sequence[Ending],
    *,
    dry_run: bool,
    missing: bool = True,
    run: ImportRun | None = None,
) -> int:
    """End facts of the file `name` now, and return their number. A fact that another file contains stays current.

    If an entry is `missing`, its end is recorded as part of an import. Otherwise it would look like a user's decision.
    It is recorded under the name of `run`, if that is given.
    """
    now = await ctx.database.read(lambda tx: compute_effective_now(tx, ctx.now()))
    changes: list[ImportedChange] = []
    ended: list[Ending] = []
    for ending in endings:
        others = [one for one in file_parts.list_files(ending.fact.meta) if one != name]
        if others and name is not None:
            changes.append(list_in_files(ctx, ending.fact, others))
        else:
            ended.append(ending)
    count = sum(statements.is_live(ending.fact, now) or not ending.frees_key for ending in ended)
    if dry_run:
        return count
    if missing:
        changes += await ctx.database.read(lambda tx: [build_ending(tx, ctx, ending, now) for ending in ended])
    else:
        for ending in ended:
            await _end_by_hand(ctx, ending.fact, now)
    await commit_quietly(ctx, changes, run)
    return count


async def _end_by_hand(ctx: Context, fact: Fact, now: str) -> None:
    if fact.valid_from >= now:
        await retract.run(ctx, RetractFact(id=fact.id))
    else:
        await revise.run(ctx, ReviseFact(id=fact.id, valid_until=Deadline(now)))


def build_ending(tx: Tx, ctx: Context, ending: Ending, now: str) -> ImportedChange:
    """Build the change that ends a fact. One that is not valid yet cannot end, and is retracted."""
    fact = ending.fact
    ends = [now, fact.valid_until or now]
    if ending.frees_key and fact.key is not None:
        # Without its key, a past value no longer ends where the next one begins.
        values = slots.list_values(tx, SYSTEM_READER, fact.project, fact.key)
        ends += [value.since for value in values if value.since > fact.valid_from]
    ended = structs.replace(fact, valid_until=min(ends), key=None if ending.frees_key else fact.key)
    return ImportedChange(_build_revision(ctx, ended), fact.revision, fact.valid_from >= now, ending.successor)


def build_return(tx: Tx, lapsed: Fact) -> ImportedChange | None:
    """Build the revision that repeats the one before a fact ended. With the same salt, it has its author and votes.

    Return None if a later value of its key would hide it.
    """
    values = slots.list_values(tx, SYSTEM_READER, lapsed.project, lapsed.key) if lapsed.key else []
    if any(value.id != lapsed.id and value.since >= lapsed.valid_from for value in values):
        return None
    salt = replacing.read_salt(tx, lapsed)
    new = RevisionContent(id=lapsed.id, project=lapsed.project, **fields.as_stored(lapsed), salt=salt, dated=True)
    return ImportedChange(new, lapsed.revision + 1)


async def commit_returns(ctx: Context, returns: Sequence[ImportedChange]) -> None:
    """Commit the results of `build_return`, unless another import has brought the same facts back meanwhile."""

    def list_waiting(tx: Tx) -> list[ImportedChange]:
        return [one for one in returns if lookup.get_current(tx, one.new.id).valid_until != one.new.valid_until]

    try:
        await commit_quietly(ctx, returns)
    except RevisionConflict:
        await commit_quietly(ctx, await ctx.database.read(list_waiting))


def free_key(ctx: Context, fact: Fact) -> ImportedChange:
    """Build the revision that keeps a fact current although another entry has taken its key."""
    return ImportedChange(_build_revision(ctx, structs.replace(fact, key=None)), fact.revision)


def list_in_files(ctx: Context, fact: Fact, files: list[str]) -> ImportedChange:
    """Build the revision that names other files as containing a fact. A record's key follows the first of them."""
    meta = fact.meta or {}
    key = fact.key
    first = file_parts.list_files(fact.meta)[0]
    if key is not None and key.startswith(f"{first}#"):
        key = (files[0] + key.removeprefix(first))[: limits.KEY_CHARS_MAX]
    meta = meta | {file_parts.META_KEY: meta[file_parts.META_KEY] | {"files": files}}
    source = files[0] if first != files[0] and (fact.source or "").startswith(first) else fact.source
    return ImportedChange(_build_revision(ctx, structs.replace(fact, key=key, source=source, meta=meta)), fact.revision)


async def commit_quietly(ctx: Context, changes: Sequence[ImportedChange], run: ImportRun | None = None) -> None:
    """Record changes as made by an import, without counting them in a file's report."""
    name, form = (run.name, run.format) if run else ("", "ended")
    for batch in batched(changes, limits.IMPORT_BATCH_FACTS):
        step = import_changes.create_closing_run(ctx, batch[0].new.project, name, form)
        await ctx.journal.commit(FileChangesImported(actor=ctx.caller.actor, at=ctx.now(), run=step, changes=batch))


def _build_revision(ctx: Context, fact: Fact) -> RevisionContent:
    return RevisionContent(id=fact.id, project=fact.project, **fields.as_stored(fact), salt=ctx.new_salt(), dated=True)
