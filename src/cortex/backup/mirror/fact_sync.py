"""Syncing of facts and entities to the mirror. Changes are queued in the manifest and sent one page at a time.

No read transaction stays open while waiting for SurrealDB, because it would block WAL checkpoints and `cortex forget`.
"""

from cortex.backup.mirror import fact_changes, fact_records
from cortex.backup.mirror.fact_changes import ENTITIES, FACTS, MemoryPosition
from cortex.backup.mirror.manifest import MirrorManifest
from cortex.backup.mirror.records import MirrorRecord
from cortex.backup.mirror.writer import MirrorWriter
from cortex.db.connect import Tx

PAGE_OWNERS = 250
PAGE_CHARS = 1 << 20


def queue_changes(memory: Tx, manifest: MirrorManifest) -> list[str]:
    """Queue the facts that changed since the last call, and return notes for the user."""
    before = manifest.read_state(FACTS, MemoryPosition)
    with memory, manifest.db:
        now = fact_changes.read_position(memory)
        if now == before:
            return []
        manifest.write_state(FACTS, now)
        manifest.enqueue(FACTS, fact_changes.list_changed_facts(memory, manifest, before, now))
        if before is None or fact_changes.is_continuation(memory, before, now):
            return []
    return ["The database was restored or reindexed, so all facts are compared."]


def send_facts(memory: Tx, writer: MirrorWriter) -> bool:
    """Send one page of queued facts, and queue their entities. Return False if the queue was empty."""
    manifest = writer.manifest
    with memory:
        page = _read_page(memory, manifest.list_queued(FACTS, PAGE_OWNERS))
        summaries = [summary for fact_id in page for summary in fact_changes.read_summaries(memory, fact_id)]
    records = [record for own in page.values() for record in own]
    old_keys = manifest.list_keys(FACTS, page)
    entities = manifest.list_targets(old_keys) | {record.fields["out"] for record in records if "out" in record.fields}
    manifest.enqueue(ENTITIES, (entity.encode() for entity in entities))
    writer.replace(FACTS, old_keys, records)
    with manifest.db:
        manifest.db.executemany("DELETE FROM mark WHERE fact = ?", [(fact_id,) for fact_id in page])
        manifest.db.executemany("INSERT INTO mark VALUES (?, ?)", summaries)
        manifest.dequeue(FACTS, page)
    return bool(page)


def send_entities(memory: Tx, writer: MirrorWriter) -> bool:
    """Send one page of queued entities. Return False if the queue was empty."""
    page = writer.manifest.list_queued(ENTITIES, PAGE_OWNERS)
    with memory:
        records = [record for key in page for record in fact_records.read_entity(memory, key)]
    writer.replace(ENTITIES, writer.manifest.list_keys(ENTITIES, page), records)
    writer.manifest.dequeue(ENTITIES, page)
    return bool(page)


def _read_page(tx: Tx, fact_ids: list[str]) -> dict[str, list[MirrorRecord]]:
    page = {}
    chars = 0
    for fact_id in fact_ids:
        page[fact_id] = fact_records.read_fact(tx, fact_id)
        chars += sum(len(record.fields.get("content", "")) for record in page[fact_id])
        if chars >= PAGE_CHARS:
            break
    return page
