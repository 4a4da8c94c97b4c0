"""The resident process's server. It runs forwarded commands and hooks, and embeds texts for other processes."""

import contextvars
import gc
import importlib
import logging
import marshal
import os
import sys
import threading
import time
from contextlib import closing, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from cortex import settings
from cortex.base import channel, limits, resident
from cortex.base.system import invocation, machine, process_memory
from cortex.base.system.daemon import endpoint
from cortex.base.system.daemon.files import DaemonFiles
from cortex.base.system.daemon.server import CLOSE_SECONDS, DaemonServer, run_alone
from cortex.base.system.files import stat_or_none
from cortex.cli import thin_client
from cortex.cli.resident.forwarded import ForwardedInvocation
from cortex.cli.resident.installed_files import InstalledFiles
from cortex.errors import CortexError
from cortex.memory.embed import choose, model_files
from cortex.memory.embed.model_files import LocalModel
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Embedder

IDLE_SECONDS = 600
# Beyond this many connections, clients run their commands themselves.
COMMANDS_MAX = 32
# Once this process has been idle this long, it exits when an incompatible client connects, so that it can be replaced.
REPLACEABLE_AFTER_SECONDS = 60
# Freed memory is returned to the system after this long without a request.
TRIM_AFTER_SECONDS = 0.5
# Allocations between garbage collections (default 700). Most of a command's objects are freed without a collection.
GC_THRESHOLD = 50_000

# Modules that commands, hooks and searches import in addition to their operations.
_PRELOADED = (
    "cortex.cli.main",
    "cortex.cli.run",
    "cortex.cli.commands.facts",
    "cortex.cli.output.reports",
    "cortex.hooks.command",
    "cortex.hooks.recall",
    "cortex.hooks.recall_by_meaning",
    "cortex.hooks.review_notice",
    "cortex.memory.index.vector_index",
)

logger = logging.getLogger("cortex.resident")

# A model that has been unused for this long is released when another model is requested.
UNUSED_SECONDS = 60

# The time between two looks at the clients' settings, and between two refreshes.
SUBSCRIPTION_CHECK_SECONDS = 60


def main(installed: InstalledFiles, idle_seconds: float = IDLE_SECONDS) -> NoReturn:
    """Serve the home folder in `sys.argv[1]`. Two optional arguments specify the folder and name of a model to load."""
    # these were inherited from the parent process, and must not leak to other clients
    for name in machine.USER_VARIABLES:
        os.environ.pop(name, None)
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    _allow_open_files()
    files = resident.locate_files(Path(sys.argv[1]))
    server = ResidentServer(files, installed, idle_seconds)
    with run_alone(files):
        files.listening_lock.write_bytes(b"")
        with endpoint.listen(files) as listener:
            threading.Thread(target=server.warm_up, args=(sys.argv[2:],), daemon=True).start()
            server.serve(listener)
    server.close()
    os._exit(0)  # a normal exit would wait for threads that are blocked on their connections


def _allow_open_files() -> None:
    """Raise the soft limit on open files. It is 256 on macOS, and each command opens a dozen."""
    if sys.platform != "win32":
        import resource

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= soft < resident.OPEN_FILES_MIN:
            resource.setrlimit(resource.RLIMIT_NOFILE, (resident.OPEN_FILES_MIN, hard))


class ResidentServer(DaemonServer):
    """A server that keeps only code and the model loaded. Each command opens and closes its own database."""

    def __init__(self, files: DaemonFiles, installed: InstalledFiles, idle_seconds: float) -> None:
        super().__init__(files, idle_seconds=idle_seconds)
        self._installed = installed
        self._process = thin_client.describe_process()
        self._niceness = channel.read_niceness()
        self._models = ModelCache()
        self._subscriptions = ResidentRefresher()
        self._warm = threading.Event()
        self._command_at = -float("inf")
        self._needs_trim = False
        self._storing: dict[threading.Thread, ForwardedInvocation] = {}

    def warm_up(self, model: list[Any]) -> None:
        """Load the model first, because a client may be waiting for it. Then import the commands."""
        choose.load_models_with(lambda _settings, folder, chosen: self._models.open(folder, chosen))
        try:
            if model:
                chosen = model_files.MODELS[model[1]]
                with suppress(CortexError):  # the first search that needs the model reports the error
                    self._models.open(Path(model[0], chosen.version), chosen).embed(["warm"])
            _import_commands()
            process_memory.trim()
            gc.freeze()
            gc.set_threshold(GC_THRESHOLD)
            with suppress(FileNotFoundError):  # the process was started manually
                os.truncate(self.files.starting_lock, 0)  # only failed starts count toward the limit
            with self.files.listening_lock.open("r+b") as file:
                file.write(f"{os.getpid()} {channel.read_namespace('pid')}".encode())
        except Exception:  # for example during an upgrade; clients then run their commands themselves
            logger.exception("cannot start")
            self.stopping.set()
        finally:
            self._warm.set()

    def close(self) -> None:
        """Wait for running stores and scrubs to finish. Other commands are simply rerun by their clients."""
        super().close()
        deadline = time.monotonic() + resident.STOP_SECONDS - 2 * CLOSE_SECONDS
        for thread, forwarded in self._storing.copy().items():
            if forwarded.is_accepted:
                thread.join(max(0, deadline - time.monotonic()))
        self._subscriptions.close()

    def on_idle(self, idle_seconds: float) -> None:
        """Refresh subscriptions, and release the memory used by recent requests to the operating system."""
        self._subscriptions.start_if_due()
        if self._needs_trim and idle_seconds > TRIM_AFTER_SECONDS:
            self._needs_trim = False
            process_memory.trim()

    def follow_order(self, connection: Connection, order: bytes) -> bool:
        kind, *details = marshal.loads(order)  # noqa: S302 - sent by a process of the same user  # nosec B302
        self._needs_trim = True
        if kind in ("run", "open") and self._installed.have_changed():
            self.stopping.set()
            return False  # the client treats a closed connection as a refusal
        if kind == "run":
            return self._serve_command(connection, *details)
        *arguments, niceness = details
        if sys.platform == "linux" and niceness > self._niceness:
            os.setpriority(os.PRIO_PROCESS, 0, niceness)  # on Linux this affects only the current thread
        connection.send_bytes(marshal.dumps(self._models.answer(kind, *arguments)))
        return True

    def _serve_command(
        self, connection: Connection, argv: list[str], process: object, niceness: int, details: Any
    ) -> bool:
        if process != self._process or niceness < self._niceness:
            if time.monotonic() - self._command_at > REPLACEABLE_AFTER_SECONDS:
                self.stopping.set()
            return False
        is_early_hook = argv[:1] == ["hook"] and not self._warm.is_set()
        if is_early_hook or self.connections > COMMANDS_MAX or not thin_client.is_forwardable(argv):
            return False
        forwarded = ForwardedInvocation(connection, **details)
        thread = threading.Thread(target=contextvars.Context().run, args=(self._run, forwarded, argv), daemon=True)
        self._command_at = time.monotonic()
        thread.start()
        if "store" in argv:
            self._storing[thread] = forwarded
        forwarded.watch_client()
        thread.join()
        self._storing.pop(thread, None)
        return forwarded.is_accepted

    def _run(self, forwarded: ForwardedInvocation, argv: list[str]) -> None:
        invocation.CURRENT.set(forwarded)
        code = None
        self._warm.wait()
        try:
            if not self.stopping.is_set():
                code = _run_hook(forwarded, argv[1:]) if argv[0] == "hook" else _run_command(argv)
        except invocation.RunLocallyUnstarted:
            forwarded.is_accepted = False
        except invocation.RunLocally:
            pass
        finally:
            forwarded.finish(code)
        self._subscriptions.note_client()


def _import_commands() -> None:
    """Import the commands up front, so that the first clients neither wait for them nor import them concurrently."""
    from cortex.cli import command_tree  # imported after the model is loaded

    for group, names in thin_client.FORWARDED.items():
        for name in names.split():
            command_tree.find([*group.split(), name])
    for name in _PRELOADED:
        importlib.import_module(name)


def _run_command(argv: list[str]) -> int:
    from cortex.cli.main import main as run_command_line  # imported by `warm_up`, after the model

    return run_command_line(argv)


def _run_hook(forwarded: ForwardedInvocation, words: list[str]) -> int:
    from cortex.hooks import command  # imported by `warm_up`, after the model

    forwarded.input_seconds = limits.HOOK_SECONDS
    return command.answer(words)


class ModelCache:
    """A cache of loaded models. If a model's files change, it is loaded and verified again."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._models: dict[object, tuple[Embedder, float]] = {}

    def open(self, folder: Path, model: LocalModel) -> Embedder:
        statuses = (stat_or_none(folder / file.name) for file in model.files)
        key = model.version, *(status and (status.st_dev, status.st_ino, status.st_mtime_ns) for status in statuses)
        with self._lock:
            embedder = self._models[key][0] if key in self._models else choose.load_model(folder, model)
            now = time.monotonic()
            self._models = {other: entry for other, entry in self._models.items() if now - entry[1] < UNUSED_SECONDS}
            self._models[key] = embedder, now
        return embedder

    def answer(self, method: str, folder: str, version: str, value: Any) -> bytes | bool | None:
        """Handle a `SharedEmbedder` request. If this returns None, the caller loads the model itself."""
        if (model := model_files.find_embedder(version)) is None:
            return None
        try:
            embedder: Any = self.open(Path(folder), model)
        except CortexError:
            return None
        if method == "embed":
            # Embed one text at a time, because a batch makes the model start threads that use 9 MB more.
            return b"".join(embedder.embed([text]).tobytes() for text in value)
        return embedder.knows_words(value) if method == "knows_words" else method == "open" or None


class ResidentRefresher:
    """Starts a refresh now and then. No client waits for it, and the process may exit during one."""

    def __init__(self) -> None:
        self._settings: Settings | None = None
        self._loaded_at = -float("inf")
        self._started_at = -float("inf")
        self._has_started = False

    def note_client(self) -> None:
        """Remember the database of the client whose command has just finished."""
        if time.monotonic() - self._loaded_at < SUBSCRIPTION_CHECK_SECONDS:
            return
        self._loaded_at = time.monotonic()
        with suppress(CortexError):  # the command has reported it
            self._settings = settings.load()
        self.start_if_due()

    def start_if_due(self) -> None:
        chosen = self._settings
        if chosen is None or chosen.url is not None or time.monotonic() - self._started_at < SUBSCRIPTION_CHECK_SECONDS:
            return
        self._started_at = time.monotonic()
        if any(chosen.subscriptions_folder.glob("*.json")):
            self._has_started = True
            threading.Thread(target=contextvars.Context().run, args=(self._refresh, chosen), daemon=True).start()

    def close(self) -> None:
        """Wait for a running scrub. Its first step is to stop this process, whose memory may have the erased text."""
        if self._has_started:
            from cortex.sync.ops.subscriptions.refresh import wait_for_scrubs  # most databases have no subscription

            wait_for_scrubs()

    def _refresh(self, chosen: Settings) -> None:
        from cortex.app import open_app  # the model is loaded before any command
        from cortex.sync.ops.subscriptions.refresher import refresh_subscriptions

        try:
            with closing(open_app(chosen, face="cli", cwd=chosen.home, project="user", create=False)) as app:
                refresh_subscriptions(app.context)
        except Exception:  # the next check tries again
            logger.exception("cannot refresh the subscriptions")
