"""The Python API: `Cortex` for async programs, and `open` for scripts and notebooks."""

import asyncio
import difflib
import re
import threading
import warnings
from collections.abc import Awaitable, Callable, Collection
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar, cast

from anyio.from_thread import BlockingPortal, start_blocking_portal
from msgspec import Struct

from cortex import settings as settings_module
from cortex.app import App, open_app
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.invocation import make_absolute
from cortex.base.user_projects import DEFAULT_PREFIX, make_user_project
from cortex.client.messages import AddedMessages, ChatInput, add_messages
from cortex.client.user_memory import SyncUserMemory, UserMemory
from cortex.errors import Invalid
from cortex.methods import Methods
from cortex.ops.operation import Request

if TYPE_CHECKING:
    from cortex.client.client import Client
    from cortex.learning.model import LearnReport
    from cortex.retrieval.embed.embedder import Embedder

# The number of characters of an unknown method name that are used to find a suggestion.
METHOD_NAME_CHARS = 60

R = TypeVar("R", bound=Struct)
T = TypeVar("T")

_URL = re.compile("https?://", re.IGNORECASE)
# Maps each setting to the `Cortex` argument that sets it, for use in error messages.
_ARGUMENT_LABELS = {
    name: f"argument {'path' if name == 'db' else name}" for name in settings_module.Settings.__struct_fields__
}


class Cortex(Methods):
    """A memory, open for the duration of an `async with` block. A missing database is created.

    `path` is a database file or the URL of a server, and `key` is the server's API key. `agent` is the author name that
    is recorded on changes. `path`, `project` and `agent` default to the settings.

    `progress` is called during long work with (done, total, label), from any thread. A total of 0 means unknown.
    `embedder` overrides the configured embedder (docs/concepts/search.md). `options` are other settings by name
    (docs/reference/settings.md), such as `batch_size=10`.
    """

    def __init__(
        self,
        path: str | Path | None = None,
        *,
        project: str | None = None,
        agent: str | None = None,
        key: str | None = None,
        progress: Progress = ignore_progress,
        embedder: "Embedder | None" = None,
        **options: Any,
    ) -> None:
        if path is not None and "db" in options:
            raise Invalid("both path and db were passed", "pass only path")
        location_setting = "url" if isinstance(path, str) and _URL.match(path) else "db"
        arguments = {location_setting: path, "project": project, "agent": agent, "key": key, **options}
        self._flags = {name: value for name, value in arguments.items() if value is not None}
        self._progress = progress
        self._embedder = embedder
        self._app: App | Client | None = None
        self._closed = False

    async def __aenter__(self) -> Self:
        # Opening waits for locks, and closing waits for queued work. Neither may block the caller's event loop.
        opening = asyncio.get_running_loop().run_in_executor(None, self._open)
        try:
            self._app = await asyncio.shield(opening)
        except asyncio.CancelledError:
            opening.add_done_callback(_close_unwanted)
            raise
        self._closed = False
        if not isinstance(self._app, App) and self._app.warning is not None:
            warnings.warn(self._app.warning, stacklevel=2)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        app, self._app, self._closed = self._app, None, True
        if isinstance(app, App):
            await asyncio.shield(asyncio.get_running_loop().run_in_executor(None, app.close))
        elif app is not None:
            await app.close()

    def _open(self) -> "App | Client":
        settings = settings_module.load(flags=self._flags, written=_ARGUMENT_LABELS)
        if settings.url is not None:
            if self._embedder is not None:
                raise Invalid(
                    "cannot use an embedder with a server URL: the server has its own", "remove the embedder argument"
                )
            from cortex.client.client import Client  # slow to import, and a local database does not need it

            return Client(settings)
        return open_app(settings, face="python", progress=self._progress, embedder=self._embedder)

    async def call(self, request: Request[R]) -> R:
        """Run any request and return the complete response."""
        app = self._get_app()
        if isinstance(app, App):
            return await app.call(request)
        return await app.call(request, progress=self._progress)

    async def _call_in(self, project: str, request: Request[R]) -> R:
        """Run a request as a caller whose default project is `project`."""
        app = self._get_app()
        if isinstance(app, App):
            caller = replace(app.context.caller, project=project)
            return await app.call(request, context=replace(app.context, caller=caller))
        return await app.for_project(project).call(request, progress=self._progress)

    def for_user(self, id: str, prefix: str = DEFAULT_PREFIX) -> UserMemory:  # noqa: A002
        """Return the view of one user of your application. Any non-empty string is an id, and ids must match exactly.

        `prefix` keeps the users of several applications apart. An API key for `users/*` covers the default.
        """
        return UserMemory(make_user_project(id, prefix), self._call_in)

    async def add(
        self,
        messages: ChatInput,
        *,
        thread: str | None = None,
        meta: dict[str, Any] | None = None,
        tags: list[str] | None = None,
        project: str | None = None,
        allow_secret: bool = False,
    ) -> AddedMessages:
        """Append chat messages to a conversation in a project, as `for_user(id).add` does for one user."""
        return await add_messages(
            self.call, messages, thread=thread, meta=meta, tags=tags, project=project, allow_secret=allow_secret
        )

    async def learn(
        self,
        model: Callable[[str], str | Awaitable[str]],
        *,
        folder: str | Path = ".",
        since: str | None = None,
        clients: Collection[str] = (),
        max_tokens: int | None = None,
    ) -> "LearnReport":
        """Learn from the agent sessions in `folder`, and tidy the stored facts, as `cortex learn` does.

        `model` takes a prompt and returns a language model's reply. It receives the digests of all `clients` (by
        default, of every client) and stored facts. Check the result's `problems` for whatever failed.
        """
        from cortex.client.learning import learn_with_function  # slow to import

        return await learn_with_function(
            self._get_app(), model, make_absolute(Path(folder)), since=since, clients=clients, max_tokens=max_tokens
        )

    def _get_app(self) -> "App | Client":
        if self._closed:
            raise _make_closed_error()
        if self._app is None:
            raise Invalid("the memory is not open", "use `async with cortex.Cortex(...) as memory:`")
        return self._app

    if not TYPE_CHECKING:  # hidden from type checkers, so that they still report unknown methods

        def __getattr__(self, name: str) -> Any:
            raise _make_unknown_method_error(name, self)


class SyncCortex:
    """The methods of `Cortex` without await. They run on an event loop in a background thread."""

    def __init__(self, memory: Cortex, portal: BlockingPortal, ended: threading.Event) -> None:
        self._memory = memory
        self._portal = portal
        self._ended = ended

    def for_user(self, id: str, prefix: str = DEFAULT_PREFIX) -> SyncUserMemory:  # noqa: A002
        """Return the view of one user of your application. See `Cortex.for_user`."""
        return SyncUserMemory(self._memory.for_user(id, prefix), self._run)

    def _call_in(self, project: str, request: Request[R]) -> R:
        return self._run(partial(self._memory._call_in, project, request))  # noqa: SLF001

    def _run(self, work: Callable[[], Awaitable[T]]) -> T:
        """Run an async function that uses the async memory, and wait for its result."""
        try:
            running = self._portal.start_task_soon(work)
        except RuntimeError:
            if self._ended.is_set():
                raise _make_closed_error() from None
            raise
        return running.result()

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method = None if name.startswith("_") else getattr(type(self._memory), name, None)
        if not callable(method):
            raise _make_unknown_method_error(name, self)
        method = getattr(self._memory, name)

        def call_blocking(*arguments: Any, **named: Any) -> Any:
            return self._run(partial(method, *arguments, **named))

        call_blocking.__doc__, call_blocking.__name__ = method.__doc__, name
        return call_blocking

    def __dir__(self) -> list[str]:
        return [name for name in dir(self._memory) if not name.startswith("_")]


class _SyncContext(AbstractContextManager["SyncCortex"]):
    """The context manager behind `open`. It owns the background thread and the memory."""

    def __init__(self, memory: Cortex) -> None:
        self._memory = memory
        self._thread = start_blocking_portal()
        self._inside: AbstractContextManager[Cortex] | None = None
        self._ended = threading.Event()

    def __enter__(self) -> SyncCortex:
        portal = self._thread.__enter__()
        try:
            self._inside = cast("AbstractContextManager[Cortex]", portal.wrap_async_context_manager(self._memory))
            return SyncCortex(self._inside.__enter__(), portal, self._ended)
        except BaseException:
            self._thread.__exit__(None, None, None)
            raise

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if self._inside is not None:
                self._inside.__exit__(kind, error, trace)
        finally:
            self._ended.set()
            self._thread.__exit__(None, None, None)


def open(  # noqa: A001  # `cortex.open` is the intended name
    path: str | Path | None = None,
    *,
    project: str | None = None,
    agent: str | None = None,
    key: str | None = None,
    progress: Progress = ignore_progress,
    embedder: "Embedder | None" = None,
    **options: Any,
) -> AbstractContextManager[SyncCortex]:
    """Open a memory for a script or a notebook: `with cortex.open("memory.db") as memory: memory.store("…")`.

    The arguments are the same as for `Cortex`.
    """
    return _SyncContext(
        Cortex(path, project=project, agent=agent, key=key, progress=progress, embedder=embedder, **options)
    )


def _make_unknown_method_error(name: str, owner: object) -> AttributeError:
    """Return the error for an unknown method, with a suggestion if a similar name exists."""
    message = f"unknown method {name!r}"
    if not name.startswith("_"):
        known = {_sort_words(each): each for each in dir(Methods) if not each.startswith("_")}
        near = difflib.get_close_matches(_sort_words(name[:METHOD_NAME_CHARS]), known, 1)
        message += f"; did you mean {known[near[0]]}?" if near else "; docs/reference/python.md lists the methods"
    return AttributeError(message, name=name, obj=owner)


def _sort_words(name: str) -> str:
    """Sort the words of a name, so that `agent_add` matches `add_agent`."""
    return "_".join(sorted(name.lower().split("_")))


def _make_closed_error() -> Invalid:
    return Invalid("the memory is closed", "open it again")


def _close_unwanted(opening: "asyncio.Future[App | Client]") -> None:
    """Close an app that finished opening after its caller was cancelled. An unused client needs no closing."""
    if opening.exception() is None and isinstance(opened := opening.result(), App):
        opened.close()
