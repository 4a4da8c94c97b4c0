"""The present state of a clone's recent writes (`ops/client/recent_writes.py`)."""

import hashlib
from collections.abc import Iterable
from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex.db.connect import Tx
from cortex.errors import NotFound
from cortex.memory.facts import lookup
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact, is_resolved_false
from cortex.memory.versions import versions
from cortex.sync.state import restores
from cortex.sync.subscriptions.feed import Digest, RemoteId

WRITES_MAX = 5_000

# `withdrawn`: someone edited, ended or refuted it. `missing`: the server has no trace of it.
WriteFate = Literal["erased", "withdrawn", "missing"]

# A restore records a correction that it keeps as a later revision.
_TEXTS_SINCE = "SELECT content FROM revision WHERE fact_id = ? AND recorded_at >= ?"


class WriteMark(Struct, frozen=True, forbid_unknown_fields=True):
    """A revision that the server acknowledged. `digest` stands for its text."""

    id: RemoteId
    recorded_at: Annotated[str, Meta(max_length=40)]
    digest: Digest


def mark_write(fact: Fact) -> WriteMark:
    return WriteMark(fact.id, fact.recorded_at, _digest_text(fact.id, fact.content))


def _digest_text(fact_id: str, text: object) -> str:
    return hashlib.sha256(f"{fact_id}\n{text}".encode()).hexdigest()[:16]


def read_fates(tx: Tx, writes: Iterable[WriteMark], reach: ProjectAccess, now: str) -> dict[str, WriteFate]:
    """Return the fate of each write, unless its text still applies."""
    now = compute_effective_now(tx, now)
    return {write.id: fate for write in writes if (fate := _read_fate(tx, write, reach, now))}


def _read_fate(tx: Tx, write: WriteMark, reach: ProjectAccess, now: str) -> WriteFate | None:
    try:
        fact = lookup.get_current(tx, lookup.resolve(tx, write.id, reach))
    except NotFound as error:
        if error.reason == "forgotten":
            return "erased"
        return "withdrawn" if restores.was_recalled(tx, write.id, write.recorded_at) else "missing"
    if mark_write(fact).digest == write.digest:
        is_waiting = fact.retired_at is None and fact.valid_from > now
        applies = is_waiting or versions.is_current(tx, fact.id, now)
        return None if applies and not is_resolved_false(fact) else "withdrawn"
    # If someone has tampered with the revision itself, the copy is the only true text.
    texts = tx.execute(_TEXTS_SINCE, (write.id, write.recorded_at))
    was_edited = write.digest in {_digest_text(write.id, text) for (text,) in texts}
    return "withdrawn" if was_edited or restores.was_recalled(tx, write.id, write.recorded_at) else "missing"
