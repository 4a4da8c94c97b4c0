"""Replacing facts. The old facts are ended in the same transaction that stores or revises the new one."""

from collections.abc import Iterable, Sequence
from typing import Annotated, Any

import msgspec
from msgspec import Meta, structs

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.errors import Conflict, Invalid
from cortex.ledger.chain import LogAppender
from cortex.memory.changes import facts
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.tally_sql import select_tally
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import (
    GIT_META_KEY,
    PROPOSAL_KEY,
    TEAM_META_KEY,
    ChainFact,
    Fact,
    RevisionContent,
    get_git_state,
    is_resolved_false,
)
from cortex.memory.versions import replacements
from cortex.memory.versions.replacements import REPLACED_BY, REPLACES_SHARED
from cortex.ops import fields
from cortex.sessions.kept import turns
from cortex.settings.project_detection import USER

# The maximum number of facts that one request may replace. Removing more needs the `admin` scope (`cortex retract` with
# a filter).
REPLACES_MAX = 20

Replaces = Annotated[
    list[fields.FactId],
    Meta(
        description="Ids of older facts that this one replaces. They end, but keep their history.",
        max_length=REPLACES_MAX,
    ),
]

_MICROSECOND = 1e-6
_TIED = (
    "SELECT o.fact_id FROM revision AS r JOIN revision AS o ON o.project_id = r.project_id AND o.key = r.key"
    " AND o.valid_from = r.valid_from AND o.rev > r.rev AND o.retired_at IS NULL"
    " WHERE r.fact_id = ? AND r.retired_at IS NULL ORDER BY o.rev"
)


def resolve_all(tx: Tx, names: Iterable[str], reach: ProjectAccess, now: str) -> tuple[str, ...]:
    """Resolve the ids of the facts to replace. An earlier version stands for the latest one."""
    from cortex.memory.versions import versions  # imported late: most stores replace nothing

    return tuple(dict.fromkeys(versions.find_latest(tx, lookup.resolve(tx, name, reach), now) for name in names))


def choose_time(tx: Tx, now: str) -> str:
    """Choose a replacement time after every recorded change, so that even a fact stored just now can be ended."""
    return times.add_seconds(
        compute_effective_now(tx, times.add_seconds(now, seconds=-_MICROSECOND)), seconds=_MICROSECOND
    )


def choose_end(old: Fact, since: str, now: str) -> str:
    """Choose when a replaced fact ends: at `since` if that is after the fact's start, and otherwise now."""
    end = since if since > old.valid_from else max(now, times.add_seconds(old.valid_from, seconds=_MICROSECOND))
    return min(end, old.valid_until or end)


def check_replaceable(old: Fact, project: str) -> None:
    turns.refuse_turn(old.type)
    fault = f"cannot replace fact {shorten_id(old.id)}"
    if old.retired_at is not None:
        raise Conflict(f"{fault}: it was retracted at {old.retired_at}", "leave it out of `replaces`")
    if project != old.project and USER not in (project, old.project):
        raise Invalid(
            f"{fault}: it is in the project {old.project!r}, not in {project!r}", "store the new fact in that project"
        )


def check_successor(new: Fact) -> None:
    """Raise Conflict if `new` is not allowed to replace other facts. This also prevents cycles."""
    fault = f"fact {shorten_id(new.id)} cannot replace another"
    if new.retired_at is not None:
        raise Conflict(f"{fault}: it was retracted", "store it again if it is true")
    if is_resolved_false(new):
        raise Conflict(f"{fault}: a person resolved it as false", "use another text")
    if replacements.read_link(new) is not None:
        raise Conflict(f"{fault}: it has itself been replaced", f"restore it first: {describe_undo(new.id)}")


def refuse_replaced(old: Fact, later: Sequence[ChainFact]) -> None:
    """Raise Conflict if `old` has a successor that was not retracted. `later` is its chain of successors."""
    if later and not later[0].retracted:
        newest = next(one for one in reversed(later) if not one.retracted)
        raise Conflict(
            f"cannot replace fact {shorten_id(old.id)}: it was already replaced by {shorten_id(later[0].id)}",
            f"replace {shorten_id(newest.id)} if that is outdated too, or leave it out of `replaces`",
        )


def describe_undo(fact_id: str) -> str:
    return f"`cortex revise {shorten_id(fact_id)} --clear valid_until`"


def end_replaced(
    tx: Tx,
    log: LogAppender,
    new: Fact,
    old_ids: Sequence[str],
    *,
    since: str,
    now: str,
    reach: ProjectAccess,
    passes_pin: bool = True,
) -> list[ChainFact]:
    """End each old fact at `since`, and pass its pin to `new`. Skip facts that `new` has already replaced."""
    check_successor(new)
    if is_user_project(new.project):
        from cortex.sessions.learned.messages import is_open, list_repeats  # imported late for fast start-up

        old_ids = [*old_ids, *(fact.id for fact in list_repeats(tx, old_ids) if is_open(fact) and fact.id != new.id)]
    ended = []
    for fact_id in old_ids:
        old = lookup.get_current(tx, lookup.resolve(tx, fact_id, EVERYWHERE))  # it may have been forgotten meanwhile
        _check_pair(old, new)
        later = replacements.read_later(tx, old, reach)
        if not later or later[0].id != new.id:
            refuse_replaced(old, later)
            if passes_pin:
                marks.pass_pin(tx, log, old.id, new.id, new.project)
            old = _end_fact(tx, log, old, new.id, choose_end(old, since, now), old_ids)
        ended.append(replacements.to_chain_fact(old))
    return ended


def _check_pair(old: Fact, new: Fact) -> None:
    if old.id == new.id:
        raise Invalid(
            f"fact {shorten_id(old.id)} cannot replace itself", "change the text, or leave it out of `replaces`"
        )
    check_replaceable(old, new.project)
    if new.key is not None and (new.project, new.key) == (old.project, old.key) and new.valid_from < old.valid_from:
        raise Invalid(
            f"cannot replace fact {shorten_id(old.id)}: it has the same key and begins later, at {old.valid_from}",
            "pass a later valid_from, or retract that fact if it was never true",
        )


def _end_fact(tx: Tx, log: LogAppender, old: Fact, new_id: str, end: str, ending: Sequence[str]) -> Fact:
    tied: list[Any] = tx.execute(_TIED, (old.id,)).fetchall()
    ended = record_again(tx, log, structs.replace(old, valid_until=end, meta={**(old.meta or {}), REPLACED_BY: new_id}))
    # If several values of a key start at the same time, the last one recorded wins. Record the other values again, so
    # that the ended fact does not win.
    for (fact_id,) in tied:
        if fact_id not in ending:
            record_again(tx, log, lookup.get_current(tx, fact_id))
    return ended


def record_again(tx: Tx, log: LogAppender, fact: Fact) -> Fact:
    """Write a revision that reuses the salt. That preserves the fact's author and votes (`gate/tally_sql.py`)."""
    content = RevisionContent(
        id=fact.id, project=fact.project, salt=read_salt(tx, fact), dated=True, **fields.as_stored(fact)
    )
    return facts.revise(tx, log, content, None)


def read_salt(tx: Tx, fact: Fact) -> bytes:
    salt = query_value(tx, "SELECT salt FROM revision WHERE fact_id = ? AND number = ?", (fact.id, fact.revision))
    assert isinstance(salt, bytes)
    return salt


def has_votes(tx: Tx, fact: Fact) -> bool:
    sql = f"SELECT {select_tally('1')} FROM revision AS r WHERE r.fact_id = ? AND r.number = ?"
    return bool(tx.execute(sql, (fact.id, fact.revision)).get)


def carry_links(before: Fact, after: Fact, now: str) -> Fact:
    """Preserve the replacement links when a revision sets `meta`. Drop the successor link if the fact is reopened."""
    meta = carry_git_state(before, after)
    meta.pop(TEAM_META_KEY, None)  # otherwise a revision could pass its text off as reviewed
    meta.pop(PROPOSAL_KEY, None)
    for name in (TEAM_META_KEY, PROPOSAL_KEY, REPLACED_BY, REPLACES_SHARED):
        if name in (before.meta or {}):
            meta.setdefault(name, (before.meta or {})[name])
    end = None if after.valid_until is None else str(after.valid_until)
    if replacements.read_link(before) is not None and (end is None or end > max(now, before.valid_until or "")):
        del meta[REPLACED_BY]
    return after if meta == (after.meta or {}) else structs.replace(after, meta=meta or None)


def carry_git_state(before: Fact, after: Fact) -> dict[str, Any]:
    """Return a revision's `meta`. Git's author stays with the text and its date with the start. Neither can be set."""
    meta = dict(after.meta or {})
    state = dict(get_git_state(before.meta))
    if not state:
        meta.pop(GIT_META_KEY, None)
        return meta
    if after.content != before.content:
        state.pop("author", None)
        state.pop("commit", None)
    if str(after.valid_from) != before.valid_from:
        state["date"] = "stated"
    return meta | {GIT_META_KEY: state}


def only_ends_or_reopens(before: Fact, after: RevisionContent) -> bool:
    previous = fields.as_stored(before)
    meta = msgspec.json.decode(after.meta or "{}")
    return (
        (REPLACED_BY in meta or REPLACED_BY in (before.meta or {}))
        and (replacements.strip_links(meta) or None) == (replacements.strip_links(before.meta) or None)
        and all(getattr(after, name) == previous[name] for name in previous.keys() - {"meta", "valid_until"})
    )


def describe_retraction(tx: Tx, fact: Fact, reach: ProjectAccess) -> list[str]:
    """List the facts that remain ended after their successor was retracted. Give the command that restores each."""
    return [
        f"Fact {shorten_id(old.id)}, which it replaced, stays ended. To restore it: {describe_undo(old.id)}."
        for old in replacements.list_predecessors(tx, fact, reach)[:REPLACES_MAX]
    ]
