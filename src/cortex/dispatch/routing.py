"""Runs a request by its operation's declared route, when the caller has a private database."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import cache
from typing import assert_never, cast

from msgspec import Struct

from cortex.base.request_base import Request, get_fact_id
from cortex.base.system.invocation import report_target
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.local_backend import LocalBackend, run_on_database
from cortex.errors import Corrupt, Internal, Invalid, NotFound
from cortex.memory.gate.sources import has_private_user_project
from cortex.memory.ops.private.files import BothFiles
from cortex.ops.calls import Backend
from cortex.ops.context import Context
from cortex.ops.operation import Operation, RouteName


async def route_request[R: Struct](backend: Backend, operation: Operation, request: Request[R]) -> R:
    """Route a request. If the private database turns out to be damaged, run it on the shared facts or refuse it."""
    try:
        return await _route(backend, await backend.open_private(), operation, request)
    except (Corrupt, Internal, Invalid) as error:
        from cortex.dispatch import missing_private  # a database is rarely damaged

        damage = await missing_private.require_damage(backend, request, error)
    return await missing_private.route_around(backend, operation, request, damage)


@cache
def load_route(name: RouteName) -> Callable[..., Awaitable[Struct]]:  # noqa: C901, PLR0912, PLR0915 - it is a table
    """Import one route, for fast start-up. It takes `BothFiles` and a request, and joins the two responses."""
    route: Callable[..., Awaitable[Struct]]
    match name:
        case "by_id":
            from cortex.memory.ops.private.routes import route_by_id as route
        case "by_project":
            from cortex.memory.ops.private.routes import route_by_project as route
        case "both":
            from cortex.memory.ops.private.routes import run_on_both as route
        case "vote":
            from cortex.memory.ops.private.routes import route_vote as route
        case "votes":
            from cortex.memory.ops.private.routes import route_votes as route
        case "verify":
            from cortex.memory.ops.private.routes import verify as route
        case "record_episode":
            from cortex.memory.ops.private.routes import record_episode as route
        case "shown_facts":
            from cortex.memory.ops.private.routes import look_up_shown_facts as route
        case "store":
            from cortex.memory.ops.private.personal import store as route
        case "store_batch":
            from cortex.memory.ops.private.personal import store_batch as route
        case "move":
            from cortex.memory.ops.private.personal import move as route
        case "unretract":
            from cortex.memory.ops.private.writing import unretract as route
        case "rename_project":
            from cortex.memory.ops.private.writing import rename_project as route
        case "revise":
            from cortex.memory.ops.private.replacing import revise as route
        case "history":
            from cortex.memory.ops.private.replacing import show as route
        case "show":
            from cortex.memory.ops.private.showing import show as route
        case "retract_many":
            from cortex.memory.ops.private.routes import retract_many as route
        case "facts":
            from cortex.memory.ops.private.listing import list_facts as route
        case "projects":
            from cortex.memory.ops.private.listing import list_projects as route
        case "episodes":
            from cortex.memory.ops.private.listing import list_episodes as route
        case "patterns":
            from cortex.memory.ops.private.listing import list_patterns as route
        case "review":
            from cortex.memory.ops.private.reviewing import route_review as route
        case "share":
            from cortex.memory.ops.private.sharing import share_facts as route
        case "export":
            from cortex.memory.ops.private.exporting import export as route
        case "status":
            from cortex.admin.private_routes import read_status as route
        case "doctor":
            from cortex.admin.private_routes import diagnose as route
        case "import":
            from cortex.documents.imports.private_documents import import_files as route
        case "list_documents":
            from cortex.documents.imports.private_documents import list_documents as route
        case "end_documents":
            from cortex.documents.imports.private_documents import end_documents as route
        case "team_links":
            from cortex.documents.team.operations import route_links as route
        case _:
            assert_never(name)
    return route


async def _route[R: Struct](backend: Backend, private: Context, operation: Operation, request: Request[R]) -> R:
    assert operation.steps.removes != "erase", "an erasure has no route, and would send a private id to the server"
    if operation.private.reads_sources and backend.local is None:
        report_target(private.settings, operation)
        return cast("R", await operation.run(replace(private, server=backend.send), request))
    is_local_review = operation.private.route == "review" and backend.local is not None  # it reads both databases
    if operation.private.reads_sources or operation.private.route is None or is_local_review:
        return await backend.run_shared(operation, request)
    route = cast("Callable[[BothFiles, Request[R]], Awaitable[R]]", load_route(operation.private.route))
    both = await _pair_databases(backend, private)
    try:
        return await route(both, request)
    except NotFound as error:
        if operation.private.shared_ids is None:
            raise
        from cortex.memory.ops.private.sharing import follow_shares  # few requests name a fact that was shared

        followed = await follow_shares(both, request)
        if followed == request:
            raise
        if operation.private.shared_ids == "report":
            error.hint = f"it was shared, and continues as {get_fact_id(followed)}"
            raise
    return await route(both, followed)


async def _pair_databases(backend: Backend, private: Context) -> BothFiles:
    # Nearly every request reads this, so avoid a thread switch if possible.
    keeps_user = private.database.try_read_now(has_private_user_project)
    if keeps_user is None:
        keeps_user = await private.database.read(has_private_user_project)
    if keeps_user and backend.local is not None:
        backend = LocalBackend(replace(backend.local, hides_user=True))

    def run_on[R: Struct](ctx: Context, request: Request[R]) -> Awaitable[R]:
        return run_on_database(ctx, BY_REQUEST[type(request)], request)

    def run_routed[R: Struct](request: Request[R]) -> Awaitable[R]:
        return _route(backend, private, BY_REQUEST[type(request)], request)

    return BothFiles(
        shared=backend.send,
        run_on=run_on,
        routed=run_routed,
        ctx=private,
        settings=backend.settings,
        keeps_user=keeps_user,
        shared_ctx=backend.local,
    )
