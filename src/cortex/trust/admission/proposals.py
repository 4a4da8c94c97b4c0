"""Proposals: facts that wait for admission to a reviewed project.

A proposal is an ordinary fact with a record in its `meta`. The record holds everything by which it would affect other
facts, such as its key, so no query needs to know of proposals in order to keep an admitted fact in force.
"""

from typing import Any

import msgspec
from msgspec import Struct

from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.memory.anchors.stored import META_KEY as ANCHORS_KEY
from cortex.memory.facts import application_data, lookup
from cortex.memory.gate import audience
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.model import PROPOSAL_KEY, Fact
from cortex.memory.versions import replacements, slots
from cortex.settings.project_detection import USER

# An SQL condition for the proposals (`r`) that have neither been retracted nor ended at `:now`. It uses their index.
_IS_UNDECIDED = (
    f"""instr(r.meta, '"{PROPOSAL_KEY}"') AND r.retired_at IS NULL AND {audience.IS_PROPOSAL}"""
    " AND ifnull(r.valid_until, '~') > :now"
)
# Nobody waits for a decision on a record of a session, or on something personal.
_PERSONAL_TYPES = (audience.PREFERENCE, "episode")
_WANTS_PIN = f"""r.meta ->> '$."{PROPOSAL_KEY}".wants_pin' IS 1"""
_IS_PERSONAL = f"(r.type IN {_PERSONAL_TYPES} OR p.name = '{USER}')"
# The review never lists the items of framework adapters.
_NEEDS_DECISION = f"r.type NOT IN {application_data.TYPES} AND ({_WANTS_PIN} OR NOT {_IS_PERSONAL})"
_INDEXED = "FROM revision AS r INDEXED BY revision_proposed JOIN project AS p ON p.id = r.project_id"
# Cortex's other keys link a fact to other facts, or say that it is from a file.
_KEPT_META_KEYS = (ANCHORS_KEY, "cortex.scope", "cortex.message_id", "cortex.sent_at", "cortex.utc_offset")


class Proposed(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The record of a proposal. `by` is its author, as `audience.name_person` identifies them."""

    by: str
    key: str | None = None
    thread: str | None = None
    seq: int | None = None
    replaces: tuple[str, ...] = ()
    # True for a preference that its author has shared. Only a pin takes it to the team.
    wants_pin: bool = False


def read_proposed(meta: dict[str, Any] | None) -> Proposed | None:
    if not meta or PROPOSAL_KEY not in meta:
        return None
    try:
        return msgspec.convert(meta[PROPOSAL_KEY], Proposed)
    except msgspec.ValidationError:  # an imported file can have any `meta`
        return Proposed(by="?")


def is_reserved_key(name: str) -> bool:
    """Check for a `meta` key that the author of a proposal may not set."""
    return name not in _KEPT_META_KEYS and (name.startswith("cortex.") or name == "imported")


def needs_decision(kind: str, project: str) -> bool:
    return kind not in _PERSONAL_TYPES and project != USER


def is_private_to(tx: Tx, fact: Fact, person: str) -> bool:
    """Check whether a revision enters only this person's briefings. They may then change it without review."""
    if (record := read_proposed(fact.meta)) is not None:
        return record.by == person
    return audience.is_personal(fact) and audience.find_author(tx, fact) == person


def list_waiting(tx: Tx, filters: Filters, now: str) -> list[str]:
    """List the ids of the proposals that wait for a decision in the filtered projects, oldest first."""
    if not tx.table_exists("main", "admission_policy"):  # a hook reads a database without migrating it
        return []
    reviewer = filters.reader.as_maintainer()
    narrow, bindings = Filters(reader=reviewer, projects=filters.projects).withhold("false").to_sql()
    return list_undecided(tx, now, f"{_NEEDS_DECISION} AND {narrow}", bindings)


def describe_queue(count: int) -> str:
    return f"{format_count(count, 'proposal')} to decide: run `cortex review --kind unconfirmed`."


def list_undecided(tx: Tx, now: str, condition: str, bindings: dict[str, Any]) -> list[str]:
    """List the ids of the proposals that meet an SQL condition on `r` and `p`, oldest first."""
    query = f"SELECT r.fact_id {_INDEXED} WHERE {_IS_UNDECIDED} AND {condition} ORDER BY r.id"
    return [str(fact_id) for (fact_id,) in tx.execute(query, {**bindings, "now": now})]


def list_replaced(tx: Tx, proposal: Fact, record: Proposed, now: str) -> list[Fact]:
    """Return the facts that a proposal's `replaces` would end. One that has been replaced stands for its successor."""
    facts = {}
    for fact_id in record.replaces:
        history = lookup.read_history(tx, fact_id)
        if not history:
            continue
        later = replacements.read_later(tx, history[-1], EVERYWHERE)
        fact = lookup.get_current(tx, later[-1].id) if later else history[-1]
        is_in_force = fact.retired_at is None and (fact.valid_until or "~") > now
        if is_in_force and fact.id != proposal.id and fact.project == proposal.project:
            facts[fact.id] = fact
    return list(facts.values())


def list_displaced(tx: Tx, proposal: Fact, now: str) -> list[Fact]:
    """Return the facts that would leave briefings if a proposal were admitted."""
    record = read_proposed(proposal.meta)
    if record is None:
        return []
    facts = list_replaced(tx, proposal, record, now)
    holder = slots.find_current_id(tx, proposal.project, record.key, max(now, proposal.valid_from))
    if holder is not None and all(fact.id != holder for fact in facts):
        facts.append(lookup.get_current(tx, holder))
    return facts
