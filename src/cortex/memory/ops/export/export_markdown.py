"""Export as a folder of Markdown, with each project's current facts and its history in separate files."""

import hashlib
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.base.formats import FACTS_FORMAT
from cortex.base.system import files
from cortex.db.connect import Tx
from cortex.documents.formats.notes import exported
from cortex.ledger.carried_decisions import FactDecisions
from cortex.memory.facts import lookup
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import Fact
from cortex.memory.review import exporting
from cortex.ops.context import Context

EXPORT_FILE_FACTS = 1_000
EXPORT_FILE_BYTES = 1 << 20

_NAME_CHARS_MAX = 40
# File names that Windows reserves, or that agents would load as their instructions.
_RESERVED = re.compile(r"con|prn|aux|nul|com\d|lpt\d|agents|claude|gemini|cortex|template|")


def write_folder(tx: Tx, filters: Filters, target: Path, ctx: Context, screen: Callable[[Fact], Fact]) -> int:
    """Create the folder `target` atomically. Return the number of facts written."""
    condition, bindings = filters.to_sql()
    rows = tx.execute(f"SELECT DISTINCT p.name {lookup.FROM} WHERE {condition} ORDER BY 1", bindings).fetchall()
    export_id = ctx.new_id()
    now = compute_effective_now(tx, ctx.now())
    count = 0
    decisions = exporting.read_all_decisions(tx)
    with files.create_folder(target) as folder:
        for project in (str(name) for (name,) in rows):
            header = exported.ExportHeader(project, export_id, FACTS_FORMAT)
            for suffix, title, facts in _plan_files(tx, structs.replace(filters, projects=(project,)), now, decisions):
                text = exported.format_file(header, project + title, list(map(screen, facts)))
                files.write_atomically(folder / f"{_choose_file_stem(project)}{suffix}.md", text.encode())
                count += len(facts)
                ctx.progress(count, 0, target.name)
    return count


def _plan_files(
    tx: Tx, filters: Filters, now: str, decisions: dict[str, FactDecisions]
) -> Iterator[tuple[str, str, list[Fact]]]:
    """Yield the suffix, title and facts of each file of a project.

    History files must sort first. If a key has several values with the same start time, the last one imported becomes
    current.
    """
    current: set[str] = set()
    for number, facts in enumerate(_split_into_files(gated.iter_facts(tx, filters, TimeView(now)), decisions), start=1):
        current.update(fact.id for fact in facts)
        facts.sort(key=lambda fact: (fact.type, fact.thread or "", fact.seq or 0))
        yield "" if number == 1 else f".part-{number:03}", "", facts
    others = (fact for fact in gated.iter_facts(tx, filters, TimeView(None)) if fact.id not in current)
    for number, facts in enumerate(_split_into_files(others, decisions), start=1):
        yield f".history-{number:03}", ": no longer true, or not yet", facts


def _split_into_files(facts: Iterable[Fact], decisions: dict[str, FactDecisions]) -> Iterator[list[Fact]]:
    chunk: list[Fact] = []
    size = 0
    for fact in facts:
        chunk.append(exporting.mark_for_export(fact, decisions))
        size += len(msgspec.json.encode(chunk[-1]))
        if len(chunk) == EXPORT_FILE_FACTS or size >= EXPORT_FILE_BYTES:
            yield chunk
            chunk = []
            size = 0
    if chunk:
        yield chunk


def _choose_file_stem(project: str) -> str:
    """Return a portable file name that is unique per project, even on case-insensitive file systems."""
    plain = re.sub(r"[^\w-]+", "-", project.lower()).strip("-")[:_NAME_CHARS_MAX]
    if plain == project == project.casefold() and not _RESERVED.fullmatch(plain):
        return plain
    return f"{plain or 'project'}~{hashlib.sha256(project.encode()).hexdigest()[:8]}"
