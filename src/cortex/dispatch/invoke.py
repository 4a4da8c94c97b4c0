"""The entry point of every operation: it checks permission, validates the request, then runs the operation."""

import asyncio
import os
import typing
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import limits, metrics, tracing
from cortex.base.system.files import locate_restore_plan
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.confinement import confine
from cortex.errors import Corrupt, CortexError, Forbidden, Internal, Invalid
from cortex.memory.private_record import PrivateLoss
from cortex.ops import consistency, spelling, validation_errors
from cortex.ops.context import Context, PrivateHandle
from cortex.ops.operation import Operation, Request, decode_custom, encode_custom
from cortex.ops.permissions import ACTING_KEY, Permissions


async def invoke(ctx: Context, operation: Operation, request: Struct, *, decoded: bool = False) -> Struct:
    """Run `operation`. Every request is validated here, because a Struct's constructor checks nothing.

    Pass `decoded` if the request was just decoded as this operation's type. The type checks are then skipped.
    """
    result = "internal"
    acting = ACTING_KEY.set(ctx.caller.grant.key)
    try:
        ctx = confine(ctx)
        permit(ctx.caller.grant, operation)
        if os.access(locate_restore_plan(ctx.settings.db), os.F_OK):
            from cortex.db.restore_journal import finish_restore  # a restore is rarely unfinished

            await asyncio.to_thread(finish_restore, ctx.settings.db)
        if ctx.resource_guard is not None:
            ctx.resource_guard.check(heavy=operation.heavy, growing=operation.growing)
        with tracing.start_span(operation.name):
            checked = validate(operation, request, decoded=decoded)
            await consistency.catch_up_if_needed(ctx, operation, checked)
            # A context from `create_context_without_database` has none.
            if ctx.database and checked.opens(operation.file) not in {"unused", "beside"}:
                ctx.database.refuse_replaced()
                if not ctx.caller.grant.is_user_view:
                    ctx, checked = await spelling.respell_projects(ctx, checked)
            answer = await _check_and_follow(ctx, operation, checked)
        result = "ok"
        return answer
    except CortexError as error:
        result = error.kind
        raise
    finally:
        ACTING_KEY.reset(acting)
        metrics.OPERATIONS.labels(operation.name, ctx.caller.face, result).inc()


async def invoke_request(ctx: Context, request: Request[Any], *, decoded: bool = False) -> Struct:
    operation = BY_REQUEST.get(type(request))
    if operation is None:
        raise Invalid(f"{type(request).__name__} is not a request", "see cortex.requests for the available requests")
    return await invoke(ctx, operation, request, decoded=decoded)


async def _check_and_follow(ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
    """Check the facts against the owner's repositories. A caller with an API key checks them in its own clone."""
    if ctx.caller.grant.is_user_view:
        return await _run_shared(ctx, operation, request)
    is_owner = ctx.caller.grant.key is None and not ctx.settings.is_private_file
    if not (is_owner and ctx.database and consistency.involves_repository(operation)):
        return await _follow_and_route(ctx, operation, request)
    from cortex.repository import steps  # imported late: a store does not need it

    call = steps.CheckedCall(ctx.settings, ctx.caller, partial(_follow_and_route, ctx, operation), ctx.call)
    answer: Struct = await steps.run_steps(call, operation.name, request)
    return answer


async def _follow_and_route(ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
    if not consistency.involves_following(ctx.settings, operation, request):
        return await _route(ctx, operation, request)
    from cortex.ingest.following import steps  # imported late: most memories follow no files

    call = steps.FollowedCall(ctx.settings, ctx.caller, lambda part: _route(ctx, operation, part), ctx.call, ctx)
    answer: Struct = await steps.run_steps(call, operation.name, request)
    return answer


async def _route(ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
    """Run an operation on the shared database. For the owner, also run it on the private database if there is one."""
    if ctx.caller.grant.key is not None:
        return await _run_shared(ctx, operation, request)
    if not ctx.private.exists():
        if loss := ctx.private.find_loss():
            return await _route_around(ctx, operation, request, loss)
        if not getattr(request, "private", False):
            return await _run_shared(ctx, operation, request)
    from cortex.dispatch import routing  # imported late: needed only for private facts

    try:
        answer: Struct = await routing.route_locally(ctx, operation, request, _run_shared)
    except (Corrupt, Internal, Invalid) as error:
        from cortex.dispatch import missing_private  # a database is rarely damaged

        damage = await missing_private.require_damage(ctx.settings, error, operation, request, ctx.caller.project)
        return await _route_around(ctx, operation, request, damage)
    return answer


async def _route_around(ctx: Context, operation: Operation, request: Request[Any], loss: PrivateLoss) -> Struct:
    from cortex.dispatch import missing_private  # a database is rarely lost

    if operation.reads_sources:
        ctx = replace(ctx, private=PrivateHandle())
    shared = partial(_run_shared, replace(ctx, hides_user=loss.is_certain and loss.record.keeps_user), operation)
    answer: Struct = await missing_private.route_around(loss, operation, request, ctx.caller.project, shared)
    return answer


async def _run_shared(ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
    request = await spelling.respell_labels(ctx, operation, request)
    sync = ctx.sync.current_loop()
    return await (sync.run_operation(ctx, operation, request) if sync else operation.run(ctx, request))


def permit(grant: Permissions, operation: Operation) -> None:
    scope = operation.scope
    if grant.is_user_view:
        if not operation.confined:
            raise Forbidden(f"{operation.name} is not available in a user's view", "run it in another project")
        if operation.name == "fact.forget_many":
            scope = "write"  # An application must be able to erase a user without an admin's key.
    if not grant.allows(scope):
        raise Forbidden(
            f"{operation.name} needs the scope {scope!r}, but this API key has {grant.scope!r}",
            "ask for an API key with that scope",
        )
    if grant.reach.limited and not operation.confined:
        raise Forbidden(
            f"{operation.name} needs access to all projects, but this API key is limited to some",
            "ask for an API key for all projects",
        )


def is_permitted(grant: Permissions, operation: Operation) -> bool:
    try:
        permit(grant, operation)
    except Forbidden:
        return False
    return True


def decode(operation: Operation, data: Any, *, lax: bool = False, caller: str | None = None) -> Request[Any]:
    """Decode plain data as the operation's request. With `lax`, accept numbers and booleans sent as strings.

    `caller` is the operation's name in the caller's interface, for use in error messages.
    """
    try:
        request = msgspec.convert(data, operation.request, strict=not lax, dec_hook=decode_custom)
    except msgspec.ValidationError as error:
        raise validation_errors.explain(operation, data, error, caller or operation.name) from None
    except UnicodeEncodeError as error:
        raise Invalid(f"{error.object[:60]!r} contains a lone surrogate", "use valid Unicode text") from None
    except RecursionError:
        raise Invalid("the request is nested too deeply", f"use at most {limits.META_DEPTH_MAX} levels") from None
    return typing.cast("Request[Any]", request)


def validate(operation: Operation, request: Struct, *, decoded: bool = False) -> Request[Any]:
    """Validate a request and return it in canonical form. Raises Invalid or TooLarge, naming the field."""
    expected = operation.request.__name__
    if not isinstance(request, operation.request):
        raise Invalid(f"wrong request type {type(request).__name__}", f"{operation.name} takes a {expected}")
    checked = request if decoded else decode(operation, _to_plain_data(request))
    checked.check()
    return checked


def _to_plain_data(request: Struct) -> Any:
    try:
        return msgspec.to_builtins(request, enc_hook=encode_custom, builtin_types=())
    except (TypeError, ValueError, RecursionError) as error:
        message = f"the {type(request).__name__} contains a value of an unsupported type ({error})"
        raise Invalid(message, "use only text, numbers, booleans, lists and objects") from None
