"""Adapters that run a code memory job for a caller and declare the job as an operation."""

import asyncio
import contextvars
import re
import threading
from collections.abc import Awaitable, Callable
from typing import Any

from msgspec import Struct, structs

from cortex.base.system import forks
from cortex.base.system.invocation import ENVIRON
from cortex.base.system.thread_pool import ThreadPool
from cortex.code.jobs import Job, JobCaller, find_result_type
from cortex.code.worker.client import CodeClient
from cortex.errors import Unavailable
from cortex.ops.context import Caller, Context
from cortex.ops.operation import Access, Cli, Operation, Serving, operation
from cortex.ops.permissions import Scope

WAITING_JOBS_MAX = 32

# Jobs get their own thread pool. While they wait for a long indexing run, they would otherwise use up the event loop's
# default threads and block all other operations.
_threads = ThreadPool(WAITING_JOBS_MAX, "cortex-code")
_opening = forks.make_lock()


def declare(
    name: str,
    job: type[Job[Any]],
    *,
    cli: str | tuple[Cli, ...] = (),
    http: str | tuple[str, ...] = (),
    answer: Callable[[Context, Any], Awaitable[Struct]] | None = None,
    scope: Scope | None = None,
    allows_tokens: bool = True,
    **options: Any,
) -> Operation:
    """Declare an operation that runs `job`, using the handler `answer` if set. `options` override the defaults."""

    async def run(ctx: Context, request: Job[Struct]) -> Struct:
        return await (answer or run_job)(ctx, request)

    run.__doc__ = job.__doc__
    run.__annotations__ = {"request": job, "return": find_result_type(job)}
    defaults: dict[str, Any] = {
        "effect": "write" if job.writes or job.rebuilds else "read",
        "runs_on": "machine",
        "order": "home",
        "method": name.replace(".", "_"),
        "cli": (Cli(cli),) if isinstance(cli, str) else cli,
        "http": (http,) if isinstance(http, str) else http,
        "file": "beside",
        "access": Access(scope=scope, confined=True, allows_tokens=allows_tokens),
        "serving": Serving(slow=True),  # any job may have to index first
    }
    return operation(name, **defaults | options)(run)


async def run_job[R: Struct](ctx: Context, job: Job[R]) -> R:
    """Run a job for the context's caller. Cancelling the task cancels the job."""
    if job.free_text and not getattr(job, "allow_secret", False):
        _refuse_secrets(job)
    result: R = await run_jobs(ctx, lambda run: run(job))
    return result


async def run_jobs[T](ctx: Context, work: Callable[[Callable[[Job[Any]], Any]], T]) -> T:
    """Call `work` in a thread. Pass it a function that runs jobs the way `run_job` does."""
    if ctx.settings.code_enabled == "off":
        raise Unavailable("code memory is turned off", "set code.enabled (CORTEX_CODE_ENABLED) to on")
    cancelled = threading.Event()
    client = open_client(ctx)
    caller = describe_caller(ctx.caller)

    def run(job: Job[Any]) -> Any:
        sender = structs.replace(caller, environ=_read_environment()) if job.needs_environment else caller
        if job.writes or job.rebuilds:
            sender = structs.replace(sender, mixed=ctx.caller.grant.mixed)
        return client.run(job, caller=sender, progress=ctx.progress, is_cancelled=cancelled.is_set)

    try:
        return await asyncio.get_running_loop().run_in_executor(_threads, contextvars.copy_context().run, work, run)
    finally:
        cancelled.set()


def open_client(ctx: Context) -> CodeClient:
    """Return the application's code client, creating it on first use. It is closed with the application."""
    with _opening:
        if not isinstance(ctx.code.client, CodeClient):
            ctx.code.client = CodeClient(ctx.settings)
            ctx.ending.append(ctx.code.client.close)
            ctx.code.client.keep_worker_alive()
        return ctx.code.client


def describe_caller(caller: Caller) -> JobCaller:
    try:
        folder = None if caller.folder is None else str(caller.folder.absolute())
    except OSError:
        raise Unavailable("the working directory no longer exists", "change to a folder that exists") from None
    return JobCaller(
        actor=caller.actor,
        project=caller.project,
        folder=folder,
        may_register=caller.grant.reaches_machine,
        projects=caller.grant.reach.patterns,
        api_key=caller.grant.person_id or caller.grant.key,  # a person keeps their work when they sign in again
        key_agent=caller.grant.agent,
        is_admin=caller.grant.allows("admin"),
    )


def _read_environment() -> dict[str, str]:
    """Return the variables that can be sent to the worker. Messages cannot carry bytes that are not UTF-8."""
    return {name: value for name, value in ENVIRON.items() if not re.search("[\ud800-\udfff]", name + value)}


def _refuse_secrets(job: Job[Any]) -> None:
    from cortex.ops.refuse_secrets import TO_ALLOW, refuse_secret  # imported late: the scanner loads slowly

    hint = "leave the secret out and say where it is stored instead" + TO_ALLOW * hasattr(job, "allow_secret")
    for field in job.free_text:
        value = getattr(job, field) or ()
        for text in [value] if isinstance(value, str) else value:
            refuse_secret(f"field {field}", text, hint)
