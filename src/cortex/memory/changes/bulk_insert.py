"""Bulk insertion of facts. It writes the same rows and entries as `facts.insert`, in far fewer statements."""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec import Struct

from cortex.db.connect import Tx, insert_rows, query_integer
from cortex.ledger.chain import LogAppender
from cortex.ledger.encoding import compute_fact_digest
from cortex.memory.changes import derived_data, facts
from cortex.memory.model import RevisionContent, get_fact_fields
from cortex.memory.projects import projects


class BulkResult(Struct, frozen=True):
    """The outcome for one fact. `duplicate_of` is the row of the existing revision if the fact was a duplicate."""

    written: RevisionContent
    duplicate_of: int | None
    new_project: bool


def insert_all(
    tx: Tx, log: LogAppender, all_new: Sequence[RevisionContent], *, by_meta: bool = False
) -> Iterator[BulkResult]:
    """Store facts, skipping duplicates. The rows are complete only once the iterator is exhausted.

    The near-duplicate fingerprints are added after the commit.
    """
    existing_projects = {name: projects.find_number(tx, name) for name in dict.fromkeys(new.project for new in all_new)}
    numbers = {
        name: projects.create(tx, name) if number is None else number for name, number in existing_projects.items()
    }
    duplicate_keys = [
        facts.compute_duplicate_key(numbers[new.project], new.type, new.key, new.thread, new.seq, new.content)
        for new in all_new
    ]
    taken = {
        duplicate_key for (duplicate_key,) in tx.execute(_TAKEN_KEYS, (msgspec.json.encode(duplicate_keys).decode(),))
    }
    buffer = _RowBuffer(tx, log)
    for original, duplicate_key in zip(all_new, duplicate_keys, strict=True):
        new, project_id = facts.date_from_recording(original, log.ts), numbers[original.project]
        existing = None
        if duplicate_key in taken:
            # The buffer may still hold the earlier copy, or a later value of its fact key.
            buffer.flush()
            existing = facts.find_duplicate_row(tx, project_id, duplicate_key, new, log.ts, log.actor, by_meta=by_meta)
        if existing is None:
            taken.add(duplicate_key)
            buffer.add(new, project_id, duplicate_key)
        yield BulkResult(new, existing, existing_projects[new.project] is None)
    buffer.flush()


def insert_unchecked(tx: Tx, log: LogAppender, new: RevisionContent) -> None:
    """Store a fact without checking for duplicates. A restored history may start with another fact's current text."""
    insert_all_unchecked(tx, log, [new])


def insert_all_unchecked(tx: Tx, log: LogAppender, all_new: Sequence[RevisionContent]) -> None:
    numbers = {name: projects.find_or_create(tx, name) for name in dict.fromkeys(new.project for new in all_new)}
    buffer = _RowBuffer(tx, log)
    for new in all_new:
        project_id = numbers[new.project]
        duplicate_key = facts.compute_duplicate_key(project_id, new.type, new.key, new.thread, new.seq, new.content)
        buffer.add(new, project_id, duplicate_key)
    buffer.flush()


_TAKEN_KEYS = (
    f"SELECT fingerprint FROM revision WHERE {facts.FINGERPRINTED} AND fingerprint IN (SELECT value FROM json_each(?))"
)


class _RowBuffer:
    """New facts that already have ledger entries and are waiting to be written."""

    def __init__(self, tx: Tx, log: LogAppender) -> None:
        self._tx = tx
        self._log = log
        self._revisions: list[tuple[Any, ...]] = []

    def add(self, new: RevisionContent, project_id: int, duplicate_key: int) -> None:
        digest = compute_fact_digest(new.salt, get_fact_fields(new))
        placed = self._log.add("fact", subject=new.id, project=new.project, digest=digest, versioned=True)
        self._revisions.append(
            facts.make_revision_row(new, project_id, 1, None, placed, self._log.actor, duplicate_key)
        )

    def flush(self) -> None:
        tx = self._tx
        rows = self._revisions
        if not rows:
            return
        before = query_integer(tx, "SELECT coalesce(max(id), 0) FROM revision")
        insert_rows(tx, facts.INSERT_FACT, [row[:2] for row in rows])
        insert_rows(tx, facts.INSERT_REVISION, rows)
        derived_data.index_revisions_after(tx, before)
        if (before + len(rows)) // facts.SETTLED_TOGETHER > before // facts.SETTLED_TOGETHER:
            facts.flush_recent(tx)
        self._revisions = []
