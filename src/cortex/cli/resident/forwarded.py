"""A command that the resident process runs for a client, with that client's folder, environment and streams."""

import marshal
import os
import queue
import threading
from collections.abc import Callable, Iterator, MutableMapping, Sequence
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, TextIO, cast

from cortex.base import channel
from cortex.base.system.invocation import Invocation, RunLocally, StreamName
from cortex.base.system.mount_views import sees_same_files
from cortex.cli.thin_client import identify_path

HEARTBEAT_SECONDS = 1.0
# A client that takes longer to reply must run the command itself. Otherwise it could keep this process alive.
REPLY_SECONDS = 60
# The limit on concurrent commands with an open database. Each needs about 3 MB, and the GIL runs only one at a time.
TURNS_MAX = 3
# How long to wait for one of those slots. The running commands may be blocked on a lock or on the code worker.
TURN_SECONDS = 2
_DEFAULT_COLUMNS = 80
_turns = threading.Semaphore(TURNS_MAX)
# A verification can take minutes. Several at once would take all the slots, and most of the GIL's time from hooks.
_verifying = threading.Lock()
_DISCONNECTED = object()


class ForwardedInvocation(Invocation):
    """A forwarded command's environment.

    Output is buffered and sent with the exit code, so that a command that is rerun locally prints nothing twice.
    """

    is_forwarded = True

    def __init__(
        self,
        connection: Connection,
        *,
        folder: str,
        environ: dict[str, str],
        streams: dict[StreamName, tuple[bool, str]],
        columns: int,
        parent_pid: int,
        pid_namespace: str,
        view: str,
    ) -> None:
        super().__init__()
        self.is_accepted = False
        # How long the client waits for the end of its standard input; -1 for no limit.
        self.input_seconds = -1.0
        self.send_progress = self._send_progress
        self.send_paged = self._send_paged
        self._connection = connection
        self._folder = Path(folder)
        self._environ = environ
        self._columns = columns
        # A pid from another namespace would name an unrelated process here.
        self._parent_pid = parent_pid if pid_namespace == channel.read_namespace("pid") else 0
        self.is_from_other_view = view != channel.identify_view()
        self._has_turn = False
        self._is_verifying = False
        self._streams = {name: _ClientStream(self, name, *described) for name, described in streams.items()}
        self._output: list[tuple[str, bytes]] = []
        self._sending = threading.Lock()
        self._replies: queue.SimpleQueue[object] = queue.SimpleQueue()
        self._awaits_reply = False
        self._stops: list[Callable[[], object]] = []
        self._stopping = threading.Lock()

    @property
    def environ(self) -> MutableMapping[str, str]:
        return self._environ

    @property
    def parent_pid(self) -> int:
        return self._parent_pid

    def find_folder(self) -> Path:
        return self._folder

    def get_stream(self, name: StreamName) -> TextIO:
        return cast("TextIO", self._streams[name])

    def measure_width(self) -> int:
        """Return the width that `shutil.get_terminal_size` would report in the client."""
        with suppress(KeyError, ValueError):
            if (columns := int(self._environ["COLUMNS"])) > 0:
                return columns
        return self._columns or _DEFAULT_COLUMNS

    def accept(self, paths: Sequence[Path]) -> None:
        """Have the client open the files, and check that it sees the same files as this process."""
        names = [str(path) for path in (self._folder, *paths)]
        try:
            # Use stat instead of opening the files. Closing a database would release every other command's locks on it.
            identities = [identify_path(name) for name in names]
            os.scandir(self._folder).close()
        except OSError:
            raise RunLocally from None
        if self.is_from_other_view and not sees_same_files(cast("bytes", self._ask_client("mounts")), names[0]):
            raise RunLocally
        is_writable = all(os.access(path, os.W_OK) and os.access(path.parent, os.W_OK) for path in paths)
        if not is_writable or self._ask_client("accept", names) != identities:
            raise RunLocally
        self.is_accepted = True

    def wait_for_turn(self) -> None:
        """Wait for a database slot and hold it until the command ends. After TURN_SECONDS, continue without one."""
        self._has_turn = self._has_turn or _turns.acquire(timeout=TURN_SECONDS)

    def begin_verification(self) -> None:
        self._is_verifying = _verifying.acquire(blocking=False)
        if not self._is_verifying:
            raise RunLocally

    @contextmanager
    def on_interrupt(self, stop: Callable[[], object]) -> Iterator[None]:
        """Call `stop` when the client disconnects, or immediately if it already has."""
        with self._stopping:
            self._stops.append(stop)
            if self.is_over:
                stop()
        try:
            yield
        finally:
            with self._stopping:
                self._stops.remove(stop)

    def watch_client(self) -> None:
        """Relay the client's replies until it disconnects, then interrupt the command if it is still running."""
        with suppress(EOFError, OSError):
            while True:
                if self._connection.poll(HEARTBEAT_SECONDS):
                    self._replies.put(marshal.loads(self._connection.recv_bytes()))  # noqa: S302  # nosec B302
                elif not self._awaits_reply:
                    if self.is_over:
                        break
                    self._send("alive")
        self._replies.put(_DISCONNECTED)
        with self._stopping:
            self.is_over = True
            for stop in self._stops:
                stop()

    def finish(self, code: int | None) -> None:
        """Send the output and the exit code. If `code` is None, tell the client to run the command itself."""
        # The thread of a timed-out hook may still run. It must record nothing once the client has its response.
        self.is_over = True
        if self._has_turn:
            _turns.release()
        if self._is_verifying:
            _verifying.release()
        outcome = ("declined", self.is_accepted) if code is None else ("done", code, self._output)
        if self.launches:
            self._send("launch", self.launches)
        self._send(*outcome)
        self._awaits_reply = False
        self._output = []
        self._streams.clear()

    def write(self, name: str, data: bytes) -> None:
        if data:
            self._output.append((name, data))

    def read_input(self, bytes_max: int) -> bytes:
        """Return the client's standard input. If it does not end within `input_seconds`, the client never replies."""
        return cast("bytes", self._ask_client("input", bytes_max, self.input_seconds))

    def _send_paged(self, data: bytes) -> bool:
        self.write("pager", data)
        return True

    def _send_progress(self, done: int, total: int, label: str) -> None:
        # results come after all progress
        notes = b"".join(data for _, data in self._output)
        self._output = []
        self._send("progress", notes, done, total, label)

    def _ask_client(self, *message: Any) -> object:
        self._awaits_reply = True
        self._send(*message)
        try:
            reply = self._replies.get(timeout=REPLY_SECONDS)
        except queue.Empty:
            raise RunLocally from None
        self._awaits_reply = False
        if reply is _DISCONNECTED:
            raise RunLocally
        return reply

    def _send(self, *message: Any) -> None:
        with self._sending, suppress(OSError):  # the client has disconnected, which `watch_client` handles
            self._connection.send_bytes(marshal.dumps(message))


class _ClientStream:
    """A minimal stand-in for a client's standard stream, with only `buffer`, `encoding` and `isatty`."""

    closed = False

    def __init__(self, invocation: ForwardedInvocation, name: str, is_terminal: bool, encoding: str) -> None:
        self.encoding = encoding
        self._invocation = invocation
        self._name = name
        self._is_terminal = is_terminal

    @property
    def buffer(self) -> _ClientStream:
        return self

    def isatty(self) -> bool:
        return self._is_terminal

    def write(self, data: bytes) -> None:
        self._invocation.write(self._name, data)

    def flush(self) -> None:
        """Do nothing: all output is sent with the exit code."""

    def read(self, bytes_max: int) -> bytes:
        if self._is_terminal:
            raise RunLocally
        return self._invocation.read_input(bytes_max)
