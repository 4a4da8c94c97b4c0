"""Writes that go to the shared database, the private one, or both."""

from typing import TYPE_CHECKING

from msgspec import structs

from cortex.errors import Invalid, NotFound
from cortex.memory import kept_sessions, private_record, projects, slots
from cortex.memory.model import PRIVATE_NOTE, StoredFact
from cortex.memory.personal_preferences import is_about_person
from cortex.ops.calls import add_notes
from cortex.ops.facts import nearest, preferences
from cortex.ops.facts.read import ShowFact
from cortex.ops.facts.write import StoredFacts, StoreFact, StoreFacts
from cortex.ops.private import replacing
from cortex.ops.private.files import BothFiles
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.ops.facts.copying import MoveFact, UnretractFact
    from cortex.ops.facts.projects import ProjectSummary, RenameProject


async def store(both: BothFiles, request: StoreFact) -> StoredFact:
    """Store a fact, privately if it is marked private, belongs to `user`, is personal, or replaces a private fact."""
    ctx = both.ctx
    project = request.project or both.ctx.caller.project
    if both.is_remote and request.detect_preference is None and ctx.caller.face == "mcp":
        request = structs.replace(request, detect_preference=True)  # the server sees a REST request, not an MCP call
    detect = request.detect_preference
    if detect is None:
        detect = preferences.detects_by_default(ctx.caller.face, ctx.settings)
    is_preference = detect and request.project is None and request.type in preferences.TYPES and request.thread is None
    private_ids, shared_names = await replacing.split_names(both, request.replaces)
    await replacing.refuse_taken(both, request.replaces, new_id=None, content=request.content)
    is_personal = is_preference and is_about_person(request.content)
    is_private = (
        request.private
        or bool(private_ids)
        or both.is_private_project(request.project)
        or (both.keeps_user and is_personal)
        or (
            kept_sessions.is_saved_session(request.type, request.key)
            and await ctx.database.read(private_record.keeps_episodes)
        )
        or (
            request.key
            and await ctx.database.read(lambda tx: slots.find_current_id(tx, project, request.key, ctx.now()))
        )
    )
    if not is_private:
        return await _compare_with_private(both, await both.shared(request))
    olds = await replacing.read_replaceable(both, shared_names, USER if is_personal else project, shared=True)
    if olds and not private_ids:
        from cortex.ops.facts.inheriting import choose_labels  # most stores replace nothing

        kind, tags = choose_labels(request.type, request.tags, olds[0].type, olds[0].tags)
        request = structs.replace(request, type=request.type if is_personal else kind, tags=tags)
    notes: list[str] = []
    if not is_personal and any(old.anchors for old in olds):
        from cortex.ops.facts.anchored_requests import cite_new  # few replaced facts have anchors

        replaced = [*olds, *[await both.private(ShowFact(id=fact_id)) for fact_id in private_ids]]
        (request,), (notes,) = await cite_new(ctx, [request], [replaced], allow_secret=request.allow_secret)
    fact = await both.private(structs.replace(request, private=False, replaces=private_ids, compare=False))
    if olds:
        since = ctx.now() if fact.duplicate and request.valid_from is None else fact.valid_from
        fact = await replacing.end_in_other_file(both, fact, olds, since=since, is_private=True)
    if request.compare or (request.compare is None and nearest.should_compare(ctx, fact, ctx.now())):
        # A server is not asked: any request would reveal that a private fact was stored.
        fact = structs.replace(fact, compared_by=nearest.choose_method(ctx, fact.content))
        fact = await nearest.add_nearest(both.shared_ctx or ctx, fact)
    return _note_private(add_notes(fact, notes))


async def move(both: BothFiles, request: "MoveFact") -> StoredFact:
    """Move a fact within its database. Only `private share` publishes a private fact."""
    if await both.resolve_private(request.id):
        return _note_private(await both.private(request))
    if both.is_private_project(request.project):
        raise Invalid(
            f"cannot move the shared fact {request.id}: the project `user` is private",
            f"run `cortex store TEXT --project user --replaces {request.id}`",
        )
    return await both.shared(request)


async def unretract(both: BothFiles, request: "UnretractFact") -> StoredFact:
    if await both.resolve_private(request.id):
        return _note_private(await both.private(request))
    if both.keeps_user and (await both.shared(ShowFact(id=request.id))).project == USER:
        raise Invalid(
            f"cannot restore the shared fact {request.id}: the project `user` is private", "store its text again"
        )
    return await both.shared(request)


def _note_private(fact: StoredFact) -> StoredFact:
    return structs.replace(fact, notes=[*fact.notes, PRIVATE_NOTE], new_project=False)


async def _compare_with_private(both: BothFiles, fact: StoredFact) -> StoredFact:
    """Add the private facts that a fact stored on a server resembles. A local store reads both databases itself."""
    if not both.is_remote or fact.compared_by is None:
        return fact
    visible = [other for other in fact.nearest if not both.is_hidden(other.project)]
    local = structs.replace(fact, compared_by=nearest.choose_method(both.ctx, fact.content))
    return structs.replace(await nearest.add_nearest(both.ctx, local, visible), compared_by=fact.compared_by)


async def store_batch(both: BothFiles, request: StoreFacts) -> StoredFacts:
    """Store a batch in one database. A batch must be atomic, so it cannot span both."""
    kinds = {both.is_private_project(fact.project) for fact in request.facts}
    if len(kinds) > 1:
        raise Invalid("the batch mixes private `user` facts with shared ones", "store them in two batches")
    private_ids, shared_names = await replacing.split_names(
        both, [one for fact in request.facts for one in fact.replaces]
    )
    is_private = kinds.pop()
    if others := shared_names if is_private else private_ids:
        raise Invalid(
            f"the batch is {'private' if is_private else 'shared'}, but the replaced fact {others[0]} is not",
            "replace that fact with a single store",
        )
    return await (both.private if is_private else both.shared)(request)


async def rename_project(both: BothFiles, request: "RenameProject") -> "ProjectSummary":
    from cortex.ops.facts.projects import add_summaries  # a store does not need it

    if not await both.ctx.database.read(lambda tx: projects.has_facts(tx, request.old)):
        return await both.shared(request)
    try:
        shared = await both.shared(request)
    except NotFound:
        return await both.private(request)
    is_taken = await both.ctx.database.read(lambda tx: projects.has_facts(tx, request.new))
    private = await both.private(structs.replace(request, join=is_taken))
    return add_summaries(shared, private)
