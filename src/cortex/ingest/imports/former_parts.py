"""Protects a user's decisions about facts that an earlier Cortex version cut from a document differently.

A paragraph that was forgotten must not come back as a part of a section, nor a decision's context as a part of the
decision. The document is therefore also read the earlier way, and the lines of such facts are left out.
"""

import asyncio
import itertools
import re
from collections.abc import Iterator
from contextlib import suppress

from msgspec import structs

from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.importers import file_kinds, readers
from cortex.importers.items import Entry, Item, Skip
from cortex.importers.notes import markdown
from cortex.importers.notes.markdown import FormerPart
from cortex.ingest.imports.import_decisions import EntryJudge
from cortex.ingest.imports.import_task import ImportTask


async def read_remaining(task: ImportTask) -> Iterator[Entry] | None:
    """Return a document's entries without the text that the user removed or revised, or None if there is none."""
    if task.format not in markdown.FORMATS or task.request.restore_forgotten:
        return None
    if not await task.ctx.database.read(lambda tx: task.decisions.may_exist(tx, task.project)):
        return None
    parts = await asyncio.to_thread(_list_regrouped, task)
    decided = await task.ctx.database.read(lambda tx: list(_find_decided(tx, task, parts))) if parts else []
    if not decided:
        return None
    # A fact that stays current must be in the import, or it would end. The import skips it as it does any revised fact.
    entries = (
        part.item
        if part.item.key or reason.startswith("it was revised")
        else Skip(part.item.where, f"{reason}; --restore-forgotten stores it again", loss=False)
        for part, reason in decided
    )
    withheld, options = [part for part, _ in decided], task.request.read_options()
    remaining = markdown.read(task.path, task.name, options, task.format, withheld)
    return itertools.chain(entries, markdown.filter_decisions(remaining) if task.format == "decisions" else remaining)


def _list_regrouped(task: ImportTask) -> list[FormerPart]:
    """Return the facts of the earlier reading that the present reading does not have."""
    options = task.request.read_options()
    try:
        present = {item.content for item in _read_items(task, task.format)}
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
    content = item.former.content if item.former else item.content
    size = 1 if item.row else content.count("\n") + 1
    return FormerPart(structs.replace(item, content=content, record_id=None, former=None), range(first, first + size))


def _find_decided(tx: Tx, task: ImportTask, parts: list[FormerPart]) -> Iterator[tuple[FormerPart, str]]:
    now, facts = task.ctx.now(), []
    for part in parts:
        with suppress(CortexError):  # it cannot have been stored
            facts.append((part, task.decide(part.item, now)))
    judge = EntryJudge(tx, task.ctx, task.decisions, now)
    return ((part, reason) for part, fact in facts if (reason := judge.judge(fact).reason))
