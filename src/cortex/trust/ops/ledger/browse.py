"""The reads behind the dashboard's pages of the ledger and of an agent.

They are variants of `ledger.history`, so `invoke` checks their permissions. No other interface offers them.
"""

from collections.abc import Awaitable, Callable
from typing import Annotated, Any, Literal, get_type_hints

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx
from cortex.errors import NotFound
from cortex.ledger import chain
from cortex.ledger.mark_entries import ENTRY_KIND, PREFIX
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.states import IS_NOT_REWOUND
from cortex.memory.model import Fact
from cortex.memory.ops.facts.authors import AuthorKey, find_author_key
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Operation, Private, Request
from cortex.settings import holds_projects
from cortex.trust.ops.ledger.ledger import ledger_history
from cortex.trust.votes.log import read_state

ENTRIES_SHOWN = 30
# No index has the project or the agent of an entry, so a page looks at this many entries at most.
ENTRIES_EXAMINED_MAX = 5_000
DAY_VOTES_MAX = 10

EntryNumber = Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]


class Subject(Struct, frozen=True):
    """The fact that an entry concerns, or the reason why its text is not shown."""

    fact: Fact | None = None
    withheld: Literal["forgotten", "user", "episode", "connected", "unavailable"] | None = None


class ChangeEntry(Struct, frozen=True, kw_only=True):
    """An entry of the facts' log. `mark` is the kind of mark, and `is_set` is false if the entry removes it."""

    idx: int
    kind: str
    mark: str | None
    is_set: bool
    project: str | None
    actor: str
    api_key: AuthorKey | None
    at: str
    hash: str
    subject: Subject | None


class VoteEntry(Struct, frozen=True, kw_only=True):
    """An entry of the vote ledger. `value` is a vote, a resolution or a trust level."""

    idx: int
    kind: str
    agent: str | None
    value: int | str | None
    reason: str | None
    at: str
    hash: str
    event_id: str
    subject: Subject | None


class EntryPage(Struct, frozen=True, kw_only=True):
    """Entries, newest first. `older` is the `before` of the next page. `origins` names all logs of facts."""

    entries: list[ChangeEntry] | list[VoteEntry] = []
    older: int | None = None
    origin: str | None = None
    origins: list[str] = []


class ListChanges(Request[EntryPage], frozen=True, kw_only=True):
    """List the entries of a log of facts. The default is this node's log."""

    project: fields.Project | None = None
    origin: Annotated[str, Meta(max_length=200)] | None = None
    before: EntryNumber | None = None


class ListVoteEntries(Request[EntryPage], frozen=True, kw_only=True):
    """List the entries of the vote ledger."""

    project: fields.Project | None = None
    agent: Annotated[str, Meta(max_length=200)] | None = None
    before: EntryNumber | None = None


class ScoredVote(Struct, frozen=True):
    """A vote that changed its agent's reputation on a day, which counts from 1970."""

    day: int
    has_agreed: bool
    entry: VoteEntry


class ScoredVotes(Struct, frozen=True):
    votes: list[ScoredVote]


class ListScoredVotes(Request[ScoredVotes], frozen=True, kw_only=True):
    """List up to DAY_VOTES_MAX of an agent's scored votes for each day in a range."""

    agent: str
    first_day: int
    last_day: int


def _declare(*, confined: bool) -> Callable[[Callable[[Context, Any], Awaitable[Struct]]], Operation]:
    def declare(run: Callable[[Context, Any], Awaitable[Struct]]) -> Operation:
        hints = get_type_hints(run)
        return structs.replace(
            ledger_history,
            request=hints["request"],
            response=hints["return"],
            run=run,
            runs_on="server",
            access=Access(confined=confined),
            private=Private(),
        )

    return declare


# A fact's present project decides who may see its entries, because a project can be renamed.
_PROJECT = "coalesce(p.name, t.project, '')"
# `marks.is_mark` and `marks.read_fact_id` in SQL.
_CHANGED_FACT = (
    f"iif(t.kind = '{ENTRY_KIND}' AND t.subject GLOB '{PREFIX}*', lower(printf('%s-%s-%s-%s-%s',"
    " hex(substr(t.digest, 1, 4)), hex(substr(t.digest, 5, 2)), hex(substr(t.digest, 7, 2)),"
    " hex(substr(t.digest, 9, 2)), hex(substr(t.digest, 11, 6)))), t.subject)"
)
_CHANGES = (
    f"SELECT t.idx, t.kind, t.subject, f.id, t.digest, {_PROJECT}, t.actor, t.ts, lower(hex(t.hash))"
    f" FROM transactions AS t LEFT JOIN fact AS f ON f.id = {_CHANGED_FACT}"
    " LEFT JOIN project AS p ON p.id = f.project_id"
    " WHERE t.log = :log AND t.idx < :before AND t.idx >= :first AND {within}"
    f" AND (:project IS NULL OR {_PROJECT} = :project) ORDER BY t.idx DESC LIMIT :limit"
)
_VOTED_FACT = "ifnull(v.fact_id, v.event ->> 'fact')"
_VOTE_COLUMNS = (
    "v.id - 1, v.kind, ifnull(v.agent_id, v.event ->> 'agent'), coalesce(v.vote, v.event ->> 'truth',"
    " v.event ->> 'trust'), (SELECT reason FROM vote_reason WHERE event_id = v.event_id), v.timestamp,"
    f" lower(hex(v.hash)), v.event_id, {_VOTED_FACT}, ifnull(v.fact_digest, unhex(v.event ->> 'fact_digest'))"
)
_VOTES = (
    f"SELECT {_VOTE_COLUMNS} FROM vote_ledger AS v"
    f" LEFT JOIN fact AS f ON f.id = {_VOTED_FACT} LEFT JOIN project AS p ON p.id = f.project_id"
    " WHERE v.id <= :before AND v.id > :first AND (:project IS NULL OR p.name = :project)"
    " AND (:agent IS NULL OR ifnull(v.agent_id, v.event ->> 'agent') = :agent) ORDER BY v.id DESC LIMIT :limit"
)
_SCORED = (
    f"SELECT s.day, s.agreed > 0, {_VOTE_COLUMNS} FROM (SELECT j.day, j.agreed, c.leaf,"
    " row_number() OVER (PARTITION BY j.day ORDER BY j.agreed, c.leaf DESC) AS place FROM vote_current AS c"
    " JOIN vote_judged AS j ON j.fact = c.fact AND j.digest = c.digest AND j.agent = c.agent"
    " WHERE c.agent = ? AND j.amount_e6 > 0 AND j.day BETWEEN ? AND ?) AS s"
    " JOIN vote_ledger AS v ON v.id = s.leaf + 1 WHERE s.place <= ? ORDER BY s.day DESC, s.place"
)
_FACT = "SELECT p.name, f.erased_at FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
# The revision with the entry's digest, or else the latest one at its time.
_REVISION = (
    "SELECT r.id FROM revision AS r LEFT JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx"
    f" WHERE r.fact_id = ? AND {IS_NOT_REWOUND}"
    " ORDER BY t.digest IS ? DESC, r.recorded_at <= ? DESC, r.number DESC LIMIT 1"
)


@_declare(confined=True)
async def list_changes(ctx: Context, request: ListChanges) -> EntryPage:
    project = request.project and fields.project_name(ctx, request.project)
    within, patterns = ctx.reach.to_sql(_PROJECT)

    def read(tx: Tx) -> EntryPage:
        logs = chain.list_logs(tx)
        if not logs:
            return EntryPage()
        log = logs[-1] if request.origin is None else chain.find_log(tx, request.origin)
        if log is None:
            raise NotFound(f"unknown log {request.origin!r}", "open Ledger from the menu")
        bindings = {**patterns, "log": log.id, "project": project}
        rows, older = _read_rows(tx, _CHANGES.format(within=within), bindings, log.size, request.before)
        return EntryPage(
            entries=[_build_change(tx, ctx, log.origin, row) for row in rows],
            older=older,
            origin=log.origin,
            origins=[log.origin for log in logs],
        )

    return await ctx.database.read(read)


@_declare(confined=False)
async def list_vote_entries(ctx: Context, request: ListVoteEntries) -> EntryPage:
    bindings = {"project": request.project and fields.project_name(ctx, request.project), "agent": request.agent}

    def read(tx: Tx) -> EntryPage:
        size: Any = tx.execute("SELECT ifnull(max(id), 0) FROM vote_ledger").get
        rows, older = _read_rows(tx, _VOTES, bindings, size, request.before)
        return EntryPage(entries=[_build_vote(tx, ctx, row) for row in rows], older=older)

    return await ctx.database.read(read)


@_declare(confined=False)
async def list_scored_votes(ctx: Context, request: ListScoredVotes) -> ScoredVotes:
    def read(tx: Tx) -> ScoredVotes:
        bindings = (request.agent, request.first_day, request.last_day, DAY_VOTES_MAX)
        rows: list[Any] = tx.execute(_SCORED, bindings).fetchall()
        return ScoredVotes([ScoredVote(row[0], bool(row[1]), _build_vote(tx, ctx, row[2:])) for row in rows])

    return await ctx.database.read(read)


def list_public_keys(tx: Tx) -> list[str]:
    """List the verification keys of the logs of facts and of the vote ledger."""
    return [log.vkey for log in (*chain.list_logs(tx), read_state(tx)) if log is not None]


def _read_rows(
    tx: Tx, query: str, bindings: dict[str, Any], size: int, before: int | None
) -> tuple[list[Any], int | None]:
    """Return a page's rows, which begin with their entry's number, and the `before` of the next page."""
    before = size if before is None else min(before, size)
    first = max(0, before - ENTRIES_EXAMINED_MAX)
    window = {"before": before, "first": first, "limit": ENTRIES_SHOWN + 1}
    rows: list[Any] = tx.execute(query, bindings | window).fetchall()
    if len(rows) > ENTRIES_SHOWN:
        return rows[:-1], rows[-2][0]
    return rows, first or None


def _build_change(tx: Tx, ctx: Context, origin: str, row: Any) -> ChangeEntry:
    idx, kind, subject_id, fact_id, digest, project, actor, at, entry_hash = row
    is_mark = marks.is_mark(kind, subject_id) and digest is not None
    return ChangeEntry(
        idx=idx,
        kind="settle" if kind == "retract" and digest is not None else kind,
        mark=subject_id[:8] if is_mark else None,
        is_set=is_mark and any(digest[24:]),
        project=None if is_user_project(project) else project or None,
        actor=actor,
        api_key=find_author_key(tx, origin, idx),
        at=at,
        hash=entry_hash,
        subject=_read_subject(tx, ctx, fact_id, digest, at),
    )


def _build_vote(tx: Tx, ctx: Context, row: Any) -> VoteEntry:
    idx, kind, agent, value, reason, at, entry_hash, event_id, fact_id, digest = row
    subject = None
    if fact_id is not None:
        subject = _read_subject(tx, ctx, fact_id, digest, at) or Subject(withheld="unavailable")
    return VoteEntry(
        idx=idx,
        kind=kind,
        agent=agent,
        value=value,
        reason=reason if subject and subject.fact else None,  # a reason may quote its fact
        at=at,
        hash=entry_hash,
        event_id=event_id,
        subject=subject,
    )


def _read_subject(tx: Tx, ctx: Context, fact_id: str | None, digest: bytes | None, at: str) -> Subject | None:
    """Read the fact that an entry names. Return None if the entry is not about a fact."""
    row: Any = tx.execute(_FACT, (fact_id,)).fetchone()
    if row is None:
        return None
    project, erased_at = row
    if not ctx.reach.includes(project):
        return Subject(withheld="unavailable")
    if is_user_project(project):
        return Subject(withheld="user")
    if erased_at is not None:
        return Subject(withheld="forgotten")
    if ctx.caller.grant.is_owner and not holds_projects(ctx.settings, project):
        return Subject(withheld="connected")  # the local copy is outdated, and its server may have erased the text
    row_id: Any = tx.execute(_REVISION, (fact_id, digest, at)).get
    if row_id is None:
        return Subject(withheld="unavailable")
    fact = lookup.get_revision(tx, row_id)
    return Subject(withheld="episode") if fact.type == "episode" else Subject(fact)  # an episode quotes prompts
