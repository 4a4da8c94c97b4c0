"""The operation that moves private facts to the shared database."""

from contextlib import suppress
from functools import partial
from typing import ClassVar, NoReturn

from msgspec import Struct, structs

from cortex.base.ids import shorten_id
from cortex.base.request_base import Request, get_fact_id
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Forbidden, NotFound, RevisionConflict
from cortex.ledger.chain import LogAppender
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.mark_entries import ENDING_DIGITS
from cortex.memory.changes import bulk_erase
from cortex.memory.erasure import forgotten_lines
from cortex.memory.erasure.erasure_plan import plan_erasure
from cortex.memory.facts import lookup
from cortex.memory.gate import audience, gated
from cortex.memory.gate.labels import has_state
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.model import SHARED_AS_KEY, UNCONFIRMED_KEY, UNSHARED_KEY, Fact
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.private_ids import follow_share
from cortex.memory.ops.facts.read import ListFacts, ShowFact
from cortex.memory.ops.facts.share_request import SharedFact, SharedFacts, SharePrivate
from cortex.memory.ops.facts.write import ReviseFact, StoreFact
from cortex.memory.ops.private import unshared
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.ops.review.carrying import DecidedFact, PlacedFact, carry_decisions
from cortex.memory.review import exporting
from cortex.memory.versions import histories, moves, replacements, slots, versions
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Cli, Order, Private, Remote, Serving, operation
from cortex.sessions.kept import captured, kept_sessions, session_turns, turns
from cortex.sessions.learned.protection import carry_protection
from cortex.sessions.learned.records import QUOTE_KEY
from cortex.trust.ops.agents.persons import is_person

# Meta keys that are not shared: a local path, the user's words, and links that are valid only in the private database.
_PRIVATE_META = (
    captured.ORIGIN_KEY,
    captured.SESSION_KEY,
    QUOTE_KEY,
    UNCONFIRMED_KEY,
    UNSHARED_KEY,
    replacements.REPLACED_BY,
    replacements.REPLACES_SHARED,
)
_PROPOSED_NOTE = "It is a proposal, because the project is reviewed. Only your agents get it until it is admitted."
_UNPINNED_NOTE = "Its pin is left out, because only a maintainer can pin it."


@operation(
    "private.share",
    effect="write",
    runs_on="project",
    order="local",
    file="needed",
    method="share_private",
    positional=("ids",),
    cli=(Cli("private share IDS...", completes="id"),),
    access=Access(scope="admin"),
    serving=Serving(slow=True),
    private=Private(route="share"),
    remote=Remote(on_client="share"),
)
async def share_private(ctx: Context, request: SharePrivate) -> SharedFacts:
    """Move private facts to the shared database.

    Use it for facts that hooks captured, for example. Each gets a new id, with you as its author. Its earlier revisions
    are erased, not shared. On a server, a preference is pinned, so that the team is briefed with it. This writes
    nothing to git: `cortex share` does that.
    """
    if ctx.caller.grant.key is not None:
        raise Forbidden("an API key cannot share private facts", "run `cortex private share` on their owner's machine")
    refuse_unknown(request.ids[0])  # If a private database exists, routing calls `share_facts` instead.


def refuse_unknown(name: str) -> NoReturn:
    raise NotFound(f"unknown private fact {name}", "check the id; the fact may be shared already")


async def share_facts(both: BothFiles, request: SharePrivate) -> SharedFacts:
    """Check all facts, then share and erase them one by one. Retrying is safe, because duplicates are stored once."""
    facts = {fact.id: fact for fact in [await _read_shareable(both, name) for name in request.ids]}
    shared: list[SharedFact] = []
    for fact in facts.values():
        try:
            stored = await both.shared(_make_store(fact, await unshared.list_replaceable(both, fact)))
            is_pinned, notes = await _copy_pin(both, fact, stored)
            await _copy_decisions(both, fact, stored.id)
            await both.ctx.database.write(partial(carry_protection, private=fact, shared=stored))
            await _link_replaced(both, fact, stored.id)
            await erase_private(both.ctx, fact, stored.id)
        except CortexError as error:
            done = ", ".join(shorten_id(one.private_id) for one in shared) or "none"
            error.message = f"cannot finish sharing {shorten_id(fact.id)} (already shared: {done}): {error.message}"
            raise
        shared.append(
            SharedFact(
                id=stored.id,
                private_id=fact.id,
                project=fact.project,
                content=stored.content,
                pinned=is_pinned,
                notes=notes,
            )
        )
    return SharedFacts(facts=shared)


async def _copy_pin(both: BothFiles, fact: Fact, stored: Fact) -> tuple[bool, list[str]]:
    """Pin the shared fact if necessary. Return whether it is pinned, and the notes of a proposal."""
    is_proposal = has_state(stored, "proposed")
    notes = [_PROPOSED_NOTE] if is_proposal else []
    # A server briefs the team only with those preferences that are pinned.
    is_for_team = both.is_remote and fact.type == audience.PREFERENCE
    if stored.pinned or not (fact.pinned or is_for_team):
        return stored.pinned, notes
    if is_proposal and not is_for_team:
        return False, [*notes, _UNPINNED_NOTE]
    return (await both.shared(PinFact(id=stored.id))).pinned, notes


class FactShared(Command[None], frozen=True, kw_only=True, tag="fact_shared"):
    """The command that erases the private versions of a statement, and records the shared fact that continues them."""

    order: ClassVar[Order] = "local"

    fact_id: str
    if_revision: int
    shared_id: str

    def apply(self, tx: Tx, log: LogAppender) -> None:
        fact = lookup.get_current(tx, self.fact_id)
        if fact.revision != self.if_revision or versions.find_latest(tx, fact.id, log.ts) != fact.id:
            raise Conflict("it changed in the meantime, so it stays in the private database too", "share it again")
        versions.end_shadowed(tx, log, fact.id)
        versions.end_earlier_values(tx, log, fact.id)
        # Inferred versions are only linked, so that forgetting the shared fact finds them.
        for private_id in plan_erasure(tx, [fact.id], EVERYWHERE, log.ts).erased:
            histories.record_share(tx, log, private_id, self.shared_id, fact.project)
        earlier = [one for one in histories.list_versions(tx, fact.id) if not versions.is_current(tx, one, log.ts)]
        earlier += moves.list_copies(tx, [fact.id], EVERYWHERE, onward=False)
        bulk_erase.erase_facts(tx, log, list(dict.fromkeys([*earlier, fact.id])))


async def erase_private(ctx: Context, fact: Fact, shared_id: str) -> None:
    from cortex.memory.ops.erasure.received import scrub_erased  # imported late for fast start-up
    from cortex.memory.ops.erasure.scrub import relink_episode

    def store_hashes(tx: Tx) -> None:
        # These hashes hold nothing back unless the shared fact is forgotten. Until then they identify a shared entry.
        version_ids = histories.list_versions(tx, fact.id)
        forgotten_lines.hash_forgotten(tx, ctx.node_key, version_ids)
        if not kept_sessions.is_saved_session(fact.type, fact.key):  # then they also mask the agent sessions
            tx.executemany(forgotten_lines.DELETE_HASH, [(forgotten_lines.ONLY_IMPORTS, one) for one in version_ids])

    await ctx.database.write(store_hashes)
    await ctx.journal.commit(
        FactShared(
            actor=ctx.caller.actor, at=ctx.now(), fact_id=fact.id, if_revision=fact.revision, shared_id=shared_id
        )
    )
    if kept_sessions.is_saved_session(fact.type, fact.key):
        await relink_episode(ctx.settings, fact.id, shared_id)
    await scrub_erased(ctx)


async def follow_shares[R: Struct](both: BothFiles, request: Request[R]) -> Request[R]:
    """Return the request with each erased private id replaced by the id that continues it, if there is one."""
    if name := get_fact_id(request):
        return structs.replace(request, id=await follow_share(both.ctx, name))
    names = structs.asdict(request)["ids"]
    return structs.replace(request, ids=[await follow_share(both.ctx, name) for name in names])


async def _copy_decisions(both: BothFiles, fact: Fact, shared_id: str) -> None:
    """Copy the fact's review decisions. Skip this for a server, because its reviewers have not seen the fact."""
    if both.shared_ctx is None or not is_person(both.shared_ctx):
        return
    if decided := (await both.ctx.database.read(exporting.read_all_decisions)).get(fact.id[-ENDING_DIGITS:]):
        copy = DecidedFact(PlacedFact(0, shared_id, fact.project), decided, fact.content, fact.valid_until)
        await carry_decisions((both.shared_ctx, both.ctx), [copy])


async def _link_replaced(both: BothFiles, fact: Fact, shared_id: str) -> None:
    """Point the shared facts that this one replaced to its new id. Their only link is erased with the private fact."""
    for old_id in replacements.read_shared_predecessors(fact):
        # It may be forgotten, have a later version from its file, or be beyond the API key by now.
        with suppress(NotFound, RevisionConflict, Forbidden):
            old = await both.shared(ShowFact(id=old_id))
            if replacements.read_link(old) == replacements.PRIVATE and not old.retired_at and old.id != shared_id:
                meta = {**(old.meta or {}), replacements.REPLACED_BY: shared_id}
                await both.shared(ReviseFact(id=old.id, meta=meta, if_revision=old.revision, allow_secret=True))


async def _read_shareable(both: BothFiles, name: str) -> Fact:
    fact_id = await both.find_private(name) or refuse_unknown(name)
    fact = await both.ctx.database.read(
        partial(gated.read_current, reader=SYSTEM_READER.admit_turns(), fact_id=fact_id)
    )
    turns.refuse_turn(fact.type)
    now = both.ctx.now()
    slot = await both.ctx.database.read(partial(slots.find_current_id, project=fact.project, key=fact.key, now=now))
    if fact.retired_at is None and captured.is_candidate(fact):
        raise Conflict(f"cannot share {name}: it is only a candidate for a rule", "accept it first: `cortex review`")
    if fact.retired_at or (fact.valid_until and fact.valid_until <= now) or slot not in {None, fact.id}:
        raise Conflict(f"cannot share {name}: it was retracted or has ended", "store it again if it is still true")
    if both.is_private_project(fact.project):
        raise Conflict(
            f"cannot share {name}: the project `user` is private",
            "store its text in another project, or use `cortex hub set URL --share-user`",
        )
    await _check_key(both, fact, name)
    return fact


async def _check_key(both: BothFiles, fact: Fact, name: str) -> None:
    """Refuse a fact that a newer value of its key would supersede at once, so that nobody would find it any more."""
    if fact.key is None:
        return
    for rival in (await both.shared(ListFacts(project=fact.project, key=fact.key))).facts:
        if rival.valid_from > fact.valid_from and rival.content != fact.content:
            raise Conflict(
                f"cannot share {name}: the shared fact {shorten_id(rival.id)} is a newer value of its key",
                f"to replace that value, run `cortex revise {shorten_id(rival.id)} TEXT`, and retract {name}",
            )


def _make_store(fact: Fact, replaces: list[str]) -> StoreFact:
    """Build the store request. Drop client tags, since they would hide the fact from every user of that client."""
    fact = session_turns.hide_prompts(fact)
    own_tags = {captured.make_memory_tag(client) for client in captured.FOLLOWED_CLIENTS}
    meta = {key: value for key, value in (fact.meta or {}).items() if key not in (*_PRIVATE_META, SHARED_AS_KEY)}
    values = {name: getattr(fact, name) for name in FACT_FIELDS}
    values |= {"tags": [tag for tag in fact.tags if tag not in own_tags], "meta": meta or None}
    values["valid_from"] = fact.stated_at  # or it would seem older than a fact that its repeat has overruled
    if QUOTE_KEY in (fact.meta or ()):
        values["confidence"] = "stated"  # Sharing a learned fact accepts it.
    if UNSHARED_KEY in (fact.meta or ()) and fact.type == "knowledge":
        values["type"] = None  # It inherits the type of the shared fact that it replaces, as it would have at once.
    if UNCONFIRMED_KEY in (fact.meta or ()) and fact.valid_from == fact.recorded_at:
        # The server may have stored it and then failed to respond. With a date, it would not be a duplicate.
        values["valid_from"] = None
    return StoreFact(**values, project=fact.project, replaces=replaces, compare=False, detect_preference=False)
