"""Warnings about a client's own notes that were replaced or corrected in Cortex. The client still loads their files."""

from contextlib import suppress
from pathlib import Path
from typing import Any

from cortex.base.ids import shorten_id
from cortex.base.quoting import quote
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.facts import lookup
from cortex.memory.versions.replacements import REPLACED_BY
from cortex.sessions.kept.captured import ORIGIN_KEY, make_memory_tag
from cortex.settings.project_detection import USER

OUTDATED_NOTES_MAX = 3
_QUOTE_CHARS = 80
# An edit of the file changes a note's origin, and a change in Cortex keeps it. Only the full-text index has the tags.
_OVERRULED = (
    f"SELECT DISTINCT r.fact_id, r.content, r.meta ->> '$.{ORIGIN_KEY}.file' {lookup.FROM}"
    " JOIN revision AS n ON n.fact_id = r.fact_id AND n.retired_at IS NULL"
    " WHERE r.id IN (SELECT rowid FROM revision_fts WHERE labels MATCH ?) AND p.name IN (?, ?)"
    f" AND n.meta -> '$.{ORIGIN_KEY}' = r.meta -> '$.{ORIGIN_KEY}'"
    f""" AND (n.content <> r.content OR instr(n.meta, '"{REPLACED_BY}"')) ORDER BY n.id DESC"""
)


def describe_outdated(tx: Tx, client: str, project: str) -> list[str]:
    """Return warnings about the latest such notes that are still in their files."""
    rows: list[Any] = tx.execute(_OVERRULED, (f'"{make_memory_tag(client)}"', project, USER)).fetchall()
    warnings: list[str] = []
    for fact_id, text, file in rows:
        from cortex.documents.notes.splitting import read_notes  # few notes are outdated

        with suppress(OSError, CortexError):  # the client cannot load it either
            if len(warnings) < OUTDATED_NOTES_MAX and any(note.text == text for note in read_notes(client, Path(file))):
                warnings.append(
                    f"Your own note {quote(text, _QUOTE_CHARS)} in {quote(file)} is outdated. Update or delete it;"
                    f" cortex_show {shorten_id(fact_id)} has the newer text."
                )
    return warnings
