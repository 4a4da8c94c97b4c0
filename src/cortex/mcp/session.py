"""A client's MCP session, which identifies the caller, runs operations and reports their progress."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct, structs

from cortex.app import App, sanitize_actor_name
from cortex.base import limits
from cortex.base.request_base import has_project
from cortex.client.opening import open_routed_app
from cortex.dispatch.catalog import BY_REQUEST
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.mcp import hosts
from cortex.mcp.activity_recorder import ActivityRecorder
from cortex.mcp.calling import Calling, ReportProgress
from cortex.mcp.connection import McpConnection
from cortex.mcp.project import ProjectResolver
from cortex.ops.context import Caller, Context
from cortex.ops.operation import Operation, Request
from cortex.ops.permissions import EVERYTHING, Permissions
from cortex.sessions.activity.events import CORRECTION_TOOL
from cortex.settings import Settings
from cortex.settings.project_detection import check_name

if TYPE_CHECKING:
    from cortex.mcp.corrections import FactWatch
    from cortex.server.overload import OverloadGuard

MCP_PROGRESS_MS = 100


Identify = Callable[[Calling], Awaitable[Caller]]

_UNKNOWN_CLIENT = "mcp-client"

_NO_ROOTS = "a server with several workers cannot ask this client for its roots"
_URL_ADVICE = "add `?project=NAME` to the server's URL"
# The fields that are resolved in the code of the caller's project. A fact's text can mention symbols.
_CODE_FIELDS = ("at", "content", "since")


class Closeable(Protocol):
    """A resource that is closed when its client disconnects."""

    def close(self) -> None:
        """Release the resource."""


class ClientSession:
    """One client's access to the operations. `identify` returns the caller, and `opened` the application."""

    def __init__(
        self,
        settings: Settings,
        opened: Callable[[], Awaitable[App]],
        identify: Identify,
        resolver: ProjectResolver,
        grant: Permissions = EVERYTHING,
        connection: McpConnection | None = None,
        overload: OverloadGuard | None = None,
    ) -> None:
        self._recorder = ActivityRecorder(settings, connection or McpConnection())
        # Only a client that started Cortex on this machine has a known process, also if a local server answers it.
        self.is_local = connection is not None and bool(connection.processes)
        self.settings = settings
        self.resolver = resolver
        self.grant = grant
        self.overload = overload
        self._opened = opened
        self._identify = identify
        self._calls_running = 0
        self._is_lasting = connection is not None and bool(connection.id) and not resolver.is_stateless
        self._watch: FactWatch | None = None
        self._last: Context | None = None
        # The workspace that this client created last. It is the default for requests that name none.
        self._workspace: str | None = None
        # Other resources of this client, by type. They are closed with the session.
        self.resources: dict[type, Closeable] = {}

    async def run[R: Struct](self, calling: Calling, request: Request[R], tree: str | None = None) -> R:
        """Run a request. Its anchors are resolved and checked in `tree`, by default the client's own."""
        if tree is not None and self.settings.url is not None:
            raise Invalid("cannot use `tree`: anchors are resolved on the server that `url` names", "leave it out")
        if self._calls_running >= limits.MCP_CALLS_MAX:
            raise Unavailable(
                f"too many concurrent calls (the limit is {limits.MCP_CALLS_MAX})",
                "wait for some to finish",
                retry_after_ms=100,
            )
        self._calls_running += 1
        try:
            app = await self._opened()
            caller = await self._identify(calling)
            operation = BY_REQUEST[type(request)]
            if self.resolver.is_stateless:
                lacks_roots = self.resolver.lacks_roots(calling)
                caller = place_caller(operation, request, caller, lacks_roots=lacks_roots)
            context = self._get_context(app, await self.resolver.place_caller(app, caller))
            if tree is not None:
                context = replace(context, caller=replace(context.caller, tree=tree))
            if operation.destructive:
                context = replace(context, caller=replace(context.caller, full_ids=True))
            if operation.order == "home" or getattr(request, "at", None):
                return await self._run_in_workspace(app, context, calling, request)
            folder = self.resolver.get_known_folder(caller.project) if self.grant.key is None else None
            if folder != context.caller.folder:  # anchors are checked in the client's own worktree
                context = replace(context, caller=replace(context.caller, folder=folder))
            async with self.overload.take_turn(request, self.grant) if self.overload else nullcontext():
                return await _call_with_progress(app, context, calling, request)
        finally:
            self._calls_running -= 1

    async def _run_in_workspace[R: Struct](
        self, app: App, context: Context, calling: Calling, request: Request[R]
    ) -> R:
        """Run a code memory request. The database's owner has a local folder, but a client with an API key does not."""
        if self.grant.key is None:
            context = replace(context, caller=replace(context.caller, folder=await self.resolver.folder(calling)))
        fields = structs.asdict(request)
        if fields.get("workspace", "") is None and fields.get("tree") is None:
            request = structs.replace(request, workspace=self._workspace)
        response = await _call_with_progress(app, context, calling, request)
        tool = BY_REQUEST[type(request)].mcp
        if tool and tool.default_workspace:
            self._workspace = fields["name"] if tool.default_workspace == "set" else None
        return response

    async def identify_caller(self, calling: Calling) -> Caller:
        app = await self._opened()
        caller = await self._identify(calling)
        if self.resolver.lacks_roots(calling):
            _refuse_default_project(caller)
        return await self.resolver.place_caller(app, caller)

    @property
    def last_project(self) -> str | None:
        """The default project of the latest request."""
        return None if self._last is None else self._last.caller.project

    async def record_reply(
        self, calling: Calling, tool: Operation, request: Request[Any], response: Struct, result: dict[str, Any]
    ) -> None:
        """Record a reply, and watch its facts unless a hook does."""
        assert self._last is not None, "a request was run"
        reply = self._recorder.add_reply(
            self._last, get_client_name(calling), tool.tool_name, request, response, result
        )
        if reply is None or not self._is_lasting:
            return
        if self._watch is None and (reply.shown or reply.changed):
            from cortex.mcp.corrections import FactWatch  # a client with hooks does not need it

            self._watch = FactWatch(self.settings, await self._opened())
        if self._watch is not None:
            self._watch.observe(reply.shown, reply.changed, request.list_fact_ids() if tool.steps.removes else ())

    def ask_for_corrections(self) -> None:
        if self._watch is not None and self._last is not None:
            self._watch.ask_servers(self._last)

    async def add_corrections(self, calling: Calling, request: Struct, result: dict[str, Any]) -> dict[str, Any]:
        """Begin a result's text with the notice of changed facts, if there is one."""
        if self._watch is None or self._last is None:
            return result
        notice, quoted = await self._watch.take_notice(self._last)
        if not notice:
            return result
        if quoted:
            reply = {"content": [{"type": "text", "text": notice}]}
            self._recorder.add_reply(self._last, get_client_name(calling), CORRECTION_TOOL, request, quoted, reply)
        return result | {"content": [{"type": "text", "text": f"{notice}\n\n{result['content'][0]['text']}"}]}

    def gets_structured(self, calling: Calling) -> bool:
        if (calling.params.get("_meta") or {}).get(hosts.STRUCTURED_META) is True:
            return True
        return hosts.gets_structured(self.settings, calling.client.name)

    def _get_context(self, app: App, caller: Caller) -> Context:
        if self._last is None or self._last.caller is not caller:
            self._last = replace(app.context, caller=caller)
        return self._last

    async def app(self) -> App:
        return await self._opened()

    def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
        for resource in self.resources.values():
            resource.close()


async def _call_with_progress[R: Struct](app: App, context: Context, calling: Calling, request: Request[R]) -> R:
    if calling.report_progress is None:
        return await app.call(request, context=context)
    reporter = _Reporter(calling.report_progress)
    response = await app.call(request, context=replace(context, progress=reporter.report))
    await reporter.finish()
    return response


class LazyApp:
    """The application of a single-client server. It is opened lazily, because the client may never call it."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._opening: asyncio.Task[App] | None = None

    async def app(self) -> App:
        """Return the application. Concurrent calls share one open, and the next call retries after a failure."""
        if self._opening is None:
            self._opening = asyncio.create_task(asyncio.to_thread(self._open))
        opening = self._opening
        try:
            return await asyncio.shield(opening)
        except CortexError:
            if self._opening is opening:
                self._opening = None
            raise

    def _open(self) -> App:
        if self._settings.url is None:
            return open_routed_app(self._settings, face="mcp")
        from cortex.client.private_app import NodeApp  # the HTTP client is needed only if a remote server is configured

        return NodeApp(self._settings)

    def close(self) -> None:
        if self._opening is not None and self._opening.done() and not self._opening.exception():
            self._opening.result().close()


def make_owner_identifier(settings: Settings, resolver: ProjectResolver) -> Identify:
    cached: Caller | None = None

    async def identify(calling: Calling) -> Caller:
        nonlocal cached
        project = settings.project if settings.project is not None else await resolver.project(calling)
        actor = settings.agent or get_client_name(calling)
        if cached is None or (cached.actor, cached.project) != (actor, project):
            cached = Caller(actor=actor, claimed=settings.agent is None, face="mcp", project=project)
        return cached

    return identify


def get_client_name(calling: Calling) -> str:
    return sanitize_actor_name(calling.client.name) if calling.client.name else _UNKNOWN_CLIENT


class _Reporter:
    """Sends progress notifications, at most one per MCP_PROGRESS_MS. The reported progress never decreases."""

    def __init__(self, report_progress: ReportProgress) -> None:
        self._report_progress = report_progress
        self._loop = asyncio.get_running_loop()
        self._sent_at = 0.0
        self._done = -1
        self._sending: set[asyncio.Task[None]] = set()

    def report(self, done: int, total: int, label: str) -> None:
        """Report progress from any thread."""
        now = time.monotonic()
        last = total > 0 and done >= total
        if done <= self._done or (now - self._sent_at < MCP_PROGRESS_MS / 1000 and not last):
            return
        self._done = done
        self._sent_at = now
        self._loop.call_soon_threadsafe(self._send, done, total, label)

    async def finish(self) -> None:
        """Wait for pending notifications, since none may follow the response."""
        await asyncio.sleep(0)
        if self._sending:
            await asyncio.wait(self._sending)

    def _send(self, done: int, total: int, label: str) -> None:
        task = asyncio.ensure_future(self._report_progress(done, total or None, label))
        self._sending.add(task)
        task.add_done_callback(self._sending.discard)


def place_caller(operation: Operation, request: Request[Any], caller: Caller, *, lacks_roots: bool) -> Caller:
    """Return the caller for one request. Without roots, its project is the one that the request names.

    Raises Invalid if the request might use another project or workspace than it would in a session.
    """
    is_project_unknown = lacks_roots and not _has_one_project(caller)
    fields = structs.asdict(request)
    is_code = operation.order == "home"
    is_write = operation.effect != "read"
    uses_default_workspace = is_code and fields.get("workspace", "") is None and fields.get("tree") is None
    # In a session, the default is the workspace that the client created last.
    if uses_default_workspace and (is_project_unknown or is_write):
        raise Invalid(
            "the call names no workspace, and a server with several workers has no default", "pass `workspace`"
        )
    if not is_project_unknown:
        return caller
    names = set(request.list_projects())
    if len(names) > 1 and all(names):
        raise Invalid(f"the call names several projects, and {_NO_ROOTS}", "send one call for each project")
    if len(names) == 1 and (name := next(iter(names))):
        return replace(caller, project=check_name(name))
    if is_code and not has_project(request):
        if not is_write or "workspace" in fields:
            return caller
    elif (request.list_fact_ids() or request.spans_projects()) and not any(map(fields.get, _CODE_FIELDS)):
        return caller
    advice = f"pass `project`, or {_URL_ADVICE}" if names or has_project(request) else _URL_ADVICE
    raise Invalid(f"the call names no project, and {_NO_ROOTS}", advice)


def _refuse_default_project(caller: Caller) -> None:
    """Raise Invalid for a caller without roots, unless its API key decides the project."""
    if not _has_one_project(caller):
        raise Invalid(f"the project is unknown: {_NO_ROOTS}", _URL_ADVICE)


def _has_one_project(caller: Caller) -> bool:
    patterns = caller.grant.projects
    return patterns is not None and len(patterns) == 1 and "*" not in patterns[0]
