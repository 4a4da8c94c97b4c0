"""The shared worker as a real process: started once, killed, outdated, cancelled, idle."""

import os
import shutil
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from msgspec import structs
from tests.code import scripted_worker
from tests.code.scripted_worker import DieOnce, Hold, Inspect, Process, WriteAndDie

from cortex.base.progress import ignore_progress
from cortex.code import residents
from cortex.code.context import JobContext, Resident
from cortex.code.jobs import CodeSettings, JobCaller
from cortex.code.worker import launch, runner
from cortex.code.worker.client import CodeClient
from cortex.code.worker.files import WorkerFiles, identify_build
from cortex.code.worker.server import MemoryLimit
from cortex.errors import Internal, Invalid, LockConflict, Unavailable
from repositories import CodeHome

CALLER = JobCaller(actor="tester", project="shop")

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="uses signals")


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def is_gone(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[CodeHome]:
    """A home whose path is too long for a socket."""
    monkeypatch.setattr(launch, "COMMAND", (sys.executable, "-P", scripted_worker.__file__))
    with CodeHome(tmp_path / ("long" * 30), code_worker="on") as home:
        yield home


def test_a_background_client_starts_no_worker(home: CodeHome) -> None:
    with pytest.raises(Unavailable, match="has exited"):
        CodeClient(home.settings, may_start=False).run(Inspect(), CALLER)

    assert launch.stop_workers(home.settings.code_folder) == []


def test_concurrent_clients_share_one_private_isolated_worker(
    home: CodeHome, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "msgspec.py").write_text("raise SystemExit(1)")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("GIT_DIR", "elsewhere")

    with ThreadPoolExecutor(8) as threads:
        answers = list(threads.map(lambda _: CodeClient(home.settings).run(Inspect(), CALLER), range(8)))

    worker = answers[0]
    socket = Path(WorkerFiles(home.settings.code_folder).address.read_text())
    assert {answer.pid for answer in answers} == {worker.pid}
    assert worker.folder == "/"
    assert worker.environ["GIT_DIR"] == ""
    assert os.getsid(worker.pid) == worker.pid
    assert set() == {"cortex.ops", "onnxruntime", "click"} & set(worker.modules)
    assert {name.split(".")[2] for name in worker.modules if name.startswith("cortex.memory.")} <= {"embed", "index"}
    assert stat.S_IMODE(socket.parent.stat().st_mode) == 0o700
    assert launch.stop_workers(home.settings.code_folder) == [worker.pid]
    assert not socket.parent.exists()


def test_errors_propagate_and_the_worker_survives(home: CodeHome) -> None:
    pid = home.ask(Inspect()).pid

    with pytest.raises(LockConflict, match="held; wait"):
        home.ask(Inspect(fail="expected"))
    with pytest.raises(Internal, match="KeyError"):
        home.ask(Inspect(fail="by mistake"))
    with pytest.raises(Invalid, match="not valid Unicode"):
        home.ask(Inspect(key="\udcff"))

    assert pid == home.ask(Inspect()).pid
    assert "by mistake" in WorkerFiles(home.settings.code_folder).log.read_text()


def test_reads_are_retried_after_a_kill_but_writes_are_not(home: CodeHome, tmp_path: Path) -> None:
    home.ask(DieOnce(runs=str(tmp_path / "reads")))
    with pytest.raises(Unavailable, match="may have been made"):
        home.ask(WriteAndDie(runs=str(tmp_path / "writes")))

    assert [(tmp_path / name).read_text() for name in ("reads", "writes")] == ["xx", "x"]


def test_long_job_blocks_only_its_workspace_and_ends_with_its_caller(home: CodeHome, tmp_path: Path) -> None:
    client = CodeClient(home.settings)
    started = threading.Event()
    seen_by_waiter = threading.Event()
    job = Hold(key="a", until=str(tmp_path / "never"))

    with ThreadPoolExecutor(1) as threads:
        long = threads.submit(client.run, job, CALLER, lambda *_: started.set(), seen_by_waiter.is_set)
        wait_until(started.is_set)
        other = client.run(Inspect(key="b"), CALLER)
        same = client.run(Inspect(key="a"), CALLER, lambda *_: seen_by_waiter.set())

    assert other.pid == same.pid
    assert "cancelled" in str(long.exception())


def test_a_detached_job_is_finished_without_its_caller(home: CodeHome, tmp_path: Path) -> None:
    started = threading.Event()
    until = tmp_path / "go on"
    with pytest.raises(Unavailable, match="cancelled"):
        CodeClient(home.settings).run(
            Hold(key="a", until=str(until)), CALLER, lambda *_: started.set(), started.is_set, detached=True
        )

    CodeClient(home.settings).run(Inspect(key="a"), CALLER, lambda *_: until.touch())

    assert not until.exists()


def test_an_outdated_worker_is_replaced_but_not_by_an_outdated_client(
    home: CodeHome, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = home.ask(Inspect()).pid
    builds = iter([0, identify_build(), 1, 1])
    monkeypatch.setattr(launch, "identify_build", lambda: next(builds, identify_build()))

    of_old_client, after_update = (CodeClient(home.settings).run(Inspect(), CALLER).pid for _ in range(2))

    assert first == of_old_client != after_update
    wait_until(lambda: is_gone(first))


def test_the_worker_ends_when_its_folder_is_deleted(home: CodeHome) -> None:
    pid = home.ask(Inspect()).pid

    shutil.rmtree(home.settings.code_folder, ignore_errors=True)

    wait_until(lambda: is_gone(pid))
    assert not home.settings.code_folder.exists()


def test_an_idle_worker_ends_once_no_session_holds_it(home: CodeHome) -> None:
    files = WorkerFiles(home.settings.code_folder)
    with closing(CodeClient(structs.replace(home.settings, code_idle_seconds=1))) as session:
        session.keep_worker_alive()
        pid = session.run(Inspect(), CALLER).pid
        (files.folder / "of-a-killed-session.lease").touch()
        assert files.is_leased()

    wait_until(lambda: is_gone(pid))
    assert list(files.folder.glob("*.lease")) == []


class Recorder(Resident):
    def __init__(self, name: object, events: list[str]) -> None:
        self.name = name
        self.events = events

    def tick(self) -> None:
        self.events.append("tick")

    def work(self) -> bool:
        self.events.append("work")
        wait_until(self.should_yield)
        return True

    def trim(self) -> None:
        self.events.append(f"trim {self.name}")

    def close(self) -> None:
        self.events.append(f"close {self.name}")


def test_background_work_yields_to_a_job(home: CodeHome, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "TICK_SECONDS", 0.05)
    monkeypatch.setattr(runner, "QUIET_SECONDS", 0.05)
    events: list[str] = []
    settings: CodeSettings = CodeClient(home.settings)._settings

    def visit(ctx: JobContext, job: Inspect) -> Process:
        with ctx.use("a", lambda: Recorder("a", events)):
            return scripted_worker.inspect(ctx, job)

    with closing(runner.JobRunner([visit])) as jobs:
        jobs.run(Inspect(), CALLER, settings, ignore_progress, lambda: False)
        wait_until(lambda: "work" in events)
        jobs.run(Inspect(), CALLER, settings, ignore_progress, lambda: False)
        wait_until(lambda: "tick" in events)

    assert events.count("close a") == 1
    assert events[-1] == "close a"


def test_the_least_recently_used_residents_are_closed_and_trimmed_first() -> None:
    events: list[str] = []
    pool = residents.ResidentPool(lambda: False)
    limit = MemoryLimit(lambda: 125 - 10 * len(events))
    limit.limit_mb = 100

    for number in range(residents.RESIDENTS_MAX + 1):
        with pool.hold(number, lambda _: None) as slot:
            pool.fill(slot, lambda number=number: Recorder(number, events))
    has_room = limit.make_room(pool)

    assert events == ["close 0", "trim 1", "trim 2"]
    assert has_room is False
