"""Copies the records of `cortex learn` to uploaded facts, which have new ids. The local copies keep theirs."""

from collections.abc import Sequence
from functools import partial

from msgspec import structs

from cortex.client.connecting.sorting import ServerRevision
from cortex.db.connect import Tx
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.sources import open_sources
from cortex.memory.state_records import ASSESSMENTS, PROTECTED_REVISIONS, USER_REPEATS, Assessment, UserRepeat
from cortex.ops.context import Context
from cortex.sessions.learned.protection import find_protection
from cortex.sessions.learned.reading import RecordReader

# A local fact, and the server's current revision with the same text.
Copies = Sequence[tuple[Fact, ServerRevision]]
_Records = tuple[dict[str, Assessment], dict[tuple[str, str], UserRepeat], dict[str, int]]


async def copy_records(ctx: Context, copies: Copies) -> None:
    sources = await open_sources(ctx)
    assessments, repeats, protected = await sources.read(
        build_system_filters(None), partial(_translate_records, copies)
    )

    def write(tx: Tx) -> None:
        ASSESSMENTS.write_all(tx, assessments)
        USER_REPEATS.write_all(tx, repeats)
        PROTECTED_REVISIONS.write_all(tx, protected)

    await sources.contexts[-1].database.write(write)


def _translate_records(copies: Copies, files: list[FactSource], now: str) -> _Records:
    private = files[-1].tx
    reader = RecordReader(files, TimeView(now), {})
    uploads = {fact.id: upload for fact, upload in copies}
    assessments = {}
    for fact, active in reader.list_assessed():
        record = active.record
        if active.other is not None and active.other.id in uploads:
            record = structs.replace(record, other=uploads[active.other.id].id)
        if upload := uploads.get(fact.id):
            copy = structs.replace(record, recorded_at=upload.recorded_at)
            assessments[upload.id] = ASSESSMENTS.read(private, upload.id) or copy
        elif record != active.record:
            assessments[fact.id] = record
    repeats = {}
    for (fact_id, turn_id), repeat in USER_REPEATS.read_all(private).items():
        if upload := uploads.get(reader.find_latest_id(fact_id)):
            repeats[upload.id, turn_id] = structs.replace(repeat, is_copy=True)
    # An upload has no history that would show a person's correction. It does have its own pin.
    databases = [file.tx for file in files]
    protected = {
        upload.id: upload.revision
        for fact, upload in copies
        if find_protection(databases, structs.replace(fact, pinned=False))
    }
    return assessments, repeats, protected
