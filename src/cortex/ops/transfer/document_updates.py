"""A document that is imported again: sections that are gone end, and changed tags and links revise their facts."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate

from msgspec import structs

from cortex.base import limits
from cortex.base.plurals import counted
from cortex.base.request_base import Deadline
from cortex.errors import CortexError
from cortex.importers import document_names
from cortex.importers.items import Entry, Item, Skip, check_item
from cortex.importers.notes import front_matter
from cortex.importers.notes.markdown import SkippedSection
from cortex.memory import lookup
from cortex.memory.changes.import_runs import ImportRun
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.time_view import TimeView, effective_now
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.facts.write import RetractFact, ReviseFact, retract, revise
from cortex.ops.transfer.import_changes import FileChangesImported, ImportedChange, commit_changes
from cortex.ops.transfer.import_task import ImportTask

# What a document decides of the meta of its facts.
_OWN_META = ("front_matter", "relations", "tags")
# A moved line or a new `updated:` revises nothing: votes count for one revision.
_COMPARED_META = ("relations", "tags")


class DocumentUpdate:
    """Compares the entries of a document with the facts that the memory `held` of it."""

    def __init__(self, task: ImportTask, held: Sequence[Fact]) -> None:
        self._task = task
        self._unseen = {fact.key: fact for fact in held}
        self._is_known = bool(held)
        self._sections: set[str | None] = set()
        self._new_bodies: set[str] = set()
        self._new_parents: set[str] = set()
        self._ending: list[Fact] = []
        self._changes: list[ImportedChange] = []

    def compare(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Yield the entries, and note on the way what has to change."""
        for entry in entries:
            if isinstance(entry, SkippedSection):
                keys = list(self._unseen) if "" in entry.keys else entry.keys
                held = [self._unseen.pop(key) for key in keys if key in self._unseen]
                self._ending += held if entry.end else []
            elif isinstance(entry, Item) and self._is_known:
                self._sections.add(entry.source)
                fact = self._unseen.pop(entry.key, None)
                if fact is None:
                    self._new_bodies.add(_body(entry))
                    self._new_parents.update(accumulate(str(entry.source).split("/"), "{}/{}".format))
                elif (fact.content, fact.type, fact.valid_until, fact.thread) == (
                    entry.content,
                    entry.type,
                    None,
                    None,
                ):
                    self._compare_meta(fact, entry)
            yield entry

    async def finish(self, run: ImportRun) -> None:
        """Make the changes, once all entries were compared and stored."""
        task = self._task
        # They were counted as already there, unless they were stored anew for an agent with more trust.
        changes = self._changes[: task.duplicates]
        await commit_changes(task, run, changes)
        task.duplicates -= len(changes)
        gone = list(self._unseen.values())
        ending = gone if task.request.end_missing or not gone else await asyncio.to_thread(self._find_replaced, gone)
        if kept := len(gone) - len(ending):
            task.notice(f"still believed, though no longer in the file: {counted(kept, 'section')}; see --end-missing")
        task.ended = await end_facts(task.ctx, [*self._ending, *ending], dry_run=task.request.dry_run)

    def _compare_meta(self, fact: Fact, item: Item) -> None:
        before, after = fact.meta or {}, item.meta or {}
        if all(before.get(name) == after.get(name) for name in _COMPARED_META):
            return
        # Tags and meta that somebody added to the fact stay.
        from_file = before["tags"] if isinstance(before.get("tags"), list) else []
        tags = (*item.tags, *(tag for tag in fact.tags if tag not in from_file and tag not in item.tags))
        meta = {name: value for name, value in before.items() if name not in _OWN_META} | after
        item = structs.replace(item, tags=tags, meta=meta, valid_from=fact.valid_from, confidence=fact.confidence)
        if isinstance(refused := check_item(item), Skip):
            self._task.notice(
                f"{item.where} keeps its earlier tags and links; with those added since: {refused.reason}"
            )
            return
        with suppress(CortexError):  # the entry itself is refused for the same reason, and reported
            new = self._task.decide(item, fact.valid_from)
            self._changes.append(ImportedChange(structs.replace(new, id=fact.id), fact.revision))

    def _find_replaced(self, gone: Sequence[Fact]) -> list[Fact]:
        """Former parts of sections that are still there, and sections whose text now has another heading."""
        if self._task.report().lost:
            return []
        return [
            fact
            for fact in gone
            if fact.source in self._sections
            or _body(fact) in self._new_bodies
            or (fact.source in self._new_parents and _body(fact) == fact.content)  # a bare heading got subsections
            or _is_front_matter(fact)
        ]


def _is_front_matter(fact: Fact) -> bool:
    """Earlier versions stored front matter as text, unless it was YAML on the first line."""
    lines = fact.content.split("\n")
    return str(fact.key).endswith("#") and bool(front_matter.take(lines).properties) and not any(lines)


def _body(fact: Fact | Item) -> str:
    path = (fact.meta or {}).get("path")
    body = fact.content.partition(f"{path[-1]}:")[2].strip() if path and isinstance(path, list) else ""
    return body or fact.content


async def begin_update(task: ImportTask) -> DocumentUpdate:
    """Read what the memory has of a document, before it is imported."""
    return DocumentUpdate(task, await _read_sections(task.ctx, task.name, task.project))


async def end_document(ctx: Context, name: str, project: str, *, dry_run: bool, missing: bool = True) -> int:
    """End the facts of a document. Returns how many."""
    return await end_facts(ctx, await _read_sections(ctx, name, project), dry_run=dry_run, missing=missing)


async def end_facts(ctx: Context, facts: Sequence[Fact], *, dry_run: bool, missing: bool = True) -> int:
    """End facts now. Their history stays: `--as-of` finds what was true before. Returns how many.

    The end of a `missing` section is recorded as an import, so that it is not taken for a user's decision later.
    """
    if not facts or dry_run:
        return len(facts)
    now = await ctx.database.read(lambda tx: effective_now(tx, ctx.now()))
    for start in range(0, len(facts), limits.IMPORT_BATCH_FACTS):
        some = facts[start : start + limits.IMPORT_BATCH_FACTS]
        if missing:
            await _end_missing(ctx, some, now)
            continue
        for fact in some:
            if fact.valid_from < now:
                await revise.run(ctx, ReviseFact(id=fact.id, valid_until=Deadline(now)))
            else:
                await retract.run(ctx, RetractFact(id=fact.id))  # it was never true for any time
    return len(facts)


async def _end_missing(ctx: Context, facts: Sequence[Fact], now: str) -> None:
    changes = []
    for fact in facts:
        said = fields.as_stored(structs.replace(fact, valid_until=now))
        new = RevisionContent(id=fact.id, project=fact.project, **said, salt=ctx.new_salt(), dated=True)
        changes.append(ImportedChange(new, fact.revision, retract=fact.valid_from >= now))
    run = ImportRun(
        id=ctx.new_id(), project=facts[0].project, name="", format="ended", digest=b"", salt=ctx.new_salt(),
        position=0, stored=0, duplicates=0, skipped=0, finished=True,
    )  # fmt: skip
    await ctx.journal.commit(FileChangesImported(actor=ctx.caller.actor, at=ctx.now(), run=run, changes=tuple(changes)))


async def _read_sections(ctx: Context, name: str, project: str) -> list[Fact]:
    held = await ctx.database.read(
        lambda tx: lookup.facts_keyed_below(tx, project, f"{name}#", TimeView(effective_now(tx, ctx.now())))
    )
    return [fact for fact in held if document_names.document(fact.key, fact.source) == name]
