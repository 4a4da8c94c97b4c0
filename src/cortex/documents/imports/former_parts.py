"""Protects a user's decisions about facts that an earlier Cortex version cut from a document differently.

A paragraph that was forgotten must not come back as a part of a section, nor a decision's context as a part of the
decision. The document is therefore also read the earlier way, and the lines of such facts are left out.
A section that is now split, masked or reduced to an article keeps its earlier form if the user decided about that.
"""

import asyncio
import copy
import itertools
import re
from collections.abc import Callable, Iterator
from contextlib import suppress

from msgspec import structs

from cortex.db.connect import Tx, query_value
from cortex.documents.formats import file_kinds, readers
from cortex.documents.formats.items import Entry, Item, Skip
from cortex.documents.formats.notes import markdown, sections
from cortex.documents.formats.notes.markdown import FormerPart
from cortex.documents.imports.import_decisions import EntryJudge, Verdict
from cortex.documents.imports.import_task import ImportTask
from cortex.errors import CortexError
from cortex.memory.facts import lookup, marks
from cortex.memory.model import RevisionContent
from cortex.memory.versions import slots

_REVISED = "it was revised"


async def read_remaining(task: ImportTask) -> Iterator[Entry] | None:
    """Return a document's entries without the text that the user removed or revised, or None if there is none."""
    if task.format not in markdown.FORMATS or task.request.restore_forgotten:
        return None
    if not await task.ctx.database.read(lambda tx: task.decisions.may_exist(tx, task.project) or _has_pin(tx, task)):
        return None
    try:
        present = await asyncio.to_thread(lambda: list(_read_items(task, task.format)))
    except CortexError:
        return None  # the import reports the fault
    parts = await asyncio.to_thread(_list_regrouped, task, {item.content for item in present})
    former_splits = await _find_former_splits(task, present)
    # Forgetting the first part of a split section also erases its unsplit version. The other parts must stay.
    split = await task.ctx.database.read(lambda tx: _list_stored_continuations(tx, task, present))
    split_lines = {(item.meta or {}).get("line") for item in split}
    split_sources = {item.source for item in split}
    parts = [part for part in parts if split_lines.isdisjoint(part.lines)]
    present = [item for item in present if item.source not in split_sources]
    decided, withheld = await task.ctx.database.read(lambda tx: _judge_parts(tx, task, parts, present))
    unabridged = await _find_unabridged(task, present, withheld)
    unabridged += [item for item in former_splits if all(item.source != other.source for other in unabridged)]
    if not decided and not unabridged:
        return None
    # A fact that stays current must be in the import, or it would end. The import skips it as it does any revised fact.
    entries = (
        part.item
        if part.item.key or reason.startswith(_REVISED)
        else Skip(part.item.where, f"{reason}; --restore-forgotten stores it again", loss=False)
        for part, reason in decided
    )
    remaining = markdown.read(task.path, task.name, task.request.read_options(), task.format, withheld)
    remaining = _replace_sections(remaining, unabridged)
    return itertools.chain(entries, markdown.filter_decisions(remaining) if task.format == "decisions" else remaining)


def _has_pin(tx: Tx, task: ImportTask) -> bool:
    query = "SELECT 1 FROM json_each(?) AS pin CROSS JOIN revision AS r ON r.id = pin.value WHERE instr(r.key, ?) = 1"
    return query_value(tx, f"{query} LIMIT 1", (str(marks.list_pinned_rows(tx)), f"{task.name}#")) is not None


async def _find_former_splits(task: ImportTask, present: list[Item]) -> list[Item]:
    """Return the earlier parts of the sections that are now split elsewhere, if the user decided about one."""
    if sum(len(item.content) for item in present) <= sections.IMPORT_SECTION_CHARS:
        return []
    options = task.request.read_options()
    items = await asyncio.to_thread(markdown.list_former_splits, task.path, task.name, options, task.format)
    texts = {item.content for item in present}

    def is_decided(tx: Tx, item: Item) -> bool:
        dismissed = task.decisions.read_past(tx, task.project).list_dismissed(tx, task.ctx.now())
        if any(entry.part.content == item.content for entry in dismissed):
            return True
        fact_id = slots.find_current_id(tx, task.project, item.key, task.ctx.now())
        history = lookup.read_history(tx, fact_id) if fact_id else []
        if not history or history[0].content != item.content:
            return False
        return history[-1].pinned or history[-1].content != item.content

    changed = [item for item in items if item.content not in texts]
    decided = await task.ctx.database.read(lambda tx: {item.source for item in changed if is_decided(tx, item)})
    return [item for item in items if item.source in decided]


def _list_stored_continuations(tx: Tx, task: ImportTask, items: list[Item]) -> list[Item]:
    """Return the second and later parts of sections, if their keys have current facts."""
    now = task.ctx.now()
    continuations = (item for item in items if re.search(r"~\d{1,4}$", item.key or ""))
    return [item for item in continuations if slots.find_current_id(tx, task.project, item.key, now)]


async def _find_unabridged(task: ImportTask, present: list[Item], withheld: list[FormerPart]) -> list[Item]:
    """Return the unabridged facts of the sections that the user removed or revised in that form."""
    sources = {item.source for item in present if markdown.may_be_abridged(item, task.format)}
    if not sources:
        return []
    options = task.request.read_options()
    items = await asyncio.to_thread(markdown.list_unabridged, task.path, task.name, options, task.format, withheld)
    texts = {item.content for item in present}
    changed = [FormerPart(item, range(0)) for item in items if item.source in sources and item.content not in texts]
    # An earlier import may have allowed secrets. This copy of the task only looks facts up.
    lenient = copy.copy(task)
    lenient.request = structs.replace(task.request, allow_secret=True)
    decided = await task.ctx.database.read(
        lambda tx: {part.item.source for part, _ in _find_decided(tx, lenient, changed, EntryJudge.judge)}
    )
    return [item for item in items if item.source in decided]


def _replace_sections(entries: Iterator[Entry], replacements: list[Item]) -> Iterator[Entry]:
    by_source: dict[str | None, list[Item]] = {}
    for item in replacements:
        by_source.setdefault(item.source, []).append(item)
    for entry in entries:
        if isinstance(entry, Item) and entry.source in by_source:
            yield from by_source[entry.source]
            by_source[entry.source] = []
        else:
            yield entry


def _list_regrouped(task: ImportTask, present: set[str]) -> list[FormerPart]:
    """Return the facts of the earlier reading that the present reading does not have."""
    options = task.request.read_options()
    try:
        if file_kinds.find_document_format(task.path.name) == "markdown" or task.format in {"markdown", "decisions"}:
            form = "obsidian" if task.format == "obsidian" else "markdown"
            parts = markdown.list_former_sections(task.path, task.name, options, form)
        else:
            parts = [*map(_locate, _read_items(task, "csv" if task.path.suffix == ".csv" else "text"))]
    except CortexError:
        return []  # the import reports the fault
    return [part for part in parts if part.item.content not in present]


def _read_items(task: ImportTask, form: str) -> Iterator[Item]:
    entries = readers.read(task.path, form, name=task.name, options=task.request.read_options())
    return (entry for entry in entries if isinstance(entry, Item))


def _locate(item: Item) -> FormerPart:
    number = re.search(r"\d+", item.where)
    first = int(number[0]) if number else 1
    item = item.previous or item
    content = item.former.content if item.former else item.content
    size = 1 if item.row else content.count("\n") + 1
    return FormerPart(structs.replace(item, content=content, record_id=None, former=None), range(first, first + size))


def _judge_parts(
    tx: Tx, task: ImportTask, parts: list[FormerPart], present: list[Item]
) -> tuple[list[tuple[FormerPart, str]], list[FormerPart]]:
    """Return the earlier facts that the user decided about, each with the reason, and those to cut from the document.

    A fact that was removed or revised in its present form stays in one piece, or the import would not recognize it.
    """
    decided = list(_find_decided(tx, task, parts, EntryJudge.judge_whole))
    if not decided:
        return [], []
    wholes = _find_decided(tx, task, [FormerPart(item, range(0)) for item in present], EntryJudge.judge_whole)
    intact = {whole.item.key: whole.item.content for whole, _ in wholes}
    others = [item.content for item in present if item.key not in intact]

    def is_covered(part: FormerPart) -> bool:
        is_inside = bool(part.body) and any(part.body in text for text in intact.values())
        return part.item.key in intact or (is_inside and all(part.body not in text for text in others))

    withheld = [part for part, _ in decided if not is_covered(part)]
    return [(part, why) for part, why in decided if part in withheld or why.startswith(_REVISED)], withheld


def _find_decided(
    tx: Tx, task: ImportTask, parts: list[FormerPart], decide: Callable[[EntryJudge, RevisionContent], Verdict]
) -> Iterator[tuple[FormerPart, str]]:
    now = task.ctx.now()
    facts = []
    for part in parts:
        with suppress(CortexError):  # it cannot have been stored
            facts.append((part, task.decide(part.item, now)))
    judge = EntryJudge(tx, task.ctx, task.decisions, now)
    return ((part, reason) for part, fact in facts if (reason := decide(judge, fact).reason))
