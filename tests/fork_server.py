"""The process that imports Cortex once, and then forks for each command that `forked.py` sends it.

A request is one message on the control socket. Its descriptors are a connection for the task and the replies, the
working directory, and the three standard streams. The fork replies when it is ready to run, and the server
replies when the fork has exited.
"""

import atexit
import gc
import importlib
import io
import os
import pkgutil
import resource
import runpy
import select
import signal
import socket
import sys
import tempfile
import threading
import time
from contextlib import suppress
from multiprocessing.connection import Connection
from types import ModuleType
from typing import Any, NoReturn

import cortex
from cortex.server import request_info

# Libraries that are imported only when a server starts.
PRELOADED_LIBRARIES = ("anyio._backends._asyncio", "uvicorn.lifespan.on", "uvloop")
# A fork imports these modules itself, and also every module of Cortex that needs one of them.
LATE_MODULES = (
    # These derive constants from `limits.HOOK_SECONDS`, which `hook_timeouts.py` changes.
    "cortex.code.hooks.anchored_facts",
    "cortex.hooks.command",
    # These are large and rarely used. onnxruntime also reads the environment when it is imported.
    "cortex.bench",
    "cortex.integrations.frameworks",
    "huggingface_hub",
    "minio",
    "onnxruntime",
    "openpyxl",
    "psycopg",
    "psycopg_pool",
    "surrealdb",
    "tokenizers",
)
REQUEST_DESCRIPTORS = 5
# Python's exit code if it cannot flush its output.
FLUSH_FAILED = 120


def preload_modules() -> None:
    blocked = (*LATE_MODULES, "cortex.__main__")
    gc.disable()
    sys.modules.update(dict.fromkeys(blocked))  # importing a name that maps to None raises ModuleNotFoundError
    import_package(cortex)
    for name in PRELOADED_LIBRARIES:
        importlib.import_module(name)
    for name in blocked:
        del sys.modules[name]
    gc.freeze()
    gc.enable()


def import_package(package: ModuleType) -> None:
    for entry in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
        if entry.name.endswith(".__main__"):
            continue
        try:
            module = importlib.import_module(entry.name)
        except ModuleNotFoundError:
            continue  # it needs a late module, or an extra that is not installed
        if entry.ispkg:
            import_package(module)


def serve(control: socket.socket) -> list[int]:
    """Fork for each request, and return its descriptors in the fork. Exit when the control socket is closed."""
    connections: dict[int, Connection] = {}
    wakeup, wakeup_writer = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(wakeup_writer)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    poll = select.poll()  # `select` refuses a descriptor above 1023, which a long test run can pass
    poll.register(control, select.POLLIN)
    poll.register(wakeup, select.POLLIN)
    while True:
        ready = [descriptor for descriptor, _ in poll.poll()]
        if wakeup in ready:
            os.read(wakeup, 1024)
            report_exits(connections)
        if control.fileno() not in ready:
            continue
        message, descriptors, _, _ = socket.recv_fds(control, 1, REQUEST_DESCRIPTORS)
        if not message:
            os._exit(0)
        pid = os.fork()
        if pid == 0:
            break
        connections[pid] = Connection(descriptors[0])
        for descriptor in descriptors[1:]:
            os.close(descriptor)

    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.set_wakeup_fd(-1)
    os.close(wakeup)
    os.close(wakeup_writer)
    control.close()
    for connection in connections.values():
        connection.close()
    return descriptors


def report_exits(connections: dict[int, Connection]) -> None:
    while connections:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == 0:
            return
        # The connection is closed if the test has dropped this process without waiting for it.
        with connections.pop(pid) as connection, suppress(ConnectionError):
            connection.send({"status": status})


def prepare_fork(task: dict[str, Any], folder: int, descriptors: list[int]) -> None:
    """Give this fork the state of a new process."""
    if task["start_new_session"]:
        os.setsid()
    os.fchdir(folder)
    os.close(folder)
    os.umask(task["umask"])
    for kind, limits in task["limits"].items():
        resource.setrlimit(kind, limits)
    for number, descriptor in enumerate(descriptors):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.environ.clear()
    os.environ.update(task["environ"])
    time.tzset()
    tempfile.tempdir = None
    request_info._process = os.urandom(6).hex()  # the only random value that Cortex draws at import
    sys.dont_write_bytecode = bool(os.environ.get("PYTHONDONTWRITEBYTECODE"))
    is_buffered = not os.environ.get("PYTHONUNBUFFERED")
    reopen_stream(sys.stdin, "r", is_buffered=True)
    reopen_stream(sys.stdout, "w", is_buffered=is_buffered)
    reopen_stream(sys.stderr, "w", is_buffered=is_buffered)
    signal.signal(signal.SIGINT, signal.default_int_handler)


def reopen_stream(stream: io.TextIOWrapper, mode: str, *, is_buffered: bool) -> None:
    """Set up a standard stream for its new file as Python does. Keep the object, since libraries refer to it."""
    buffer = open(stream.fileno(), f"{mode}b", -1 if is_buffered else 0, closefd=False)  # noqa: SIM115
    getattr(buffer, "raw", buffer).name = stream.name
    is_interactive = buffer.isatty() or stream is sys.stderr
    stream.__init__(
        buffer,
        stream.encoding,
        stream.errors,
        newline="\n",
        line_buffering=is_buffered and is_interactive,
        write_through=not is_buffered,
    )


def run_program(words: list[str]) -> int:
    """Run the arguments of `python`: `-m MODULE` or `-c CODE`, optionally after `-P`. Return the exit code."""
    sys.orig_argv = [sys.executable, *words]
    if words[0] == "-P":
        words = words[1:]
    else:
        sys.path.insert(0, os.getcwd() if words[0] == "-m" else "")  # noqa: PTH109
    option, program, *arguments = words
    sys.argv = [option, *arguments]
    main = sys.modules["__main__"] = ModuleType("__main__")
    try:
        if option == "-m":
            runpy._run_module_as_main(program)
        else:
            exec(compile(program, "<string>", "exec"), vars(main))
    except SystemExit as stop:
        if stop.code is None or isinstance(stop.code, int):
            return (stop.code or 0) & 0xFF
        print(stop.code, file=sys.stderr)
        return 1
    except BaseException as error:  # noqa: BLE001 - reported as Python does
        sys.excepthook(type(error), error, error.__traceback__)
        return -signal.SIGINT if isinstance(error, KeyboardInterrupt) else 1
    return 0


def shut_down(exit_code: int) -> NoReturn:
    """Exit as Python does, but leave the modules in place. Freeing them takes several times as long as a command."""
    threading._shutdown()
    atexit._run_exitfuncs()
    del sys.modules["__main__"]  # so that the program's open files are flushed and closed
    gc.collect()
    for stream in (sys.stdout, sys.stderr):
        try:
            if stream is not None and not stream.closed:
                stream.flush()
        except OSError as error:
            exit_code = FLUSH_FAILED
            if stream is sys.stdout:
                print(f"Exception ignored in: {stream!r}\n{type(error).__name__}: {error}", file=sys.stderr)
    if exit_code == -signal.SIGINT:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
    os._exit(exit_code)


def main() -> NoReturn:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # after Ctrl-C, fixtures still wait for their processes
    preload_modules()
    channel, folder, *streams = serve(socket.socket(fileno=int(sys.argv[1])))
    with Connection(channel) as connection:
        task = connection.recv()
        prepare_fork(task, folder, streams)
        connection.send({"pid": os.getpid()})
    shut_down(run_program(task["words"]))


if __name__ == "__main__":
    main()
