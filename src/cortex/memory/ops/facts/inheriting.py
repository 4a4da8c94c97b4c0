"""The type, tags and anchors that a new fact takes from the fact that it succeeds, if the caller specifies none."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

import msgspec
from msgspec import structs

from cortex.base.anchors import AnchorRecord
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.anchors import stored
from cortex.memory.facts import application_data, lookup, spellings
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts import replacing
from cortex.ops import fields

# Cortex and its adapters expect facts of these types to have a certain form.
_STRUCTURED_TYPES = frozenset({"episode", "pattern", application_data.MESSAGE_TYPE, *application_data.TYPES})
_REPLACED = "SELECT type, tags FROM revision WHERE fact_id = ? AND retired_at IS NULL"
_PREVIOUS_VALUE = (
    f"SELECT r.type, r.tags, r.fact_id, r.meta {lookup.FROM} WHERE p.name = ? AND r.key = ? AND r.valid_from <= ?"
    " AND r.retired_at IS NULL ORDER BY r.valid_from DESC, r.rev DESC LIMIT 1"
)


def choose_labels(
    kind: str | None, tags: list[str], old_type: str, old_tags: list[str]
) -> tuple[str | None, list[str]]:
    """Return a successor's type and tags. Tags that say how the old fact was captured are not passed on."""
    if kind in _STRUCTURED_TYPES or old_type in _STRUCTURED_TYPES:
        return kind, tags
    return kind or old_type, tags or [tag for tag in old_tags if not spellings.is_reserved_tag(tag)]


def choose_anchors(project: str, olds: Iterable[Fact]) -> list[AnchorRecord]:
    """Return the anchors that a successor takes over. They stay in their project, since others may not see its code."""
    return stored.collect_records(old for old in olds if old.project == project and old.type not in _STRUCTURED_TYPES)


def read_anchors(
    tx: Tx, new: RevisionContent, replaces: list[str], reach: ProjectAccess, now: str
) -> list[AnchorRecord]:
    """Return the anchors of the facts that `new` replaces, or else of the previous value of its key."""
    olds: list[Fact] = []
    if replaces:
        with suppress(CortexError):  # the store reports a wrong id, with its position in the batch
            olds = [lookup.get_current(tx, fact_id) for fact_id in replacing.resolve_all(tx, replaces, reach, now)]
    elif new.key is not None and new.type not in _STRUCTURED_TYPES:
        rows: list[Any] = tx.execute(_PREVIOUS_VALUE, (new.project, new.key, new.valid_from)).fetchall()
        olds = [lookup.get_current(tx, fact_id) for _, _, fact_id, meta in rows if stored.META_KEY in (meta or "")]
    return choose_anchors(new.project, olds)


def inherit_labels(tx: Tx, facts: Sequence[RevisionContent], requested: Sequence[Any]) -> tuple[RevisionContent, ...]:
    """Label each fact like the first one that it replaces, or else like the stored previous value of its key."""
    return tuple(_inherit(tx, new, asked.type, asked.tags) for new, asked in zip(facts, requested, strict=True))


def _inherit(tx: Tx, new: RevisionContent, kind: str | None, tags: list[str]) -> RevisionContent:
    row: Any = None
    if new.replaces:
        row = tx.execute(_REPLACED, new.replaces[:1]).fetchone()
    elif new.key is not None:
        row = tx.execute(_PREVIOUS_VALUE, (new.project, new.key, new.valid_from)).fetchone()
    if row is None:
        return new
    kind, tags = choose_labels(kind, tags, row[0], msgspec.json.decode(row[1]))
    return structs.replace(new, type=kind or new.type, tags=fields.encode_tags(tags))
