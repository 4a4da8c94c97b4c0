"""The operation that moves a fact to another project, and may erase it in the old one."""

import shlex
from functools import partial

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError
from cortex.memory.facts import lookup
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.authors import require_own_text
from cortex.memory.ops.facts.copying import MoveFact, move_to_project
from cortex.memory.ops.facts.write import choose_version, resolve_id
from cortex.memory.ops.facts.write_guard import require_writable
from cortex.memory.projects.project_aliases import has_sign_ins, is_replicated
from cortex.memory.versions import histories, moves
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, Serving, operation


@operation(
    "fact.move",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="move_fact",
    positional=("id", "project"),
    http=("POST /v1/facts/{id}/move",),
    access=Access(confined=True),
    serving=Serving(growing=True),
    private=Private(route="move", shared_ids="report"),
    example={"id": "4f3a9c2e", "project": "billing"},
)
async def move(ctx: Context, request: MoveFact) -> StoredFact:
    """Move a fact to another project.

    It keeps its date and pin, and a private fact stays private. It gets a new id, with you as its author and without
    votes. Forgetting either id erases both. The text stays readable in the old project, unless you pass `erase_source`
    or move it into the private project `user`.
    """
    project = fields.project_name(ctx, request.project)
    if request.erase_source:
        return await _move_and_erase(ctx, request, project)
    moved = await move_to_project(ctx, request, project)
    has_keys = "SELECT 1 FROM api_key WHERE revoked_at IS NULL"
    if not await ctx.database.read(
        lambda tx: is_replicated(tx, ctx.settings) or query_value(tx, has_keys) or has_sign_ins(tx)
    ):
        return moved
    command = f"cortex revise {shorten_id(moved.id)} --project {shlex.quote(project)} --erase-source"
    note = f"Everyone who can read the old project can still read its text there. To erase that, run `{command}`."
    return structs.replace(moved, notes=[*moved.notes, note])


async def _move_and_erase(ctx: Context, request: MoveFact, project: str) -> StoredFact:
    """Move a fact, unless an earlier or interrupted request has done so, then erase what it was before."""
    from cortex.memory.ops.erasure.received import erase_move_sources  # a plain move does not need it

    def list_sources(tx: Tx, fact_id: str) -> list[str]:
        return moves.list_copies(tx, [fact_id], ctx.reach, onward=False)

    fact_id, _ = await choose_version(ctx, await resolve_id(ctx, request.id), request.if_revision)
    # This raises Forbidden, before anything has changed, if an earlier project is not accessible.
    sources = await ctx.database.read(partial(list_sources, fact_id=fact_id))
    fact = await ctx.database.read(partial(lookup.get_current, fact_id=fact_id))
    is_moved = bool(sources) and fact.project == project and request.if_revision in (None, fact.revision)

    def check_authors(tx: Tx) -> None:
        leaving = [] if is_moved else histories.collect_ids(tx, [fact_id])
        require_own_text(tx, ctx.caller.grant.erases_only_for, [*sources, *leaving])
        require_writable(tx, ctx.caller.grant, sources)

    await ctx.database.read(check_authors)
    if is_moved:
        moved = StoredFact(**structs.asdict(fact), duplicate=False)
    else:
        moved = await move_to_project(ctx, request, project, erases_source=True)
    try:
        notes = await erase_move_sources(ctx, await ctx.database.read(partial(list_sources, fact_id=moved.id)))
    except CortexError as error:
        error.message = f"the fact is now {shorten_id(moved.id)}, but its source is not fully erased: {error.message}"
        raise
    return structs.replace(moved, notes=[*moved.notes, *notes])
