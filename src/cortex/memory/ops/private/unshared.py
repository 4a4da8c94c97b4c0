"""Private facts that wait for their author to share them.

An agent stored such a fact in an outage, or it is private but was to replace a fact of the team.
"""

from collections.abc import Iterable
from contextlib import suppress

from msgspec import structs

from cortex.errors import Invalid, NotFound
from cortex.memory.gate.audience import PREFERENCE, is_preference_type, list_deferred
from cortex.memory.model import UNSHARED_KEY, Fact, StoredFact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import NewFact, ReviseFact
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.versions.replacements import read_link
from cortex.settings.project_detection import USER

REVIEW_NOTE = "`cortex review` offers to share it."


def is_waiting(fact: Fact) -> bool:
    return fact.project != USER and UNSHARED_KEY in (fact.meta or ())


def mark_unshared[N: NewFact](fact: N, replaces: Iterable[str]) -> N:
    """Mark a new fact, and record the shared facts that it replaces once it is shared."""
    ids = list(dict.fromkeys([*list_deferred(fact.meta), *replaces]))
    return structs.replace(fact, meta={**(fact.meta or {}), UNSHARED_KEY: ids})


async def inherit_mark[N: NewFact](both: BothFiles, fact: N, earlier_ids: Iterable[str]) -> N:
    """Mark a fact that is private only because it follows one that waits too, or follows a preference."""
    is_retyped = both.is_remote and fact.type is not None and not is_preference_type(fact.type)
    for fact_id in earlier_ids:
        earlier = await both.private(ShowFact(id=fact_id))
        if UNSHARED_KEY in (earlier.meta or ()) or (is_retyped and earlier.type == PREFERENCE):
            fact = mark_unshared(fact, list_deferred(earlier.meta))
    return fact


async def mark_duplicate(both: BothFiles, requested: NewFact, stored: StoredFact) -> StoredFact:
    """Pass a requested mark on to the private fact that already had the text."""
    if not stored.duplicate or UNSHARED_KEY not in (requested.meta or ()):
        return stored
    ids = list(dict.fromkeys([*list_deferred(stored.meta), *list_deferred(requested.meta)]))
    meta = {**(stored.meta or {}), UNSHARED_KEY: ids}
    revised = await both.private(ReviseFact(id=stored.id, meta=meta, allow_secret=True))
    return structs.replace(stored, meta=meta, revision=revised.revision)


async def drop_deferred(both: BothFiles, fact: StoredFact) -> StoredFact:
    """Keep a moved fact shareable. It cannot replace the facts of the project that it has left."""
    if not list_deferred(fact.meta):
        return fact
    meta = {**(fact.meta or {}), UNSHARED_KEY: []}
    revised = await both.private(ReviseFact(id=fact.id, meta=meta, allow_secret=True))
    return structs.replace(fact, meta=revised.meta, revision=revised.revision)


async def list_replaceable(both: BothFiles, fact: Fact) -> list[str]:
    """List the shared facts that a fact was to replace, except those that have ended or are gone by now."""
    ids = []
    for name in list_deferred(fact.meta):
        with suppress(NotFound, Invalid):
            old = await both.shared(ShowFact(id=name))
            if old.retired_at is None and read_link(old) is None:
                ids.append(old.id)
    return ids


def describe_kept(names: Iterable[str]) -> str:
    return f"It has not replaced {', '.join(names)}, which others still get."
