"""The commands of docs/guides/deploy.md, run under a systemd that has its own root, processes and network."""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from containers import PYTHON
from installations import (
    HAS_MODEL,
    ROOT,
    SHARES_THE_BUILD,
    install_wheel,
    run,
    wait_until,
)
from manifests import read_script

import local_model
from suites import describe_missing, skip_for_privilege

pytestmark = SHARES_THE_BUILD

NAMESPACES = ("--pid", "--mount", "--net", "--uts", "--ipc", "--cgroup")
SERVICE = "http://127.0.0.1:8484"
HUB = "http://127.0.0.1:8485"

Shell = Callable[[str], str]


@pytest.fixture
def cgroup() -> Iterator[Path]:
    """A new control group below that of the tests, for systemd to manage."""
    if os.geteuid():
        skip_for_privilege("booting systemd needs root")
    if not all(map(shutil.which, ("systemd-analyze", "curl", "pgrep"))):
        pytest.skip(describe_missing("systemd, curl or pgrep", "apt-get install systemd curl procps"))
    if not PYTHON.exists():
        pytest.skip(describe_missing("a Python that can be mounted in /opt", "make pythons"))
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    writable = [path for _, path, kind, *_ in mounts if kind == "cgroup2" and os.access(path, os.W_OK)]
    if not writable or subprocess.run(["unshare", *NAMESPACES, "--fork", "true"], check=False).returncode:
        skip_for_privilege("cannot create control groups and namespaces")
    own = Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()
    group = Path(tempfile.mkdtemp(prefix="cortex-test-", dir=writable[0] + own))
    group.chmod(0o755)
    yield group
    wait_until(lambda: "populated 0" in (group / "cgroup.events").read_text())
    for folder, _, _ in os.walk(group, topdown=False):
        Path(folder).rmdir()


@pytest.fixture
def shell(cgroup: Path, tmp_path: Path) -> Iterator[Shell]:
    """Runs scripts as root on the booted system, which has Python in /opt/python and Cortex in /opt/cortex."""
    shared = [PYTHON, "/opt/python", ROOT / "deploy", "/root/deploy"]
    shared += [install_wheel() / "lib", "/opt/cortex/lib", install_wheel() / "bin", "/root/scripts"]
    shared += [local_model.MODELS, "/root/models"] if HAS_MODEL else []
    join_cgroup = ["sh", "-ec", 'echo $$ >"$0/cgroup.procs"; exec "$@"', cgroup]
    isolate = ["setpriv", "--pdeathsig", "KILL", "unshare", *NAMESPACES, "--kill-child"]
    boot = ["sh", Path(__file__).with_name("boot_systemd.sh"), tmp_path, *shared]
    define_cortex = read_script("Run commands")

    def find_systemd() -> str:
        assert unshare.poll() is None, "systemd did not boot"
        return subprocess.getoutput(f"pgrep --parent {unshare.pid} --exact systemd")

    def run_script(script: str) -> str:
        enter = ["nsenter", "--target", systemd, *NAMESPACES, "env", "-i", "-C", "/root", "PATH=/usr/sbin:/usr/bin"]
        return run(*enter, "sh", "-ec", define_cortex + script).strip()

    with subprocess.Popen([*join_cgroup, *isolate, *boot], stdin=subprocess.DEVNULL, umask=0o022) as unshare:
        try:
            wait_until(find_systemd)
            systemd = find_systemd()
            wait_until(lambda: run_script("systemctl is-system-running || true") == "running")
            # The system has no network, so the packages are mounted instead of installed.
            run_script("/opt/python/bin/python3 -m venv --without-pip /opt/cortex; cp scripts/cortex /opt/cortex/bin")
            yield run_script
            print(run_script("cat /dev/console /var/log/services || true"))
        finally:
            unshare.kill()


def read_property(shell: Shell, name: str) -> str:
    return shell(f"systemctl show cortex --value --property {name}")


def wait_for_health(shell: Shell, url: str) -> None:
    wait_until(lambda: shell(f"curl --silent --fail {url}/health || true"))


def start_hub(shell: Shell) -> str:
    """Start a hub with one fact, and return its key."""
    hub = "CORTEX_HOME=/root/hub CORTEX_EMBEDDER_KIND=none /opt/cortex/bin/cortex"
    key = json.loads(shell(f"{hub} init --json"))["api_key"]
    shell(f"{hub} store billing 'Invoices go out on the 3rd'; {hub} serve --port 8485 >>/var/log/services 2>&1 &")
    wait_for_health(shell, HUB)
    return key


def test_the_service_is_confined_syncs_with_its_hub_and_survives_a_crash(shell: Shell) -> None:
    shell(read_script("Start the service"))
    key = json.loads(shell("cortex key create --name me --scopes admin --json"))["secret"]
    if HAS_MODEL:
        shell("cache=~cortex/.cache; mkdir -p $cache/cortex; cp -r models $cache/cortex; chown -R cortex: $cache")
    shell(f"HUB={HUB} KEY={start_hub(shell)}\n" + read_script("Make it a device"))
    query = "when+do+we+bill+customers" if HAS_MODEL else "invoices"
    search = f"curl -s -H 'Authorization: Bearer {key}' '{SERVICE}/v1/search?project=billing&query={query}' || true"

    wait_until(lambda: "on the 3rd" in shell(search))

    assert shell("systemd-analyze verify cortex.service 2>&1") == ""
    assert "OK" in shell("systemd-analyze security --offline=true --threshold=20 cortex.service")
    process = read_property(shell, "MainPID")
    status = shell(f"cat /proc/{process}/status").splitlines()
    assert {"CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"} <= set(status)
    assert shell(f"stat --format %U /proc/{process}") == "cortex"
    assert "CORTEX_EDGE_MODE=on" in shell(f"cat /proc/{process}/environ")
    assert "Read-only file system" in shell(f"touch /proc/{process}/root/etc/new 2>&1 || true")

    shell(f"kill -9 {process}")
    wait_until(lambda: read_property(shell, "NRestarts") == "1" and "on the 3rd" in shell(search))
    shell("systemctl stop cortex")

    assert read_property(shell, "Result") == "success"
    assert json.loads(shell("cortex ledger verify --json"))["ok"]
