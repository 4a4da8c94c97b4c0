"""One node on this machine, driven as an operator would: by the command line, by REST and by signals."""

import contextlib
import http.client
import json
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

from cortex.base.system.python_command import build_python_command
from cortex.bench.probe_process import NO_RESIDENT
from cortex.errors import BY_KIND, CortexError, Unavailable

WAIT_SECONDS = 120
REQUEST_SECONDS = 20
_POLL_SECONDS = 0.1
_LOG_TAIL_CHARS = 3_000
# Below the ports that systems give to outgoing connections: none of those takes the port of a node that is down.
_PORTS = range(20_000, 30_000)

T = TypeVar("T")


def wait_for(what: str, check: Callable[[], T | None], seconds: float = WAIT_SECONDS) -> T:
    """The first true result of `check`, which may raise Unavailable meanwhile. Raises Unavailable at the deadline."""
    deadline = time.monotonic() + seconds
    while True:
        reason = ""
        try:
            if result := check():
                return result
        except Unavailable as error:
            reason = f": {error.message}"
        if time.monotonic() > deadline:
            raise Unavailable(f"waited {seconds:g} s for {what}{reason}")
        time.sleep(_POLL_SECONDS)


def reserve_port(stack: contextlib.ExitStack) -> int:
    """A free TCP port. Its UDP twin is bound until `stack` closes, so that parallel runs do not choose it too."""
    for port in random.SystemRandom().sample(_PORTS, 100):
        marker = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        with socket.socket() as probe, contextlib.suppress(OSError):
            marker.bind(("127.0.0.1", port))
            probe.bind(("127.0.0.1", port))
            return port
    raise Unavailable(f"found no free port from {_PORTS.start} to {_PORTS.stop}")


@dataclass(eq=False)
class LocalNode:
    """A node whose `folder` is its whole disk, home included. `launcher` is put before each of its commands."""

    name: str
    folder: Path
    port: int
    member_port: int
    etcd_port: int
    host: str = "127.0.0.1"
    key: str = field(default="", repr=False)
    launcher: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    process: "subprocess.Popen[bytes] | None" = None

    @property
    def db(self) -> Path:
        """Its SQLite file."""
        return self.folder / "cortex.db"

    @property
    def url(self) -> str:
        """Where clients reach it."""
        return f"http://{self.host}:{self.port}"

    @property
    def member_options(self) -> list[str]:
        """Its name and addresses, for `cluster init` and `cluster join`."""
        ports = ["--member-port", str(self.member_port), "--etcd-port", str(self.etcd_port)]
        return ["--node-id", self.name, "--advertise", self.host, *ports]

    def run(self, *command: str) -> Any:
        """Run a `cortex` command on its file and return the JSON result. Raises CortexError unless it exits with 0."""
        with self._spawn([*command, "--json"], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            try:
                output, errors = process.communicate(timeout=WAIT_SECONDS)
            finally:
                process.kill()
        if process.returncode:
            kind = Unavailable if process.returncode == 3 else CortexError
            raise kind(f"{self.name}: cortex {' '.join(command[:2])}: {(output + errors).decode().strip()}")
        return json.loads(output)

    def call(self, method: str, path: str, body: object = None, seconds: float = REQUEST_SECONDS) -> Any:
        """Send one REST request. Raises the node's error, or Unavailable if there is no answer."""
        headers = {"authorization": f"Bearer {self.key}", "content-type": "application/json"}
        try:
            with contextlib.closing(http.client.HTTPConnection(self.host, self.port, timeout=seconds)) as connection:
                connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
                with connection.getresponse() as response:
                    status, answer = response.status, json.loads(response.read())
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise Unavailable(f"{self.name} did not answer: {error!r}") from None
        if status >= 400:
            kind = Unavailable if status == 503 else BY_KIND.get(answer.get("kind"), CortexError)
            raise kind(f"{self.name}: {method} {path}: {status} {answer}")
        return answer

    def start(self) -> None:
        """Start `cortex serve` and return at once."""
        assert self.process is None, "the node is running"
        with self._log.open("ab") as log:
            self.process = self._spawn(["serve", "--host", self.host, "--port", str(self.port)], stdout=log, stderr=log)

    def wait_until_serving(self) -> None:
        """Wait until it answers requests, with or without a majority."""

        def answers() -> Any:
            if self.process is None or self.process.poll() is not None:
                raise CortexError(f"{self.name} has exited: {self.read_log_tail()}")
            return self.call("GET", "/v1/projects")

        wait_for(f"{self.name} to serve", answers)

    def stop(self) -> None:
        """Stop it with SIGTERM, as a service manager does."""
        assert self.process is not None, "the node is not running"
        self.process.terminate()
        self.process.wait(WAIT_SECONDS)
        self.process = None

    def kill(self, *, etcd: bool = True) -> None:
        """End it with SIGKILL, by default together with its etcd, as when the machine dies."""
        if self.process is not None:
            self.send_signal(signal.SIGKILL, etcd=etcd)
            self.process.wait()
            self.process = None

    def send_signal(self, number: int, *, node: bool = True, etcd: bool = True) -> None:
        """Signal the node's process, its etcd, or both."""
        assert self.process is not None, "the node is not running"
        pids = self.find_etcd_pids() if etcd else []
        if node:
            self.process.send_signal(number)
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def find_etcd_pids(self) -> list[int]:
        """The etcd processes among the node's descendants. Reads /proc, so it needs Linux."""
        if self.process is None or self.process.poll() is not None:
            return []
        children: dict[int, list[tuple[int, str]]] = {}
        for folder in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError, IndexError):  # the process has just ended
                name, _, rest = (folder / "stat").read_text(errors="replace").partition("(")[2].rpartition(")")
                children.setdefault(int(rest.split()[1]), []).append((int(folder.name), name))
        pids, waiting = [], [self.process.pid]
        while waiting:
            for pid, name in children.pop(waiting.pop(), []):
                waiting.append(pid)
                if name.startswith("etcd"):
                    pids.append(pid)
        return pids

    def read_log_tail(self) -> str:
        """The end of what `serve` printed, without the lines for single requests."""
        lines = self._log.read_text(errors="replace").splitlines() if self._log.exists() else []
        return "\n".join(line for line in lines if "cortex.serving.access" not in line)[-_LOG_TAIL_CHARS:]

    @property
    def _log(self) -> Path:
        return self.folder.with_suffix(".log")

    def _spawn(self, command: Sequence[str], **streams: Any) -> "subprocess.Popen[bytes]":
        self.folder.mkdir(parents=True, exist_ok=True)
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("CORTEX_") or k == "CORTEX_ETCD_BIN"}
        own = {"HOME": str(self.folder), "CORTEX_PROJECT": "cluster", "CORTEX_EMBEDDER_KIND": "none"}
        return subprocess.Popen(  # noqa: S603 - our own command
            [*self.launcher, *build_python_command("-m", "cortex", "--db", str(self.db), *command)],
            stdin=subprocess.DEVNULL,
            cwd=self.folder,
            env={**inherited, **NO_RESIDENT, **own, **self.environment},
            **streams,
        )
