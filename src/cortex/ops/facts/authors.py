"""The authorship of changes to a fact: the caller's name and the API key that it used."""

from typing import Annotated, Any

from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.ledger import attribution, chain
from cortex.ops.context import Context


class AuthorKey(Result, frozen=True, kw_only=True):
    """The API key that was used for a change."""

    id: str
    name: str
    synced: Annotated[bool, Meta(description="True if the change came from a device through sync.")]

    def describe(self) -> str:
        return f"{'synced with' if self.synced else 'with'} API key {self.name}"


class FactChange(Result, frozen=True, kw_only=True):
    """One change to a fact. `actor` is the name that the caller declared."""

    kind: Annotated[str, Meta(description="The kind of change: fact, revise, retract, settle or erase.")]
    revision: Annotated[int | None, Meta(description="The revision that the change created, if any.")]
    actor: str
    at: str
    api_key: Annotated[AuthorKey | None, Meta(description="Null if no API key is on record.")]


def find_author_key(tx: Tx, origin: str, idx: int) -> AuthorKey | None:
    key = attribution.find_key(tx, origin, idx)
    return None if key is None else AuthorKey(id=key.id, name=key.name, synced=key.synced)


def list_changes(tx: Tx, fact_id: str) -> list[FactChange]:
    """List the changes to a fact, oldest first."""
    rows: list[Any] = tx.execute(
        "SELECT iif(t.kind = 'retract' AND t.digest IS NOT NULL, 'settle', t.kind), r.number, t.actor, t.ts, l.origin,"
        " t.idx FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log"
        " LEFT JOIN revision AS r ON r.log = t.log AND r.idx = t.idx WHERE t.subject = ?"
        " AND t.kind IN ('fact', 'revise', 'retract', 'erase') ORDER BY t.ts, l.origin, t.idx LIMIT ?",
        (fact_id, limits.LEDGER_BATCH_MAX),
    ).fetchall()
    return [
        FactChange(kind=kind, revision=number, actor=actor, at=at, api_key=find_author_key(tx, origin, idx))
        for kind, number, actor, at, origin, idx in rows
    ]


def list_own_logs(tx: Tx, ctx: Context) -> list[chain.LogState]:
    return [log for log in chain.list_logs(tx) if log.seen is None or ctx.node_key.vkey(log.origin) == log.vkey]
