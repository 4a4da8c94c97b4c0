"""The lifetime of a memory of the Python API. It opens once in each process, and closes at the latest on exit."""

import _thread
import asyncio
import atexit
import threading
import warnings
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import CancelledError, Future
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from msgspec import structs

from cortex import settings as settings_module
from cortex.app import App
from cortex.base.progress import Progress
from cortex.base.system import forks
from cortex.base.system.blocking import BlockingLoop, has_running_loop
from cortex.base.system.invocation import ENVIRON
from cortex.base.system.loop_thread import LoopThread
from cortex.base.system.temporary_folders import make_temporary_folder
from cortex.client.opening import open_routed_app
from cortex.db import connect
from cortex.errors import Invalid, Unavailable, make_closed_error
from cortex.memory.embed import model_files
from cortex.ops.context import Context
from cortex.settings import ENVIRONMENT_PREFIX, Settings

if TYPE_CHECKING:
    from cortex.client.background_learning import ProgramLearner
    from cortex.client.client import Client
    from cortex.memory.embed.embedder import Embedder
    from cortex.postgres.store import PostgresStore

    type OpenMemory = App | Client | PostgresStore

TEMPORARY_NAME = ":memory:"

# A code worker would outlive the folder.
_DEFAULTS = {"project": "default", "code_worker": "off"}
_EMBEDDER_PREFIX = f"{ENVIRONMENT_PREFIX}EMBEDDER_"

# The loaded models, by folder. Loading one takes longer than most tests.
_models: dict[Path, Embedder] = {}

# This many synchronous calls run on their callers' threads at once. Further calls share one background loop.
BLOCKING_LOOPS_MAX = 8
EXIT_WAIT_SECONDS = 10
# The number of frames from a warning to the code that called `cortex.open`.
_OPEN_CALLER_DEPTH = 5

# A function from a prompt to the reply, or True for the model in the settings.
type LearnOption = Callable[[str], str | Awaitable[str]] | bool

# Maps each setting to the `Cortex` argument that sets it, for use in error messages.
_ARGUMENT_LABELS = {name: f"argument {'path' if name == 'db' else name}" for name in Settings.__struct_fields__}


class MemoryLifetime:
    """The resources behind one `Cortex`. Every method may be called from any thread."""

    def __init__(
        self, flags: dict[str, Any], progress: Progress, embedder: Embedder | None, learn: LearnOption = False
    ) -> None:
        self._flags = flags
        self._learn = learn
        self.learner: ProgramLearner | None = None
        self._progress = progress
        self._embedder = embedder
        self._is_temporary = flags.get("db") == TEMPORARY_NAME
        self._cleanup = ExitStack()
        self._settings: Settings | None = None
        # The app of the process that forked this one. It has no threads here, so it is never used or closed.
        self._parent: OpenMemory | None = None
        self._parent_postgres: PostgresStore | None = None
        self.app: OpenMemory | None = None
        # The same object as `app`, if that is a PostgreSQL store.
        self.postgres: PostgresStore | None = None
        self.is_closed = False
        self.enter_process()
        _unclosed.add(self)

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle a memory or a user's view; open the memory in each process, and pass user ids")

    def enter_process(self) -> None:
        """Start with no threads and no open app, as a new memory or a forked child does."""
        self._parent = self.app or self._parent
        self._parent_postgres = self.postgres or self._parent_postgres
        self.app = None
        self.postgres = None
        self._changing = threading.RLock()
        self._thread = LoopThread("cortex-api", self._close_client, make_closed_error)
        self._client: Client | None = None
        # A stack, in which None stands for a loop that was not needed yet.
        self._idle_loops: list[BlockingLoop | None] = [None] * BLOCKING_LOOPS_MAX
        self.learner = self.learner and self.learner.enter_child()

    def open(self) -> OpenMemory:
        """Return this process's app or client, opening it if needed. Raises Invalid after `close`."""
        if (app := self.app) is not None:
            return app
        with self._changing, forks.GATE.delay_fork():
            if self.is_closed:
                raise make_closed_error()
            if self.app is None:
                settings = self._settings or self._load_settings()
                if self._learn and self._settings is None:
                    self._start_learning(settings)
                self.app = self._open_backend(settings)
                self._settings = settings
            return self.app

    def close(self) -> None:
        if self.learner is not None:  # without the lock, for which it may be waiting
            self.learner.close()
        with self._changing, self._cleanup:
            app = self.app
            self.app = None
            self.is_closed = True
            _unclosed.discard(self)
            try:
                if self.postgres is not None:
                    self.postgres.close()
                if isinstance(app, App):
                    app.close()
                    if self._is_temporary and self._embedder is None:
                        _keep_model(app.context)
            finally:
                self._thread.close()
                self.close_idle_loops()

    def close_in_background(self) -> None:
        """Close a memory that is no longer referenced. The garbage collector may hold any lock when it calls this."""
        if not self.is_closed:
            with suppress(RuntimeError):  # the process is exiting, which closes it too
                _thread.start_new_thread(self.close, ())

    def run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Run `work` and wait for it. For a database it runs on this thread, which saves the thread switches."""
        if self.open() is self._client or has_running_loop():
            return self._run_in_background(work)
        loop = self._take_idle_loop()
        if loop is None:
            return self._run_in_background(work)
        try:
            return loop.run(work)
        finally:
            self._idle_loops.append(loop)
            if self.is_closed:
                self.close_idle_loops()

    def close_idle_loops(self) -> None:
        with suppress(IndexError):
            while True:
                if loop := self._idle_loops.pop():
                    loop.close()

    def _take_idle_loop(self) -> BlockingLoop | None:
        try:
            return self._idle_loops.pop() or BlockingLoop()
        except IndexError:
            return None

    def _run_in_background[T](self, work: Callable[[], Awaitable[T]]) -> T:
        if self._thread.is_current():
            raise Invalid("cannot call the memory from one of its own callbacks", "make the call afterwards")

        # Ctrl-C can come before `submit` has returned its own future.
        waiting: Future[None] = Future()

        async def run() -> T:
            task = asyncio.current_task()
            assert task is not None, "the loop runs this as a task"
            waiting.add_done_callback(lambda _: task.done() or task.get_loop().call_soon_threadsafe(task.cancel))
            return await work()

        try:
            return self._thread.submit(run()).result()
        except CancelledError:
            raise make_closed_error() from None
        finally:
            waiting.cancel()

    def _load_settings(self) -> Settings:
        if self._is_temporary:
            return make_settings(self._flags, _ARGUMENT_LABELS, self._cleanup)
        settings = settings_module.load(flags=self._flags, written=_ARGUMENT_LABELS, accepts_postgres=True)
        return structs.replace(settings, follows_connections="db" not in self._flags)

    def _start_learning(self, settings: Settings) -> None:
        from cortex.client.background_learning import ProgramLearner, choose_model  # slow to import

        model = choose_model(settings, None if isinstance(self._learn, bool) else self._learn)
        self.learner = self.learner or ProgramLearner(self.open, settings, model)

    def _open_backend(self, settings: Settings) -> OpenMemory:
        match settings.place.kind:
            case "postgres":
                return self._open_postgres(settings)
            case "server" | "connection":
                return self._open_client(settings)
        return self._open_local(settings)

    def _open_postgres(self, settings: Settings) -> PostgresStore:
        from cortex.postgres.opening import open_store  # few memories are on PostgreSQL

        embedder = self._embedder
        if embedder is None and self._parent_postgres is not None:
            embedder = self._parent_postgres.embedder.local_model
        self.postgres = open_store(settings, embedder)
        return self.postgres

    def _open_local(self, settings: Settings) -> App:
        if isinstance(self._parent, App):
            return self._parent.reopen_after_fork(self._embedder)
        embedder = self._embedder
        if embedder is None and self._is_temporary:
            embedder = _find_model(settings)
        return open_routed_app(settings, face="python", progress=self._progress, embedder=embedder)

    def _open_client(self, settings: Settings) -> Client:
        if self._embedder is not None:
            raise Invalid(
                "cannot use an embedder with a server URL: the server has its own", "remove the embedder argument"
            )
        from cortex.client.shared_client import SharedClient  # slow to import, and a local database does not need it

        parent = self._parent if isinstance(self._parent, SharedClient) else None
        self._client = SharedClient(settings, self._thread, parent)
        if self._client.warning is not None and parent is None:
            warnings.warn(self._client.warning, stacklevel=_OPEN_CALLER_DEPTH)
        return self._client

    async def _close_client(self) -> None:
        if self._client is not None:
            await self._client.close()


def _enter_child() -> None:
    connect.record_inherited()
    for lifetime in _unclosed.copy():
        lifetime.close_idle_loops()
        lifetime.enter_process()


def _enter_parent() -> None:
    for lifetime in _unclosed.copy():
        if lifetime.learner is not None:
            lifetime.learner.enter_parent()


def _close_all() -> None:
    for lifetime in _unclosed.copy():
        lifetime.close()
    # Python ends the remaining threads abruptly, which aborts the process if one is in a model's native code.
    forks.GATE.wait_until_idle(EXIT_WAIT_SECONDS)


_unclosed: set[MemoryLifetime] = set()
forks.guard_forks()
forks.call_in_child(_enter_child)
forks.call_in_parent(_enter_parent)
atexit.register(_close_all)


# The memory named ":memory:". It uses a temporary folder, because a memory has several files and connections.


def make_settings(flags: Mapping[str, Any], labels: Mapping[str, str], cleanup: ExitStack) -> Settings:
    """Create a folder that `cleanup` removes, and return settings that ignore the user's own memory and server."""
    for name in ("url", "home"):
        if name in flags:
            raise Invalid(f"cannot use {TEMPORARY_NAME!r} with the argument {name}", "remove one of them")
    try:
        home = cleanup.enter_context(make_temporary_folder())
    except OSError as error:
        raise Unavailable(f"cannot create a temporary folder: {error.strerror}", "check TMPDIR") from None
    environ = {
        name: value
        for name, value in ENVIRON.items()
        if name.startswith(_EMBEDDER_PREFIX) or not name.startswith(ENVIRONMENT_PREFIX)
    }
    own = {**_DEFAULTS, **flags, "home": home, "db": home / "cortex.db"}
    return settings_module.load(flags=own, environ=environ, written=labels)


def _keep_model(context: Context) -> None:
    if (model := context.semantic_index.embedder.local_model) is not None:
        _models[model_files.locate_model(context.settings)] = model


def _find_model(settings: Settings) -> Embedder | None:
    return _models.get(model_files.locate_model(settings)) if settings.embedder_kind == "local" else None
