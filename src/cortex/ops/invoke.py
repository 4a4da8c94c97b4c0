"""The single way in: permission, then validation, then the operation. Faces only decode."""

import typing
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import limits, metrics, tracing
from cortex.errors import CortexError, Forbidden, Invalid
from cortex.ops import consistency, validation_errors
from cortex.ops.catalog import BY_REQUEST
from cortex.ops.context import Context
from cortex.ops.operation import Operation, Request, decode_custom, encode_custom
from cortex.ops.permissions import ACTING_KEY, Permissions


async def invoke(ctx: Context, operation: Operation, request: Struct, *, decoded: bool = False) -> Struct:
    """Run `operation`. Every request is validated here, since a Struct's constructor checks nothing.

    One that was `decoded` just now, by this operation's type, is of the right types: only its values are looked at.
    """
    result = "internal"
    acting = ACTING_KEY.set(ctx.caller.grant.key)
    try:
        permit(ctx.caller.grant, operation)
        if ctx.resource_guard is not None:
            ctx.resource_guard.check(heavy=operation.heavy, growing=operation.growing)
        with tracing.span(operation.name):
            checked = validate(operation, request, decoded=decoded)
            await consistency.catch_up_if_needed(ctx, operation, checked)
            answer = await _route(ctx, operation, checked)
        result = "ok"
        return answer
    except CortexError as error:
        result = error.kind
        raise
    finally:
        ACTING_KEY.reset(acting)
        metrics.OPERATIONS.labels(operation.name, ctx.caller.face, result).inc()


async def invoke_request(ctx: Context, request: Request[Any], *, decoded: bool = False) -> Struct:
    """Run the operation that `request` belongs to."""
    operation = BY_REQUEST.get(type(request))
    if operation is None:
        raise Invalid(f"{type(request).__name__} is not a request", "see cortex.requests for those there are")
    return await invoke(ctx, operation, request, decoded=decoded)


async def _route(ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
    """Run on the shared file, and for its owner also on the private file if there is one."""
    if ctx.caller.grant.key is not None or not (ctx.private.exists() or getattr(request, "private", False)):
        return await _run_shared(ctx, operation, request)
    from cortex.ops import routing  # a memory without a private file never imports it

    answer: Struct = await routing.route_locally(ctx, operation, request, _run_shared)
    return answer


async def _run_shared(ctx: Context, operation: Operation, request: Request[Any]) -> Struct:
    sync = ctx.sync.current_loop()
    return await (sync.run_operation(ctx, operation, request) if sync else operation.run(ctx, request))


def permit(grant: Permissions, operation: Operation) -> None:
    """Raise Forbidden unless a caller with this grant may ask for the operation."""
    if not grant.allows(operation.scope):
        raise Forbidden(
            f"{operation.name} needs the scope {operation.scope!r}, and this key has {grant.scope!r}",
            "ask for a key with that scope",
        )
    if grant.reach.limited and not operation.confined:
        raise Forbidden(
            f"{operation.name} looks beyond the projects that this key reaches", "ask for a key to all projects"
        )


def permitted(grant: Permissions, operation: Operation) -> bool:
    """Whether a caller with this grant may ask for the operation."""
    try:
        permit(grant, operation)
    except Forbidden:
        return False
    return True


def decode(operation: Operation, given: Any, *, lax: bool = False, caller: str | None = None) -> Request[Any]:
    """Plain data as the operation's request. `lax` takes numbers and booleans that came as text.

    Errors call the operation `caller`, the name that whoever asked has for it.
    """
    try:
        request = msgspec.convert(given, operation.request, strict=not lax, dec_hook=decode_custom)
    except msgspec.ValidationError as error:
        raise validation_errors.explain(operation, given, error, caller or operation.name) from None
    except UnicodeEncodeError as error:
        raise Invalid(f"{error.object[:60]!r} holds a lone surrogate", "give valid Unicode text") from None
    except RecursionError:
        raise Invalid("the request is nested too deeply", f"give at most {limits.META_DEPTH_MAX} levels") from None
    return typing.cast("Request[Any]", request)


def validate(operation: Operation, request: Struct, *, decoded: bool = False) -> Request[Any]:
    """The request in canonical form, which decoding gives it. Raises Invalid or TooLarge with the field."""
    wanted = operation.request.__name__
    if not isinstance(request, operation.request):
        raise Invalid(f"the request is a {type(request).__name__}", f"{operation.name} takes a {wanted}")
    checked = request if decoded else decode(operation, _plain(request))
    checked.check()
    return checked


def _plain(request: Struct) -> Any:
    try:
        return msgspec.to_builtins(request, enc_hook=encode_custom, builtin_types=())
    except (TypeError, ValueError, RecursionError) as error:
        found = f"the {type(request).__name__} holds what is not plain data ({error})"
        raise Invalid(found, "give text, numbers, booleans, lists and objects") from None
