"""The authorship of changes to a fact: the caller's name and the API key or sign-in that it used."""

from collections.abc import Iterable
from typing import Annotated, Any

from msgspec import Meta

from cortex.base import limits
from cortex.base.ids import shorten_id
from cortex.base.result import Result
from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden
from cortex.ledger import attribution, chain
from cortex.ledger.encoding import FACT_KINDS
from cortex.memory.gate.audience import OWNER, name_person
from cortex.memory.gate.tally_sql import SAME_STATEMENT
from cortex.memory.model import Fact
from cortex.memory.projects.project_aliases import has_sign_ins
from cortex.ops.context import Context
from cortex.sync.state import hub_state


class AuthorKey(Result, frozen=True, kw_only=True):
    """The API key or grant that was used for a change."""

    id: str
    name: str
    synced: Annotated[bool, Meta(description="True if the change came from a device through sync.")]
    person: Annotated[str | None, Meta(description="The id of the person `name`, if they had signed in.")] = None

    def describe(self) -> str:
        if self.person is not None:
            return f"signed in as {self.name}"
        return f"{'synced with' if self.synced else 'with'} API key {self.name}"


class FactChange(Result, frozen=True, kw_only=True):
    """One change to a fact. `actor` is the name that the caller declared."""

    kind: Annotated[str, Meta(description="The kind of change: fact, revise, retract, restore, settle or erase.")]
    revision: Annotated[int | None, Meta(description="The revision that the change created, if any.")]
    actor: str
    at: str
    api_key: Annotated[AuthorKey | None, Meta(description="Null if no API key is on record.")]


def find_author_key(tx: Tx, origin: str, idx: int) -> AuthorKey | None:
    key = attribution.find_key(tx, origin, idx)
    if key is None:
        return None
    person_id: Any = query_value(tx, "SELECT person_id FROM oauth_grant WHERE id = ?", (key.id,))
    return AuthorKey(id=key.id, name=key.name, synced=key.synced, person=person_id)


def find_person(tx: Tx, fact: Fact) -> str | None:
    """Return the name of the signed-in person who is the fact's author, as `lookup.AUTHOR` defines it."""
    entry: Any = tx.execute(
        "SELECT l.origin, same.idx FROM revision AS r, revision AS same JOIN ledger_log AS l ON l.id = same.log"
        f" WHERE r.fact_id = ? AND r.number = ? AND {SAME_STATEMENT} ORDER BY same.number LIMIT 1",
        (fact.id, fact.revision),
    ).fetchone()
    key = None if entry is None else find_author_key(tx, *entry)
    return key.name if key is not None and key.person is not None else None


def require_own_text(tx: Tx, person: str | None, fact_ids: Iterable[str]) -> None:
    """Raise Forbidden if erasing these facts would erase text that the person did not write. None may erase any."""
    if person is None:
        return
    own_names = _list_own_names(tx, person)
    for fact_id in fact_ids:
        if _has_others_text(tx, person, own_names, fact_id):
            raise Forbidden(
                f"cannot erase fact {shorten_id(fact_id)}: someone else wrote or changed it, or explained a vote on it",
                "revise or retract it instead, or ask a maintainer to erase it in their own terminal",
            )


def _list_own_names(tx: Tx, person: str) -> set[str]:
    """List the authors that count as a person. A hub without people is one person's, and so are all its devices."""
    from cortex.trust.ops.agents import vouching  # imported late: it loads the voting modules

    devices = hub_state.list_devices(tx)
    if person in devices and not (vouching.has_records(tx) or has_sign_ins(tx)):
        return {OWNER, *devices}
    return {person}


def _has_others_text(tx: Tx, person: str, own_names: set[str], fact_id: str) -> bool:
    from cortex.trust.ops.agents import vouching  # imported late: it loads the voting modules

    # A revision that only ends a fact adds no text.
    entries: Any = tx.execute(
        "SELECT l.origin, r.idx, t.actor FROM revision AS r JOIN ledger_log AS l ON l.id = r.log"
        " JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx WHERE r.fact_id = ?"
        " AND NOT EXISTS (SELECT 1 FROM revision AS same WHERE same.fact_id = r.fact_id AND same.number < r.number"
        f" AND ({SAME_STATEMENT} OR (same.content, same.type, same.tags, same.key, same.source, same.meta)"
        " IS (r.content, r.type, r.tags, r.key, r.source, r.meta)))",
        (fact_id,),
    ).fetchall()
    keys = (find_author_key(tx, origin, idx) for origin, idx, _ in entries)
    if not own_names.issuperset(OWNER if key is None else name_person(key.person, key.name) for key in keys):
        return True
    query = "SELECT agent_id FROM vote_reason LEFT JOIN vote_ledger USING (event_id) WHERE fact = ?"
    voters = {agent for (agent,) in tx.execute(query, (fact_id,))} - {actor for _, _, actor in entries}
    if not voters or own_names != {person}:  # on one person's hub, the voters are that person's agents
        return False
    holder = vouching.read_key_holder(tx, person) or vouching.read_signed_in(tx, person)
    return not voters.issubset(vouching.list_agents(tx, holder))


def list_changes(tx: Tx, fact_id: str) -> list[FactChange]:
    """List the changes to a fact, oldest first."""
    rows: list[Any] = tx.execute(
        "SELECT iif(t.kind = 'retract' AND t.digest IS NOT NULL, 'settle', t.kind), r.number, t.actor, t.ts, l.origin,"
        " t.idx FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log"
        " LEFT JOIN revision AS r ON r.log = t.log AND r.idx = t.idx WHERE t.subject = ?"
        f" AND t.kind IN {FACT_KINDS} ORDER BY t.ts, l.origin, t.idx LIMIT ?",
        (fact_id, limits.LEDGER_BATCH_MAX),
    ).fetchall()
    return [
        FactChange(kind=kind, revision=number, actor=actor, at=at, api_key=find_author_key(tx, origin, idx))
        for kind, number, actor, at, origin, idx in rows
    ]


def list_own_logs(tx: Tx, ctx: Context) -> list[chain.LogState]:
    return [log for log in chain.list_logs(tx) if log.seen is None or ctx.node_key.vkey(log.origin) == log.vkey]
