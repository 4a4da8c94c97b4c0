"""Recognizes a user's memories by mem0's ids, whatever the file is called and however their text has changed.

An import compares a file with the document of the same name. mem0's ids are UUIDs, so all its exports can count as one
document. A memory that is stored already stays in the document that has it.
"""

import re
from collections import defaultdict
from typing import Any, NamedTuple

from msgspec import structs

from cortex.db.connect import Tx
from cortex.documents.entries import statements
from cortex.documents.entries.document_facts import DocumentIndex
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Item, Skip, SkippedEntry
from cortex.documents.formats.records.record_ids import IdentifiedItem
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.stored import file_parts
from cortex.memory.erasure import erased_users

DOCUMENT = "mem0"

_UUID = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_VERSIONS = (
    f"SELECT r.meta ->> '$.mem0.id' AS record_id, r.fact_id, ({file_parts.FILES}) ->> 0, r.source, r.content,"
    " r.valid_from,"
    " EXISTS (SELECT 1 FROM revision WHERE fact_id = r.fact_id AND retired_at IS NULL AND valid_until IS NULL)"
    " FROM revision AS r WHERE r.project_id = (SELECT id FROM project WHERE name = ?) AND r.number = 1"
    " AND record_id IS NOT NULL ORDER BY r.id"
)


class _Version(NamedTuple):
    """A fact that was imported from a memory. `is_open` means that it is not retracted, and has no end."""

    record_id: str
    fact_id: str
    document: str | None
    source: str | None
    content: str
    valid_from: str
    is_open: bool


def is_uuid(record_id: object) -> bool:
    return _UUID.fullmatch(str(record_id)) is not None


class UserIndex(DocumentIndex):
    """The imported facts of the user of `task`, without the memories that their `entries` lack.

    Those may be on another page of the export, so a new memory with similar words must not replace them.
    """

    def __init__(self, tx: Tx, task: ImportTask, entries: list[Entry], source: str) -> None:
        super().__init__(task.project)
        self._task = task
        self._dates = DateReader(task.request.read_options())
        rows: Any = tx.execute(_VERSIONS, (task.project,))
        versions = [version for version in map(_Version._make, rows) if is_uuid(version.record_id)]
        self._latest = {version.record_id: version for version in versions}
        # An earlier release named a memory's document after its file.
        self._names = {DOCUMENT, task.name, *(version.document for version in versions if version.document)}
        self._erased_at = erased_users.find_erasure(tx, task.project)
        in_file = {entry.record_id for entry in entries if isinstance(entry, Item | SkippedEntry)}
        # Whether each fact of an absent memory is open.
        self.absent = {version.fact_id: version.is_open for version in versions if version.record_id not in in_file}
        # The entries of each document, with skips in place of the removed memories. New facts get `source`.
        self.documents: dict[str, list[Entry]] = defaultdict(list)
        for entry in entries:
            checked = self._check_item(tx, entry, source) if isinstance(entry, Item) else entry
            self.documents[self._choose_document(entry)].append(checked)

    def list_ids(self, tx: Tx, name: str) -> list[str]:
        return [fact_id for fact_id in super().list_ids(tx, name) if fact_id not in self.absent]

    def _choose_document(self, entry: Entry) -> str:
        if not isinstance(entry, Item | SkippedEntry) or not is_uuid(entry.record_id):
            return self._task.name
        stored = self._latest.get(str(entry.record_id))
        return stored.document if stored and stored.document else DOCUMENT

    def _check_item(self, tx: Tx, item: Item, source: str) -> Entry:
        stored = self._latest.get(str(item.record_id))
        if not self._task.request.restore_forgotten and (reason := self._explain_removal(tx, item, stored)):
            return Skip(item.where, f"{reason}; --restore-forgotten stores it again", loss=False)
        if not is_uuid(item.record_id):
            return item
        if stored is None:
            return structs.replace(item, source=source, valid_from=self._choose_date(item))
        if item.content == stored.content or self._keeps_correction(tx, stored):
            return structs.replace(item, source=stored.source, content=stored.content, valid_from=stored.valid_from)
        return structs.replace(item, source=stored.source, valid_from=self._choose_date(item))

    def _choose_date(self, item: Item) -> str | None:
        """Return the time of a memory's last update, because mem0 replaces its text but keeps its `created_at`."""
        changed = item.changed if isinstance(item, IdentifiedItem) else None
        updated = self._dates.read_if_possible(changed, local=False)
        now = self._task.ctx.now()
        if updated is not None and (item.valid_from or "") < updated < min(now, item.valid_until or now):
            return updated
        return item.valid_from

    def _keeps_correction(self, tx: Tx, stored: _Version) -> bool:
        """Check for a correction, and report it. A user has no review that could ask which text is right."""
        statement = statements.read_statement(tx, stored.fact_id, self._task.ctx.now())
        if statement is None or statement.decision != "corrected":
            return False
        self._task.notice(f"kept the fact {stored.fact_id} of {self._task.project}: it was corrected here")
        return True

    def _explain_removal(self, tx: Tx, item: Item, stored: _Version | None) -> str:
        """Return why a memory must stay away, or an empty string. A changed one usually still states the old text."""
        task = self._task
        if stored is not None:
            statement = None if stored.is_open else statements.read_statement(tx, stored.fact_id, task.ctx.now())
            return statement.dismissal if statement else ""
        if self._erased_at is not None and (item.valid_from or "") < self._erased_at:
            return "its user was erased here"
        forgotten = task.decisions.read_forgotten(tx, task.ctx)
        keys = (f"{document}#{item.record_id}" for document in self._names)
        if is_uuid(item.record_id) and any(forgotten.has_entry(key, task.project) for key in keys):
            return "it was forgotten here"
        return ""
