"""The conversion of writes to proposals, for callers who are not maintainers."""

from collections import defaultdict
from collections.abc import Sequence
from functools import cache
from typing import Any

import msgspec
from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx
from cortex.errors import Forbidden
from cortex.memory.changes import facts
from cortex.memory.facts import application_data, lookup
from cortex.memory.model import PROPOSAL_KEY, Fact, RevisionContent
from cortex.memory.ops.facts import replacing
from cortex.memory.versions import replacements
from cortex.ops import fields
from cortex.trust.admission import policy, proposals
from cortex.trust.admission.proposals import Proposed

_OWN_KEYED = f"""p.name = :project AND r.meta ->> '$."{PROPOSAL_KEY}".by' = :person"""
_OWN_KEYED += f""" AND r.meta -> '$."{PROPOSAL_KEY}".key' IS NOT NULL"""
_WAITS = (
    "This is a proposal, because the project is reviewed. Only your own agents are briefed with it until a maintainer"
    " accepts it"
)


def propose_facts(
    tx: Tx, all_new: Sequence[RevisionContent], person: str, *, actor: str, now: str, by_meta: bool
) -> tuple[RevisionContent, ...]:
    """Turn the new facts of reviewed projects into proposals, unless they repeat an admitted fact."""
    is_reviewed = cache(lambda project: policy.is_reviewed(tx, project))

    @cache
    def map_own_keys(project: str) -> dict[str | None, list[Fact]]:
        by_key = defaultdict(list)
        for fact_id in proposals.list_undecided(tx, now, _OWN_KEYED, {"project": project, "person": person}):
            fact = lookup.get_current(tx, fact_id)
            record = proposals.read_proposed(fact.meta)
            # One that a proposal for the future has replaced is still current, but cannot be replaced again.
            if record and replacements.read_link(fact) is None:
                by_key[record.key].append(fact)
        return by_key

    def propose(new: RevisionContent) -> RevisionContent:
        if not is_reviewed(new.project):
            return new
        if not new.replaces and facts.find_duplicate(tx, new, now, actor, by_meta=by_meta):
            return new
        if new.type in application_data.TYPES:  # an adapter could not read it back by its key
            raise Forbidden(
                f"cannot store an application's item in {new.project}: the project is reviewed",
                "use an open project, or a user's view",
            )
        olds = [lookup.get_current(tx, fact_id) for fact_id in new.replaces]
        if new.key is not None:  # a fact is replaced only once, even if a batch has several values of its key
            olds += map_own_keys(new.project).pop(new.key, [])
        return _defer_effects(tx, new, Proposed(by=person), olds)

    return tuple(map(propose, all_new))


def keep_proposed(tx: Tx, before: Fact, after: RevisionContent, cleared: Sequence[str]) -> RevisionContent:
    """Keep the revision of a proposal a proposal, whoever makes it."""
    record = proposals.read_proposed(before.meta)
    if record is None:
        return after
    record = structs.replace(record, **{name: None for name in ("key", "thread", "seq") if name in cleared})
    return _defer_effects(tx, after, record, [lookup.get_current(tx, fact_id) for fact_id in after.replaces])


def _defer_effects(tx: Tx, new: RevisionContent, record: Proposed, olds: Sequence[Fact]) -> RevisionContent:
    """Move the fields that affect other facts into the record. Only the author's own are replaced at once."""
    own = {old.id: old for old in olds if proposals.is_private_to(tx, old, record.by)}
    deferred = list(record.replaces)
    for old in olds:
        replacing.check_replaceable(old, new.project)
        if old.id not in own:
            deferred.append(old.id)
        elif earlier := proposals.read_proposed(old.meta):
            deferred += earlier.replaces
            record = structs.replace(
                record, key=record.key or earlier.key, wants_pin=record.wants_pin or earlier.wants_pin
            )
    record = structs.replace(
        record,
        key=new.key or record.key,
        thread=new.thread or record.thread,
        seq=record.seq if new.seq is None else new.seq,
        replaces=tuple(dict.fromkeys(deferred))[: replacing.REPLACES_MAX],
    )
    meta = _drop_reserved_keys(msgspec.json.decode(new.meta or "{}")) | {PROPOSAL_KEY: msgspec.to_builtins(record)}
    # Storing the same proposal again finds a duplicate, which cannot replace itself.
    ended = [old.id for old in own.values() if not _is_same_proposal(old, new, record)]
    return structs.replace(new, key=None, thread=None, seq=None, meta=fields.encode_meta(meta), replaces=tuple(ended))


def _is_same_proposal(old: Fact, new: RevisionContent, record: Proposed) -> bool:
    return (old.content, old.type, proposals.read_proposed(old.meta)) == (new.content, new.type, record)


def _drop_reserved_keys(meta: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in meta.items() if not proposals.is_reserved_key(name)}


def describe_waiting(tx: Tx, fact: Fact, now: str) -> list[str]:
    """Return the note that tells a proposal's author that it waits. Return nothing for other facts."""
    if proposals.read_proposed(fact.meta) is None or not proposals.needs_decision(fact.type, fact.project):
        return []
    displaced = proposals.list_displaced(tx, fact, now)
    if not displaced:
        return [f"{_WAITS}, or colleagues' votes verify it."]
    return [f"{_WAITS}. Until then, everyone still gets {', '.join(shorten_id(old.id) for old in displaced)}."]
