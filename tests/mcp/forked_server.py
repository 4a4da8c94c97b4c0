"""Start MCP servers quickly by forking them from one process that has already imported their modules.

Imports take 90% of a short-lived server's CPU time. Each fork has its own environment, folder and pipes, and exits like
a normal interpreter. Tests of start-up or memory use must start their server with `subprocess` instead.
"""

import atexit
import gc
import importlib
import json
import os
import select
import socket
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from types import ModuleType

PRELOADED_MODULES = (
    "cortex.app",
    "cortex.mcp.transports.stdio",
    "cortex.mcp.transports.stdio_local",
    "anyio._backends._asyncio",
)
_TASK_BYTES = 1 << 17


def is_ready(stream: object, seconds: float | None, event: int = select.POLLIN) -> bool:
    """Wait for a pipe or socket. Unlike `select.select`, this accepts descriptors above 1023."""
    poll = select.poll()
    poll.register(stream, event)
    return bool(poll.poll(None if seconds is None else seconds * 1000))


class ForkedProcess:
    """A forked process that runs `code`. It implements the part of `subprocess.Popen` that the tests use."""

    def __init__(self, code: str, environ: Mapping[str, str], folder: Path, errors: int = 2) -> None:
        task = {"code": code, "environ": dict(environ), "folder": str(folder)}
        incoming, stdin = os.pipe()
        stdout, outgoing = os.pipe()
        self._status, status_writer = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        socket.send_fds(
            _start_fork_server(), [json.dumps(task).encode()], [incoming, outgoing, errors, status_writer.fileno()]
        )
        status_writer.close()
        os.close(incoming)
        os.close(outgoing)
        self.args = code
        self.stdin = os.fdopen(stdin, "wb")
        self.stdout = os.fdopen(stdout, "rb")
        self.pid = int(self._status.recv(20))
        self.returncode: int | None = None

    def poll(self) -> int | None:
        if self.returncode is None and is_ready(self._status, 0):
            self.wait()
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            if not is_ready(self._status, timeout):
                raise subprocess.TimeoutExpired(self.args, timeout or 0)
            self.returncode = int(self._status.recv(20))
            self._status.close()
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(15)

    def kill(self) -> None:
        self.send_signal(9)


@cache
def _start_fork_server() -> socket.socket:
    """Start the fork server, and return the socket to it. The server exits when this process does."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    process = subprocess.Popen(
        [sys.executable, __file__, str(theirs.fileno())],
        pass_fds=[theirs.fileno()],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
    )
    theirs.close()
    atexit.register(lambda: (ours.close(), process.wait()))
    return ours


def _serve(tasks: socket.socket) -> None:
    """Fork once for each task. A fork returns after its task, and the server returns when the socket closes."""
    for name in PRELOADED_MODULES:
        importlib.import_module(name)
    gc.freeze()
    while True:
        task, descriptors, _, _ = socket.recv_fds(tasks, _TASK_BYTES, 4)
        if task and os.fork():
            for descriptor in descriptors:
                os.close(descriptor)
            with suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass
            continue
        tasks.close()
        return _run(json.loads(task), *descriptors) if task else None


def _run(task: dict[str, str], incoming: int, outgoing: int, errors: int, status_fd: int) -> None:
    """Run the code in another fork, and report that fork's process id and exit code."""
    if process := os.fork():
        for descriptor in (incoming, outgoing, errors):
            os.close(descriptor)
        os.write(status_fd, str(process).encode())
        _, status = os.waitpid(process, 0)
        os.write(status_fd, str(os.waitstatus_to_exitcode(status)).encode())
        os._exit(0)
    os.close(status_fd)
    for number, descriptor in enumerate((incoming, outgoing, errors)):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.chdir(task["folder"])
    os.environ.clear()
    os.environ.update(task["environ"])
    sys.argv = ["-c"]
    sys.path[0] = ""
    main = sys.modules["__main__"] = ModuleType("__main__")
    exec(compile(task["code"], "<string>", "exec"), vars(main))


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
