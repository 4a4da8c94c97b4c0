"""The note that a file still has the old text of a fact that was corrected, replaced or retracted."""

import asyncio
import re
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import Literal, NamedTuple

from cortex.base.ids import shorten_id
from cortex.base.quoting import quote
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts, team
from cortex.errors import CortexError
from cortex.ledger.mark_entries import ENTRY_GONE
from cortex.memory.facts import lookup
from cortex.memory.model import Fact
from cortex.ops.context import Context
from cortex.sessions.kept.captured import ORIGIN_KEY

NOTES_MAX = 5

_DOCUMENT = "SELECT document FROM entry WHERE fact_id = ? ORDER BY revision_id DESC LIMIT 1"
_HAS_LAPSED = (
    "SELECT r.valid_until <= r.recorded_at FROM revision AS r WHERE r.fact_id = ?"
    f" AND ({file_parts.build_is_import_sql('r.log', 'r.idx')}) ORDER BY r.number DESC LIMIT 1"
)


class FileEntry(NamedTuple):
    """The `file` that states a fact, and the revision that has the file's text."""

    kind: Literal["document", "note", "team"]
    file: str
    fact: Fact


async def describe_revision(ctx: Context, fact: Fact) -> list[str]:
    """Return a note if a revision made a fact differ from its file."""
    if fact.valid_until is not None and fact.valid_until <= ctx.now():
        return await describe_endings(ctx, [fact.id])
    entry = await ctx.database.read(lambda tx: _find_entry(tx, ctx, fact.id))
    if entry is None:
        return []
    part = "text" if entry.fact.content != fact.content else None
    if entry.kind == "team":
        part = await ctx.database.read(lambda tx: team.name_difference(tx, fact))
    outcome = "A later change of that entry replaces the correction."
    return await _describe(ctx, entry, part, fact.id, outcome) if part else []


async def describe_endings(ctx: Context, fact_ids: Sequence[str], successor: str | None = None) -> list[str]:
    """Return a note for each of these retracted or replaced facts that a file still states."""

    def read(tx: Tx) -> list[FileEntry]:
        entries = (_find_entry(tx, ctx, fact_id) for fact_id in dict.fromkeys(fact_ids))
        return list(islice(filter(None, entries), NOTES_MAX + 1))

    entries = await ctx.database.read(read) if fact_ids else []
    notes = []
    for entry in entries[:NOTES_MAX]:
        notes += await _describe(ctx, entry, "text", successor, "A later change of that entry can import it again.")
    return [*notes, "More of these facts came from files."] if len(entries) > NOTES_MAX else notes


def _find_entry(tx: Tx, ctx: Context, fact_id: str) -> FileEntry | None:
    is_team = team.is_team_fact(tx, fact_id)
    document = query_value(tx, _DOCUMENT, (fact_id,))
    history = lookup.read_history(tx, fact_id) if is_team or document or ctx.settings.is_private_file else []
    if not history or is_user_project(history[0].project):
        return None
    if is_team:
        file = team.find_file(history)
        return None if file is None else FileEntry("team", *file)
    first = history[0]
    if ctx.settings.is_private_file and (origin := _get_origin(history[-1])):  # a note is revised in place
        as_read = next(one for one in history if _get_origin(one).get("checksum") == origin.get("checksum"))
        return None if origin.get("deleted") else FileEntry("note", str(origin.get("file")), as_read)
    is_from_export = not (file_parts.list_files(first.meta) or "#" in (first.source or ""))
    is_gone = file_parts.is_marked(tx, ENTRY_GONE, fact_id) or query_value(tx, _HAS_LAPSED, (fact_id,))
    return None if not document or is_from_export or is_gone else FileEntry("document", str(document), first)


def _get_origin(fact: Fact) -> dict[str, object]:
    origin = (fact.meta or {}).get(ORIGIN_KEY)
    return origin if isinstance(origin, dict) else {}


async def _describe(ctx: Context, entry: FileEntry, part: str, successor: str | None, outcome: str) -> list[str]:
    try:
        place = await asyncio.to_thread(_find_place, ctx, entry)
    except OSError, ValueError, CortexError:
        place = ""
    name = quote(entry.file)
    advice = "edit it there too"
    if entry.kind == "team":  # it counts as it was pushed, whatever the working tree has
        name = f"The team's file {name}" if entry.file else f"The team's file in {team.TEAM_FOLDER}"
        removal = f"--remove {shorten_id(entry.fact.id)}` to delete"
        action = f"{shorten_id(successor)}` to update" if successor else removal
        advice = f"run `cortex share {action} it, then commit and push"
    elif place is None:
        return []
    elif not place:
        is_hidden = not ctx.caller.grant.is_owner and re.search(r"(^|:)~?/", entry.file)
        name = f"As of its import, {'a file outside the repository' if is_hidden else name}"
        place = _find_stored_place(entry.fact)
    if place:
        name += f" ({place})"
    return [f"{name} still has the old {part}: {advice}. {outcome}"]


def _find_stored_place(fact: Fact) -> str:
    """Return the line at which a section or a paragraph was imported. Rows store none."""
    line = str((fact.meta or {}).get("line") or (fact.source or "").rpartition(":")[2])
    return f"line {line}" if line.isdecimal() else ""


def _find_place(ctx: Context, entry: FileEntry) -> str | None:
    """Return the entry's place, None if it has left its file, or an empty string if that is unknown."""
    if ctx.caller.folder is None or not ctx.caller.grant.is_owner:
        return ""
    # Few changes are to facts from files.
    from cortex.documents.formats import document_names
    from cortex.settings.document_naming import build_naming_context

    here = build_naming_context(ctx.caller.folder, entry.fact.project, shared=not entry.file.startswith(("~/", "/")))
    path = Path(entry.file) if entry.kind == "note" else document_names.find_path(entry.file, here)
    if path is None or not path.is_file():
        return ""
    return document_names.find_place(path, entry.fact.content, entry.fact.key, is_document=entry.kind == "document")
