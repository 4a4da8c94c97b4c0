"""A node to be measured: `cortex serve` as people start it, in a process of its own and on a core of its own."""

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from cortex.base import limits
from cortex.base.system.python_command import build_python_command
from cortex.bench import clock
from cortex.bench.node import http_load, node_files
from cortex.bench.node.http_load import LoadReply
from cortex.errors import Unavailable


@dataclass(frozen=True)
class ServedNode:
    """A node that answers."""

    pid: int
    port: int
    key: str

    def request(self, method: str, path: str, body: bytes = b"", **headers: str) -> bytes:
        """A request to it, as it goes over the wire."""
        return http_load.request(method, path, self.key, body, **headers)

    def resident_mib(self) -> float | None:
        """Its memory."""
        return clock.resident_mib(self.pid)

    def cpu_ms(self) -> float | None:
        """What it has used of the processor, all threads."""
        return clock.cpu_ms(self.pid)


@contextmanager
def serving(path: Path, *options: str, embedding: bool = False) -> Iterator[ServedNode]:
    """A node on a file that was made for the suite, until the block ends.

    Raises Unavailable where it does not start.
    """
    with started(path, "serve", "--port", "0", *options, embedding=embedding) as process:
        assert process.stdout is not None
        port = urlsplit(process.stdout.readline().decode().strip()).port
        if port is None:
            raise Unavailable("the node did not start")
        yield ServedNode(process.pid, port, node_files.key_of(path))


@contextmanager
def started(path: Path, *command: str, embedding: bool) -> Iterator["subprocess.Popen[bytes]"]:
    """A command of Cortex on a file, on the first core, with this process on the last; ended with the block.

    Without `embedding` it has no embedder, whatever the environment chooses.
    """
    environment = dict(os.environ) | {"CORTEX_DB": str(path), "CORTEX_PROJECT": "project-0"}
    if not embedding:
        environment["CORTEX_EMBEDDER_KIND"] = "none"
    # Its log is written to the disk, as where people run one, and gone with the folder.
    with path.with_name(f"{path.name}.log").open("wb") as log, _apart() as settled:
        process = subprocess.Popen(  # noqa: S603 - our own command
            build_python_command("-m", "cortex", *command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment,
        )
        settled()
        with process:
            try:
                yield process
            finally:
                process.terminate()
                try:
                    process.wait(limits.BENCH_STOP_SECONDS)
                except subprocess.TimeoutExpired:
                    process.kill()


@contextmanager
def _apart() -> Iterator[Callable[[], None]]:
    """What is started in the block gets the first core, until what is yielded is called: then we are on the last."""
    if not hasattr(os, "sched_setaffinity"):
        yield lambda: None
        return
    cores = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, {cores[0]})  # what is started inherits it
    try:
        yield lambda: os.sched_setaffinity(0, {cores[-1]})
    finally:
        os.sched_setaffinity(0, set(cores))


def once(node: ServedNode, asked: bytes) -> LoadReply:
    """The reply to one request on a connection of its own. Raises Unavailable where there is none."""
    found: list[LoadReply] = []

    def talk() -> http_load.Talk:
        found.append((yield asked))

    http_load.drive(node.port, [talk()], 0)
    if not found:
        raise Unavailable("the node closed the connection without an answer")
    return found[0]
