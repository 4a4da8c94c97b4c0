"""Operations that change facts: store, revise, retract, forget."""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Annotated, Any, Literal, NoReturn

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.anchors import AnchorRecord
from cortex.base.ids import shorten_id
from cortex.base.result import Result
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.documents import old_texts
from cortex.errors import CortexError, Forbidden, Invalid, RevisionConflict, TooLarge, Unavailable
from cortex.ledger.fact_fields import FACT_FIELDS, list_fields_of_type
from cortex.ledger.mark_entries import PIN_EXPORT_KEY, REVIEW_EXPORT_KEY
from cortex.memory.anchors.stored import collect_records
from cortex.memory.facts import lookup
from cortex.memory.facts.personal_preferences import is_about_person
from cortex.memory.model import (
    GIT_META_KEY,
    HOW_TO_VOTE,
    PERSON_KEY,
    PROPOSAL_KEY,
    TEAM_META_KEY,
    ChangedFact,
    Confidence,
    Fact,
    ForgetReceipt,
    RevisionContent,
    StoredFact,
    WrittenFact,
    get_fact_fields,
    make_written_fact,
)
from cortex.memory.ops.anchor_states import attach_anchors, attach_to_all
from cortex.memory.ops.facts import anchoring, nearest, preferences, replacing, write_guard
from cortex.memory.ops.facts.commands import (
    STORED_COMPARED_MAX,
    FactRetracted,
    FactRevised,
    FactsStored,
    Hiding,
    add_position,
    name_position,
)
from cortex.memory.versions import slots
from cortex.ops import fields, refuse_secrets
from cortex.ops.consistency import has_reviewed_projects
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Request, Serving, Steps, Terminal, Tool, operation
from cortex.sessions.kept import captured, turns
from cortex.sessions.learned.records import QUOTE_KEY
from cortex.settings.project_detection import USER

_REVISE_ATTEMPTS_MAX = 8
_ORIGIN_KEYS = (TEAM_META_KEY, GIT_META_KEY, PERSON_KEY, PROPOSAL_KEY)
_LINES = list_fields_of_type("line")

Clearable = Literal["tags", "key", "source", "meta", "thread", "seq", "valid_until", "anchors"]
Compare = Annotated[
    bool, Meta(description="List similar facts in the response. Default: true, except during a burst of stores.")
]
DetectPreference = Annotated[
    bool,
    Meta(
        description="Detect a personal preference, and default its project to `user` and its type to `preference`. "
        "Default: on for MCP, and on the command line unless a setting names the project."
    ),
]
KeepPrivate = Annotated[bool, Meta(description="Store it only on this machine, in the private database.")]


class NewFact(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A fact to store. The default type is `knowledge`."""

    content: fields.Content
    type: fields.Type | None = None
    tags: fields.Tags = []
    key: fields.Key | None = None
    source: fields.Source | None = None
    meta: fields.MetaObject | None = None
    confidence: Annotated[Confidence, Meta(description="Whether the fact was stated or inferred.")] = "stated"
    thread: fields.Thread | None = None
    seq: fields.Seq | None = None
    valid_from: fields.ValidFrom | None = None
    valid_until: fields.ValidUntil | None = None
    project: fields.Project | None = None
    at: anchoring.At | None = None
    replaces: replacing.Replaces = []

    def check(self) -> None:
        """Raise Invalid or TooLarge for errors that the field types cannot express."""
        fields.check_content(self.content)
        _check_names(self)
        for tag in self.tags:
            fields.check_name("a tag", tag)
        fields.encode_meta(self.meta)
        if self.meta and PIN_EXPORT_KEY in self.meta:
            raise Invalid(f"the meta key {PIN_EXPORT_KEY!r} is reserved", "pin the fact with `cortex pin ID`")
        if self.meta and REVIEW_EXPORT_KEY in self.meta:
            raise Invalid(f"the meta key {REVIEW_EXPORT_KEY!r} is reserved", "decide on facts with `cortex review`")


class StoreFact(NewFact, Request[StoredFact], frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Store one fact."""

    allow_secret: refuse_secrets.AllowSecret = False
    compare: Compare | None = None
    detect_preference: DetectPreference | None = None
    private: KeepPrivate = False

    def list_fact_ids(self) -> list[str]:
        """List the replaced facts if they may be in another project, which only a `user` fact allows."""
        return self.replaces if self.project == USER else []


@operation(
    "fact.store",
    effect="write",
    runs_on="project",
    order="gossip",
    method="store",
    positional=("content",),
    cli=(Cli("store [PROJECT] CONTENT", rename={"tags": "tag"}, stdin="content"),),
    mcp=Tool(
        "memory",
        title="Store a fact",
        idempotent=True,
        hidden=("allow_secret", "compare", "detect_preference"),
    ),
    http=("POST /v1/facts",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    steps=Steps(labels="new"),
    private=Private(route="store"),
    terminal=Terminal(is_store=True, waits_for_copy=True, takes_user=True),
    example={"content": "Invoices are sent on the 3rd", "project": "billing", "tags": ["dates"]},
)
async def store(ctx: Context, request: StoreFact) -> StoredFact:
    """Store one fact in shared memory.

    Write one self-contained sentence: a decision with its reason, a preference, a fix, or a non-obvious fact. Pass
    `replaces` for facts that it supersedes, or `key` for a value that changes. Duplicates are stored once.
    """
    if request.private:
        _refuse_private(ctx)
    note = None
    if _is_personal_preference(ctx, request):
        place = await preferences.place_preference(ctx, request.project, request.type, request.key)
        request = structs.replace(request, project=place.project, type=place.type)
        note = place.note
    command = await refuse_secrets.in_thread_if_long(request, decide_all, ctx, [request], request.allow_secret)
    await refuse_user_facts(ctx, command.facts)
    command, anchor_notes = await _add_anchors(ctx, command, [request])
    command = await resolve_replaced(ctx, command, [request.replaces])
    command = await _choose_audience(ctx, command, [request])
    compare = nearest.should_compare(ctx, command.facts[0], command.at) if request.compare is None else request.compare
    method = nearest.choose_method(ctx, request.content) if compare else None
    warnings = await write_guard.read_warnings(ctx)
    warnings += await write_guard.note_first_shares(ctx, (new.project for new in command.facts))
    if command.audience == "local" and ctx.settings.has_connections and command.facts[0].project != USER:
        warnings.append(f"The project {command.facts[0].project} is not connected to a server.")
    if method or note or anchor_notes or warnings:
        notes = tuple(filter(None, (note, *anchor_notes.values(), *warnings)))
        command = structs.replace(command, compared_by=method, notes=notes)
    fact = await _note_old_texts(ctx, (await ctx.journal.commit(command))[0])
    if fact.meta or fact.duplicate:
        fact = await anchoring.describe_stored(ctx, fact, command.facts[0])
    if request.at and not fact.duplicate:
        fact = write_guard.add_notes(fact, anchoring.describe_other_worktree(fact, request.at))
    if compare:
        fact = await nearest.add_nearest(ctx, fact)
    if any(other.proposed for other in fact.nearest):
        fact = write_guard.add_notes(fact, [HOW_TO_VOTE])
    return await _confirm_known(ctx, fact)


async def _note_old_texts[F: WrittenFact](ctx: Context, fact: F) -> F:
    former = [one.id for one in fact.replaced]
    if fact.slot_before not in (None, fact.slot_now, fact.id):
        former.append(str(fact.slot_before))
    return write_guard.add_notes(fact, await old_texts.describe_endings(ctx, former, fact.id))


def _refuse_private(ctx: Context) -> NoReturn:
    """Refuse a private store by a server's caller. The owner's private stores were already routed elsewhere."""
    if ctx.caller.grant.sign_in is not None:
        ctx.caller.grant.check_project(USER)
    raise Invalid("an API key cannot store a private fact", "store it with Cortex on your own machine")


async def _confirm_known(ctx: Context, fact: StoredFact) -> StoredFact:
    """Count restating another agent's fact as a vote. This works only over MCP, which records what the caller saw."""
    if ctx.caller.face != "mcp" or not (fact.duplicate or fact.nearest or fact.similar_to):
        return fact
    from cortex.trust.ops.votes.confirming import confirm_known  # imported late for fast start-up

    confirmed = await confirm_known(ctx, fact)
    if confirmed is not fact and await has_reviewed_projects(ctx):
        from cortex.trust.ops.admission.admitting import admit_verified  # most databases have only open projects

        await admit_verified(ctx)
    return confirmed


def _is_personal_preference(ctx: Context, request: StoreFact) -> bool:
    detect = request.detect_preference
    if detect is None:
        detect = preferences.detects_by_default(ctx.caller.face, ctx.settings)
    return detect and request.type in preferences.TYPES and request.thread is None and is_about_person(request.content)


class StoreFacts(Request["StoredFacts"], frozen=True, kw_only=True):
    """Store several facts in one transaction."""

    facts: Annotated[
        list[NewFact], Meta(description="The facts, as JSON.", min_length=1, max_length=limits.BATCH_FACTS_MAX)
    ]
    allow_secret: refuse_secrets.AllowSecret = False
    mask_secrets: Annotated[bool, Meta(description="Mask secrets in the contents instead of refusing them.")] = False
    skip_retries: Annotated[
        bool, Meta(description="Treat a message as a duplicate if its thread has or had one with the same id and text.")
    ] = False
    private: KeepPrivate = False

    def check(self) -> None:
        for number, fact in enumerate(self.facts):
            try:
                fact.check()
            except CortexError as error:
                add_position(error, number)
                raise
        if (ended := sum(len(fact.replaces) for fact in self.facts)) > replacing.REPLACES_MAX:
            raise TooLarge(f"the batch replaces {ended} facts", f"replace at most {replacing.REPLACES_MAX} at once")
        size = sum(len(fact.content.encode()) for fact in self.facts)
        if size > limits.BATCH_BYTES_MAX:
            raise TooLarge(f"the batch has {size} bytes of content", f"at most {limits.BATCH_BYTES_MAX} are accepted")

    def list_projects(self) -> list[str | None]:
        return [fact.project for fact in self.facts]


class StoredFacts(Result, frozen=True, kw_only=True):
    """The facts of a batch, in request order."""

    facts: list[StoredFact]
    stored: int
    duplicates: int


@operation(
    "fact.store_batch",
    effect="write",
    runs_on="project",
    order="gossip",
    method="store_batch",
    cli=(Cli("store-batch FACTS", stdin="facts"),),
    mcp=Tool(
        "all", title="Store several facts", idempotent=True, hidden=("allow_secret", "mask_secrets", "skip_retries")
    ),
    http=("POST /v1/facts/batch",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    steps=Steps(labels="new"),
    private=Private(route="store_batch"),
    terminal=Terminal(waits_for_copy=True),
    example={"facts": [{"content": "Invoices are sent on the 3rd"}, {"content": "Reminders on the 20th"}]},
)
async def store_batch(ctx: Context, request: StoreFacts) -> StoredFacts:
    """Store several facts in one transaction.

    If one fact is invalid, none is stored and the error names it. In a batch with shared facts, private ones take a
    second transaction, and those of `user` cannot replace facts.
    """
    if request.private:
        _refuse_private(ctx)
    if request.mask_secrets and not request.allow_secret:
        request = await refuse_secrets.in_thread_if_long(request, _mask_secrets, ctx, request)
    command = await asyncio.to_thread(decide_all, ctx, list(request.facts), request.allow_secret)
    await refuse_user_facts(ctx, command.facts)
    command, anchor_notes = await _add_anchors(ctx, command, request.facts)
    command = await resolve_replaced(ctx, command, [fact.replaces for fact in request.facts])
    command = await _choose_audience(ctx, command, request.facts)
    if request.skip_retries:
        from cortex.memory.ops.facts.message_retries import skip_retries  # imported late for fast start-up

        command = await asyncio.to_thread(skip_retries, ctx, command)
    warnings = await write_guard.read_warnings(ctx)
    warnings += await write_guard.note_first_shares(ctx, (new.project for new in command.facts))
    stored = await attach_to_all(ctx, await ctx.journal.commit(command))
    stored = [await _note_old_texts(ctx, fact) for fact in stored]
    for number, note in anchor_notes.items():
        stored[number] = write_guard.add_notes(stored[number], [note])
    if len(stored) <= STORED_COMPARED_MAX:  # a larger batch is a bulk load
        stored = [await _confirm_known(ctx, fact) for fact in stored]
    stored[-1] = write_guard.add_notes(stored[-1], warnings)
    if len(stored) == 1:
        # Use the same response format as for larger batches.
        stored = [structs.replace(stored[0], nearest=[], replaces=None)]
    duplicates = sum(fact.duplicate for fact in stored)
    return StoredFacts(facts=stored, stored=len(stored) - duplicates, duplicates=duplicates)


def _mask_secrets(ctx: Context, request: StoreFacts) -> StoreFacts:
    from cortex.base.sensitive.secret_text import SessionSecrets  # imported late for fast start-up
    from cortex.memory.facts import fact_secrets  # imported late for fast start-up

    secrets = SessionSecrets()
    screened = []
    for fact in request.facts:
        project = fields.project_name(ctx, fact.project)
        in_application = fact_secrets.is_application_data(project, fact.type or "knowledge", fact.thread)
        find = partial(fact_secrets.find_secrets, "content", in_application=in_application)
        screened.append((fact, secrets.collect(fact.content, find), find))
    masked = []
    for fact, content, find in screened:  # an earlier message may have a secret that only a later one labels
        masked.append(structs.replace(fact, content=secrets.remove_from(content, find)))
        if masked[-1].content != fact.content:
            fields.check_content(masked[-1].content)  # a placeholder can be longer than its secret
    return structs.replace(request, facts=masked)


class ReviseFact(Request[WrittenFact], frozen=True, kw_only=True):
    """Change fields of a fact. Omitted fields keep their values."""

    id: fields.FactId
    content: fields.Content | None = None
    type: fields.Type | None = None
    tags: fields.Tags | None = None
    key: fields.Key | None = None
    source: fields.Source | None = None
    meta: fields.MetaObject | None = None
    confidence: Annotated[Confidence, Meta(description="Whether the fact was stated or inferred.")] | None = None
    thread: fields.Thread | None = None
    seq: fields.Seq | None = None
    valid_from: fields.ValidFrom | None = None
    valid_until: fields.ValidUntil | None = None
    at: anchoring.At | None = None
    cited: anchoring.Cited | None = None
    confirm: anchoring.Confirm = False
    replaces: replacing.Replaces = []
    clear: Annotated[list[Clearable], Meta(description="Fields to clear.")] = []
    if_revision: fields.IfRevision | None = None
    allow_secret: refuse_secrets.AllowSecret = False

    def check(self) -> None:
        """Raise Invalid or TooLarge for errors that the field types cannot express."""
        if self.at is not None and self.cited is not None:
            raise Invalid("cannot combine `at` with `cited`", "choose one")
        sets_anchors = self.at is not None or self.cited is not None or self.confirm
        changed = self.changes() | ({"anchors": self.at} if sets_anchors else {})
        if not (changed or self.clear or self.replaces):
            raise Invalid("nothing to revise", "pass the fields to change or clear")
        both = sorted(set(self.clear) & changed.keys())
        if both:
            raise Invalid(f"cannot both set and clear {both[0]}", "choose one")
        if self.content is not None:
            fields.check_content(self.content)
        _check_names(self)
        for tag in self.tags or ():
            fields.check_name("a tag", tag)
        fields.encode_meta(self.meta)

    def changes(self) -> dict[str, Any]:
        return {name: new_value for name in FACT_FIELDS if (new_value := getattr(self, name)) is not None}


@operation(
    "fact.revise",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="revise",
    positional=("id",),
    cli=(Cli("revise ID [CONTENT]", rename={"tags": "tag"}, stdin="content", also=("content",), completes="id"),),
    mcp=Tool("memory", title="Revise a fact", hidden=("allow_secret", "cited")),
    http=("PATCH /v1/facts/{id}",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    steps=Steps(repository="revision", labels="revised"),
    private=Private(route="revise", shared_ids="report"),
    terminal=Terminal(takes_user=True),
    example={"id": "4f3a9c2e", "content": "Invoices are sent on the 5th"},
)
async def revise(ctx: Context, request: ReviseFact) -> WrittenFact:
    """Correct or update a fact.

    Omitted fields keep their values, and every revision is kept. `replaces` ends older facts; clear their `valid_until`
    to undo that. With `if_revision`, the change fails if the fact was revised since.
    """
    named_id = await ctx.database.read(lambda tx: lookup.resolve(tx, request.id, ctx.reach))
    fact_id, notes = await choose_version(ctx, named_id, request.if_revision)
    fact = await _revise_version(ctx, structs.replace(request, id=fact_id))
    return write_guard.add_notes(fact, [*notes, *anchoring.describe_other_worktree(fact, request.at)])


async def _revise_version(ctx: Context, request: ReviseFact) -> WrittenFact:
    def read(tx: Tx) -> tuple[Fact, bytes, list[Fact], str]:
        fact = lookup.get_current(tx, lookup.resolve(tx, request.id, ctx.reach))
        replaced = replacing.resolve_all(tx, request.replaces, ctx.reach, ctx.now())
        olds = [lookup.get_current(tx, fact_id) for fact_id in replaced]
        return fact, replacing.read_salt(tx, fact), olds, replacing.choose_time(tx, ctx.now()) if olds else ""

    for _ in range(_REVISE_ATTEMPTS_MAX):
        before, salt, olds, earliest = await ctx.database.read(read)
        after = await refuse_secrets.in_thread_if_long(request, decide_revision, ctx, request, before)
        await preferences.refuse_rewording(ctx, before, after.content)
        at = [] if "anchors" in request.clear else request.at
        restated = request.content is not None
        if request.cited is not None:
            after = anchoring.set_cited(after, request.cited)
        else:
            after = await anchoring.anchor_revised(ctx, before, after, at, restated=restated, confirm=request.confirm)
            if at is None and collect_records(olds):
                has_votes = await ctx.database.read(partial(replacing.has_votes, fact=before))
                after = await anchoring.inherit_in_revision(ctx, before, after, olds, has_votes=has_votes)
        after = structs.replace(after, replaces=tuple(old.id for old in olds))
        if PROPOSAL_KEY in (before.meta or ()) or await write_guard.find_proposer(ctx) is not None:
            from cortex.trust.ops.admission import (  # most databases have only open projects
                proposed_revisions,
                proposing,
            )

            if proposed := await proposed_revisions.propose_revision(ctx, before, after, request.if_revision):
                return proposed
            keep = partial(proposing.keep_proposed, before=before, after=after, cleared=request.clear)
            after = await ctx.database.read(keep)
        is_same = request.if_revision in {None, before.revision} and is_unchanged(after, before)
        if request.confirm and ctx.settings.is_private_file and before.revision == 1:
            is_same = False  # A private fact takes no votes, so only a revision records that it is still true.
        if is_same and not after.replaces:
            slot = await ctx.database.read(
                partial(slots.find_current_id, project=before.project, key=before.key, now=ctx.now())
            )
            return await attach_anchors(ctx, make_written_fact(before, after.personal, slot_before=slot, slot_now=slot))
        if replacing.only_ends_or_reopens(before, after):
            after = structs.replace(after, salt=salt)  # Reusing the salt preserves the author and votes.
        command = FactRevised(
            actor=ctx.caller.actor,
            at=max(ctx.now(), earliest),
            new=after,
            if_revision=request.if_revision or before.revision,
            is_unchanged=is_same,
            reach=ctx.reach.patterns,
            hidden=ctx.reach.hidden,
            hiding=await _plan_correction(ctx, before, after),
        )
        try:
            fact = await attach_anchors(ctx, await write_guard.commit_with_warnings(ctx, command))
            notes = [] if is_same else await old_texts.describe_revision(ctx, fact)
            notes += anchoring.describe_left_behind(fact, olds)
            return write_guard.add_notes(await _note_old_texts(ctx, fact), notes)
        except RevisionConflict:
            if request.if_revision is not None:
                raise
    raise Unavailable(
        f"cannot revise fact {request.id}: it was changed concurrently {_REVISE_ATTEMPTS_MAX} times in a row",
        "try again",
        retry_after_ms=200,
    )


class RetractFact(Request[ChangedFact], frozen=True, kw_only=True):
    """Retract a fact."""

    id: fields.FactId
    if_revision: fields.IfRevision | None = None


@operation(
    "fact.retract",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="retract",
    cli=(Cli("retract ID", completes="id"),),
    mcp=Tool("memory", title="Retract a fact"),
    http=("DELETE /v1/facts/{id}",),
    access=Access(confined=True),
    steps=Steps(removes="retract"),
    private=Private(route="by_id", shared_ids="follow"),
    terminal=Terminal(takes_user=True),
)
async def retract(ctx: Context, request: RetractFact) -> ChangedFact:
    """Withdraw a fact that turned out to be wrong.

    Search and recall no longer show it, but its history is kept.
    """
    fact_id, notes = await choose_version(ctx, await resolve_id(ctx, request.id), request.if_revision)
    command = FactRetracted(
        actor=ctx.caller.actor,
        at=ctx.now(),
        fact_id=fact_id,
        if_revision=request.if_revision,
        reach=ctx.reach.patterns,
        hidden=ctx.reach.hidden,
        hiding=await _plan_hiding(ctx, fact_id),
    )
    retracted = await write_guard.commit_with_warnings(ctx, command)
    notes += await old_texts.describe_endings(ctx, [fact_id])
    return await attach_anchors(ctx, write_guard.add_notes(retracted, notes))


async def _plan_correction(ctx: Context, before: Fact, after: RevisionContent) -> Hiding:
    if before.thread is not None or after.content == before.content:
        return Hiding()
    return await _plan_hiding(ctx, before.id, after.content)


async def _plan_hiding(ctx: Context, fact_id: str, kept_text: str = "") -> Hiding:
    project = await ctx.database.read(lambda tx: query_value(tx, lookup.PROJECT_OF_FACT, (fact_id,)))
    if not is_user_project(str(project)):
        return Hiding()
    from cortex.memory.ops.facts.hiding import plan_for_statement  # imported late for fast start-up

    return await plan_for_statement(ctx, fact_id, kept_text)


class ForgetFact(Request[ForgetReceipt], frozen=True, kw_only=True):
    """Permanently erase a fact."""

    id: fields.FactId
    wait: fields.WaitForSweep = True


async def resolve_id(ctx: Context, name: str, *, rewound: bool = False) -> str:
    """Resolve an id to the full id. Raises Invalid for a short id if the caller must use full ids."""
    ctx.caller.check_id(name)
    return await ctx.database.read(lambda tx: lookup.resolve(tx, name, ctx.reach, rewound=rewound))


async def choose_version(ctx: Context, fact_id: str, if_revision: int | None = None) -> tuple[str, list[str]]:
    """Return the id to which a change of this fact applies, with a note if that is a later version."""
    from cortex.memory.versions import moves, versions  # imported late: a store does not need them

    def find(tx: Tx) -> str:
        latest = versions.find_latest(tx, fact_id, ctx.now())
        moves.refuse_moved(tx, latest, ctx.reach)
        turns.refuse_turn(query_value(tx, "SELECT type FROM revision WHERE fact_id = ?", (latest,)))
        return latest

    latest = ctx.database.try_read_now(find) or await ctx.database.read(find)
    if latest == fact_id:
        return fact_id, []
    if if_revision is not None:
        raise RevisionConflict(f"fact {fact_id} has a later version, {latest}", "read that one, then retry")
    return latest, [f"{shorten_id(fact_id)} is an earlier version, so this applies to {shorten_id(latest)}."]


def _check_names(fact: NewFact | ReviseFact) -> None:
    for name in _LINES:
        if (text := getattr(fact, name)) is not None:
            fields.check_name(name, text)


def _drop_origin(fact: NewFact) -> NewFact:
    """A copy of a team fact or a section follows no file, and must not pass for a text that was reviewed in git.

    Nor may a copy of a preference or a proposal pass for another person's.
    """
    if not fact.meta or fact.meta.keys().isdisjoint(_ORIGIN_KEYS):
        return fact
    meta = {name: value for name, value in fact.meta.items() if name not in _ORIGIN_KEYS}
    return structs.replace(fact, meta=meta or None)


def decide_all(ctx: Context, new: list[Any], allow_secret: bool) -> FactsStored:
    now = ctx.now()
    decided = []
    for number, fact in enumerate(new):
        try:
            decided.append(decide(ctx, _drop_origin(fact), now, allow_secret=allow_secret))
        except CortexError as error:
            if len(new) > 1:
                add_position(error, number)
            raise
    return FactsStored(actor=ctx.caller.actor, at=now, facts=tuple(decided))


async def resolve_replaced(ctx: Context, command: FactsStored, names: list[list[str]]) -> FactsStored:
    if not any(names):
        return command

    def read(tx: Tx) -> FactsStored:
        facts = []
        for number, (new, named) in enumerate(zip(command.facts, names, strict=True)):
            with name_position(number, is_batch=len(names) > 1):
                facts.append(structs.replace(new, replaces=replacing.resolve_all(tx, named, ctx.reach, ctx.now())))
        at = replacing.choose_time(tx, command.at)
        return structs.replace(command, facts=tuple(facts), at=at, reach=ctx.reach.patterns, hidden=ctx.reach.hidden)

    return await ctx.database.read(read)


async def _add_anchors(
    ctx: Context, command: FactsStored, requested: Sequence[NewFact]
) -> tuple[FactsStored, dict[int, str]]:
    def read(tx: Tx) -> list[list[AnchorRecord]]:
        from cortex.memory.ops.facts.inheriting import read_anchors  # imported late: most facts succeed no other

        pairs = zip(command.facts, requested, strict=True)
        return [read_anchors(tx, new, asked.replaces, ctx.reach, command.at) for new, asked in pairs]

    inherited: list[list[AnchorRecord]] = [[] for _ in requested]
    if not ctx.caller.grant.is_user_view and any(fact.key or fact.replaces for fact in requested):
        at_once = ctx.database.try_read_now(read) if len(requested) == 1 else None
        inherited = at_once or await ctx.database.read(read)
    return await anchoring.anchor_new(ctx, command, [fact.at for fact in requested], inherited)


async def _choose_audience(ctx: Context, command: FactsStored, requested: Sequence[NewFact]) -> FactsStored:
    """Add the audience, and the inherited labels on which it depends."""
    audience = await write_guard.find_audience(ctx)
    proposer = await write_guard.find_proposer(ctx)
    is_stated = len(requested) <= STORED_COMPARED_MAX
    command = structs.replace(command, audience=audience, proposer=proposer, is_stated=is_stated)
    # This comes first, because an update that only inherits the type is meant for the same readers.
    command = await preferences.guard_others_facts(ctx, command)
    return preferences.name_authors(ctx, await _inherit_labels(ctx, command, requested))


async def _inherit_labels(ctx: Context, command: FactsStored, requested: Sequence[NewFact]) -> FactsStored:
    if not any((fact.key or fact.replaces) and not (fact.type and fact.tags) for fact in requested):
        return command
    from cortex.memory.ops.facts.inheriting import inherit_labels  # imported late: most facts succeed no other

    inherit = partial(inherit_labels, facts=command.facts, requested=requested)
    facts = ctx.database.try_read_now(inherit) if len(requested) == 1 else None
    return structs.replace(command, facts=facts or await ctx.database.read(inherit))


def decide(ctx: Context, fact: NewFact, now: str, *, allow_secret: bool = False) -> RevisionContent:
    """Choose a new fact's id, salt, times and project, so `apply` is deterministic. Raises Sensitive for secrets."""
    values = fields.as_stored(fact)
    _refuse_adapter_type(ctx, values["type"])
    values["type"] = values["type"] or "knowledge"
    values["valid_from"] = values["valid_from"] or now
    _check_interval(values["valid_from"], values["valid_until"])
    values["id"], values["project"] = ctx.new_id(), fields.project_name(ctx, fact.project)
    if ctx.settings.is_private_file and is_user_project(values["project"]):
        raise Invalid(
            "cannot store a private fact in a user's project: erasing the user would miss it", "leave out `private`"
        )
    values["salt"], values["dated"] = ctx.new_salt(), fact.valid_from is not None
    new = RevisionContent(**values)
    return refuse_secrets.check_secrets(ctx, new, allow_secret=allow_secret)


def decide_revision(ctx: Context, request: ReviseFact, before: Fact) -> RevisionContent:
    """Build the revision that follows `before`. Raises Sensitive for a secret."""
    _refuse_adapter_type(ctx, request.type)
    if captured.is_candidate(before) and QUOTE_KEY in (before.meta or ()):
        _require_person(ctx, before)
    cleared: dict[str, Any] = {name: [] if name == "tags" else None for name in request.clear}
    revised = replacing.carry_links(before, structs.replace(before, **request.changes() | cleared), ctx.now())
    if before.thread is not None:
        from cortex.memory.messages.rules import complete_edit  # imported late for fast start-up

        revised = complete_edit(before, revised, ctx.now())
        fields.check_content(revised.content)
    values = fields.as_stored(revised)
    _check_interval(values["valid_from"], values["valid_until"])
    after = RevisionContent(
        id=before.id,
        project=before.project,
        **values,
        salt=ctx.new_salt(),
        dated=True,
    )
    return refuse_secrets.check_secrets(ctx, after, allow_secret=request.allow_secret, names=request.changes())


def _require_person(ctx: Context, unsure: Fact) -> None:
    """Keep an agent from making an unsure fact current. Its text may come from output that the user pasted."""
    from cortex.trust.ops.agents.persons import is_person  # imported late: it loads the voting modules

    if not is_person(ctx):
        raise Forbidden(
            f"cannot revise fact {unsure.id}: it is waiting for the user's review",
            "ask the user to run `cortex review`",
        )


def is_unchanged(after: RevisionContent, before: Fact) -> bool:
    return before.retired_at is None and get_fact_fields(after) == tuple(fields.as_stored(before).values())


def _refuse_adapter_type(ctx: Context, kind: str | None) -> None:
    """Keep a model from hiding a fact from the review, which skips turns and the types of framework adapters."""
    turns.refuse_turn(kind)
    if kind is not None and (ctx.caller.face == "mcp" or ctx.caller.for_model):
        from cortex.memory.facts import application_data  # imported late for fast start-up

        if kind in application_data.TYPES:
            raise Invalid(f"the type {kind!r} is reserved for framework adapters", "use another type")


def _check_interval(valid_from: str, valid_until: str | None) -> None:
    if valid_until is not None and valid_until <= valid_from:
        raise Invalid(f"valid_until {valid_until} is not after valid_from {valid_from}", "pass a later valid_until")


async def refuse_user_facts(ctx: Context, facts: Iterable[RevisionContent]) -> None:
    """Reject `user` facts from an API key if that project is private. They belong in neither database."""
    if ctx.caller.grant.key is None or all(fact.project != USER for fact in facts):
        return
    if await ctx.private.keeps_user():
        raise Forbidden(
            "an API key cannot store a personal fact here: the project `user` is private on this server",
            "store it with Cortex on your own machine, or name a shared project;"
            " if the server has only your own machines, run `cortex private enable --share-user` there",
        )
