"""Runs a request by its operation's declared route, when the caller has a private database."""

import importlib
from collections.abc import Awaitable
from dataclasses import replace
from functools import cache
from typing import Protocol, TypeVar, cast

from msgspec import Struct

from cortex.base.request_base import Request, get_fact_id
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.local_backend import LocalBackend, run_on_database
from cortex.errors import Corrupt, Internal, Invalid, NotFound
from cortex.memory.sources import has_private_user_project
from cortex.ops.calls import Backend
from cortex.ops.context import Context
from cortex.ops.operation import Operation
from cortex.ops.private.files import BothFiles

R = TypeVar("R", bound=Struct)


class PrivateRoute(Protocol):
    """A function that divides a request between the two databases, and joins their responses."""

    def __call__(self, both: BothFiles, request: Request[R], /) -> Awaitable[R]:
        """Run the request."""


async def route_request(backend: Backend, operation: Operation, request: Request[R]) -> R:
    """Route a request. If the private database turns out to be damaged, run it on the shared facts or refuse it."""
    try:
        return await _route(backend, await backend.open_private(), operation, request)
    except (Corrupt, Internal, Invalid) as error:
        from cortex.dispatch import missing_private  # a database is rarely damaged

        damage = await missing_private.require_damage(backend, request, error)
    return await missing_private.route_around(backend, operation, request, damage)


@cache
def load_route(name: str) -> PrivateRoute:
    module, _, function = name.partition(":")
    route: PrivateRoute = getattr(importlib.import_module(f"cortex.{module}"), function)
    return route


async def _route(backend: Backend, private: Context, operation: Operation, request: Request[R]) -> R:
    assert operation.removes != "erase", "an erasure has no route, and would send a private id to the server"
    if operation.reads_sources and backend.local is None:
        return cast("R", await operation.run(replace(private, server=backend.send), request))
    if operation.reads_sources or operation.route is None:
        return await backend.run_shared(operation, request)
    route = load_route(operation.route)
    both = await _pair_databases(backend, private)
    try:
        return await route(both, request)
    except NotFound as error:
        if operation.shared_ids is None:
            raise
        from cortex.ops.private.sharing import follow_shares  # few requests name a fact that was shared

        followed = await follow_shares(both, request)
        if followed == request:
            raise
        if operation.shared_ids == "report":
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

    def run_on(ctx: Context, request: Request[R]) -> Awaitable[R]:
        return run_on_database(ctx, BY_REQUEST[type(request)], request)

    def run_routed(request: Request[R]) -> Awaitable[R]:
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
