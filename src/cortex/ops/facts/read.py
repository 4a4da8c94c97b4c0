"""Operations that read facts: show, list, history."""

import base64
import binascii
import hashlib
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import limits, times
from cortex.db.connect import Tx, value
from cortex.errors import Invalid, NotFound
from cortex.ledger import chain
from cortex.memory import change_order, lookup, pages, replacements, slots
from cortex.memory.anchors import stored
from cortex.memory.checks import fact_texts
from cortex.memory.lookup import Filters
from cortex.memory.model import Contradicts, Fact, Later, Replaced, ReplacedBy, SimilarTo, SlotNow, SlotValue
from cortex.memory.search import near_duplicates
from cortex.memory.tally_sql import select_tally
from cortex.memory.time_view import TimeView, effective_now
from cortex.memory.updates.reading import Source
from cortex.ops import fields
from cortex.ops.anchors.reading import attach_anchors, attach_to_all
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.facts.authors import FactChange, list_changes
from cortex.ops.operation import Cli, Request, Tool, operation
from cortex.ops.search import later_facts
from cortex.ops.votes.fact_votes import ShownVote, to_shown_vote
from cortex.ops.votes.last_resolution import AdminResolution, last_resolution
from cortex.votes import log as logs
from cortex.votes import standing

SHOWN_VOTES = 20


class Entry(Struct, frozen=True, kw_only=True):
    """Where the ledger recorded a revision, and what recomputes its digest (see docs/ledger.md)."""

    origin: str
    idx: int
    digest: str
    salt: str
    meta: Annotated[dict[str, Any] | None, Meta(description="Of an anchored fact: a copy of its `meta`.")] = None


class FactView(Fact, frozen=True, kw_only=True):
    """A fact with its ledger entry, what stands near it and, when asked for, its revisions and its slot's values."""

    entry: Entry
    unchanged: Annotated[
        bool, Meta(description="Whether it is what the ledger recorded; false where somebody edited the file.")
    ]
    slot_now: SlotNow
    similar_to: SimilarTo
    contradicts: Contradicts
    votes: Annotated[list[ShownVote], Meta(description="Current votes, at most 20: `cortex_votes` has all of them.")]
    missing: Annotated[list[str], Meta(description="What a verdict still lacks, where there are votes.")]
    resolution: AdminResolution | None
    revisions: list[Fact]
    slot: list[SlotValue]
    changes: list[FactChange] = []
    replaced: Replaced = []
    replaced_by: ReplacedBy = []
    later: Later = []


class ShowFact(Request[FactView], frozen=True, kw_only=True):
    """Show one fact."""

    id: fields.FactId
    known_at: fields.KnownAt | None = None
    history: Annotated[bool, Meta(description="With all revisions, and the values of its slot.")] = False
    consistency: Consistency = "local"


@operation(
    "fact.show",
    effect="read",
    order="local",
    method="show",
    cli=(Cli("show ID"),),
    mcp=Tool("memory", title="Show a fact"),
    http=("GET /v1/facts/{id}",),
    confined=True,
    example={"id": "4f3a9c2e"},
)
async def show(ctx: Context, request: ShowFact) -> FactView:
    """Show one fact in full.

    With where the ledger recorded it, its near duplicates and what contradicts it in its slot; with `history` also
    its revisions and the values of its slot.
    """

    def read(tx: Tx) -> FactView:
        fact = lookup.current(tx, lookup.resolve(tx, request.id, ctx.reach), request.known_at)
        slot = slots.values(tx, fact.project, fact.key, request.known_at) if request.history and fact.key else []
        now = effective_now(tx, ctx.now())
        seen = fields.view(None, request.known_at, now)
        return FactView(
            **structs.asdict(fact),
            entry=_entry(tx, fact),
            unchanged=fact_texts.is_recorded(tx, fact.id),
            slot_now=slots.current(tx, fact.project, fact.key, now, request.known_at),
            similar_to=near_duplicates.find_similar(tx, [fact], seen)[0],
            contradicts=near_duplicates.find_contradicting(tx, fact, request.known_at),
            **_voted(tx, fact),
            revisions=lookup.history(tx, fact.id) if request.history else [],
            slot=slot,
            changes=list_changes(tx, fact.id) if request.history else [],
            **_read_chain(tx, ctx, fact, request.known_at),
            later=later_facts.find_for_fact(
                [Source(tx, later_facts.scope_of_fact(ctx, fact, request.known_at))], seen, fact
            ),
        )

    await ctx.semantic_index.link_before_read(embeds=False)
    shown = await attach_anchors(ctx, await ctx.database.read(read))
    return structs.replace(shown, revisions=await attach_to_all(ctx, shown.revisions)) if request.history else shown


def _read_chain(tx: Tx, ctx: Context, fact: Fact, known_at: str | None = None) -> dict[str, Any]:
    """The facts that this one replaced and those that replaced it, as far as that was recorded at `known_at`."""
    earlier = replacements.read_earlier(tx, fact, ctx.reach)
    if known_at is not None:
        earlier = [old for old in earlier if lookup.current(tx, old.id).recorded_at <= known_at]
    return {"replaced": earlier, "replaced_by": replacements.read_later(tx, fact, ctx.reach)}


def _voted(tx: Tx, fact: Fact) -> dict[str, Any]:
    """The votes on a revision, and what a verdict still lacks where there are some."""
    log, digest = logs.get_log(tx), value(tx, _VOTED_DIGEST, (fact.id, fact.revision))
    if log is None or not isinstance(digest, bytes):
        return {"votes": [], "missing": [], "resolution": None}
    held = standing.current_votes(tx, log, fact.id, digest, SHOWN_VOTES)
    missing = standing.standing_of_text(tx, log, fact.id, digest).missing if held else []
    word = last_resolution(tx, fact.id, digest) if fact.resolved else None
    return {"votes": [to_shown_vote(tx, vote) for vote in held], "missing": missing, "resolution": word}


_VOTED_DIGEST = f"SELECT {select_tally('v.digest')} FROM revision AS r WHERE r.fact_id = ? AND r.number = ?"


def _entry(tx: Tx, fact: Fact) -> Entry:
    row = tx.execute(
        "SELECT l.origin, r.idx, lower(hex(t.digest)), lower(hex(r.salt)) FROM revision AS r"
        " JOIN ledger_log AS l ON l.id = r.log LEFT JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx"
        " WHERE r.fact_id = ? AND r.number = ?",
        (fact.id, fact.revision),
    ).fetchone()
    assert row is not None
    meta = fact.meta if stored.read_records(fact.meta) else None
    return Entry(origin=row[0], idx=row[1], digest=row[2] or "", salt=row[3], meta=meta)


class FactHistory(Struct, frozen=True, kw_only=True):
    """Every revision of a fact, oldest first, the values of its slot if it has a key, and who made each change."""

    revisions: list[Fact]
    slot: list[SlotValue]
    changes: list[FactChange] = []
    replaced: Replaced = []
    replaced_by: ReplacedBy = []


class ReadHistory(Request[FactHistory], frozen=True, kw_only=True):
    """Read a fact's history."""

    id: fields.FactId


@operation(
    "fact.history",
    effect="read",
    order="local",
    method="history",
    cli=(Cli("history ID"),),
    mcp=Tool("all", title="Read a fact's history"),
    http=("GET /v1/facts/{id}/history",),
    confined=True,
)
async def history(ctx: Context, request: ReadHistory) -> FactHistory:
    """Show every revision of a fact, who made it with which API key, what its slot held, and what it replaced."""

    def read(tx: Tx) -> FactHistory:
        fact_id = _resolve_or_name_eraser(tx, ctx, request.id)
        revisions = lookup.history(tx, fact_id)
        newest = revisions[-1]
        slot = slots.values(tx, newest.project, newest.key) if newest.key else []
        chain = _read_chain(tx, ctx, newest)
        return FactHistory(revisions=revisions, slot=slot, changes=list_changes(tx, fact_id), **chain)

    found = await ctx.database.read(read)
    return structs.replace(found, revisions=await attach_to_all(ctx, found.revisions))


def _resolve_or_name_eraser(tx: Tx, ctx: Context, name: str) -> str:
    """The fact's id. For a forgotten fact, the error says who erased it."""
    try:
        return lookup.resolve(tx, name, ctx.reach)
    except NotFound as error:
        fact_id = lookup.resolve(tx, name, ctx.reach, forgotten=True)
        erasure = next((change for change in list_changes(tx, fact_id) if change.kind == "erase"), None)
        if erasure is None:
            raise
        author = erasure.actor if erasure.api_key is None else f"{erasure.actor}, {erasure.api_key.describe()}"
        raise NotFound(f"{error.message} by {author}", f"`cortex ledger history {fact_id}` lists its changes") from None


class FactPage(Struct, frozen=True, kw_only=True):
    """A page of facts, the last changed first. `next` is the cursor of the following page, null on the last."""

    facts: list[Fact]
    next: str | None
    unchecked: Annotated[int, Meta(description="With `stale`: how many facts cite code that could not be checked.")] = 0


class ListFacts(Request[FactPage], frozen=True, kw_only=True):
    """List facts."""

    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    types: fields.Types = []
    tags: fields.HasTags = []
    key: fields.Key | None = None
    thread: fields.Thread | None = None
    verdicts: Annotated[
        list[Literal["contested", "verified", "disputed"]],
        Meta(description="Only facts that the votes came to one of these verdicts on.", max_length=3),
    ] = []
    pinned: Annotated[bool, Meta(description="Only pinned facts.")] = False
    agent: fields.ByAgent | None = None
    stale: Annotated[
        bool, Meta(description="Only facts whose cited code changed or is gone, or that are old and unconfirmed.")
    ] = False
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None
    since: fields.Since | None = None
    until: fields.Until | None = None
    every: Annotated[bool, Meta(description="Also what is not true now: past, future and superseded facts.")] = False
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None

    def check(self) -> None:
        """Raise Invalid for an empty range or an impossible agent."""
        fields.check_name("agent", self.agent)
        fields.check_range(self.since, self.until)


# How far a client's clock may be from this one when it turns "7d" into a time for each page.
_CLOCK_SLACK_SECONDS = 60

_Row = Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]


class _Place(Struct, frozen=True, array_like=True, omit_defaults=True):
    """What a cursor holds: the last row shown, the first page's point of view, and where the ledger ended then."""

    before: _Row | str
    as_of: str
    known_at: str | None
    log: _Row
    size: _Row
    asked: str
    # In a merged file this replaces `log` and `size`, and `before` is a `rev`.
    snapshot: pages.Snapshot | None = None
    since: str | None = None
    until: str | None = None
    # When the first page was read, in seconds since 1970; 0 unless it was given a time.
    read_at: _Row = 0


@operation(
    "fact.list",
    effect="read",
    order="local",
    method="list_facts",
    returns="facts",
    cli=(Cli("list", rename={"types": "type", "tags": "tag", "verdicts": "verdict"}),),
    mcp=Tool("all", title="List facts"),
    http=(
        "GET /v1/facts",
        "GET /v1/projects/{project}/facts",
    ),
    confined=True,
    example={"project": "billing", "limit": 20},
)
async def list_facts(ctx: Context, request: ListFacts) -> FactPage:
    """List facts, the last changed first. Pages go on at what was believed when the first one was read."""
    names = fields.list_projects(ctx, request.project, every=request.all_projects)
    narrow = fields.filters(ctx, names, request.types, request.tags, request.key, request.thread)
    narrow = structs.replace(narrow, verdicts=tuple(request.verdicts), pinned=request.pinned, agent=request.agent)
    place = _place(request.cursor)
    asked, now = _asked(request, names or ctx.reach.patterns), ctx.now()
    if place is not None:
        _check_continues(place, request, asked, now)

    def locate(tx: Tx) -> tuple[_Place, Filters, TimeView]:
        at = place or _first(tx, request, now, asked)
        end = (at.log, at.size) if at.snapshot is None else pages.resolve_snapshot(tx, at.snapshot)
        seen = TimeView(as_of=None if request.every else at.as_of, known_at=at.known_at, before=end if place else None)
        return at, narrow.dated(at.since, at.until), seen

    stale = None
    if request.stale:
        from cortex.ops.facts.stale import find_stale  # loads the audit's rules, which other reads do not need

        _, filters, view = await ctx.database.read(locate)
        stale = await find_stale(ctx, filters, view)

    def read(tx: Tx) -> FactPage:
        at, dated, seen = locate(tx)
        shown, more = pages.read_page(
            tx,
            stale.narrow(dated) if stale else dated,
            seen,
            before=place.before if place else None,
            limit=request.limit,
            accepts=stale.includes if stale else None,
        )
        cursor = _cursor(structs.replace(at, before=shown[-1][0])) if more else None
        return FactPage(facts=[fact for _, fact in shown], next=cursor, unchecked=stale.unchecked if stale else 0)

    page = await ctx.database.read(read)
    return structs.replace(page, facts=await attach_to_all(ctx, page.facts))


def _asked(request: ListFacts, names: tuple[str, ...] | None) -> str:
    """What a list was asked for, in a few characters: a cursor goes with that alone."""
    plain = structs.asdict(structs.replace(request, cursor=None, limit=1, as_of=None, known_at=None))
    del plain["since"], plain["until"]
    if request.agent is None and not request.stale:  # nodes that lack these filters continue the same cursors
        del plain["agent"], plain["stale"]
    plain["projects"] = names
    return hashlib.blake2b(repr(plain).encode(), digest_size=9).hexdigest()


def _check_continues(place: _Place, request: ListFacts, asked: str, now: str) -> None:
    """Raise Invalid where something beside a cursor says other than the page it comes from."""
    # "7d" is a little later for each page, and arrives here as a time. The first page's time stays in force.
    elapsed = times.micros(now) // 1_000_000 - place.read_at + _CLOCK_SLACK_SECONDS if place.read_at else 0

    def is_same(given: str | None, kept: str | None) -> bool:
        return given is None or (kept is not None and kept <= given <= times.later(kept, seconds=max(0, elapsed)))

    if place.asked != asked or not all(map(is_same, _list_times(request), _list_times(place))):
        raise Invalid("the cursor belongs to another list", "give the same filters and times as for the page before")


def _list_times(holder: ListFacts | _Place) -> list[str | None]:
    given = holder.as_of, holder.known_at, holder.since, holder.until
    return [None if time is None else str(time) for time in given]


def _first(tx: Tx, request: ListFacts, now: str, asked: str) -> _Place:
    """The point of view of a first page, which the following ones keep."""
    snapshot = pages.take_snapshot(tx) if change_order.is_merged(tx) else None
    head = None if snapshot else chain.active_log(tx)
    log, size = (head.id, head.size) if head else (0, 0)
    as_of, known_at, since, until = given = _list_times(request)
    read_at = max(0, times.micros(now) // 1_000_000) if any(given) else 0
    return _Place(0, as_of or effective_now(tx, now), known_at, log, size, asked, snapshot, since, until, read_at)


def _cursor(place: _Place) -> str:
    return base64.urlsafe_b64encode(msgspec.json.encode(place)).decode().rstrip("=")


def _place(cursor: str | None) -> _Place | None:
    if cursor is None:
        return None
    try:
        place = msgspec.json.decode(base64.urlsafe_b64decode(cursor + "=" * (-len(cursor) % 4)), type=_Place)
        if any(given is not None and times.canonical(given) != given for given in _list_times(place)):
            raise ValueError("a time in another form")
        return place
    except (msgspec.DecodeError, binascii.Error, ValueError, Invalid):
        raise Invalid(f"{cursor[:40]!r} is not a cursor", "give `next` of the page before as it was") from None
