"""The request pipeline: the steps between a valid request and a backend, for local and remote calls alike.

Each step reads the operation's declaration, and imports its code only if it has work to do.
"""

import os
from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from typing import TYPE_CHECKING, cast

from msgspec import Struct

from cortex.base.request_base import Request, asks_for_private, get_project
from cortex.memory.projects import private_record
from cortex.memory.projects.project_location import may_follow_files
from cortex.ops.calls import Backend, OperationCall, PipelineStep
from cortex.ops.consistency import is_following_suspended
from cortex.ops.operation import Operation, RepositoryStep
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.memory.ops.erasure.requests import ErasureRequest
    from cortex.memory.ops.facts.write import StoreFact, StoreFacts
    from cortex.memory.ops.search.recall import Recall


def run_pipeline[R: Struct](backend: Backend, operation: Operation, request: Request[R]) -> Awaitable[R]:
    """Run a permitted and valid request through the steps that apply to its caller."""
    grant = backend.caller.grant
    if grant.is_user_view:
        return backend.run_shared(operation, request)
    steps = OWNER_STEPS if grant.key is None else API_KEY_STEPS
    return OperationCall(backend, operation, steps).proceed(request)


async def move_personal_facts[R: Struct](call: OperationCall, request: Request[R]) -> R:
    """Take the owner's `user` facts out of the shared database, before the private one hides them."""
    ctx = call.backend.local
    if ctx is not None and ctx.database is not None and call.operation.runs_on != "machine":
        revision = ctx.database.try_read_cached(private_record.find_user_revision)
        if revision != ctx.private.checked_revision:
            from cortex.memory.ops.private import personal  # few shared databases have such facts

            await personal.try_moving(ctx)
            ctx.private.checked_revision = revision or 0
    return await call.proceed(request)


async def follow_renames[R: Struct](call: OperationCall, request: Request[R]) -> R:
    if call.operation.steps.follows_renames:
        await call.backend.follow_renames(get_project(request) or call.backend.caller.project)
    return await call.proceed(request)


def hand_over[R: Struct](call: OperationCall, request: Request[R]) -> Awaitable[R]:
    """Add unfinished work to a briefing. A server leaves that to its client, even on the same machine."""
    if not call.operation.steps.hands_over or call.backend.caller.face not in ("cli", "mcp", "python"):
        return call.proceed(request)
    from cortex.sessions.kept import recent_sessions

    recall = cast("Recall", request)
    # `recall continue` also reports that there are no sessions.
    if recall.query != "continue" and not os.access(recent_sessions.locate_list(call.backend.settings.home), os.F_OK):
        return call.proceed(request)
    from cortex.sessions import steps

    return cast("Awaitable[R]", steps.add_unfinished_work(call, recall))


def join_prompts[R: Struct](call: OperationCall, request: Request[R]) -> Awaitable[R]:
    if not (call.operation.steps.joins_prompts and call.backend.has_private()):
        return call.proceed(request)
    from cortex.memory.ops.private import joined_prompts

    return joined_prompts.add_prompts(call, request)


def check_repository[R: Struct](call: OperationCall, request: Request[R]) -> Awaitable[R]:
    """Check the facts against the caller's clone. An import's own requests are not checked."""
    step = call.operation.steps.repository
    if step is None or is_following_suspended() or call.backend.settings.is_private_file:
        return call.proceed(request)
    return _load_repository_step()(call, step, request)


@cache
def _load_repository_step[R: Struct]() -> Callable[[OperationCall, RepositoryStep, Request[R]], Awaitable[R]]:
    """Import the step once. An `import` statement would cost every cached search a few microseconds."""
    from cortex.trust.repository import steps

    return steps.run_step


def follow_files[R: Struct](call: OperationCall, request: Request[R]) -> Awaitable[R]:
    """Import changed files before a read, and update the list of followed files after a change."""
    step = call.operation.following
    if step == "none" or is_following_suspended():
        return call.proceed(request)
    if not (request.needs_following() or may_follow_files(call.backend.settings)):
        return call.proceed(request)
    from cortex.documents.following import steps

    return steps.run_step(call, step, request)


def erase[R: Struct](call: OperationCall, request: Request[R]) -> Awaitable[R]:
    """Hand an erasure to `memory/ops/erasure`, which reaches the private database without a route."""
    if call.operation.steps.removes != "erase":
        return call.proceed(request)
    from cortex.dispatch import erasing

    return cast("Awaitable[R]", erasing.run_erasure(call.backend, cast("ErasureRequest", request)))


def route_private[R: Struct](call: OperationCall, request: Request[R]) -> Awaitable[R]:
    """Divide a request between the shared facts and the private database. This must be the last step."""
    backend = call.backend
    operation = call.operation
    if not backend.has_private():
        if loss := backend.find_loss():
            from cortex.dispatch import missing_private

            return missing_private.route_around(backend, operation, request, loss)
        if not (asks_for_private(request) or _may_store_personal(call, request)):
            return call.proceed(request)
    if operation.private.route is None and not operation.private.reads_sources:
        return call.proceed(request)
    from cortex.dispatch import routing

    return routing.route_request(backend, operation, request)


def _may_store_personal(call: OperationCall, request: Struct) -> bool:
    """Check whether a request must create the private database, because it may write to `user`."""
    caller = call.backend.caller
    route = call.operation.private.route
    if route in ("store", "store_batch"):
        from cortex.memory.ops.private.personal import may_be_personal  # only a store needs it

        store = cast("StoreFact | StoreFacts", request)
        return may_be_personal(store, call.backend.settings, caller.face, caller.project)
    if route not in ("move", "import", "record_episode") or call.backend.settings.is_private_file:
        return False
    return (get_project(request) or caller.project) == USER and private_record.keeps_user(call.backend.settings)


OWNER_STEPS: Sequence[PipelineStep] = (
    move_personal_facts,
    follow_renames,
    hand_over,
    join_prompts,
    check_repository,
    follow_files,
    erase,
    route_private,
)
# An API key never reaches the private database. Its holder runs the owner's steps on their own machine.
API_KEY_STEPS: Sequence[PipelineStep] = (follow_files,)
