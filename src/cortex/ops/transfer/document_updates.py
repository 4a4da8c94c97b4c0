"""Re-importing a document. Facts from deleted sections end, and facts with changed tags or links are revised."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate

from msgspec import structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.request_base import Deadline
from cortex.errors import CortexError
from cortex.importers import document_names
from cortex.importers.items import Entry, Item, Skip, check_item
from cortex.importers.notes import front_matter
from cortex.importers.notes.markdown import SkippedSection
from cortex.memory import lookup
from cortex.memory.changes.import_runs import ImportRun
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.time_view import TimeView, compute_effective_now
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.facts.write import RetractFact, ReviseFact, retract, revise
from cortex.ops.transfer.import_changes import FileChangesImported, ImportedChange, commit_changes
from cortex.ops.transfer.import_task import ImportTask

# The meta keys that the document controls.
_OWN_META = ("front_matter", "relations", "tags")
# Only changes to these keys cause a revision. A moved line or a new `updated:` must not, because votes apply to one
# revision.
_COMPARED_META = ("relations", "tags")


class DocumentUpdate:
    """A comparison of a document's entries with the facts that were imported from it earlier."""

    def __init__(self, task: ImportTask, existing: Sequence[Fact]) -> None:
        self._task = task
        self._unseen = {fact.key: fact for fact in existing}
        self._is_known = bool(existing)
        self._sections: set[str | None] = set()
        self._new_bodies: set[str] = set()
        self._new_parents: set[str] = set()
        self._ending: list[Fact] = []
        self._changes: list[ImportedChange] = []

    def compare(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Yield the entries unchanged, and collect the changes that they require."""
        for entry in entries:
            if isinstance(entry, SkippedSection):
                keys = list(self._unseen) if "" in entry.keys else entry.keys
                existing = [self._unseen.pop(key) for key in keys if key in self._unseen]
                self._ending += existing if entry.end else []
            elif isinstance(entry, Item) and self._is_known:
                self._sections.add(entry.source)
                fact = self._unseen.pop(entry.key, None)
                if fact is None:
                    self._new_bodies.add(_extract_body(entry))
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
        """Apply the collected changes. Call this after all entries are compared and stored."""
        task = self._task
        # These facts were counted as duplicates, unless they were stored again for a more trusted agent.
        changes = self._changes[: task.duplicates]
        await commit_changes(task, run, changes)
        task.duplicates -= len(changes)
        gone = list(self._unseen.values())
        ending = gone if task.request.end_missing or not gone else await asyncio.to_thread(self._find_replaced, gone)
        if remaining := len(gone) - len(ending):
            task.notice(
                f"still current, but no longer in the file: {format_count(remaining, 'section')}; see --end-missing"
            )
        task.ended = await end_facts(task.ctx, [*self._ending, *ending], dry_run=task.request.dry_run)

    def _compare_meta(self, fact: Fact, item: Item) -> None:
        before, after = fact.meta or {}, item.meta or {}
        if all(before.get(name) == after.get(name) for name in _COMPARED_META):
            return
        # Keep the tags and meta that a user added to the fact.
        from_file = before["tags"] if isinstance(before.get("tags"), list) else []
        tags = (*item.tags, *(tag for tag in fact.tags if tag not in from_file and tag not in item.tags))
        meta = {name: value for name, value in before.items() if name not in _OWN_META} | after
        item = structs.replace(item, tags=tags, meta=meta, valid_from=fact.valid_from, confidence=fact.confidence)
        if isinstance(refused := check_item(item), Skip):
            self._task.notice(
                f"{item.where} keeps its earlier tags and links, because adding the new ones failed: {refused.reason}"
            )
            return
        with suppress(CortexError):  # Importing the entry fails for the same reason, and that failure is reported.
            new = self._task.decide(item, fact.valid_from)
            self._changes.append(ImportedChange(structs.replace(new, id=fact.id), fact.revision))

    def _find_replaced(self, gone: Sequence[Fact]) -> list[Fact]:
        """Find replaced facts: outdated parts of existing sections, and sections that moved to another heading."""
        if self._task.report().lost:
            return []
        return [
            fact
            for fact in gone
            if fact.source in self._sections
            or _extract_body(fact) in self._new_bodies
            or (
                fact.source in self._new_parents and _extract_body(fact) == fact.content
            )  # a heading without text gained subsections
            or _is_front_matter(fact)
        ]


def _is_front_matter(fact: Fact) -> bool:
    """Detect front matter that was stored as text. Earlier versions did that unless it was YAML on line 1."""
    lines = fact.content.split("\n")
    return str(fact.key).endswith("#") and bool(front_matter.extract(lines).properties) and not any(lines)


def _extract_body(fact: Fact | Item) -> str:
    path = (fact.meta or {}).get("path")
    body = fact.content.partition(f"{path[-1]}:")[2].strip() if path and isinstance(path, list) else ""
    return body or fact.content


async def begin_update(task: ImportTask) -> DocumentUpdate:
    return DocumentUpdate(task, await _read_sections(task.ctx, task.name, task.project))


async def end_document(ctx: Context, name: str, project: str, *, dry_run: bool, missing: bool = True) -> int:
    """End the facts of a document, and return their number."""
    return await end_facts(ctx, await _read_sections(ctx, name, project), dry_run=dry_run, missing=missing)


async def end_facts(ctx: Context, facts: Sequence[Fact], *, dry_run: bool, missing: bool = True) -> int:
    """End facts now, and return their number. `--as-of` still finds them.

    If a section is `missing`, its end is recorded as part of an import. Otherwise it would look like a user's decision.
    """
    if not facts or dry_run:
        return len(facts)
    now = await ctx.database.read(lambda tx: compute_effective_now(tx, ctx.now()))
    for start in range(0, len(facts), limits.IMPORT_BATCH_FACTS):
        batch = facts[start : start + limits.IMPORT_BATCH_FACTS]
        if missing:
            await _end_missing(ctx, batch, now)
            continue
        for fact in batch:
            if fact.valid_from < now:
                await revise.run(ctx, ReviseFact(id=fact.id, valid_until=Deadline(now)))
            else:
                await retract.run(ctx, RetractFact(id=fact.id))  # The fact is not valid yet, so retract it instead.
    return len(facts)


async def _end_missing(ctx: Context, facts: Sequence[Fact], now: str) -> None:
    changes = []
    for fact in facts:
        values = fields.as_stored(structs.replace(fact, valid_until=now))
        new = RevisionContent(id=fact.id, project=fact.project, **values, salt=ctx.new_salt(), dated=True)
        changes.append(ImportedChange(new, fact.revision, retract=fact.valid_from >= now))
    run = ImportRun(
        id=ctx.new_id(), project=facts[0].project, name="", format="ended", digest=b"", salt=ctx.new_salt(),
        position=0, stored=0, duplicates=0, skipped=0, finished=True,
    )  # fmt: skip
    await ctx.journal.commit(FileChangesImported(actor=ctx.caller.actor, at=ctx.now(), run=run, changes=tuple(changes)))


async def _read_sections(ctx: Context, name: str, project: str) -> list[Fact]:
    facts = await ctx.database.read(
        lambda tx: lookup.list_by_key_prefix(tx, project, f"{name}#", TimeView(compute_effective_now(tx, ctx.now())))
    )
    return [fact for fact in facts if document_names.find_document(fact.key, fact.source) == name]
