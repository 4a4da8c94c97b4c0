"""`cortex quickstart trust`, `cluster` and `edge`, run as a user runs them."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import uuid
from contextlib import suppress
from pathlib import Path

import pytest

from cortex.bench.cluster.local_node import wait_for
from suites import needs_program

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a demonstration's processes are found in /proc")

# Each of these breaks the product in every process of a demonstration.
FAULTS = {
    "trust": (
        "from cortex.trust.admission import people\npeople.count_people = lambda *args, **kwargs: 0",
        "the verified proposal was not admitted",
    ),
    "cluster": (
        (
            "from cortex.trust.votes.verification import signatures\n"
            "signatures._check_row = lambda state, row: state.add('AGENT_SIG', 'not signed', row[0] - 1)"
        ),
        "invalid: the vote-ledger of node",
    ),
    "edge": (
        "from cortex.base.system.circuit_breaker import Breaker\nBreaker.record_failure = lambda self: None",
        "circuit breaker did not open",
    ),
}


class User:
    """An empty home, working folder and temporary folder, and a variable that marks every process."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.environ = {name: value for name, value in os.environ.items() if not name.startswith("CORTEX_")}
        self.environ["DEMO_TEST_RUN"] = str(uuid.uuid4())
        for variable, name in (("HOME", "home"), ("TMPDIR", "tmp"), ("PWD", "work")):
            (folder / name).mkdir(parents=True)
            self.environ[variable] = str(folder / name)

    def start(self, *arguments: str) -> subprocess.Popen:
        return subprocess.Popen(
            [sys.executable, "-m", "cortex", "quickstart", *arguments],
            cwd=self.folder / "work",
            env=self.environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str) -> tuple[int, str, str]:
        with self.start(*arguments) as process:
            output, errors = process.communicate()
        return process.returncode, output, errors

    def list_processes(self) -> list[str]:
        pids = []
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if self.environ["DEMO_TEST_RUN"].encode() in (path / "environ").read_bytes():
                    pids.append(path.name)
        return pids

    def check_nothing_is_left(self) -> None:
        wait_for("the processes to end", lambda: not self.list_processes(), seconds=5)
        assert list(self.folder.glob("*/*")) == []


@pytest.fixture
def user(tmp_path):
    return User(tmp_path / "user")


def read_steps(output):
    return [" ".join(step.split()) for step in re.split(r"\n\d\. ", output)[1:]]


def test_trust(user):
    code, output, errors = user.run("trust")

    assert (code, errors) == (0, "")
    _, votes, liar, crowd, audit = read_steps(output)
    assert "sum 3.30 verdict: verified" in votes
    assert "mallory reputation 0.75 -> 0.60" in liar
    assert "100 votes sum 0.00" in crowd
    assert "AGENT_SIG" in audit
    assert max(map(len, output.splitlines())) <= 80
    user.check_nothing_is_left()


@needs_program("etcd")
def test_cluster(user):
    code, output, errors = user.run("cluster")

    assert (code, errors) == (0, "")
    election, _, failover, comeback = read_steps(output)
    assert re.search(r"(node\d) \S+ leader", election)[1] != re.search(r"new leader is (node\d)", failover)[1]
    roots = re.findall(r"2 votes Merkle root (\S+)", comeback)
    assert roots == [roots[0]] * 3
    user.check_nothing_is_left()


def test_edge_as_json_behind_a_proxy(user):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        user.environ |= {"http_proxy": f"http://127.0.0.1:{closed.getsockname()[1]}", "no_proxy": "", "NO_PROXY": ""}

        code, output, errors = user.run("edge", "--json")

    assert (code, errors) == (0, "")
    client, cache, batch, memory, breaker = read_steps("\n".join(json.loads(output)["lines"]))
    assert "cortex_store" in client
    assert cache.endswith("cache hit")
    assert int(re.search(r"(\d+) commits", batch)[1]) < 160
    assert "its limit is 256 MB" in memory
    assert "embedder: open" in breaker
    user.check_nothing_is_left()


@pytest.mark.parametrize(
    ("name", "number"),
    [
        pytest.param("cluster", signal.SIGINT, marks=[needs_program("etcd"), pytest.mark.soak]),
        ("trust", signal.SIGTERM),
    ],
)
def test_interrupt_leaves_nothing(user, name, number):
    with user.start(name) as process:
        next(line for line in process.stdout if line.startswith("2."))
        assert len(user.list_processes()) >= 3

        process.send_signal(number)
        _, errors = process.communicate()

    assert process.returncode == 130
    assert errors == "Interrupted. The servers have stopped, and their databases have been deleted.\n"
    user.check_nothing_is_left()


def test_servers_end_if_the_command_is_killed(user):
    with user.start("edge") as process:
        next(line for line in process.stdout if line.startswith("1."))

        process.kill()

    assert wait_for("the processes to end", lambda: not user.list_processes(), seconds=5)


@pytest.mark.parametrize(
    "name",
    [
        "trust",
        pytest.param("cluster", marks=[needs_program("etcd"), pytest.mark.soak]),
        pytest.param("edge", marks=pytest.mark.soak),
    ],
)
def test_a_fault_in_the_product_fails_the_demonstration(user, tmp_path, name):
    patch, reason = FAULTS[name]
    (tmp_path / "sitecustomize.py").write_text(patch)
    user.environ["PYTHONPATH"] = str(tmp_path)

    code, output, errors = user.run(name)

    assert code == 1
    assert reason in " ".join(errors.split())
    assert "have been deleted" not in output
    user.check_nothing_is_left()


@pytest.mark.parametrize("version", [None, "3.3.25"])
def test_cluster_without_a_usable_etcd_names_the_command(user, tmp_path, version):
    user.environ["PATH"] = str(tmp_path)
    if version:
        (tmp_path / "etcd").write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
        (tmp_path / "etcd").chmod(0o755)

    code, output, errors = user.run("cluster")

    assert (code, output) == (3, "")
    assert re.search("`(apt-get install etcd-server|curl -fL https://github.com/etcd-io/.*)`", errors)
    user.check_nothing_is_left()
