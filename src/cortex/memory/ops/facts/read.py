"""Operations that read facts: show, list, history."""

import base64
import binascii
import hashlib
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import limits, times
from cortex.base.result import Incomplete, Result
from cortex.db.connect import Tx, query_value
from cortex.errors import Invalid, NotFound
from cortex.ledger import chain
from cortex.memory.anchors import stored
from cortex.memory.facts import change_order, lookup
from cortex.memory.facts.application_data import HIDDEN_TAG, PROGRESS_TYPE
from cortex.memory.gate import gated, pages
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.labels import label_included
from cortex.memory.gate.reader import Reader
from cortex.memory.gate.tally_sql import select_tally
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import (
    Contradicts,
    Fact,
    Later,
    PublishedOrigin,
    Replaced,
    ReplacedBy,
    SimilarTo,
    SlotNow,
    SlotValue,
    UserRepeats,
    Versions,
)
from cortex.memory.ops.anchor_states import attach_anchors, attach_to_all
from cortex.memory.ops.facts.authors import FactChange, find_person, list_changes
from cortex.memory.ops.search import later_facts
from cortex.memory.ops.sources import find_included
from cortex.memory.recall import ranks
from cortex.memory.search import near_duplicates
from cortex.memory.updates.reading import Source
from cortex.memory.versions import replacements, slots
from cortex.ops import fields
from cortex.ops.consistency import Consistency
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Steps, Terminal, Tool, operation
from cortex.sessions.kept import session_turns, turns
from cortex.sessions.kept.conversations import OpenedConversation
from cortex.sessions.learned.records import Quote
from cortex.trust.ops.votes.fact_votes import ShownVote, to_shown_vote
from cortex.trust.ops.votes.tally import AdminResolution, find_last_resolution
from cortex.trust.texts import fact_texts
from cortex.trust.votes import log as logs
from cortex.trust.votes import standing

SHOWN_VOTES = 20
SHOWN_VERSIONS = 50


class Entry(Result, frozen=True, kw_only=True):
    """The ledger entry of a revision, with the salt needed to recompute its digest."""

    origin: str
    idx: int
    digest: str
    salt: str
    meta: Annotated[
        dict[str, Any] | None, Meta(description="A copy of the fact's `meta`, if the fact has anchors.")
    ] = None
    restored_by: Annotated[str | None, Meta(description="If the entry undoes a retraction: who undid it.")] = None


class FactView(Fact, frozen=True, kw_only=True):
    """A fact with its ledger entry, votes and related facts.

    With `history`, it also has the fact's revisions and, in `slot`, all values of its fact key.
    """

    entry: Entry
    unchanged: Annotated[
        bool, Meta(description="True if the fact matches the ledger. False if the database was edited directly.")
    ]
    slot_now: SlotNow
    similar_to: SimilarTo
    contradicts: Contradicts
    votes: Annotated[list[ShownVote], Meta(description="Up to 20 current votes. `cortex_votes` lists them all.")]
    missing: Annotated[
        list[str], Meta(description="If the fact has votes, the conditions for a verdict that are not yet met.")
    ]
    resolution: AdminResolution | None
    revisions: list[Fact]
    slot: list[SlotValue]
    changes: list[FactChange] = []
    replaced: Replaced = []
    replaced_by: ReplacedBy = []
    versions: Versions = []
    later: Later = []
    quote: Quote | None = None
    user_repeats: UserRepeats = 0
    person: Annotated[str | None, Meta(description="The author, if they had signed in.")] = None
    admission: Annotated[
        str | None, Meta(description="In a reviewed project: who admitted it, or what a proposal waits for.")
    ] = None
    origin: Annotated[PublishedOrigin | None, Meta(description="In a subscribed project: its publisher.")] = None
    conversation: Annotated[OpenedConversation | None, Meta(description="For a kept turn: its conversation.")] = None
    note: Annotated[list[Fact], Meta(description="For an imported section: the other sections of its note.")] = []


class ShowFact(Request[FactView], frozen=True, kw_only=True):
    """Show one fact."""

    id: fields.FactId
    known_at: fields.KnownAt | None = None
    history: Annotated[bool, Meta(description="Include all revisions, and all values of its key.")] = False
    consistency: Consistency = "local"
    by_prefix: Annotated[bool, Meta(description="Match only the start of the 8 digits that lists display.")] = False


@operation(
    "fact.show",
    effect="read",
    runs_on="project",
    method="show",
    cli=(Cli("show ID", completes="id"),),
    mcp=Tool("memory", title="Show a fact", hidden=("by_prefix",)),
    http=("GET /v1/facts/{id}",),
    access=Access(confined=True),
    steps=Steps(joins_prompts=True, repository="facts"),
    private=Private(route="show", shared_ids="report"),
    terminal=Terminal(takes_user=True),
    example={"id": "4f3a9c2e"},
)
async def show(ctx: Context, request: ShowFact) -> FactView:
    """Show one fact in full, or open an earlier conversation.

    Includes its ledger entry, near duplicates, and conflicting values for its key. `history` adds its revisions and its
    key's other values.
    """
    from cortex.memory.gate import validity  # imported late: a plain list does not need these
    from cortex.sync.subscriptions.copies import read_origin
    from cortex.trust.admission.describing import describe_admission

    reader = ctx.describe_reader("maintenance").admit_turns()

    def read(tx: Tx) -> FactView:
        resolve = lookup.resolve_displayed_prefix if request.by_prefix else lookup.resolve
        fact = gated.read_current(tx, reader, resolve(tx, request.id, ctx.reach), request.known_at)
        key = fact.key if request.history else None
        slot = slots.list_values(tx, reader, fact.project, key, request.known_at) if key else []
        now = compute_effective_now(tx, ctx.now())
        view = fields.view(None, request.known_at, now)
        related = [Source(tx, later_facts.build_fact_scope(ctx, fact, request.known_at).adapt_to(tx))]
        return FactView(
            **structs.asdict(validity.add_caveat(tx, fact, view, ctx.reach)),
            entry=_read_entry(tx, fact),
            conversation=None if request.history else _open_conversation(tx, reader, fact, view),
            person=find_person(tx, fact),
            admission=None if request.known_at else describe_admission(tx, fact, now),
            origin=read_origin(tx, fact),
            unchanged=fact_texts.is_recorded(tx, fact.id),
            slot_now=slots.find_current_id(tx, fact.project, fact.key, now, request.known_at),
            similar_to=near_duplicates.find_similar(tx, [fact], view)[0],
            contradicts=near_duplicates.find_contradicting(tx, fact, request.known_at),
            **_read_votes(tx, fact),
            revisions=gated.read_history(tx, reader, fact.id) if request.history else [],
            slot=slot,
            changes=list_changes(tx, fact.id) if request.history else [],
            **_read_chain(tx, ctx, fact, request.known_at),
            later=later_facts.find_for_fact(related, view, fact),
            note=[] if request.history else _read_note(related, view, fact),
        )

    await ctx.semantic_index.link_before_read(embeds=False)
    shown = await ctx.database.read(read)
    if shown.project != ctx.caller.project and shown.project in await find_included(ctx, ctx.caller.project):
        return label_included(shown)  # Its anchors are in another repository.
    shown = await attach_anchors(ctx, shown)
    return structs.replace(shown, revisions=await attach_to_all(ctx, shown.revisions)) if request.history else shown


def _open_conversation(tx: Tx, reader: Reader, fact: Fact, view: TimeView) -> OpenedConversation | None:
    if fact.type != turns.TYPE:
        return None
    from cortex.sessions.kept import conversations  # most facts are no turns

    return conversations.open_conversation(tx, reader, fact, view)


def _read_note(sources: list[Source], view: TimeView, fact: Fact) -> list[Fact]:
    if not ranks.is_document_part(fact):
        return []
    from cortex.memory.prompts.note_choice import list_sections  # most facts are no sections

    others = [section for section in list_sections(sources, view, fact) if section.key != fact.key]
    return sorted(others, key=ranks.read_line)


def _read_chain(tx: Tx, ctx: Context, fact: Fact, known_at: str | None = None) -> dict[str, Any]:
    from cortex.memory.versions import histories  # imported late: a list does not need it

    earlier = replacements.read_earlier(tx, fact, ctx.reach)
    if known_at is not None:
        earlier = [old for old in earlier if lookup.get_current(tx, old.id).recorded_at <= known_at]
    ids = [one for one in histories.list_versions(tx, fact.id) if one != fact.id]
    others = [lookup.get_current(tx, one) for one in ids[-SHOWN_VERSIONS:]]
    versions = [replacements.to_chain_fact(one) for one in others if known_at is None or one.recorded_at <= known_at]
    return {"replaced": earlier, "replaced_by": replacements.read_later(tx, fact, ctx.reach), "versions": versions}


def _read_votes(tx: Tx, fact: Fact) -> dict[str, Any]:
    log = logs.get_log(tx)
    digest = query_value(tx, _VOTED_DIGEST, (fact.id, fact.revision))
    if log is None or not isinstance(digest, bytes):
        return {"votes": [], "missing": [], "resolution": None}
    votes = standing.list_current_votes(tx, log, fact.id, digest, SHOWN_VOTES)
    missing = standing.read_standing(tx, log, fact.id, digest).missing if votes else []
    resolution = find_last_resolution(tx, fact.id, digest) if fact.resolved else None
    return {"votes": [to_shown_vote(tx, vote) for vote in votes], "missing": missing, "resolution": resolution}


_VOTED_DIGEST = f"SELECT {select_tally('v.digest')} FROM revision AS r WHERE r.fact_id = ? AND r.number = ?"


def _read_entry(tx: Tx, fact: Fact) -> Entry:
    row = tx.execute(
        "SELECT l.origin, r.idx, lower(hex(t.digest)), lower(hex(r.salt)), iif(t.kind = 'restore', t.actor, NULL)"
        " FROM revision AS r JOIN ledger_log AS l ON l.id = r.log"
        " LEFT JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx WHERE r.fact_id = ? AND r.number = ?",
        (fact.id, fact.revision),
    ).fetchone()
    assert row is not None
    meta = fact.meta if stored.read_records(fact.meta) or session_turns.TURNS_KEY in (fact.meta or ()) else None
    return Entry(origin=row[0], idx=row[1], digest=row[2] or "", salt=row[3], meta=meta, restored_by=row[4])


class FactHistory(Result, frozen=True, kw_only=True):
    """A fact's revisions (oldest first), the values of its fact key (`slot`), and the author of each change."""

    revisions: list[Fact]
    slot: list[SlotValue]
    changes: list[FactChange] = []
    replaced: Replaced = []
    replaced_by: ReplacedBy = []
    versions: Versions = []


class ReadHistory(Request[FactHistory], frozen=True, kw_only=True):
    """Read a fact's history."""

    id: fields.FactId


@operation(
    "fact.history",
    effect="read",
    runs_on="project",
    method="history",
    cli=(Cli("history ID", completes="id"),),
    mcp=Tool("all", title="Read a fact's history"),
    http=("GET /v1/facts/{id}/history",),
    access=Access(confined=True),
    steps=Steps(joins_prompts=True),
    private=Private(route="history", shared_ids="report"),
    terminal=Terminal(takes_user=True),
)
async def history(ctx: Context, request: ReadHistory) -> FactHistory:
    """Show every revision of a fact.

    Includes the author and API key of each change, the other values of the fact's key, and the facts that it replaced.
    """
    from cortex.memory.gate import validity  # imported late: a plain list does not need it

    reader = ctx.describe_reader("maintenance").admit_turns()

    def read(tx: Tx) -> FactHistory:
        fact_id = _resolve_or_name_eraser(tx, ctx, request.id)
        newest = gated.read_current(tx, reader, fact_id)
        revisions = gated.read_history(tx, reader, fact_id)
        slot = slots.list_values(tx, reader, newest.project, newest.key) if newest.key else []
        chain = _read_chain(tx, ctx, newest)
        view = TimeView(compute_effective_now(tx, ctx.now()))
        revisions[-1] = validity.add_caveat(tx, revisions[-1], view, ctx.reach)
        return FactHistory(revisions=revisions, slot=slot, changes=list_changes(tx, fact_id), **chain)

    result = await ctx.database.read(read)
    return structs.replace(result, revisions=await attach_to_all(ctx, result.revisions))


def _resolve_or_name_eraser(tx: Tx, ctx: Context, name: str) -> str:
    """Resolve a fact id. If the fact was forgotten, the error names who erased it."""
    try:
        return lookup.resolve(tx, name, ctx.reach)
    except NotFound as error:
        fact_id = lookup.resolve(tx, name, ctx.reach, forgotten=True)
        erasure = next((change for change in list_changes(tx, fact_id) if change.kind == "erase"), None)
        if erasure is None:
            raise
        author = erasure.actor if erasure.api_key is None else f"{erasure.actor}, {erasure.api_key.describe()}"
        hint = f"`cortex ledger history {fact_id}` lists its changes"
        raise NotFound(f"{error.message} by {author}", hint, reason=error.reason) from None


class FactPage(Result, frozen=True, kw_only=True):
    """A page of facts, most recently changed first. `next` is the cursor of the next page, or null on the last."""

    facts: list[Fact]
    next: str | None
    unchecked: Annotated[
        int, Meta(description="With `stale`: the number of facts whose code could not be checked.")
    ] = 0
    notes: list[str] = []
    incomplete: Incomplete = False

    @property
    def exit_code(self) -> int:
        """1 if facts may be missing."""
        return 1 if self.incomplete else 0


class ListFacts(fields.FilteredRequest[FactPage], frozen=True, kw_only=True):
    """List facts."""

    key: fields.Key | None = None
    thread: fields.Thread | None = None
    verdicts: Annotated[
        list[Literal["contested", "verified", "disputed"]],
        Meta(description="Only facts with one of these vote verdicts.", max_length=3),
    ] = []
    pinned: Annotated[bool, Meta(description="Only pinned facts.")] = False
    agent: fields.ByAgent | None = None
    stale: Annotated[
        bool, Meta(description="Only facts whose code changed or is gone, or that are old and unconfirmed.")
    ] = False
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None
    since: fields.Since | None = None
    until: fields.Until | None = None
    every: Annotated[bool, Meta(description="Include facts that are not current: past, future and superseded.")] = False
    retracted: Annotated[bool, Meta(description="List the retracted facts instead.")] = False
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None

    def check(self) -> None:
        super().check()
        fields.check_name("agent", self.agent)
        fields.check_range(self.since, self.until)
        if self.retracted and (self.as_of or self.known_at or self.stale):
            raise Invalid("`retracted` cannot be combined with `as_of`, `known_at` or `stale`", "leave one of them out")


# The allowed clock skew of a client. The client converts a relative time such as "7d" again for each page.
_CLOCK_SLACK_SECONDS = 60

_Row = Annotated[int, Meta(ge=0, le=limits.SEQ_MAX)]


class _CursorState(Struct, frozen=True, array_like=True, omit_defaults=True):
    """The content of a cursor: the last row shown, the first page's time view, and the ledger's size at that time."""

    before: _Row | str
    as_of: str
    known_at: str | None
    log: _Row
    size: _Row
    asked: str
    # In a database merged from several nodes, this replaces `log` and `size`. `before` is then a `rev`.
    snapshot: pages.Snapshot | None = None
    since: str | None = None
    until: str | None = None
    # The Unix time at which the first page was read, or 0 if the request had no time arguments.
    read_at: _Row = 0


@operation(
    "fact.list",
    effect="read",
    runs_on="project",
    method="list_facts",
    returns="facts",
    cli=(Cli("list", rename={"types": "type", "tags": "tag", "verdicts": "verdict"}),),
    mcp=Tool("all", title="List facts"),
    http=(
        "GET /v1/facts",
        "GET /v1/projects/{project}/facts",
        "POST /v1/list",
    ),
    access=Access(confined=True),
    steps=Steps(follows_renames=True, joins_prompts=True, repository="listing", labels="filter"),
    private=Private(route="facts"),
    remote=Remote(outage_flag="incomplete"),
    terminal=Terminal(lists="facts", empty=lambda _project: FactPage(facts=[], next=None), takes_user=True),
    example={"project": "billing", "limit": 20},
)
async def list_facts(ctx: Context, request: ListFacts) -> FactPage:
    """List facts, most recently changed first.

    Later pages show the facts as they were when the first page was read.
    """
    names = fields.list_projects(ctx, request.project, every=request.all_projects)
    list_filters = request.build_filters(ctx, "maintenance", names, request.key, request.thread)
    list_filters = structs.replace(
        list_filters, verdicts=tuple(request.verdicts), pinned=request.pinned, agent=request.agent
    )
    if request.every and ctx.caller.grant.is_user_view and HIDDEN_TAG not in request.tags:
        list_filters = structs.replace(list_filters, without_tag=PROGRESS_TYPE)
    cursor_state = _decode_cursor(request.cursor)
    request_hash = _hash_request(request, names or ctx.reach.patterns)
    now = ctx.now()
    if cursor_state is not None:
        _check_cursor_matches(cursor_state, request, request_hash, now)

    def locate(tx: Tx) -> tuple[_CursorState, Filters, TimeView]:
        at = cursor_state or _start_cursor(tx, request, now, request_hash)
        end = (at.log, at.size) if at.snapshot is None else pages.resolve_snapshot(tx, at.snapshot)
        time_view = TimeView(
            as_of=None if request.every else at.as_of, known_at=at.known_at, before=end if cursor_state else None
        )
        return at, list_filters.with_dates(at.since, at.until), time_view

    stale = None
    if request.stale:
        from cortex.memory.ops.facts.stale import find_stale  # imported late: it loads the audit rules

        _, filters, view = await ctx.database.read(locate)
        stale = await find_stale(ctx, filters, view)

    def read(tx: Tx) -> FactPage:
        at, dated, time_view = locate(tx)
        shown, more = pages.read_page(
            tx,
            stale.narrow(dated) if stale else dated,
            time_view,
            before=cursor_state.before if cursor_state else None,
            limit=request.limit,
            accepts=stale.includes if stale else None,
            retracted=request.retracted,
        )
        cursor = _encode_cursor(structs.replace(at, before=shown[-1][0])) if more else None
        facts = [fact for _, fact in shown]
        if request.every or request.retracted:
            from cortex.memory.gate import validity  # imported late: a plain list does not need it

            current = structs.replace(time_view, as_of=at.as_of)
            facts = [validity.add_caveat(tx, fact, current, ctx.reach) for fact in facts]
        return FactPage(facts=facts, next=cursor, unchecked=stale.unchecked if stale else 0)

    page = await ctx.database.read(read)
    return structs.replace(page, facts=await attach_to_all(ctx, page.facts))


def _hash_request(request: ListFacts, names: tuple[str, ...] | None) -> str:
    """Return a short hash of the request's filters. A cursor is valid only with the same filters."""
    plain = structs.asdict(structs.replace(request, cursor=None, limit=1, as_of=None, known_at=None))
    del plain["since"], plain["until"]
    plain["projects"] = names
    return hashlib.blake2b(repr(plain).encode(), digest_size=9).hexdigest()


def _check_cursor_matches(state: _CursorState, request: ListFacts, request_hash: str, now: str) -> None:
    """Raise Invalid if the request's filters or times differ from those of the cursor's first page."""
    # A relative time such as "7d" resolves a little later for each page. Allow for that, and keep using the first
    # page's time.
    elapsed = times.to_micros(now) // 1_000_000 - state.read_at + _CLOCK_SLACK_SECONDS if state.read_at else 0

    def is_same(requested: str | None, original: str | None) -> bool:
        return requested is None or (
            original is not None and original <= requested <= times.add_seconds(original, seconds=max(0, elapsed))
        )

    if state.asked != request_hash or not all(map(is_same, _list_times(request), _list_times(state), strict=False)):
        raise Invalid("the cursor belongs to another list", "pass the same filters and times as for the previous page")


def _list_times(holder: ListFacts | _CursorState) -> list[str | None]:
    values = holder.as_of, holder.known_at, holder.since, holder.until
    return [None if time is None else str(time) for time in values]


def _start_cursor(tx: Tx, request: ListFacts, now: str, request_hash: str) -> _CursorState:
    """Capture the time view of the first page, which later pages reuse."""
    snapshot = pages.take_snapshot(tx) if change_order.is_merged(tx) else None
    head = None if snapshot else chain.find_active_log(tx)
    log, size = (head.id, head.size) if head else (0, 0)
    as_of, known_at, since, until = request_times = _list_times(request)
    read_at = max(0, times.to_micros(now) // 1_000_000) if any(request_times) else 0
    return _CursorState(
        0, as_of or compute_effective_now(tx, now), known_at, log, size, request_hash, snapshot, since, until, read_at
    )


def _encode_cursor(state: _CursorState) -> str:
    return base64.urlsafe_b64encode(msgspec.json.encode(state)).decode().rstrip("=")


def _decode_cursor(cursor: str | None) -> _CursorState | None:
    if cursor is None:
        return None
    try:
        state = msgspec.json.decode(base64.urlsafe_b64decode(cursor + "=" * (-len(cursor) % 4)), type=_CursorState)
        if any(time is not None and times.to_stored(time) != time for time in _list_times(state)):
            raise ValueError("a time is not in canonical form")
        return state
    except msgspec.DecodeError, binascii.Error, ValueError, Invalid:
        raise Invalid(f"invalid cursor {cursor[:40]!r}", "pass the previous page's `next` value unchanged") from None
