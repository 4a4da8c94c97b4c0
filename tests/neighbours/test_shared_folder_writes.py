"""Seeded writes to every kind of database from both sides of a shared folder, by processes that crash or hang."""

import json
import random
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import cycle

import apsw
import pytest
from tests import forked
from tests.earlier_releases import ROOT
from tests.neighbours.shared_folder import build_command, build_environment, mount_again

import cortex
from cortex.db import mount_lock, mount_takeover
from sampling import examples
from suites import needs_program

pytestmark = needs_program("bindfs")

WRITES = examples(160, 1_000)
FATES = ["exit", "kill", "kill and stay away", "suspend"]


def run_processes(home, project, name, speed, count):
    """Run processes for `count` writes each, until half of all writes are acknowledged. Return those."""
    chance = random.Random(name)
    takeover_seconds = mount_lock.SILENCE_SECONDS / speed + mount_takeover.SETTLE_SECONDS + 0.5
    writes = []
    fates = cycle(chance.sample(FATES, len(FATES)))
    while len(writes) < WRITES // 2:
        fate = next(fates)
        arguments = [str(project), f"{name}-{len(writes)}", str(count), str(speed)]
        command = [sys.executable, "-m", "tests.neighbours.seeded_writer", *arguments]
        environment = build_environment(home)
        with forked.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, text=True) as process:
            lines = [process.stdout.readline() for _ in range(chance.randint(count // 2, count - 3))]
            time.sleep(chance.uniform(0, 0.01))  # so that the signal arrives at any point of a write
            if fate.startswith("kill"):
                process.kill()
            if fate == "suspend":
                process.send_signal(signal.SIGSTOP)
            if fate in ("suspend", "kill and stay away"):
                time.sleep(takeover_seconds)
                process.send_signal(signal.SIGCONT)
            lines += process.stdout.readlines()
        assert process.returncode in (0, -signal.SIGKILL)
        writes += [json.loads(line) for line in lines]
    return writes


@pytest.mark.timeout(1_200)
@pytest.mark.parametrize(("speed", "count"), [(5, examples(20, 100)), pytest.param(1, 25, marks=pytest.mark.soak)])
def test_no_acknowledged_write_is_lost(tmp_path, monkeypatch, speed, count):
    disk = tmp_path / "disk"
    project = tmp_path / "project"
    disk.mkdir()
    project.mkdir()
    subprocess.run(["git", "init", "-q", project], check=True)
    for words in (["private", "enable"], ["code", "index"]):
        forked.run(build_command(*words), cwd=project, env=build_environment(disk), check=True)

    with mount_again(disk, tmp_path / "guest") as guest, ThreadPoolExecutor() as pool:
        sides = [pool.submit(run_processes, home, project, home.name, speed, count) for home in (disk, guest)]
        writes = [write for side in sides for write in side.result()]

    assert {kind for kind, _, _ in writes} == {"shared", "private", "file"}
    monkeypatch.chdir(project)
    for name, value in build_environment(disk).items():
        monkeypatch.setenv(name, value)
    with cortex.open() as memory:
        for kind, text, handle in writes:
            if kind == "file":
                assert memory.vfs_read("notes.txt", version=handle).content == text
            else:
                assert memory.show(handle).content == text
        assert memory.verify(text=True).ok
    databases = [*disk.glob(".cortex/code/*/*.db"), disk / ".cortex/cortex.db", disk / ".cortex/cortex.db.private"]
    assert len(databases) == 4
    for path in databases:
        with closing(apsw.Connection(str(path))) as connection:
            assert connection.execute("PRAGMA integrity_check").get == "ok"
