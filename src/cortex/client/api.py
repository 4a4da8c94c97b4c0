"""The Python API: `Cortex` for async programs, and `open` for all others."""

import asyncio
import re
import warnings
import weakref
from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

from msgspec import Struct

from cortex.app import App
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system.blocking import make_blocking
from cortex.base.system.invocation import make_absolute
from cortex.base.user_projects import DEFAULT_PREFIX, is_user_project, make_user_project
from cortex.client.call_hints import explain_wrong_calls
from cortex.client.lifetime import LearnOption, MemoryLifetime
from cortex.client.user_memory import SyncUserMemory, UserMemory
from cortex.errors import Invalid
from cortex.memory.messages.shapes import ChatInput
from cortex.memory.ops.facts.messages import AddedMessages, add_messages
from cortex.memory.ops.users.requests import AddUserMessages, NarrowedRequest
from cortex.methods import Methods, SyncMethods
from cortex.ops.operation import Request

if TYPE_CHECKING:
    from cortex.client.client import Client
    from cortex.client.lifetime import OpenMemory
    from cortex.memory.embed.embedder import Embedder
    from cortex.sessions.learning.model import LearnReport


_URL = re.compile("https?://", re.IGNORECASE)

_LOOKS_LIKE_PROJECT = (
    "Cortex opens a separate user for this id, although it looks like a name from `list_users`;"
    " to open the listed user, call `for_user(project=name)`"
)


@explain_wrong_calls
class Cortex(Methods):
    """A memory for async programs. Its first call or `async with` opens it, and creates a missing database.

    Threads, event loops and forked processes may share one memory.

    `path` is a database file, the URL of a server, or ":memory:" for a temporary memory. `key` is the server's API key.
    A `postgresql://` URL holds only the users of `for_user` (docs/guides/postgresql.md).
    `agent` is the author name that is recorded on changes. `path`, `project` and `agent` default to the settings.

    `progress` is called during long work with (done, total, label), from any thread. A total of 0 means unknown.
    `embedder` overrides the configured embedder (docs/concepts/search.md). `options` are other settings by name
    (docs/reference/settings.md), such as `batch_size=10`.

    `learn` turns on learning from the users' messages in the background (docs/concepts/users.md). It is a
    function that takes a prompt and returns a language model's reply, or True for the model at `learn.url`.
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
        learn: LearnOption = False,
        **options: Any,
    ) -> None:
        if path is not None and "db" in options:
            raise Invalid("both path and db were passed", "pass only path")
        location_setting = "url" if isinstance(path, str) and _URL.match(path) else "db"
        arguments = {location_setting: path, "project": project, "agent": agent, "key": key, **options}
        self._flags = {name: value for name, value in arguments.items() if value is not None}
        self._progress = progress
        self._embedder = embedder
        self._learn = learn
        self._begin_lifetime()

    async def __aenter__(self) -> Self:
        if self._lifetime.is_closed:
            self._begin_lifetime()
        lifetime = self._lifetime
        try:
            await self._open_app()
        except BaseException:
            asyncio.get_running_loop().run_in_executor(None, lifetime.close)
            self._begin_lifetime()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Finish the queued writes and release the memory's threads and files. Safe to call twice."""
        await asyncio.shield(asyncio.get_running_loop().run_in_executor(None, self._lifetime.close))

    def _begin_lifetime(self) -> None:
        self._lifetime = MemoryLifetime(self._flags, self._progress, self._embedder, self._learn)
        weakref.finalize(self, self._lifetime.close_in_background).atexit = False

    async def _open_app(self) -> "OpenMemory":
        # Opening waits for locks, which must not block the caller's event loop.
        return self._lifetime.app or await asyncio.to_thread(self._lifetime.open)

    async def call[R: Struct](self, request: Request[R]) -> R:
        """Run any request and return the complete response."""
        app = await self._open_app()
        if isinstance(app, App):
            return await app.call(request)
        return await app.call(request, progress=self._progress)

    async def _call_in[R: Struct](self, project: str, request: Request[R]) -> R:
        """Run a request as a caller whose default project is `project`."""
        app = await self._open_app()
        if (learner := self._lifetime.learner) and isinstance(request, AddUserMessages):
            learner.mark_in_use()
        if isinstance(app, App):
            if isinstance(request, NarrowedRequest) and request.user == project:
                request = request.to_general()  # as its operation would, but without checking it twice
            caller = replace(app.context.caller, project=project)
            return await app.call(request, context=replace(app.context, caller=caller))
        if store := self._lifetime.postgres:
            return await store.call(request, replace(store.caller, project=project))
        return await cast("Client", app).for_project(project).call(request, progress=self._progress)

    def for_user(self, id: str = "", prefix: str = DEFAULT_PREFIX, *, project: str | None = None) -> UserMemory:  # noqa: A002
        """Return the view of one user of your application. An id is a non-empty string, and must match exactly.

        `prefix` keeps the users of several applications apart. An API key for `users/*` covers the default. To open a
        user from `list_users`, pass their `project` in place of the id.
        """
        if project is None:
            project = make_user_project(id, prefix)
            # Opening the named project instead would let anyone who can choose their id read another user's memory.
            if is_user_project(id):
                warnings.warn(_LOOKS_LIKE_PROJECT, stacklevel=2)
        elif id or not is_user_project(str(project)):
            raise Invalid(
                "`project` must be a name from `list_users`, without an id", "pass either that name or the id"
            )
        return UserMemory(project, self._call_in, self._open_app)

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

        app = await self._open_app()
        if self._lifetime.postgres:
            raise Invalid("cannot learn from agent sessions on PostgreSQL", "use `memory.for_user(id).learn`")
        return await learn_with_function(
            cast("App | Client", app),
            model,
            make_absolute(Path(folder)),
            since=since,
            clients=clients,
            max_tokens=max_tokens,
        )


@explain_wrong_calls
class SyncCortex(SyncMethods):
    """A memory from `cortex.open`. It has the methods of `Cortex`, without await."""

    def __init__(self, memory: Cortex) -> None:
        self._memory = memory
        self._lifetime = memory._lifetime  # noqa: SLF001
        try:
            self._lifetime.open()
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        self._lifetime.open()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Finish the queued writes and release the memory's threads and files. Safe to call twice."""
        self._lifetime.close()

    add = make_blocking(Cortex.add)
    learn = make_blocking(Cortex.learn)

    def call[R: Struct](self, request: Request[R]) -> R:
        """Run any request and return the complete response."""
        return self._run(partial(self._memory.call, request))

    def for_user(self, id: str = "", prefix: str = DEFAULT_PREFIX, *, project: str | None = None) -> SyncUserMemory:  # noqa: A002
        """Return the view of one user of your application. See `Cortex.for_user`."""
        return SyncUserMemory(self._memory.for_user(id, prefix, project=project), self._run)

    def _run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Run an async function that uses the async memory, and wait for its result."""
        return self._lifetime.run(work)


def open(  # noqa: A001  # `cortex.open` is the intended name
    path: str | Path | None = None,
    *,
    project: str | None = None,
    agent: str | None = None,
    key: str | None = None,
    progress: Progress = ignore_progress,
    embedder: "Embedder | None" = None,
    learn: LearnOption = False,
    **options: Any,
) -> SyncCortex:
    """Open a memory: `memory = cortex.open("memory.db")`. The arguments are the same as for `Cortex`.

    It stays open until `close()`, the end of a `with` block, or the end of the program.
    """
    return SyncCortex(
        Cortex(
            path, project=project, agent=agent, key=key, progress=progress, embedder=embedder, learn=learn, **options
        )
    )
