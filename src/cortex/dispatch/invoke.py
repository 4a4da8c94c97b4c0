"""The entry point of local calls: it checks permission, validates the request, then runs the pipeline."""

import asyncio
import os
import typing
from contextvars import ContextVar
from dataclasses import replace
from functools import cache, partial

import msgspec
from msgspec import Struct

from cortex.base import limits, metrics, tracing
from cortex.base.system import forks
from cortex.base.system.files import locate_restore_plan
from cortex.dispatch.catalog import BY_REQUEST
from cortex.dispatch.confinement import confine, hide_customers_from_agent, lower_agent
from cortex.dispatch.local_backend import LocalBackend
from cortex.dispatch.pipeline import run_pipeline
from cortex.errors import CortexError, Forbidden, Internal, Invalid
from cortex.memory.state_records import HUB_INFO
from cortex.ops import consistency, spelling
from cortex.ops.context import Context
from cortex.ops.operation import Operation, Request, decode_custom, encode_custom
from cortex.ops.permissions import ACTING_GRANT, ACTING_KEY, ACTING_WRITER, Permissions
from cortex.settings.project_detection import check_name

_preparing = forks.make_lock()


async def invoke(ctx: Context, operation: Operation, request: Struct, *, decoded: bool = False) -> Struct:
    """Run `operation`. Every request is validated here, because a Struct's constructor checks nothing.

    Pass `decoded` if the request was just decoded as this operation's type. The type checks are then skipped.
    """
    result = "internal"
    ctx = lower_agent(ctx, operation)
    acting = ACTING_KEY.set(ctx.caller.grant.key)
    grant = ACTING_GRANT.set(ctx.caller.grant)
    writer = ACTING_WRITER.set(partial(ctx.caller.describe_writer, is_publishing=operation.access.publishes))
    try:
        ctx = confine(ctx)
        permit(ctx.caller.grant, operation)
        if os.access(locate_restore_plan(ctx.settings.db), os.F_OK):
            from cortex.db.restore_journal import finish_restore  # a restore is rarely unfinished

            await asyncio.to_thread(finish_restore, ctx.settings.db)
        if ctx.resource_guard is not None:
            ctx.resource_guard.check(heavy=operation.serving.heavy, growing=operation.serving.growing)
        with tracing.start_span(operation.name):
            checked = validate(operation, request, decoded=decoded)
            if operation.access.for_user:
                ctx = confine(ctx, checked.choose_default_project(ctx.caller.project))
            await consistency.catch_up_if_needed(ctx, operation, checked)
            if not _follows_connections(ctx, operation, checked):
                answer = await run_locally(ctx, operation, checked)
            elif ctx.route_connected is None:  # running it here could store a team's facts in the wrong database
                raise Internal(
                    f"cannot run {operation.name}: the database was opened without routing for its connections",
                    "open it with `cortex.open`",
                )
            else:
                answer = await ctx.route_connected(ctx, operation, checked)
        result = "ok"
        return answer
    except CortexError as error:
        result = error.kind
        raise
    finally:
        ACTING_KEY.reset(acting)
        ACTING_GRANT.reset(grant)
        ACTING_WRITER.reset(writer)
        metrics.OPERATIONS.labels(operation.name, ctx.caller.face, result).inc()


def _follows_connections(ctx: Context, operation: Operation, request: Request[Struct]) -> bool:
    if operation.runs_on == "machine" or not (ctx.caller.grant.is_owner and ctx.settings.has_connections):
        return False
    if operation.runs_on != "project" and ctx.caller.face == "dashboard":
        return False  # its pages of keys, agents and the ledger say that they are about this machine
    return _uses_database(ctx, operation, request)


def _uses_database(ctx: Context, operation: Operation, request: Request[Struct]) -> bool:
    # A context from `create_context_without_database` has none.
    return bool(ctx.database) and request.opens(operation.file) not in {"unused", "beside"}


async def run_locally[R: Struct](ctx: Context, operation: Operation, request: Request[R]) -> R:
    """Run a permitted and valid request through the pipeline, on this machine's databases."""
    if _uses_database(ctx, operation, request):
        ctx.database.refuse_replaced()
        if operation.effect == "write" and ctx.caller.grant.is_owner and ctx.settings.has_hub_file:
            ctx = await _use_hub_agent(ctx)
        if not ctx.caller.grant.is_user_view:
            ctx, request = await spelling.respell_projects(ctx, request)
            ctx, request = await spelling.resolve_aliases(ctx, operation, request)
            ctx = await hide_customers_from_agent(ctx, request)
    if operation.effect == "write" and ctx.caller.grant.mixed is not None:
        # The journal refuses every change. This also stops a preview, a repeated store and the steps before a commit.
        for project in request.list_targets(ctx.caller.project):
            ctx.caller.grant.refuse_read_only(check_name(project))
    return await run_pipeline(LocalBackend(ctx), operation, request)


async def _use_hub_agent(ctx: Context) -> Context:
    """Replace an AI tool's default name with the agent of the device's API key. The hub accepts no other author."""
    from cortex.sessions.activity.client_names import is_client_agent  # only a device needs it

    if not is_client_agent(ctx.caller.actor):
        return ctx
    hub = await ctx.database.read(HUB_INFO.read)
    if hub is None or hub.agent is None:
        return ctx
    return replace(ctx, caller=replace(ctx.caller, actor=hub.agent))


async def invoke_request(ctx: Context, request: Request[Struct], *, decoded: bool = False) -> Struct:
    return await invoke(ctx, require_operation(request), request, decoded=decoded)


def require_operation(request: Request[Struct]) -> Operation:
    operation = BY_REQUEST.get(type(request))
    if operation is None:
        raise Invalid(f"{type(request).__name__} is not a request", "see cortex.requests for the available requests")
    return operation


def permit(grant: Permissions, operation: Operation) -> None:
    if not operation.access.allows_tokens:
        grant.refuse_token(operation.name)
    scope = operation.scope
    if grant.is_user_view:
        if not operation.access.confined:
            raise Forbidden(f"{operation.name} is not available in a user's view", "run it in another project")
        scope = operation.access.user_scope or scope
    if not grant.allows(scope):
        raise Forbidden(
            f"{operation.name} needs the scope {scope!r}, but {grant.credential} has {grant.scope!r}",
            offer_single_removal(grant, operation, grant.advise_asking("with that scope")),
        )
    if not (operation.access.confined or grant.has_all_projects):
        raise Forbidden(
            f"{operation.name} needs access to all projects, but {grant.credential} is limited to some",
            grant.advise_asking("for all projects"),
        )


def offer_single_removal(grant: Permissions, operation: Operation, hint: str) -> str:
    """Extend the hint of a refused bulk removal, because a contributor may still remove facts by id."""
    if operation.steps.removes is None or not grant.allows("write"):
        return hint
    command = "forget" if operation.steps.removes == "erase" else "retract"
    return f"find your own facts with `cortex search`, and run `cortex {command} ID` for each; for more, {hint}"


def is_permitted(grant: Permissions, operation: Operation) -> bool:
    try:
        permit(grant, operation)
    except Forbidden:
        return False
    return True


@cache
def prepare_type(kind: type) -> None:
    """Let msgspec analyse a type in one thread at a time. Using a half-analysed type crashes the process."""
    with _preparing:
        msgspec.json.Decoder(kind)


def decode(operation: Operation, data: object, *, lax: bool = False, caller: str | None = None) -> Request[Struct]:
    """Decode plain data as the operation's request. With `lax`, accept numbers and booleans sent as strings.

    `caller` is the operation's name in the caller's interface, for use in error messages.
    """
    prepare_type(operation.request)
    try:
        request = msgspec.convert(data, operation.request, strict=not lax, dec_hook=decode_custom)
    except msgspec.ValidationError as error:
        from cortex.ops import validation_errors  # slow to import, and most requests are valid

        raise validation_errors.explain(operation, data, error, caller or operation.name) from None
    except UnicodeEncodeError as error:
        raise Invalid(f"{error.object[:60]!r} contains a lone surrogate", "use valid Unicode text") from None
    except RecursionError:
        raise Invalid("the request is nested too deeply", f"use at most {limits.META_DEPTH_MAX} levels") from None
    return typing.cast("Request[Struct]", request)


def validate(operation: Operation, request: Struct, *, decoded: bool = False) -> Request[Struct]:
    """Validate a request and return it in canonical form. Raises Invalid or TooLarge, naming the field."""
    expected = operation.request.__name__
    if not isinstance(request, operation.request):
        raise Invalid(f"wrong request type {type(request).__name__}", f"{operation.name} takes a {expected}")
    checked = request if decoded else decode(operation, _to_plain_data(request))
    checked.check()
    return _shorten_query(checked)


def _shorten_query(request: Request[Struct]) -> Request[Struct]:
    """Keep the beginning of a long query. Many steps split it into words, but ranking uses only the first ones."""
    name = request.query_field
    if name is None:
        return request
    query = getattr(request, name) or ""
    if len(query) <= limits.QUERY_READ_CHARS:
        return request
    beginning = (query.strip() or query)[: limits.QUERY_READ_CHARS]
    return msgspec.structs.replace(request, **{name: beginning})


def _to_plain_data(request: Struct) -> object:
    try:
        return msgspec.to_builtins(request, enc_hook=encode_custom, builtin_types=())
    except (TypeError, ValueError, RecursionError) as error:
        message = f"the {type(request).__name__} contains a value of an unsupported type ({error})"
        raise Invalid(message, "use only text, numbers, booleans, lists and objects") from None


class PartialRead:
    """A block in which `operation` may answer without its server. Only code that shows the result may enter one.

    All other callers get the outage as an error, so that they never act on a part of the facts.
    """

    def __init__(self, operation: Operation) -> None:
        self.operation = operation
        self.outage: CortexError | None = None
        self.is_open = operation.remote.outage_flag is not None

    def __enter__(self) -> typing.Self:
        self._token = PARTIAL_READ.set(self)
        return self

    def __exit__(self, *_error: object) -> None:
        self.is_open = False  # a background task that started in the block still sees this object
        PARTIAL_READ.reset(self._token)

    def mark[R: Struct](self, request: Struct, response: R) -> R:
        """Mark the response as incomplete if the server was left out."""
        if self.outage is None:
            return response
        from cortex.dispatch import outages  # a server is rarely away

        return outages.mark_incomplete(self.operation, request, response, self.outage)


PARTIAL_READ: ContextVar[PartialRead | None] = ContextVar("partial_read", default=None)
