"""One local node, controlled as an operator would: through the command line, REST and signals."""

import contextlib
import http.client
import json
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

from cortex.base.system.python_command import build_python_command
from cortex.bench.probe_process import NO_RESIDENT
from cortex.errors import BY_KIND, CortexError, Unavailable

WAIT_SECONDS = 120
REQUEST_SECONDS = 20
_POLL_SECONDS = 0.1
_LOG_TAIL_CHARS = 3_000
# Below the ephemeral port range, so that no outgoing connection takes the port of a stopped node.
_PORTS = range(20_000, 30_000)


def wait_for[T](what: str, check: Callable[[], T | None], seconds: float = WAIT_SECONDS) -> T:
    """Poll `check` and return its first truthy result.

    Unavailable from `check` counts as "not yet". Raises Unavailable on timeout.
    """
    deadline = time.monotonic() + seconds
    while True:
        reason = ""
        try:
            if result := check():
                return result
        except Unavailable as error:
            reason = f": {error.message}"
        if time.monotonic() > deadline:
            raise Unavailable(f"timed out after {seconds:g} s waiting for {what}{reason}")
        time.sleep(_POLL_SECONDS)


def reserve_port(stack: contextlib.ExitStack) -> int:
    """Return a free TCP port.

    The UDP port with the same number stays bound until `stack` closes. That keeps parallel runs from choosing it.
    """
    for port in random.SystemRandom().sample(_PORTS, 100):
        marker = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        with socket.socket() as probe, contextlib.suppress(OSError):
            marker.bind(("127.0.0.1", port))
            probe.bind(("127.0.0.1", port))
            return port
    raise Unavailable(f"found no free port from {_PORTS.start} to {_PORTS.stop}")


@dataclass(eq=False)
class LocalNode:
    """A node that keeps all its files in `folder`, including its Cortex home. `launcher` prefixes its commands."""

    name: str
    folder: Path
    port: int
    member_port: int
    etcd_port: int
    host: str = "127.0.0.1"
    key: str = field(default="", repr=False)
    launcher: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    process: subprocess.Popen[bytes] | None = None

    @property
    def db(self) -> Path:
        return self.folder / "cortex.db"

    @property
    def url(self) -> str:
        return f"http://{self.host}:{self.port}"

    @property
    def member_options(self) -> list[str]:
        ports = ["--member-port", str(self.member_port), "--etcd-port", str(self.etcd_port)]
        return ["--node-id", self.name, "--advertise", self.host, *ports]

    def run(self, *command: str) -> Any:
        """Run a `cortex` command on this node and return its JSON output. Raises CortexError if it fails."""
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
        """Send one REST request. Raises the node's error, or Unavailable if the node does not respond."""
        headers = {"authorization": f"Bearer {self.key}", "content-type": "application/json"}
        try:
            with contextlib.closing(http.client.HTTPConnection(self.host, self.port, timeout=seconds)) as connection:
                connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
                with connection.getresponse() as response:
                    status = response.status
                    payload = json.loads(response.read())
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise Unavailable(f"{self.name} did not respond: {error!r}") from None
        if status >= 400:
            kind = Unavailable if status == 503 else BY_KIND.get(payload.get("kind"), CortexError)
            raise kind(f"{self.name}: {method} {path}: {status} {payload}")
        return payload

    def start(self) -> None:
        """Start `cortex serve` without waiting for it."""
        assert self.process is None, "the node is already running"
        with self._log.open("ab") as log:
            self.process = self._spawn(["serve", "--host", self.host, "--port", str(self.port)], stdout=log, stderr=log)

    def wait_until_serving(self) -> None:
        """Wait until the node responds to requests, even if the cluster has no majority."""

        def check_serving() -> Any:
            if self.process is None or self.process.poll() is not None:
                raise CortexError(f"{self.name} has exited: {self.read_log_tail()}")
            return self.call("GET", "/v1/projects")

        wait_for(f"{self.name} to serve", check_serving)

    def stop(self) -> None:
        assert self.process is not None, "the node is not running"
        self.process.terminate()
        self.process.wait(WAIT_SECONDS)
        self.process = None

    def kill(self, *, etcd: bool = True) -> None:
        """Kill the node with SIGKILL. By default, kill its etcd too, which simulates a machine failure."""
        if self.process is None:
            return
        if sys.platform == "win32":  # Cortex starts no etcd there.
            self.process.kill()
        else:
            self.send_signal(signal.SIGKILL, etcd=etcd)
        self.process.wait()
        self.process = None

    def send_signal(self, number: int, *, node: bool = True, etcd: bool = True) -> None:
        assert self.process is not None, "the node is not running"
        pids = self.find_etcd_pids() if etcd else []
        if node:
            self.process.send_signal(number)
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def find_etcd_pids(self) -> list[int]:
        """Return the etcd processes among the node's descendants."""
        if self.process is None or self.process.poll() is not None:
            return []
        pids = []
        for child in psutil.Process(self.process.pid).children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess):  # The process has just exited.
                if child.name().startswith("etcd"):
                    pids.append(child.pid)
        return pids

    def read_log_tail(self) -> str:
        lines = self._log.read_text(errors="replace").splitlines() if self._log.exists() else []
        return "\n".join(line for line in lines if "cortex.serving.access" not in line)[-_LOG_TAIL_CHARS:]

    @property
    def _log(self) -> Path:
        return self.folder.with_suffix(".log")

    def _spawn(self, command: Sequence[str], **streams: Any) -> subprocess.Popen[bytes]:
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
