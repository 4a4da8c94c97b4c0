"""The four operations that erase facts, and the steps that they share.

They are not routed. Locally, an operation runs once and opens the private database itself. On a server's client,
`dispatch/erasing.py` calls `erase` with the server as the shared store, and the server then runs the operation.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import cast

from msgspec import structs

from cortex.base.user_projects import is_user_project
from cortex.documents.stored import team
from cortex.errors import CortexError, NotFound, Unavailable
from cortex.memory.facts.spellings import choose_adapter_project
from cortex.memory.model import ForgetReceipt
from cortex.memory.ops.erasure import places, plan, report, scrub
from cortex.memory.ops.erasure.commands import FollowingStopped, UserErased, erase_batches
from cortex.memory.ops.erasure.requests import DeleteProject, ErasureRequest, ForgetFacts, ForgetTagged, ForgottenFacts
from cortex.memory.ops.erasure.stores import LocalStore, Stores, open_stores
from cortex.memory.ops.facts.selection import SELECTOR_OPTIONS, FactSelector, bulk_removal, select_ids
from cortex.memory.ops.facts.write import ForgetFact
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Serving, Steps, Terminal, Tool, operation
from cortex.sessions.learned.messages import leave_queue, select_records
from cortex.settings.project_detection import check_name

# In a user's view, `forget` waits at most this long for the changes of its peers.
_FORGET_SYNC_SECONDS = 3


async def erase(stores: Stores, request: ErasureRequest) -> ForgetReceipt | ForgottenFacts:
    """Run an erasure. The former id of a private fact that was shared selects the shared fact."""
    try:
        return await _run_steps(stores, request)
    except NotFound:
        followed = await plan.follow_shares(stores, request)
        if followed == request:
            raise
    return await _run_steps(stores, followed)


async def _run_steps(stores: Stores, request: ErasureRequest) -> ForgetReceipt | ForgottenFacts:
    erasure = await plan.make_plan(stores, request)
    if isinstance(request, ForgetFact):
        await places.apply(erasure)
        return report.build_receipt(erasure.outcome)
    if request.yes:
        await _mark_erased_user(stores, request.to_selector())
        await places.apply(erasure)
    elif plan.has_sessions(stores):
        from cortex.memory.ops.erasure import withdrawals  # an application has no agent sessions

        await withdrawals.preview(erasure)
    return report.build_bulk_receipt(erasure.outcome, request.to_selector())


async def _mark_erased_user(stores: Stores, selector: FactSelector) -> None:
    if not selector.whole_project or not isinstance(stores.shared, LocalStore):  # a server marks its own users
        return
    ctx = stores.shared.ctx
    project = check_name(selector.project or ctx.caller.project)
    if is_user_project(project):
        await ctx.journal.commit(UserErased(actor=ctx.caller.actor, at=ctx.now(), project=project))


@operation(
    "fact.forget",
    effect="write",
    runs_on="project",
    order="gossip",
    file="needed",
    method="forget",
    cli=(Cli("forget ID", completes="id"),),
    mcp=Tool("all", title="Permanently erase a fact", destructive=True, hidden=("wait",)),
    http=("POST /v1/facts/{id}/forget",),
    access=Access(confined=True),
    serving=Serving(slow=True),
    steps=Steps(removes="erase"),
    terminal=Terminal(takes_user=True),
)
async def forget(ctx: Context, request: ForgetFact) -> ForgetReceipt:
    """Permanently erase a fact and its history.

    Removes every revision from the database, its indexes and its raw files. The ledger records the erasure, but not the
    text. This cannot be undone; use `retract` to keep the history.
    """
    if ctx.caller.grant.is_user_view:  # A peer may have learned a repeat. Forgetting must also work offline.
        with suppress(TimeoutError):
            await asyncio.wait_for(ctx.sync.sync_now(), _FORGET_SYNC_SECONDS)
    return cast("ForgetReceipt", await erase(await open_stores(ctx), request))


@bulk_removal(
    "fact.forget_tagged",
    runs_on="project",
    method="forget_tagged",
    cli=(Cli("forget-tagged TAGS..."),),
    http=("POST /v1/forget-tagged",),
    steps=Steps(removes="erase"),
)
async def forget_tagged(ctx: Context, request: ForgetTagged) -> ForgottenFacts:
    """Permanently erase all facts with these tags.

    Includes retracted and expired facts. Shows a preview first. This cannot be undone.
    """
    return cast("ForgottenFacts", await erase(await open_stores(ctx), request))


@bulk_removal(
    "fact.forget_many",
    runs_on="project",
    method="forget_many",
    cli=(Cli("forget-many [IDS...]", rename=SELECTOR_OPTIONS, completes="id"),),
    http=("POST /v1/forget",),
    # An application must be able to erase a user without an admin's key.
    access=Access(scope="admin", user_scope="write", confined=True),
    steps=Steps(removes="erase"),
    terminal=Terminal(takes_user=True),
)
async def forget_many(ctx: Context, request: ForgetFacts) -> ForgottenFacts:
    """Permanently erase facts by id, filter or project.

    Includes retracted and expired facts. Shows a preview first. This cannot be undone.
    """
    if ctx.caller.grant.is_user_view and request.yes:
        return await erase_for_user(ctx, request)
    return cast("ForgottenFacts", await erase(await open_stores(ctx), request))


@bulk_removal(
    "project.delete",
    runs_on="project",
    method="delete_project",
    cli=(Cli("project delete NAME", completes="project"),),
    http=("POST /v1/projects/{name}/delete",),
    steps=Steps(removes="erase"),
)
async def delete_project(ctx: Context, request: DeleteProject) -> ForgottenFacts:
    """Permanently erase a project and all its facts.

    Shows a preview first. This cannot be undone. To keep the facts of a mistyped project, rename it with `join`
    instead.
    """
    check_name(request.name)
    # An adapter keeps the Unicode forms of a name apart, so the name is normalized only afterwards.
    project = check_name(await ctx.database.read(partial(choose_adapter_project, name=request.name, reach=ctx.reach)))
    receipt = cast("ForgottenFacts", await erase(await open_stores(ctx), structs.replace(request, name=project)))
    followed = await ctx.database.read(partial(team.read_followed, project=project))
    if request.yes and followed:
        await ctx.journal.commit(FollowingStopped(actor=ctx.caller.actor, at=ctx.now(), project=project))
    return receipt


async def erase_for_user(ctx: Context, request: ForgetFacts, more_ids: Sequence[str] = ()) -> ForgottenFacts:
    """Erase facts in an application's view of one user. Repeating the call completes and reports an earlier one."""
    # Sync first, because an erasure names its facts and would miss those that only a peer has.
    rounds = await ctx.sync.sync_now() if request.whole_project else {}
    erasure = await plan.make_plan(await open_stores(ctx), request)
    await _mark_erased_user(erasure.stores, request)
    if more_ids:
        erasure.parts.insert(0, await erasure.stores.local[0].plan_selected(request, list(more_ids)))
    selected = {fact_id for part in erasure.parts for fact_id in part.ids}
    records = await ctx.database.read(partial(select_records, fact_ids=selected))
    await places.apply(erasure)
    if not erasure.stores.is_postgres:
        if request.whole_project:  # `learn` may have stored a reply since the plan, whose facts are erased already
            late = await ctx.database.read(partial(select_records, fact_ids=await select_ids(ctx, request)))
            await erase_batches(ctx, sorted(late))
            await ctx.database.write(partial(leave_queue, project=ctx.caller.project))
        await _sweep_user(ctx, request, erasure)
    for peer, result in rounds.items():
        if isinstance(result, CortexError):
            raise Unavailable(
                f"the user is erased on this machine, but {peer} may have more of their facts: {result.message}",
                "erase again when syncing works",
            )
    receipt = report.build_bulk_receipt(erasure.outcome, request)
    # A user's view never shows the records.
    erased = [fact_id for fact_id in receipt.erased if fact_id not in records]
    return structs.replace(receipt, facts=receipt.facts - len(records), erased=erased)


async def _sweep_user(ctx: Context, request: ForgetFacts, erasure: plan.Erasure) -> None:
    """Sweep or count the traces of this and the user's earlier erasures."""
    if request.wait:
        erasure.outcome.unscrubbed = await scrub.sweep_or_raise(ctx)
    else:
        erasure.outcome.unscrubbed = len(await scrub.list_waiting(ctx))
    if request.whole_project and not erasure.outcome.erased:
        await places.check_earlier_erasure(ctx, erasure)
