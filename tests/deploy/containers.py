"""Run podman and buildah with an isolated store and configuration, and manage the containers of a test."""

import json
import os
import secrets
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import pytest

from cortex.bench.cluster.local_node import reserve_port

ROOT = Path(__file__).parents[2]
TOOLS = ROOT / ".venv" / "containers" / "usr"
PYTHON_VERSION = (ROOT / ".python-version").read_text().strip()
# conda-forge's build, which still works when it is copied or mounted elsewhere.
PYTHON = ROOT / ".venv" / "pythons" / PYTHON_VERSION
# Read at import, before the tests get a scratch HOME. All checkouts share it; `make clean-containers` removes it.
CACHE = Path.home() / ".cache" / "cortex-containers"
STATE = Path("/run/cortex-containers")

WAIT_SECONDS = 300
# The last lines of a failed command's output that are shown.
ERROR_CHARS = 4000
# A container whose test was killed ends by itself.
LIFE_SECONDS = 3600
HARDENING = ("--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges")
# One process runs these tests. Others would be idle for minutes while it builds the images.
SHARES_THE_IMAGES = pytest.mark.xdist_group("images")

_CONFIGURATION = {
    "containers.conf": f"""
        [containers]
        netns = "host"
        log_driver = "k8s-file"
        http_proxy = false
        default_sysctls = []
        default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
        [network]
        network_config_dir = "{STATE}/networks"
        [engine]
        cgroup_manager = "cgroupfs"
        events_logger = "none"
        lock_type = "file"
        pull_policy = "never"
        runtime = "runc"
        tmp_dir = "{STATE}/libpod"
        conmon_path = ["{TOOLS}/bin/conmon"]
        helper_binaries_dir = ["{TOOLS}/bin", "{TOOLS}/lib/podman"]
        runtimes = {{ runc = ["{TOOLS}/sbin/runc", "{TOOLS}/bin/runc"] }}
    """,
    "registries.conf": 'unqualified-search-registries = []\n[[registry]]\nlocation = "localhost"\nblocked = true',
    "policy.json": json.dumps(
        {
            "default": [{"type": "reject"}],
            "transports": {"containers-storage": {"": [{"type": "insecureAcceptAnything"}]}},
        }
    ),
}
# With `skip_mount_home`, no mount outlasts the tests, so the store can be deleted like any folder.
_STORAGE_CONFIGURATION = """
    [storage]
    driver = "{driver}"
    graphroot = "{cache}/{driver}"
    runroot = "{state}/{driver}"
    [storage.options.overlay]
    skip_mount_home = "true"
"""


class CommandFailed(AssertionError):
    """A program exited with an error."""


def can_mount() -> bool:
    return not (
        os.geteuid() or subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode
    )


def find_obstacle() -> str | None:
    """Return the reason why containers cannot be tested on this machine, or None."""
    if not (TOOLS.parent / "ready").exists():
        return "podman and buildah are missing: `make containers` unpacks them on Debian"
    if not PYTHON.exists():
        return "the Python for the base image is missing: `make pythons` installs it with micromamba"
    if not can_mount():
        return "mmdebstrap and podman need root with the right to mount, which most containers lack"
    return None


def choose_storage_driver() -> str:
    """Prefer overlay, because vfs copies the whole image for each layer and each container.

    Some file systems cannot hold an overlay, such as the root of a container, which is an overlay itself.
    """
    script = "mkdir lower upper work root && mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none root"
    with tempfile.TemporaryDirectory(dir=CACHE / "tmp") as folder:
        trial = subprocess.run(["unshare", "--mount", "sh", "-c", script], cwd=folder, capture_output=True, check=False)
    return "vfs" if trial.returncode else "overlay"


class Podman:
    """A callable that runs `podman ARGUMENTS`. Containers use the host's network, and no registry is contacted."""

    def __init__(self, home: Path) -> None:
        folder = home / ".config" / "containers"
        folder.mkdir(parents=True, exist_ok=True)
        (CACHE / "tmp").mkdir(parents=True, exist_ok=True)
        for name, text in _CONFIGURATION.items():
            (folder / name).write_text(text)
        driver = choose_storage_driver()
        (folder / "storage.conf").write_text(_STORAGE_CONFIGURATION.format(driver=driver, cache=CACHE, state=STATE))
        self.environment = {
            **os.environ,
            "HOME": str(home),
            "PATH": f"{TOOLS}/bin:{TOOLS}/sbin:{os.environ['PATH']}:/usr/sbin:/sbin",
            "TMPDIR": str(CACHE / "tmp"),
            "STORAGE_DRIVER": driver,
            "BUILDAH_ISOLATION": "chroot",
            "BUILDAH_FORMAT": "docker",  # the OCI format has no health check
            "CONTAINERS_CONF": str(folder / "containers.conf"),
            "CONTAINERS_STORAGE_CONF": str(folder / "storage.conf"),
            "CONTAINERS_REGISTRIES_CONF": str(folder / "registries.conf"),
            "DISABLE_HC_SYSTEMD": "true",
            "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",  # `read_log` would return it
        }

    def __call__(self, *arguments: str | Path, stdin: str = "") -> str:
        return self.run_tool("podman", *arguments, stdin=stdin)

    def run_tool(self, *command: str | Path, stdin: str = "") -> str:
        """Run podman, buildah or another program, and return its standard output. Raises CommandFailed."""
        done = subprocess.run(command, env=self.environment, input=stdin, capture_output=True, text=True, check=False)
        if done.returncode:
            output = done.stdout[-ERROR_CHARS:] + done.stderr[-ERROR_CHARS:]
            raise CommandFailed(f"{' '.join(map(str, command))} exited with {done.returncode}:\n{output}")
        return done.stdout.strip()

    def read_log(self, container: str) -> str:
        """Return a container's standard output and standard error."""
        return self.run_tool("sh", "-c", 'podman logs "$0" 2>&1', container)

    @contextmanager
    def volume(self) -> Iterator[str]:
        """Create a temporary volume, and yield its name."""
        name = self("volume", "create", make_name())
        try:
            yield name
        finally:
            self("volume", "rm", "--force", name)

    @contextmanager
    def create(self, image: str, *options: str, **variables: str) -> Iterator[Container]:
        """A container that will listen on free ports of loopback, with a read-only root and no capabilities."""
        with ExitStack() as stack:
            client = stack.enter_context(httpx2.Client(timeout=WAIT_SECONDS, trust_env=False))
            container = Container(self, make_name(), reserve_port(stack), reserve_port(stack), client)
            variables = {
                "CORTEX_SERVE_HOST": "127.0.0.1",
                "CORTEX_SERVE_PORT": str(container.port),
                "CORTEX_MCP_PORT": str(container.mcp_port),
                **variables,
            }
            options += tuple(f"--env={name}={value}" for name, value in variables.items())
            self("create", f"--name={container.name}", f"--timeout={LIFE_SECONDS}", *HARDENING, *options, image)
            stack.callback(self, "rm", "--force", "--volumes", "--time=0", container.name)
            yield container

    @contextmanager
    def start(self, image: str, *options: str, **variables: str) -> Iterator[Container]:
        """Create a container, start it, and wait until it responds."""
        with self.create(image, *options, **variables) as container:
            container.start()
            yield container


def make_name() -> str:
    """A name that no other test has in the shared store."""
    return f"cortex-test-{secrets.token_hex(6)}"


@dataclass
class Container:
    """Cortex in a container, and the API key that requests to it carry."""

    podman: Podman
    name: str
    port: int
    mcp_port: int
    client: httpx2.Client
    key: str = ""

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the container, and wait until it responds."""
        self.podman("start", self.name)
        process = Path("/proc", str(self.inspect()["State"]["Pid"]))
        deadline = time.monotonic() + WAIT_SECONDS
        while process.exists() and time.monotonic() < deadline:
            try:
                self.client.get(f"{self.url}/health/live")
                return
            except httpx2.TransportError:
                time.sleep(0.05)
        raise AssertionError(f"the container does not answer:\n{self.podman.read_log(self.name)}")

    def stop(self) -> int:
        """Send its stop signal, and return its exit code."""
        self.podman("stop", f"--time={WAIT_SECONDS}", self.name)
        return self.inspect()["State"]["ExitCode"]

    def inspect(self) -> Any:
        return json.loads(self.podman("container", "inspect", self.name))[0]

    def check_health(self, *options: str) -> None:
        """Run the image's health check without its time limit, which a loaded machine may miss. Raises CommandFailed."""
        _, *command = self.inspect()["Config"]["Healthcheck"]["Test"]
        self.podman("exec", *options, self.name, *command)

    def cortex(self, *arguments: str, stdin: str = "") -> Any:
        """Run a Cortex command in the container, and return its JSON output."""
        options = ["--interactive"] if stdin else []
        return json.loads(self.podman("exec", *options, self.name, "cortex", *arguments, "--json", stdin=stdin))

    def create_key(self) -> None:
        """Create the first API key, as the docs describe."""
        self.key = self.cortex("key", "create", "--name", "me", "--scopes", "admin")["secret"]

    def request(self, method: str, path: str, /, **fields: Any) -> Any:
        """Send a REST request that must succeed, and return its JSON body."""
        content: dict[str, Any] = {"params" if method == "GET" else "json": fields}
        response = self.client.request(
            method, self.url + path, headers={"authorization": f"Bearer {self.key}"}, **content
        )
        assert response.is_success, response.text
        return response.json()

    def call_tool(self, name: str, **arguments: Any) -> str:
        """Call a tool in a new MCP session, and return the response body."""
        url = f"http://127.0.0.1:{self.mcp_port}/mcp"
        headers = {"authorization": f"Bearer {self.key}", "accept": "application/json, text/event-stream"}

        def send(**message: Any) -> httpx2.Response:
            return self.client.post(url, headers=headers, json={"jsonrpc": "2.0", **message}).raise_for_status()

        hello = {"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
        headers["mcp-session-id"] = send(id=1, method="initialize", params=hello).headers["mcp-session-id"]
        send(method="notifications/initialized")
        return send(id=2, method="tools/call", params={"name": name, "arguments": arguments}).text
