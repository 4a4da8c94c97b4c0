"""Stores the scopes that a document inherits from links and `@` imports in the `meta` of its sections."""

from collections.abc import Iterator

import msgspec
from msgspec import structs

from cortex.base.rule_scopes import META_KEY
from cortex.db.connect import query_value
from cortex.documents.formats.items import Entry, Item
from cortex.documents.imports.import_task import ImportTask

_STORED = (
    f"""SELECT meta -> '$."{META_KEY}"' FROM revision WHERE project_id = (SELECT id FROM project WHERE name = ?1)"""
    " AND key >= ?2 || '#' AND key < ?2 || '$' AND retired_at IS NULL AND valid_until IS NULL"
    f" AND instr(meta, '{META_KEY}') ORDER BY +id DESC LIMIT 1"
)


async def add_scopes(task: ImportTask, entries: Iterator[Entry]) -> Iterator[Entry]:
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
