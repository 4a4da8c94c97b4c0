"""Import of facts and their history from another Cortex database. Repeating an import adds no duplicates.

A restored fact gets a new id, since the two databases may later join one cluster. The new id keeps the original's
suffix, so short ids still work and the short-id index can find the fact again. If that suffix is taken, a suffix is
derived from the original id and the project.
"""

import itertools
from collections.abc import Sequence
from typing import NamedTuple

import msgspec
from msgspec import structs

from cortex.base import ids
from cortex.db.connect import Tx
from cortex.documents.stored import file_parts
from cortex.ledger.chain import LogAppender
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.mark_entries import PIN
from cortex.memory.changes import bulk_insert, facts
from cortex.memory.facts import lookup, marks
from cortex.memory.model import Fact, RevisionContent

_ENDING_DIGITS = 12
_BY_ENDING = (
    "SELECT id FROM fact_by_tail WHERE tail >= :tail AND tail < :tail || 'g' AND erased_at IS NULL UNION ALL"
    " SELECT id FROM fact INDEXED BY fact_recent WHERE tail = '' AND substr(id, -length(:ending)) = :ending"
)
_IS_ERASED = (
    "SELECT erased_at IS NOT NULL FROM fact_by_tail WHERE tail >= ?1 AND tail < ?1 || 'g'"
    " AND project_id = (SELECT id FROM project WHERE name = ?2)"
)


class RestoredFact(RevisionContent, frozen=True, kw_only=True):
    """The last revision of a fact from another database, with its earlier revisions.

    `keep_ending` is false if the caller has limited project access. Such a caller must not learn whether an id suffix
    is taken.
    """

    origin_id: str
    earlier: tuple[RevisionContent, ...]
    retracted: bool
    keep_ending: bool
    nested: bool = False
    # The original ids of the previous and the next version in its history. An empty id means that there is none.
    neighbours: tuple[str, ...] = ()


class _Plan(NamedTuple):
    fact_id: str
    is_new: bool
    revisions: Sequence[RevisionContent]


class _Version(NamedTuple):
    """A revision's fields (without `meta.imported`), plus its original recording time and original id."""

    fields: dict[str, object]
    recorded_at: str
    first_id: object


def list_counted(all_new: Sequence[RevisionContent]) -> list[RevisionContent]:
    """Return the facts to include in the import's item count, which omits `nested` retracted facts."""
    return [new for new in all_new if not (isinstance(new, RestoredFact) and new.nested)]


def store_all(tx: Tx, log: LogAppender, all_new: Sequence[RevisionContent]) -> int:
    """Store the facts of an import in order. Return how many of the facts in `list_counted` already existed."""
    duplicates = 0
    for restored, group in itertools.groupby(all_new, key=lambda new: isinstance(new, RestoredFact)):
        if restored:
            duplicates += sum(
                not _restore(tx, log, new) and not new.nested for new in group if isinstance(new, RestoredFact)
            )
        else:
            results = list(bulk_insert.insert_all(tx, log, list(group)))
            duplicates += sum(one.duplicate_of is not None for one in results)
            _pass_pins(tx, log, [one.written for one in results if one.duplicate_of is None])
    return duplicates


def _pass_pins(tx: Tx, log: LogAppender, stored: list[RevisionContent]) -> None:
    keyed = [new for new in stored if new.key is not None]
    if not (keyed and marks.is_in_use(tx, PIN) and marks.list_pinned_rows(tx)):
        return
    for new in keyed:
        marks.pass_pin_by_key(tx, log, new.id, new.project)


def is_known(tx: Tx, new: RevisionContent, now: str, actor: str) -> bool:
    if isinstance(new, RestoredFact):
        return _plan(tx, new, now, actor) is None
    return facts.find_duplicate(tx, new, now, actor) is not None


def was_forgotten(tx: Tx, origin_id: str, project: str) -> bool:
    """Check whether this fact or its imported copy was erased from the project and not restored since."""
    endings = derive_endings(origin_id, project)
    erased = [flag for ending in endings for (flag,) in tx.execute(_IS_ERASED, (ending[::-1], project))]
    return bool(erased) and all(erased)


def is_undone_at_source(tx: Tx, local: Fact, new: RestoredFact) -> bool:
    """Check whether an import retracted a fact, and its source has added a revision since."""
    query = "SELECT retired_log, retired_idx FROM revision WHERE fact_id = ? AND number = ?"
    is_behind = local.retired_at is not None and local.revision <= len(new.earlier)
    return is_behind and file_parts.is_import_entry(tx, *tx.execute(query, (local.id, local.revision)).get)


def derive_endings(origin_id: str, project: str) -> tuple[str, str]:
    return origin_id[-_ENDING_DIGITS:], ids.uuid8(f"{origin_id} {project}")[-_ENDING_DIGITS:]


def _restore(tx: Tx, log: LogAppender, new: RestoredFact) -> bool:
    plan = _plan(tx, new, log.ts, log.actor)
    if plan is None:
        return False
    revisions = [structs.replace(one, id=plan.fact_id, project=new.project) for one in plan.revisions]
    if plan.is_new:
        bulk_insert.insert_unchecked(tx, log, revisions.pop(0))
        # Index the id suffix now. Otherwise each lookup would scan all recently restored facts.
        tx.execute("UPDATE fact SET tail = ? WHERE id = ?", (ids.to_hex(plan.fact_id)[::-1], plan.fact_id))
    for revision in revisions:
        facts.add_revision(tx, log, revision, None, may_restore=True)
    if new.retracted:
        facts.retract(tx, log, plan.fact_id, None)
    elif new.pinned:
        marks.add_pin(tx, log, plan.fact_id, new.project)
    _join_neighbours(tx, log, new, plan.fact_id)
    return True


def _join_neighbours(tx: Tx, log: LogAppender, new: RestoredFact, fact_id: str) -> None:
    """Link a fact to the versions next to it. Whichever of two neighbours arrives second records their link."""
    from cortex.memory.versions import histories  # imported late: a store does not need it

    for origin_id, is_earlier in zip(new.neighbours, (True, False), strict=False):
        if len(origin_id) != len(fact_id):
            continue
        for other in (one for ending in derive_endings(origin_id, new.project) for one in _find_by_ending(tx, ending)):
            if lookup.get_current(tx, other).project == new.project:
                pair = (other, fact_id) if is_earlier else (fact_id, other)
                histories.join(tx, log, *pair, new.project)


def _plan(tx: Tx, new: RestoredFact, now: str, actor: str) -> _Plan | None:
    own, derived = derive_endings(new.origin_id, new.project)
    taken = _find_by_ending(tx, own)
    revisions = (*new.earlier, new)
    update = None
    for fact_id in taken + _find_by_ending(tx, derived):
        history = lookup.read_history(tx, fact_id)
        is_current = any(one.retired_at is None for one in history)
        if not history or history[0].project != new.project:
            continue
        is_open = is_current or is_undone_at_source(tx, history[-1], new)
        if not (is_open or new.retracted):
            continue
        shared = _count_shared([_describe(one) for one in history], [_describe(one) for one in revisions])
        if shared == len(revisions) and is_current != new.retracted:
            return None
        if shared is not None and is_open:
            update = _Plan(fact_id, is_new=False, revisions=revisions[shared:])
    if update is not None or _has_duplicate(tx, new, now, actor):
        return update
    ending = own if new.keep_ending and not taken else derived
    return _Plan(new.id[:-_ENDING_DIGITS] + ending, is_new=True, revisions=revisions)


def _has_duplicate(tx: Tx, new: RestoredFact, now: str, actor: str) -> bool:
    duplicate_id = None if new.retracted else facts.find_duplicate(tx, new, now, actor)
    if duplicate_id is None:
        return False
    local = _describe(lookup.get_current(tx, duplicate_id))
    arriving = _describe(new)
    # Keep two source facts separate if they differ in a detail, or if a fact key went from A to B and back to A.
    return local.first_id in (None, arriving.first_id) or (new.key is None and local.fields == arriving.fields)


def _find_by_ending(tx: Tx, ending: str) -> list[str]:
    return [str(fact_id) for (fact_id,) in tx.execute(_BY_ENDING, {"ending": ending, "tail": ending[::-1]})]


def _count_shared(local: list[_Version], arriving: list[_Version]) -> int | None:
    """Count the incoming revisions that need not be stored. Return None if both sides changed the fact."""
    ours, theirs = ([version.fields for version in side] for side in (local, arriving))
    if ours == theirs[: len(ours)]:
        return len(ours)
    # A local revision inherits `meta.imported`, so it shows the same recording time as the previous revision.
    untouched = len(local) == 1 or local[-1].recorded_at > local[-2].recorded_at
    if untouched and ours[-1] != theirs[-1] and arriving[-1].recorded_at > local[-1].recorded_at:
        return sum(version.recorded_at <= local[-1].recorded_at for version in arriving)
    return len(theirs) if theirs[-1] in ours else None


def _describe(revision: Fact | RevisionContent) -> _Version:
    fields = {name: getattr(revision, name) for name in FACT_FIELDS}
    if isinstance(revision, RevisionContent):
        fields |= {name: msgspec.json.decode(fields[name] or "{}") for name in ("tags", "meta")}
    fields["meta"] = dict(fields["meta"] or {})
    origin = fields["meta"].pop("imported", None)
    origin = origin if isinstance(origin, dict) else {}
    return _Version(fields, str(origin.get("recorded_at") or getattr(revision, "recorded_at", "")), origin.get("id"))
