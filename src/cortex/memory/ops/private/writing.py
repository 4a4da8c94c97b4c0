"""Writes that go to the shared database, the private one, or both."""

from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.errors import CortexError, Forbidden, Invalid, NotFound
from cortex.memory.facts.personal_preferences import is_about_person
from cortex.memory.gate.audience import is_preference_type
from cortex.memory.model import PRIVATE_NOTE, StoredFact
from cortex.memory.ops.facts import nearest, preferences, write
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.memory.ops.facts.write import NewFact, StoredFacts, StoreFact, StoreFacts
from cortex.memory.ops.private import replacing, unshared
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.projects import private_record, projects
from cortex.memory.versions import slots
from cortex.ops.calls import add_notes
from cortex.sessions.kept import kept_sessions
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.memory.ops.facts.copying import MoveFact, UnretractFact
    from cortex.memory.ops.facts.projects import RenamedProject, RenameProject

PREFERENCE_NOTE = "`cortex review` can make this preference a rule of the team."


async def store(both: BothFiles, request: StoreFact) -> StoredFact:
    """Store a fact, privately if it is marked so, belongs to `user`, is a preference, or follows a private fact."""
    ctx = both.ctx
    project = request.project or ctx.caller.project
    if both.is_remote and request.detect_preference is None and ctx.caller.face == "mcp":
        request = structs.replace(request, detect_preference=True)  # the server sees a REST request, not an MCP call
    detect = request.detect_preference
    if detect is None:
        detect = preferences.detects_by_default(ctx.caller.face, ctx.settings)
    may_be_personal = detect and request.project is None and request.type in preferences.TYPES
    is_personal = may_be_personal and request.thread is None and is_about_person(request.content)
    private_ids, shared_names = await replacing.split_names(both, request.replaces)
    await replacing.refuse_taken(both, request.replaces, new_id=None, content=request.content)
    earlier_ids = [*private_ids, *await _find_key_value(both, project, request.key)]
    is_chosen = request.private or both.is_private_project(request.project)
    is_preference = _keeps_preferences(both) and (is_personal or is_preference_type(request.type))
    is_private = (
        is_chosen
        or is_preference
        or bool(earlier_ids)
        or (both.keeps_user and is_personal)
        or (
            kept_sessions.is_saved_session(request.type, request.key)
            and await ctx.database.read(private_record.keeps_episodes)
        )
    )
    if not is_private:
        return await _store_shared(both, request)
    olds = await replacing.read_replaceable(both, shared_names, USER if is_personal else project, shared=True)
    notes: list[str] = []
    if spared := await replacing.select_others(both, olds):
        olds = [old for old in olds if old.id not in spared]
        notes.append(unshared.describe_kept(map(shorten_id, spared)))
        request = request if is_chosen else unshared.mark_unshared(request, spared)
    if not is_chosen:
        request = await unshared.inherit_mark(both, request, earlier_ids)
    fact = await _store_private(both, structs.replace(request, replaces=private_ids), olds, is_personal=is_personal)
    fact = await unshared.mark_duplicate(both, request, fact)
    if is_preference and not is_chosen and fact.project != USER and not unshared.is_waiting(fact):
        notes.append(PREFERENCE_NOTE)
    elif earlier_ids and both.is_remote and not (is_chosen or is_preference):
        notes.append(f"It follows the private fact {shorten_id(earlier_ids[0])}.")
    return _note_waiting(add_notes(_note_private(fact), notes))


def _note_waiting(fact: StoredFact) -> StoredFact:
    return add_notes(fact, [unshared.REVIEW_NOTE]) if unshared.is_waiting(fact) else fact


def _keeps_preferences(both: BothFiles) -> bool:
    """Check whether preferences are private. Those of a program go to its server, where its other hosts find them."""
    return both.is_remote and both.keeps_user and both.ctx.caller.face in ("mcp", "cli")


async def _find_key_value(both: BothFiles, project: str, key: str | None) -> list[str]:
    if key is None:
        return []
    fact_id = await both.ctx.database.read(lambda tx: slots.find_current_id(tx, project, key, both.ctx.now()))
    return [fact_id] if fact_id else []


async def _store_private(both: BothFiles, request: StoreFact, olds: list[FactView], *, is_personal: bool) -> StoredFact:
    """Store a private fact. The request's `replaces` has only private facts, and `olds` are the shared ones."""
    ctx = both.ctx
    if olds and not request.replaces:
        from cortex.memory.ops.facts.inheriting import choose_labels  # most stores replace nothing

        kind, tags = choose_labels(request.type, request.tags, olds[0].type, olds[0].tags)
        request = structs.replace(request, type=request.type if is_personal else kind, tags=tags)
    notes: list[str] = []
    if not is_personal and any(old.anchors for old in olds):
        from cortex.memory.ops.facts.anchored_requests import cite_new  # few replaced facts have anchors

        replaced = [*olds, *[await both.private(ShowFact(id=fact_id)) for fact_id in request.replaces]]
        (request,), (notes,) = await cite_new(ctx, [request], [replaced], allow_secret=request.allow_secret)
    fact = await both.private(structs.replace(request, private=False, compare=False))
    if olds:
        since = ctx.now() if fact.duplicate and request.valid_from is None else fact.valid_from
        fact = await replacing.end_in_other_file(both, fact, olds, since=since, is_private=True)
    if request.compare or (request.compare is None and nearest.should_compare(ctx, fact, ctx.now())):
        # A server is not asked: any request would reveal that a private fact was stored.
        fact = structs.replace(fact, compared_by=nearest.choose_method(ctx, fact.content))
        fact = await nearest.add_nearest(both.shared_ctx or ctx, fact)
    return add_notes(fact, notes)


async def move(both: BothFiles, request: MoveFact) -> StoredFact:
    """Move a fact within its database. Only `private share` publishes a private fact."""
    if await both.resolve_private(request.id):
        fact = _note_private(await unshared.drop_deferred(both, await both.private(request)))
        hint = f"To share it, run `cortex private share {shorten_id(fact.id)}`."
        return fact if fact.project == USER else add_notes(fact, [hint])
    if both.is_private_project(request.project):
        raise Invalid(
            f"cannot move the shared fact {request.id}: the project `user` is private",
            f"run `cortex store TEXT --project user`, then `cortex forget {request.id}`",
        )
    return await both.shared(request)


async def unretract(both: BothFiles, request: UnretractFact) -> StoredFact:
    if await both.resolve_private(request.id):
        return _note_private(await both.private(request))
    if both.keeps_user and (await both.shared(ShowFact(id=request.id))).project == USER:
        raise Invalid(
            f"cannot restore the shared fact {request.id}: the project `user` is private", "store its text again"
        )
    return await both.shared(request)


def _note_private(fact: StoredFact) -> StoredFact:
    return structs.replace(fact, notes=[*fact.notes, PRIVATE_NOTE], new_project=False)


async def _store_shared(both: BothFiles, request: StoreFact) -> StoredFact:
    """Store a shared fact, and add the private ones that it resembles. A local store reads both databases itself."""
    try:
        fact = await both.shared(request)
    except Forbidden as error:
        if both.is_remote:
            error.hint += "; or keep the fact on this machine, with `private`"
        raise
    if not both.is_remote or fact.compared_by is None:
        return fact
    visible = [other for other in fact.nearest if not both.is_hidden(other.project)]
    local = structs.replace(fact, compared_by=nearest.choose_method(both.ctx, fact.content))
    return structs.replace(await nearest.add_nearest(both.ctx, local, visible), compared_by=fact.compared_by)


async def store_batch(both: BothFiles, request: StoreFacts) -> StoredFacts:
    """Store a batch in one database if all its facts belong there, so that it is atomic."""
    places = [request.private or await _belongs_in_private(both, fact) for fact in request.facts]
    if len(set(places)) > 1:
        return await _store_apart(both, request, places)
    await _check_replaced(both, request.facts, is_private=places[0])
    return await _store_together(both, request, is_private=places[0])


async def _belongs_in_private(both: BothFiles, fact: NewFact) -> bool:
    if both.is_private_project(fact.project):
        return True
    if not _keeps_preferences(both):
        return False
    project = fact.project or both.ctx.caller.project
    return is_preference_type(fact.type) or bool(await _find_key_value(both, project, fact.key))


async def _check_replaced(both: BothFiles, facts: list[NewFact], *, is_private: bool) -> None:
    private_ids, shared_names = await replacing.split_names(both, [name for fact in facts for name in fact.replaces])
    if others := shared_names if is_private else private_ids:
        raise Invalid(
            f"cannot replace the {'shared' if is_private else 'private'} fact {others[0]} in a batch:"
            f" the new fact is {'private' if is_private else 'shared'}",
            "replace that fact with a single store",
        )


async def _store_together(both: BothFiles, request: StoreFacts, *, is_private: bool) -> StoredFacts:
    if not is_private:
        return await both.shared(request)
    facts = request.facts
    if _keeps_preferences(both):
        facts = [await _inherit_mark(both, fact) for fact in facts]
    batch = await both.private(structs.replace(request, facts=facts, private=False))
    marked = [await unshared.mark_duplicate(both, *pair) for pair in zip(facts, batch.facts, strict=True)]
    return structs.replace(batch, facts=list(map(_note_waiting, marked)))


async def _inherit_mark(both: BothFiles, fact: NewFact) -> NewFact:
    key_values = await _find_key_value(both, fact.project or both.ctx.caller.project, fact.key)
    return await unshared.inherit_mark(both, fact, [*fact.replaces, *key_values])


async def _store_apart(both: BothFiles, request: StoreFacts, places: list[bool]) -> StoredFacts:
    """Check every fact, then store the shared ones and those that `places` marks as private.

    A refusal by the server stores nothing.
    """
    write.decide_all(both.ctx, list(request.facts), request.allow_secret or request.mask_secrets)
    parts: dict[bool, list[NewFact]] = {False: [], True: []}
    for fact, is_private in zip(request.facts, places, strict=True):
        parts[is_private].append(fact)
    if any(fact.replaces and both.is_private_project(fact.project) for fact in parts[True]):  # it could fail last
        raise Invalid("a `user` fact cannot replace another in a batch with shared facts", "store it separately")
    for is_private, facts in parts.items():
        await _check_replaced(both, facts, is_private=is_private)
    shared = await _store_together(both, structs.replace(request, facts=parts[False]), is_private=False)
    try:
        private = await _store_together(both, structs.replace(request, facts=parts[True]), is_private=True)
    except CortexError as error:
        names = ", ".join(f"facts[{number}]" for number, is_private in enumerate(places) if not is_private)
        error.message = f"only the shared part is stored ({names}); in the private part, {error.message}"
        raise
    results = {False: iter(shared.facts), True: iter(private.facts)}
    stored = [next(results[is_private]) for is_private in places]
    duplicates = sum(fact.duplicate for fact in stored)
    return StoredFacts(facts=stored, stored=len(stored) - duplicates, duplicates=duplicates)


async def rename_project(both: BothFiles, request: RenameProject) -> RenamedProject:
    from cortex.memory.ops.facts.projects import add_summaries  # a store does not need it

    if not await both.ctx.database.read(lambda tx: projects.has_facts(tx, request.old)):
        return await both.shared(request)
    try:
        shared = await both.shared(request)
    except NotFound:
        return await both.private(request)
    is_taken = await both.ctx.database.read(lambda tx: projects.has_facts(tx, request.new))
    private = await both.private(structs.replace(request, join=is_taken))
    return add_summaries(shared, private)
