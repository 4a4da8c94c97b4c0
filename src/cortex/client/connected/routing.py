"""Runs the owner's request where its project's facts are: on this machine, or on the server of a connection."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct

from cortex.base.ids import shorten_id, to_hex
from cortex.base.request_base import Request, get_project
from cortex.client.connected.calling import ConnectedCaller, find_private, open_caller
from cortex.client.connected.destinations import (
    LocatedFact,
    RequestDestination,
    choose_destination,
    find_destination,
    locate_facts,
)
from cortex.dispatch.invoke import run_locally
from cortex.dispatch.local_backend import LocalBackend
from cortex.errors import Conflict, Invalid, NotFound, Unauthenticated, Unavailable
from cortex.memory.projects import projects
from cortex.memory.projects.project_location import may_follow_files
from cortex.ops.calls import OperationCall
from cortex.ops.consistency import is_following_suspended
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.ops.spelling import spell_project
from cortex.settings.connections import Connection, list_connections
from cortex.settings.project_detection import USER


async def route_request(ctx: Context, operation: Operation, request: Request[Struct]) -> Struct:
    connections = list_connections(ctx.settings)
    if operation.runs_on != "project":
        return await _run_for_server(ctx, connections, operation, request)
    names = request.list_fact_ids()
    for name in names:
        ctx.caller.check_id(name)
    if request.spans_projects() and not names:
        from cortex.client.connected.all_projects import run_everywhere  # it imports many operations

        return await run_everywhere(ctx, connections, operation, request)
    located = await locate_facts(ctx, await find_private(ctx), names) if names else {}
    if operation.steps.repository == "review_decision":
        from cortex.client.connected.decisions import decide_in_parts  # only the review needs it

        if outcome := await decide_in_parts(ctx, connections, request, located):
            return outcome
    return await _run_at_destination(ctx, connections, operation, request, located)


async def _run_for_server(
    ctx: Context, connections: list[Connection], operation: Operation, request: Request[Struct]
) -> Struct:
    """Run a request about a whole database on the current project's. An id in it may be a key's, so none decides."""
    project, connection = find_destination(connections, get_project(request) or ctx.caller.project)
    if connection is None:
        return await run_locally(ctx, operation, request)
    if operation.runs_on == "server_machine":
        raise Invalid(
            f"cannot run {operation.name} through a connection: {project!r} is on {connection.url}",
            f"run it on the server's machine; for this machine's own database, pass --db {ctx.settings.db}",
        )
    async with open_caller(ctx, connection, project) as server:
        return await server.call(request)


async def _run_at_destination(
    ctx: Context,
    connections: list[Connection],
    operation: Operation,
    request: Request[Struct],
    located: dict[str, LocatedFact],
) -> Struct:
    destination = choose_destination(connections, request, located, ctx.caller.project)
    _check_new_name(connections, request, destination)
    current = find_destination(connections, ctx.caller.project)
    if current.connection not in (None, destination.connection):
        await _refuse_ambiguous_ids(ctx, current, located)
    unknown = [name for name in request.list_fact_ids() if name not in located]
    try:
        if destination.connection is None:
            if operation.steps.removes and not request.list_fact_ids():
                await _require_local_project(ctx, destination.project)
            return await run_locally(ctx, operation, request)
        if (
            operation.following in {"facts", "briefing"}
            and may_follow_files(ctx.settings)
            and not is_following_suspended()
        ):
            from cortex.documents.following.steps import refresh_user_files  # only followed files need it

            await refresh_user_files(OperationCall(LocalBackend(ctx), operation, ()))
        async with open_caller(ctx, destination.connection, destination.project) as server:
            if operation.effect == "write" and operation.steps.removes is None:
                await _require_on_server(server, unknown)
            return await server.call(request)
    except NotFound as error:
        if unknown and error.reason == "unknown_fact" and connections != [destination.connection]:
            error.hint = "if it belongs to a connected project, run the command in that project's folder"
        raise


async def _require_local_project(ctx: Context, name: str) -> None:
    """Refuse a removal in a project that only a server can have. It would find nothing, and seem to succeed."""
    if name == USER or (name == ctx.caller.project and ctx.settings.project is None):
        return
    name = await spell_project(ctx, name)
    for source in filter(None, (ctx, await find_private(ctx))):
        if await source.database.read(partial(projects.find_number, name=name)) is not None:
            return
    raise NotFound(
        f"nothing was removed: the project {name!r} is neither on this machine nor connected",
        "if a server has it, run `cortex connect URL --projects NAME` first",
    )


def _check_new_name(connections: Sequence[Connection], request: Request[Struct], old: RequestDestination) -> None:
    """Refuse a rename into another connection's projects, which would hide the facts."""
    name = request.get_new_project_name()
    if name is None:
        return
    new = find_destination(connections, name)
    if new.connection not in (None, old.connection):
        raise Invalid(
            f"cannot rename the project: {old.describe()}, but {new.describe()}",
            "disconnect the new name, rename the project, then connect it again",
        )


async def _refuse_ambiguous_ids(ctx: Context, current: RequestDestination, located: dict[str, LocatedFact]) -> None:
    """Raise Conflict if a few digits match a fact on this machine, and another on the current project's server."""
    assert current.connection is not None, "the current project is connected"
    for name, fact in located.items():
        if to_hex(name).endswith(shorten_id(fact.id)):
            continue
        from cortex.memory.ops.facts.read import ShowFact  # ids are usually complete, or as Cortex shows them

        async with open_caller(ctx, current.connection, current.project) as server:
            with suppress(NotFound, Unauthenticated, Unavailable):  # local facts stay usable in an outage
                other = await server.call(ShowFact(id=name))
                if other.id != fact.id:
                    raise Conflict(f"ambiguous id {name!r}: it matches {fact.id} and {other.id}", "pass more digits")


async def _require_on_server(server: ConnectedCaller, names: Sequence[str]) -> None:
    """Raise NotFound for an id of another server, before this one receives the text that was meant for it."""
    for name in names:
        from cortex.memory.ops.facts.read import ShowFact  # a store names no fact

        try:
            await server.client.send_request(ShowFact(id=name))
        except NotFound as error:
            if error.reason != "forgotten":
                raise
