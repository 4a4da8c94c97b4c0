"""`subprocess` for tests, which starts Python as a fork of a process that has already imported Cortex.

    forked.run([sys.executable, "-m", "cortex", "list"], capture_output=True, check=True)

A fork has its own process id, folder, environment and streams, and takes a fraction of the time of a real start. The
commands `python [-P] -m MODULE` and `python [-P] -c CODE` are forked. `subprocess` starts all others, and every command
that needs something which a fork cannot provide (see `can_fork`).

Use `subprocess` itself, or pass `fresh=True`, in these cases:

- The subject is start-up, the imported modules, memory use, the command line or the resident process.
- The subject is the last step of Python's shutdown. A fork joins its threads, runs `atexit` and flushes its files, but
  does not free its modules.
- The program changes a constant or a function before another module copies it at import.
- The test needs a child of its own process, or different hash seeds. All forks have the same parent and seed.
"""

import atexit
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import cache
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest import mock

# The interpreter and the native libraries read these variables once, when they are loaded.
START_VARIABLES = re.compile(r"PYTHON|LANG$|LC_|LD_|MALLOC_|OPENBLAS_|OMP_")
# The fork applies these itself.
FORK_VARIABLES = {"PYTHONDONTWRITEBYTECODE", "PYTHONUNBUFFERED"}
# With these, Cortex measures its own memory, which in a fork includes all the preloaded modules.
MEMORY_SETTINGS = {"CORTEX_EDGE_MODE", "CORTEX_MAX_MEMORY_MB", "--edge-mode"}
# The options of `Popen` that a fork supports.
FORK_OPTIONS = {
    "bufsize", "cwd", "encoding", "env", "errors", "start_new_session", "stderr", "stdin", "stdout", "text",
}  # fmt: skip

Command = Sequence[str | os.PathLike[str]]


def select_start_variables(environ: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value for name, value in environ.items() if START_VARIABLES.match(name) and name not in FORK_VARIABLES
    }


def identify_context() -> tuple[object, ...]:
    """Return what a child of this thread would inherit: the user, the group, `nohup` and the namespaces."""
    namespaces = [Path("/proc/thread-self/ns", kind).readlink() for kind in ("mnt", "net")]
    return os.geteuid(), os.getegid(), signal.getsignal(signal.SIGHUP) == signal.SIG_IGN, *namespaces


# Forking a process with this many libraries is safe only on Linux.
HAS_FORKS = sys.platform == "linux"
# Recorded at import, before any test changes them.
_PYTHON = sys.executable
_ENVIRON = dict(os.environ)
# A test that builds an environment from nothing must include these to get a fork.
START_ENVIRON = select_start_variables(_ENVIRON)
_CONTEXT = identify_context() if HAS_FORKS else None
_server_lock = threading.Lock()


def can_fork(command: Command, options: Mapping[str, Any]) -> bool:
    """Check whether a fork would behave like `subprocess.Popen(command, **options)`."""
    if not HAS_FORKS or not options.keys() <= FORK_OPTIONS:
        return False
    program, *words = map(os.fsdecode, command)
    if words[:1] == ["-P"]:
        del words[0]
    if program != _PYTHON or words[:1] not in (["-m"], ["-c"]):
        return False
    environ = os.environ if options.get("env") is None else options["env"]
    if not MEMORY_SETTINGS.isdisjoint([*environ, *words]):
        return False
    return select_start_variables(environ) == START_ENVIRON and identify_context() == _CONTEXT


@cache
def start_server() -> socket.socket:
    """Start the fork server, and return the socket to it. The server exits when this process does."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    environ = {name: value for name, value in _ENVIRON.items() if not name.startswith("CORTEX_")}
    with theirs:
        server = subprocess.Popen(
            [_PYTHON, "-P", Path(__file__).with_name("fork_server.py"), str(theirs.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            cwd="/",
            env=environ | {"OPENBLAS_NUM_THREADS": "1"},
        )

    def stop_server() -> None:
        ours.close()
        server.kill()
        server.wait()

    atexit.register(stop_server)
    return ours


def read_umask() -> int:
    """Return the umask. `os.umask` would change it for the other threads."""
    return int(re.findall(rb"Umask:\s+(\d+)", Path("/proc/self/status").read_bytes())[0], 8)


def read_limits() -> dict[int, tuple[int, int]]:
    import resource  # missing on Windows

    kinds = (resource.RLIMIT_AS, resource.RLIMIT_DATA, resource.RLIMIT_FSIZE, resource.RLIMIT_NOFILE)
    return {kind: resource.getrlimit(kind) for kind in kinds}


class Popen(subprocess.Popen):
    """`subprocess.Popen`, which still provides the pipes. For a fork, the server starts and reaps the process."""

    def __init__(self, command: Command, *, fresh: bool = False, **options: Any) -> None:
        self.is_fork = not fresh and can_fork(command, options)
        self._options = options
        super().__init__(command, **options)

    def _execute_child(self, *arguments: Any) -> None:
        if not self.is_fork:
            super()._execute_child(*arguments)
            return
        # The child's and our end of standard input, then our and the child's end of the two outputs. -1 is none.
        pipes = arguments[10:16]
        streams = [number if end == -1 else end for number, end in enumerate((pipes[0], pipes[3], pipes[5]))]
        self._connection = self._request_fork(streams)
        self.pid = self._start_task()
        self._child_created = True
        self._close_pipe_fds(*pipes)

    def _request_fork(self, streams: list[int]) -> Connection:
        with _server_lock:
            server = start_server()
        folder = os.open(self._options.get("cwd") or ".", os.O_PATH | os.O_DIRECTORY)
        ours, theirs = Pipe()
        with theirs:
            try:
                socket.send_fds(server, [b"."], [theirs.fileno(), folder, *streams])
            finally:
                os.close(folder)
        return ours

    def _start_task(self) -> int:
        environ = os.environ if self._options.get("env") is None else self._options["env"]
        task = {
            "words": [os.fsdecode(word) for word in self.args[1:]],
            "environ": {name: os.fsdecode(value) for name, value in environ.items()},
            "start_new_session": self._options.get("start_new_session", False),
            "umask": read_umask(),
            "limits": read_limits(),
        }
        self._connection.send(task)
        reply = self._connection.recv()
        assert "pid" in reply, f"the fork ended before it ran {self.args}: {reply}"
        return reply["pid"]

    def _try_wait(self, flags: int) -> tuple[int, int]:
        """Return the result of `os.waitpid`. The caller holds `_waitpid_lock`."""
        if not self.is_fork:
            return super()._try_wait(flags)
        if flags & os.WNOHANG and not self._connection.poll():
            return 0, 0
        status = self._connection.recv()["status"]
        self._connection.close()
        return self.pid, status

    def poll(self) -> int | None:
        if not self.is_fork:
            return super().poll()
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None


def replace_popen(module: ModuleType, popen: Callable[..., subprocess.Popen] = Popen) -> AbstractContextManager[object]:
    """Make one of Cortex's modules start its processes with `popen`, until the block ends."""
    return mock.patch.object(module, "subprocess", SimpleNamespace(**vars(subprocess) | {"Popen": popen}))


def run(
    command: Command,
    *,
    input: str | bytes | None = None,  # noqa: A002 - as in `subprocess.run`
    capture_output: bool = False,
    timeout: float | None = None,
    check: bool = False,
    **options: Any,
) -> subprocess.CompletedProcess[Any]:
    """Run a command like `subprocess.run`."""
    if input is not None:
        options["stdin"] = subprocess.PIPE
    if capture_output:
        options |= {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with Popen(command, **options) as process:
        try:
            output, errors = process.communicate(input, timeout)
        except BaseException:
            process.kill()
            raise
    result = subprocess.CompletedProcess(command, process.returncode, output, errors)
    if check:
        result.check_returncode()
    return result


def call(command: Command, **options: Any) -> int:
    """Run a command like `subprocess.call`."""
    return run(command, **options).returncode


def check_output(command: Command, **options: Any) -> Any:
    """Run a command like `subprocess.check_output`."""
    return run(command, stdout=subprocess.PIPE, check=True, **options).stdout
