"""Routing of operations to the shared or the private database. Requests with an API key are never routed."""

import importlib
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any

from msgspec import structs

from cortex.dispatch.catalog import BY_REQUEST
from cortex.errors import CortexError, Invalid, NotFound
from cortex.ingest import renames
from cortex.memory import captured, private_record, projects
from cortex.memory.sources import has_private_user_project
from cortex.ops import spelling
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.ops.private.files import BothFiles, Run
from cortex.settings import Settings

Route = Callable[[BothFiles, Any], Awaitable[Any]]

# Operations that accept the former private id of a shared fact. `revise` does not: it would publish the new text.
_FOLLOWS_SHARES = ("fact.forget", "fact.forget_many", "fact.retract", "fact.retract_many", "fact.pin", "fact.unpin")


async def route_locally(
    ctx: Context, operation: Operation, request: Any, run: Callable[[Context, Operation, Any], Awaitable[Any]]
) -> Any:
    if operation.name not in ROUTES and not operation.reads_sources:
        return await run(ctx, operation, request)
    private = await ctx.private.open(ctx)
    if operation.name in renames.READS and ctx.database.try_read_now(projects.has_renames):
        await renames.follow_local_renames(ctx)
    if operation.reads_sources:
        return await run(ctx, operation, request)
    shared = replace(ctx, hides_user=True) if await _read_keeps_user(private) else ctx
    return await route_request(
        private, lambda part: run(shared, BY_REQUEST[type(part)], part), request, ctx.settings, local=shared
    )


async def route_request(
    private: Context,
    shared: Run,
    request: Any,
    settings: Settings,
    *,
    is_remote: bool = False,
    local: Context | None = None,
) -> Any:
    """Run a validated request on the private database, through `shared`, or both.

    `local` is the context of the shared database, unless that is on a server.
    """
    declared = BY_REQUEST[type(request)]
    if declared.reads_sources and is_remote:
        return await declared.run(replace(private, server=shared), request)
    name = declared.name
    route = ROUTES.get(name)
    if route is None:
        return await shared(request)

    async def run_privately(part: Any) -> Any:
        operation = BY_REQUEST[type(part)]
        return await operation.run(private, await spelling.respell_labels(private, operation, part))

    both = BothFiles(shared, run_privately, private, settings, await _read_keeps_user(private), is_remote, local)
    try:
        return await route(both, request)
    except NotFound as error:
        if name not in (*_FOLLOWS_SHARES, "fact.revise", "fact.move", "fact.unretract", "fact.show", "fact.history"):
            raise
        from cortex.ops.private.sharing import follow_shares  # few requests name a fact that was shared

        if (followed := await follow_shares(both, request)) == request:
            raise
        if name not in _FOLLOWS_SHARES:
            error.hint = f"it was shared, and continues as {followed.id}"
            raise
    return await route(both, followed)


async def _read_keeps_user(private: Context) -> bool:
    """Read `keeps_user` without a thread switch if possible, because nearly every request needs it."""
    keeps = private.database.try_read_now(has_private_user_project)
    return await private.database.read(has_private_user_project) if keeps is None else keeps


def _get_fact_id(request: Any) -> str | None:
    return getattr(request, "id", None) or getattr(request, "fact", None)


async def _route_by_id(both: BothFiles, request: Any) -> Any:
    name = _get_fact_id(request)
    return await (both.private if name and await both.resolve_private(name) else both.shared)(request)


async def _route_by_project(both: BothFiles, request: Any) -> Any:
    return await (both.private if both.is_only_private(request) else both.shared)(request)


async def _record_episode(both: BothFiles, request: Any) -> Any:
    """Keep an episode from a server. With a local database, `store_episode` decides, also for work sessions."""
    if both.is_remote and await both.ctx.database.read(private_record.keeps_episodes):
        return await both.private(request)
    return await _route_by_project(both, request)


async def _import(both: BothFiles, request: Any) -> Any:
    if request.private:
        if both.is_remote and not request.dry_run:
            from cortex.ops.private.forgetting import check_shares  # imported late for fast start-up

            await check_shares(both.ctx, both.shared)
        return await both.private(request)
    if request.all_projects and both.is_remote and both.keeps_user:
        # The server reads the files, so `user` facts in them could not be kept private.
        raise Invalid(
            "cannot import all projects into a server: the files may contain private `user` facts",
            "export and import one project at a time, or import on the server's machine",
        )
    return await _route_by_project(both, request)


async def _refuse_votes(both: BothFiles, request: Any) -> Any:
    for name in filter(None, map(_get_fact_id, getattr(request, "votes", [request]))):
        if await both.resolve_private(name):
            raise Invalid(f"cannot vote on fact {name}: it is private", "revise or retract it instead")
    return await both.shared(request)


async def _read_status(both: BothFiles, request: Any) -> Any:
    # Only `status` needs these modules.
    from cortex.memory.learned.status import read_learning_status
    from cortex.ops.node.database_file import read_figures

    # A local shared database already counts the review queue of both databases.
    private = await (both.private(request) if both.is_remote else read_figures(both.ctx))
    facts = private.facts - sum((await both.ctx.database.read(captured.count_candidates)).values())
    shared = await both.shared(request)
    last = max(filter(None, (private.last_activity_at, shared.last_activity_at)), default=None)
    waiting = shared.review_waiting + private.review_waiting
    learning = await both.ctx.database.read(lambda tx: read_learning_status(tx, both.settings, private.project))
    return structs.replace(
        shared,
        private_path=private.path,
        private_facts=facts,
        last_activity_at=last,
        review_waiting=waiting,
        learning=learning,
    )


async def _look_up_shown_facts(both: BothFiles, request: Any) -> Any:
    """Ask the private database first, so that a server never learns private ids."""
    private = await both.private(request)
    rest = [revision for revision, fact in zip(request.revisions, private.facts, strict=True) if fact is None]
    shared = iter((await both.shared(structs.replace(request, revisions=rest))).facts)
    return structs.replace(private, facts=[fact or next(shared) for fact in private.facts])


async def _verify(both: BothFiles, request: Any) -> Any:
    shared = await both.shared(request)
    private = await both.private(request)
    summed = ("logs", "findings", "more_findings", "entries", "revisions", "erased", "unchecked")
    sums = {name: getattr(shared, name) + getattr(private, name) for name in summed}
    return structs.replace(shared, ok=shared.ok and private.ok, **sums)


async def _diagnose(both: BothFiles, request: Any) -> Any:
    shared = await both.shared(request)
    failed = [one for one in (await both.private(request)).checks if not one.ok and one not in shared.checks]
    added = [structs.replace(one, name=f"private {one.name}") for one in failed]
    return structs.replace(shared, ok=shared.ok and not added, checks=[*shared.checks, *added])


async def _run_on_both(both: BothFiles, request: Any) -> Any:
    shared = await both.shared(request)
    try:
        private = structs.asdict(await both.private(request))
    except CortexError as error:
        error.message = f"the private database: {error.message}"
        raise
    return structs.replace(shared, **{name: getattr(shared, name) + n for name, n in private.items() if type(n) is int})


async def _review(both: BothFiles, request: Any) -> Any:
    """Route a review request. A local review needs no routing, because it reads both databases itself."""
    if not both.is_remote:
        return await both.shared(request)
    from cortex.ops.private import reviewing  # imported late: it loads the voting modules

    async def route_part(_ctx: Context, part: Any, **_options: bool) -> Any:
        return await route_request(both.ctx, both.shared, part, both.settings, is_remote=True)

    # The private queue also has the server's facts that a model has marked, and it can share a fact.
    ctx = replace(both.ctx, server=both.shared, invoke_request=route_part)
    linked = replace(both, ctx=ctx, private=lambda part: BY_REQUEST[type(part)].run(ctx, part))
    return await reviewing.route_review(linked, request)


def _defer(module: str, function: str, package: str = "ops.private") -> Route:
    """Return a route that imports its module on first use, to keep start-up fast."""

    def route(both: BothFiles, request: Any) -> Awaitable[Any]:
        declared: Route = getattr(importlib.import_module(f"cortex.{package}.{module}"), function)
        return declared(both, request)

    return route


def _wrap_forget(forget: Route) -> Route:
    """Wrap a route so that it also removes forgotten lessons and the quotes of learned facts from episodes."""

    async def route(both: BothFiles, request: Any) -> Any:
        from cortex.ops.private import learned_quotes, lesson_quotes  # only forgetting needs them

        is_project = hasattr(request, "name")  # its lessons and their episodes are erased together
        erase = forget if is_project else partial(lesson_quotes.forget_with_quotes, forget)
        return await learned_quotes.forget_with_quotes(erase, both, request)

    return route


# Operations that are not listed here use only the shared database.
ROUTES: dict[str, Route] = {
    "fact.store": _defer("writing", "store"),
    "fact.store_batch": _defer("writing", "store_batch"),
    "fact.revise": _defer("replacing", "revise"),
    "fact.move": _defer("writing", "move"),
    "fact.unretract": _defer("writing", "unretract"),
    "fact.forget": _wrap_forget(_defer("forgetting", "forget")),
    "private.share": _defer("sharing", "share_facts"),
    "team.link": _defer("sharing", "link_team_files"),
    "project.rename": _defer("writing", "rename_project"),
    "fact.list": _defer("listing", "list_facts"),
    "project.list": _defer("listing", "list_projects"),
    "transfer.export": _defer("exporting", "export"),
    "transfer.import": _import,
    "node.status": _read_status,
    "activity.facts": _look_up_shown_facts,
    "node.doctor": _diagnose,
    "ledger.verify": _verify,
    **dict.fromkeys(("review.list", "review.decide", "review.propose", "review.undo"), _review),
    **dict.fromkeys(("node.reindex", "memory.embed"), _run_on_both),
    "fact.retract_many": _defer("forgetting", "remove_many"),
    **dict.fromkeys(
        ("fact.forget_many", "fact.forget_tagged", "project.delete"), _wrap_forget(_defer("forgetting", "remove_many"))
    ),
    "fact.show": _defer("showing", "show"),
    "fact.history": _defer("replacing", "show"),
    **dict.fromkeys(("fact.retract", "fact.pin", "fact.unpin", "ledger.history", "ledger.prove"), _route_by_id),
    **dict.fromkeys(
        ("vote.cast", "vote.cast_batch", "vote.read", "vote.resolve", "vote_ledger.history"), _refuse_votes
    ),
    "transfer.count_imports": _route_by_project,
    "transfer.documents": _defer("private_documents", "list_documents", "ingest.imports"),
    "transfer.end_documents": _defer("private_documents", "end_documents", "ingest.imports"),
    "memory.relate": _route_by_project,
    "episode.record": _record_episode,
    "episode.list": _defer("listing", "list_episodes"),
    **dict.fromkeys(("pattern.list", "pattern.draw"), _defer("listing", "list_patterns")),
    **dict.fromkeys(("memory.days", "code.facts"), _route_by_project),
}
