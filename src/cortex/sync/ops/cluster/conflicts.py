"""Operations that list and resolve conflicts between concurrent changes on different nodes."""

from typing import Annotated, Any, ClassVar, Literal

from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict, NotFound, RevisionConflict
from cortex.ledger.chain import LogAppender
from cortex.ledger.encoding import compute_fact_digest
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.changes import facts
from cortex.memory.facts import lookup
from cortex.memory.model import Fact, RevisionContent, get_fact_fields
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Cli, Order, Request, Steps, operation

Choice = Literal["kept", "other"]


class ConflictSide(Result, frozen=True, kw_only=True):
    """One of two competing revisions. If it was retracted, `origin`, `actor` and `at` describe the retraction.

    `fields` holds the fields, other than the content, in which the two revisions differ.
    """

    rev: str
    origin: str
    revision: int
    content: str
    actor: str
    at: str
    retracted: bool
    fields: dict[str, Any]


class FactConflict(Result, frozen=True, kw_only=True):
    """A conflict. `kept` is the fact's newest revision on every node, and `other` is the change that lost."""

    fact_id: str
    project: str
    kept: ConflictSide
    other: ConflictSide
    found_at: str
    settled_at: str | None


class ConflictList(Result, frozen=True, kw_only=True):
    """A page of conflicts, newest first. `open` counts the unresolved conflicts on all pages."""

    conflicts: list[FactConflict]
    open: int
    next: str | None


class ListConflicts(Request[ConflictList], frozen=True, kw_only=True):
    """List conflicts."""

    settled: Annotated[bool, Meta(description="Include resolved conflicts.")] = False
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: (
        Annotated[str, fields.pattern("[0-9a-f-]{38,46}", "a cursor", "The `next` value of the previous page.")] | None
    ) = None


@operation(
    "cluster.conflicts",
    effect="read",
    runs_on="server",
    method="cluster_conflicts",
    cli=(Cli("cluster conflicts"),),
    http=("GET /v1/cluster/conflicts",),
    access=Access(confined=True),
    steps=Steps(following="none"),
)
async def list_conflicts(ctx: Context, request: ListConflicts) -> ConflictList:
    """List facts that two nodes or devices changed concurrently, with both texts."""
    within, bindings = ctx.reach.to_sql("p.name")
    source = (
        "FROM conflict_log AS c CROSS JOIN fact AS f ON f.id = c.fact_id"
        f" CROSS JOIN project AS p ON p.id = f.project_id WHERE {within}"
    )

    def read(tx: Tx) -> ConflictList:
        rows: list[Any] = tx.execute(
            f"SELECT c.kept, c.other, c.found_at, c.settled_at {source} AND (:settled OR c.settled_at IS NULL)"
            " AND (:cursor IS NULL OR c.other < :cursor) ORDER BY c.other DESC LIMIT :limit",
            {**bindings, "settled": request.settled, "cursor": request.cursor, "limit": request.limit + 1},
        ).fetchall()
        page = []
        size = 0
        for row in rows[: request.limit]:
            page.append(_read_conflict(tx, *row))
            size += len(page[-1].kept.content) + len(page[-1].other.content)
            if size >= limits.PAGE_BYTES_MAX:
                break
        count = query_integer(tx, f"SELECT count(*) {source} AND c.settled_at IS NULL", bindings)
        return ConflictList(conflicts=page, open=count, next=page[-1].other.rev if len(rows) > len(page) else None)

    return await ctx.database.read(read)


def _read_conflict(tx: Tx, kept: str, other: str, found_at: str, settled_at: str | None) -> FactConflict:
    winner = _read_revision(tx, kept)
    loser = _read_revision(tx, other)
    differing = [name for name in FACT_FIELDS if name != "content" and getattr(winner, name) != getattr(loser, name)]
    return FactConflict(
        fact_id=winner.id,
        project=winner.project,
        kept=_read_side(tx, kept, winner, differing),
        other=_read_side(tx, other, loser, differing),
        found_at=found_at,
        settled_at=settled_at,
    )


def _read_revision(tx: Tx, rev: str) -> Fact:
    return lookup.get_revision(tx, query_integer(tx, "SELECT id FROM revision WHERE rev = ?", (rev,)))


def _read_side(tx: Tx, rev: str, fact: Fact, differing: list[str]) -> ConflictSide:
    rows: Any = tx.execute(
        "SELECT t.kind = 'retract', t.ts, l.origin, t.actor FROM transactions AS t CROSS JOIN ledger_log AS l"
        " ON l.id = t.log WHERE t.subject = ?1 AND (t.rev = ?2 OR t.kind = 'retract' AND t.parent = ?2"
        " AND t.digest IS NULL) ORDER BY 1 DESC, 2 DESC, 3 LIMIT 1",  # an earlier retraction may be undone
        (fact.id, rev),
    )
    [(retracted, at, origin, actor)] = rows
    return ConflictSide(
        rev=rev,
        origin=origin,
        revision=fact.revision,
        content=fact.content,
        actor=actor,
        at=at,
        retracted=bool(retracted),
        fields={name: getattr(fact, name) for name in differing},
    )


class SettledConflict(Result, frozen=True, kw_only=True):
    """The fact after the change, and the number of conflicts that were resolved."""

    fact: Fact
    settled: int


class SettleConflict(Request[SettledConflict], frozen=True, kw_only=True):
    """Resolve a conflict."""

    id: fields.FactId
    keep: Annotated[
        Choice,
        Meta(description="The side to keep: `kept` leaves the fact as it is, `other` applies the losing change."),
    ]
    other: (
        Annotated[str, Meta(description="The `rev` of the losing side, if there are several.", max_length=64)] | None
    ) = None
    kept: (
        Annotated[str, Meta(description="Fail unless the winning side still has this `rev`.", max_length=64)] | None
    ) = None


class ConflictSettled(Command[SettledConflict], frozen=True, kw_only=True, tag="conflict_settled"):
    """The command that resolves a fact's conflicts. It is recorded in the ledger, so it reaches every node."""

    order: ClassVar[Order] = "gossip"

    fact_id: str
    choice: SettleConflict
    salt: bytes

    def apply(self, tx: Tx, log: LogAppender) -> SettledConflict:
        losers = self._find_losers(tx)
        if self.choice.keep == "other":
            self._apply_losing_change(tx, log, losers[0])
        fact = lookup.get_current(tx, self.fact_id)
        newest: Any = tx.execute(
            f"SELECT r.salt, {lookup.FIELD_COLUMNS} FROM revision AS r WHERE r.id = ?", (lookup.find_row_id(tx, fact),)
        ).fetchone()
        for rev in losers:
            digest = compute_fact_digest(newest[0], newest[1:])
            log.add("retract", subject=fact.id, project=fact.project, parent=rev, digest=digest)
            tx.execute("UPDATE conflict_log SET settled_at = ? WHERE fact_id = ? AND other = ?", (log.ts, fact.id, rev))
        return SettledConflict(fact=fact, settled=len(losers))

    def _find_losers(self, tx: Tx) -> list[str]:
        rows: Any = tx.execute(
            "SELECT other FROM conflict_log WHERE fact_id = ? AND settled_at IS NULL ORDER BY other", (self.fact_id,)
        )
        losers = [rev for (rev,) in rows if self.choice.other in {None, rev}]
        newest = query_value(
            tx, "SELECT rev FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT 1", (self.fact_id,)
        )
        if not losers or newest is None:
            raise NotFound(f"fact {self.fact_id} has no such open conflict", "`cortex cluster conflicts` lists them")
        if self.choice.kept not in {None, newest}:
            raise RevisionConflict(
                f"fact {self.fact_id} has changed since you read the conflict", "read the conflict again"
            )
        if self.choice.keep == "other" and len(losers) > 1:
            raise Conflict(
                f"fact {self.fact_id} has {len(losers)} open conflicts",
                f"choose one with `other` (`--other`), such as {losers[-1]}",
            )
        return losers

    def _apply_losing_change(self, tx: Tx, log: LogAppender, rev: str) -> None:
        loser = _read_revision(tx, rev)
        if _read_side(tx, rev, loser, []).retracted:
            facts.retract(tx, log, self.fact_id, None)
            return
        new = RevisionContent(id=loser.id, project=loser.project, **fields.as_stored(loser), salt=self.salt, dated=True)
        current = lookup.get_current(tx, self.fact_id)
        if current.retired_at is None:
            facts.revise(tx, log, new, None)
            return
        # The winning side was retracted. Overriding that retraction must not count as a new conflict.
        row_id = lookup.find_row_id(tx, current)
        overruled = str(query_value(tx, "SELECT rev FROM revision WHERE id = ?", (row_id,)))
        tx.execute("UPDATE revision SET retired_at = NULL WHERE id = ?", (row_id,))  # the merge rule retires it again
        facts.revise(tx, log, new, None)
        digest = compute_fact_digest(new.salt, get_fact_fields(new))
        log.add("retract", subject=new.id, project=new.project, parent=overruled, digest=digest)


@operation(
    "cluster.settle",
    effect="write",
    runs_on="server",
    order="gossip",
    file="needed",
    method="settle_conflict",
    positional=("id",),
    cli=(Cli("cluster settle ID"),),
    http=("POST /v1/cluster/conflicts/{id}/settle",),
    example={"id": "4f3a9c2e", "keep": "other"},
    access=Access(confined=True),
)
async def settle_conflict(ctx: Context, request: SettleConflict) -> SettledConflict:
    """Resolve a conflict on all nodes by choosing one side. Both texts stay in the fact's history."""
    fact_id = await ctx.database.read(lambda tx: lookup.resolve(tx, request.id, ctx.reach))
    return await ctx.journal.commit(
        ConflictSettled(actor=ctx.caller.actor, at=ctx.now(), fact_id=fact_id, choice=request, salt=ctx.new_salt())
    )
