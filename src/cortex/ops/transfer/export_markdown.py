"""Facts as a folder of Markdown: for each project what is true now, and its history in files of their own."""

import hashlib
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.base.system import files
from cortex.db.connect import Tx
from cortex.importers.notes import exported
from cortex.ledger.carried_decisions import FactDecisions
from cortex.memory import lookup
from cortex.memory.model import Fact
from cortex.memory.review import exporting
from cortex.memory.time_view import TimeView, effective_now
from cortex.ops.context import Context

EXPORT_FILE_FACTS = 1_000
EXPORT_FILE_BYTES = 1 << 20

_NAME_CHARS_MAX = 40
# Names that Windows reserves, and those that agents would load as their instructions.
_RESERVED = re.compile(r"con|prn|aux|nul|com\d|lpt\d|agents|claude|gemini|cortex|template|")


def write_folder(tx: Tx, narrow: lookup.Filters, target: Path, ctx: Context) -> int:
    """Make the folder `target`, whole or not at all. Returns how many facts it has."""
    condition, bindings = narrow.condition()
    rows = tx.execute(f"SELECT DISTINCT p.name {lookup.FROM} WHERE {condition} ORDER BY 1", bindings).fetchall()
    export_id, now, count = ctx.new_id(), effective_now(tx, ctx.now()), 0
    decisions = exporting.read_all_decisions(tx)
    with files.new_folder(target) as folder:
        for project in (str(name) for (name,) in rows):
            for suffix, title, facts in _plan_files(tx, structs.replace(narrow, projects=(project,)), now, decisions):
                text = exported.format_file(exported.ExportHeader(project, export_id), project + title, facts)
                files.write_whole(folder / f"{_file_stem(project)}{suffix}.md", text.encode())
                count += len(facts)
                ctx.progress(count, 0, target.name)
    return count


def _plan_files(
    tx: Tx, narrow: lookup.Filters, now: str, decisions: dict[str, FactDecisions]
) -> Iterator[tuple[str, str, list[Fact]]]:
    """The files of a project. The history sorts first: of a slot's values from one instant the last imported holds."""
    current: set[str] = set()
    for number, facts in enumerate(_split(lookup.all_facts(tx, narrow, TimeView(now)), decisions), start=1):
        current.update(fact.id for fact in facts)
        facts.sort(key=lambda fact: (fact.type, fact.thread or "", fact.seq or 0))
        yield "" if number == 1 else f".part-{number:03}", "", facts
    others = (fact for fact in lookup.all_facts(tx, narrow, TimeView(None)) if fact.id not in current)
    for number, facts in enumerate(_split(others, decisions), start=1):
        yield f".history-{number:03}", ": no longer true, or not yet", facts


def _split(facts: Iterable[Fact], decisions: dict[str, FactDecisions]) -> Iterator[list[Fact]]:
    held: list[Fact] = []
    size = 0
    for fact in facts:
        held.append(exporting.mark_for_export(fact, decisions))
        size += len(msgspec.json.encode(held[-1]))
        if len(held) == EXPORT_FILE_FACTS or size >= EXPORT_FILE_BYTES:
            yield held
            held, size = [], 0
    if held:
        yield held


def _file_stem(project: str) -> str:
    """A name that is valid on every system, and that no other project has even where letter case does not count."""
    plain = re.sub(r"[^\w-]+", "-", project.lower()).strip("-")[:_NAME_CHARS_MAX]
    if plain == project and not _RESERVED.fullmatch(plain):
        return plain
    return f"{plain or 'project'}~{hashlib.sha256(project.encode()).hexdigest()[:8]}"
