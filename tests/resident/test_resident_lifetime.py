"""The resident process starts on demand, can be killed or upgraded at any time, and is private."""

import fcntl
import os
import random
import re
import shutil
import signal
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
from tests.resident import scripted_resident
from tests.resident.conftest import FACT
from tests.resident.machines import Machine, has_open, is_gone, wait_until

import cortex
from cortex import settings
from cortex.base import resident
from cortex.base.system.daemon.server import CLOSE_SECONDS
from cortex.cli.commands.stop import stop_background
from cortex.cli.resident.server import IDLE_SECONDS
from hook_timeouts import PATIENT_HOOKS
from suites import skip_for_privilege

# The client records a start, and the test plays the new process.
NO_SPAWN = "from cortex.base import resident; resident._spawn = lambda *_: None"
NO_SOCKETS = """
import _socket
def refuse(*_):
    raise PermissionError(1, "Operation not permitted")
sys.addaudithook(lambda event, _: event in ("socket.connect", "socket.bind") and refuse())
"""
READ_ONLY = """
def refuse(event, arguments):
    if event == "open" and str(arguments[0]).endswith({!r}) and arguments[2] & os.O_RDWR:
        raise PermissionError(13, "Permission denied")
sys.addaudithook(refuse)
"""


@contextmanager
def run_scripted(machine: Machine, script: str) -> Iterator[subprocess.Popen[bytes]]:
    machine.close()  # a client has started a successor of the last one
    resident.locate_files(machine.home).folder.mkdir(mode=0o700, exist_ok=True)
    command = [sys.executable, "-P", scripted_resident.__file__, str(machine.home), script]
    with subprocess.Popen(command, env=machine.environ) as process:
        try:
            wait_until(lambda: machine.find_pid() == process.pid or process.poll() is not None)
            yield process
        finally:
            process.kill()


def was_started(machine: Machine) -> bool:
    return resident.locate_files(machine.home).log.exists()


def test_concurrent_commands_share_one_process_until_stop(machine: Machine) -> None:
    with ThreadPoolExecutor(4) as threads:
        assert [each.code for each in threads.map(lambda _: machine.run("list"), range(4))] == [0] * 4
    pid = wait_until(machine.find_pid)

    starts = resident.locate_files(machine.home).log.read_text().count("started")
    assert starts == 1
    assert machine.run("status", "--json").read_json()["resident_pid"] == pid
    assert f"resident process  {pid};".encode() in machine.run("status").out
    assert machine.run("stop", "--json").read_json() == {"resident": [pid], "code_worker": [], "embedding": False}
    wait_until(lambda: is_gone(pid))
    assert machine.run("stop").out == b"no background process was running\n"


def test_stop_and_uninstall_end_the_code_worker_too(machine: Machine) -> None:
    for command in ("stop", "uninstall"):
        machine.start_resident()
        machine.run("workspace", "list")

        outcome = machine.run(command, fresh=False)

        assert [
            line.removeprefix(b"stopped the ").partition(b" (")[0]
            for line in (outcome.out + outcome.err).splitlines()
            if line.startswith(b"stopped")
        ] == [b"resident process", b"code worker"]


def test_a_hook_starts_it_without_waiting(machine: Machine) -> None:
    outcome = machine.hook("SessionStart", env={"BEFORE": PATIENT_HOOKS})

    assert outcome.was_forwarded is False
    assert FACT.encode() in outcome.out
    wait_until(machine.find_pid)


@pytest.mark.parametrize(
    "env",
    [
        {"CORTEX_RESIDENT": "off"},
        {"CORTEX_RESIDENT": None, "CI": "true"},
        {"CORTEX_RESIDENT": None, "CI": None, "CORTEX_EDGE_MODE": "on"},
    ],
    ids=["off", "CI", "edge mode"],
)
def test_it_is_neither_started_nor_used_when_disabled(machine: Machine, env: dict[str, str | None]) -> None:
    assert machine.run("list", env=env, fresh=False).code == 0
    assert was_started(machine) is False

    machine.start_resident()

    assert not machine.run("list", env=env, fresh=False).was_forwarded
    assert machine.run("list", env={"CORTEX_RESIDENT": None, "CI": None}).was_forwarded


def test_the_config_file_turns_a_running_one_off(machine: Machine) -> None:
    machine.start_resident()
    (machine.home / "config.toml").write_text('resident = "off"\n')

    assert not machine.run("list", env={"CORTEX_RESIDENT": None, "CI": None}).was_forwarded


def test_it_ends_when_idle(machine: Machine, capfd: pytest.CaptureFixture[str]) -> None:
    with run_scripted(machine, "1") as process:
        assert process.wait(100) == 0

    assert b"cannot start" not in capfd.readouterr().err.encode()
    assert IDLE_SECONDS < 15 * 60
    assert not resident.locate_files(machine.home).address.exists()


def test_it_ends_when_its_home_is_deleted(machine: Machine) -> None:
    pid = machine.start_resident()

    shutil.rmtree(machine.home, ignore_errors=True)

    wait_until(lambda: is_gone(pid))
    assert not machine.home.exists()


def test_the_next_command_replaces_a_process_that_was_killed(machine: Machine) -> None:
    for _ in range(resident.STARTS_MAX + 1):
        os.kill(pid := machine.start_resident(), signal.SIGKILL)
        wait_until(lambda pid=pid: is_gone(pid))


def test_limited_shell_starts_no_process_and_a_slow_one_is_replaced(machine: Machine) -> None:
    limited = "import resource; resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 30, 1 << 30))"
    assert machine.run("list", env={"BEFORE": limited}).code == 0
    assert was_started(machine) is False
    machine.run("list", env={"BEFORE": "os.nice(1)"})
    wait_until(machine.find_pid)

    wait_until(lambda: machine.run("list").was_forwarded)

    assert os.nice(0) == os.getpriority(os.PRIO_PROCESS, machine.find_pid())


@pytest.mark.parametrize("step", scripted_resident.STEPS)
def test_a_store_survives_a_kill_exactly_once(machine: Machine, step: str) -> None:
    with run_scripted(machine, step) as process:
        outcome = machine.run("store", "-", data=b"Stored once")
        assert process.wait(100) == -signal.SIGKILL

    assert outcome.code == 0
    assert machine.list_contents() == ["Stored once", FACT]


def test_a_store_that_cannot_be_repeated_says_so_after_a_kill(machine: Machine) -> None:
    with run_scripted(machine, "before answering"):
        outcome = machine.run("store", "Frozen for a week", "--valid-until", "2999-01-01", "--key", "freeze")

    assert outcome.code == 3
    assert b"may or may not be stored" in outcome.err
    assert machine.list_contents() == ["Frozen for a week", FACT]


def test_a_read_and_a_briefing_survive_a_kill(machine: Machine) -> None:
    patient = {"BEFORE": PATIENT_HOOKS}
    for run in (lambda: machine.run("list"), lambda: machine.hook("SessionStart", env=patient, source="startup")):
        with run_scripted(machine, "before answering"):
            outcome = run()

        assert outcome.code == 0
        assert outcome.out.count(FACT.encode()) == 1
        assert outcome.err == b""


@pytest.mark.soak
def test_stores_survive_kills_at_random_moments(machine: Machine) -> None:
    chance = random.Random(1)
    texts = []
    for round_ in range(100):
        batch = [f"Fact {round_} {number}" for number in range(4)]
        with run_scripted(machine, "120") as process, ThreadPoolExecutor(4) as threads:
            assert machine.run("store", FACT).was_forwarded
            outcomes = threads.map(lambda text: machine.run("store", text), batch)
            time.sleep(chance.uniform(0, 0.3))
            process.kill()
            assert [outcome.code for outcome in outcomes] == [0] * 4
        texts += batch

    assert sorted([FACT, *texts]) == sorted(machine.list_contents())
    assert machine.run_alone("ledger", "verify").code == 0


@pytest.mark.skipif(sys.platform != "linux", reason="looks into /proc")
def test_stop_waits_for_a_store_that_is_under_way(machine: Machine) -> None:
    pid = machine.start_resident()
    files = resident.locate_files(machine.home)
    with machine.open() as memory, closing(memory.sql()) as writer:
        writer.execute("BEGIN IMMEDIATE")
        with machine.start("store", "Frozen", "--key", "freeze") as store, ThreadPoolExecutor(1) as threads:
            wait_until(lambda: has_open(pid, machine.db))
            stopping = threads.submit(resident.stop, machine.home)
            wait_until(lambda: not files.address.exists())
            assert not wait([stopping], 2 * CLOSE_SECONDS).done
            writer.execute("COMMIT")
            outcome = store.finish()

    assert outcome.code == 0
    assert outcome.was_forwarded is True
    assert stopping.result() == [pid]


def test_stop_ends_a_process_that_is_still_starting(machine: Machine) -> None:
    machine.run("list")

    assert len(stop_background(settings.load(environ=machine.environ)).resident) == 1


def test_a_process_that_has_not_locked_its_file_yet_counts_as_starting(machine: Machine) -> None:
    files = resident.locate_files(machine.home)
    machine.run("list", env={"BEFORE": NO_SPAWN})
    started = files.starting_lock.read_bytes()
    files.listening_lock.open("ab").close()  # as the new process does just before it takes the lock

    machine.run("list", env={"BEFORE": f"{NO_SPAWN}; resident.STARTING_SECONDS = 200"})

    assert len(started.split()) == 1
    assert files.starting_lock.read_bytes() == started
    files.starting_lock.unlink()  # so that the teardown does not wait for a start


def test_a_successor_is_never_mistaken_for_the_killed_process(machine: Machine) -> None:
    files = resident.locate_files(machine.home)
    os.kill(pid := machine.start_resident(), signal.SIGKILL)
    wait_until(lambda: is_gone(pid))
    machine.run("list", env={"BEFORE": NO_SPAWN})

    with files.listening_lock.open("ab") as lock:  # as the new process does first
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert machine.find_pid() is None
    files.starting_lock.unlink()  # so that the teardown does not wait for a start


def test_a_process_that_cannot_start_is_not_started_for_every_command(machine: Machine, tmp_path: Path) -> None:
    installed = shutil.copytree(Path(cortex.__file__).parent, tmp_path / "installed" / "cortex")
    (installed / "memory" / "index" / "vector_index.py").write_text("raise ImportError")
    log = resident.locate_files(machine.home).log
    machine.environ["PYTHONPATH"] = str(installed.parent)

    for start in range(1, resident.STARTS_MAX + 1):
        assert machine.run("list").code == 0
        pids = wait_until(lambda start=start: re.findall(r"process (\d+): cannot start", log.read_text())[start - 1 :])
        wait_until(lambda pids=pids: is_gone(int(pids[0])))

    outcome = machine.run("list")

    assert outcome.code == 0
    assert outcome.err == b""
    assert [len(path.read_bytes().split()) for path in log.parent.glob("*.starting")] == [resident.STARTS_MAX]


def test_stop_kills_a_process_that_hangs(machine: Machine) -> None:
    os.kill(pid := machine.start_resident(), signal.SIGSTOP)

    outcome = machine.run(
        "stop", "--json", env={"BEFORE": "from cortex.base.system.daemon import launch; launch.GREETING_SECONDS = 0.1"}
    )

    assert outcome.read_json()["resident"] == [pid]
    wait_until(lambda: is_gone(pid))


def test_a_process_that_hangs_is_not_waited_for(machine: Machine) -> None:
    pid = machine.start_resident()
    os.kill(pid, signal.SIGSTOP)
    try:
        outcome = machine.run("store", "Stored once", env={"PATIENCE": "0.1"})
    finally:
        os.kill(pid, signal.SIGCONT)

    assert outcome.code == 0
    assert outcome.was_forwarded is False
    assert machine.list_contents() == ["Stored once", FACT]


def test_an_upgrade_never_gets_an_answer_from_old_code(machine: Machine, tmp_path: Path) -> None:
    installed = shutil.copytree(Path(cortex.__file__).parent, tmp_path / "installed" / "cortex")
    machine.environ["PYTHONPATH"] = str(installed.parent)
    wait_until(lambda: machine.run("list").was_forwarded)
    version = installed / "base" / "version.py"
    version.write_text(version.read_text().replace(cortex.__version__, "99.0.0.1"))

    assert machine.run("status", "--json").read_json()["version"] == "99.0.0.1"
    wait_until(lambda: machine.run("list").was_forwarded)
    assert machine.run("status", "--json").read_json()["version"] == "99.0.0.1"


def test_client_in_another_time_zone_runs_locally_at_first(machine: Machine) -> None:
    machine.start_resident()
    env = {"TZ": "XXX-13"}

    outcome = machine.run("store", "Frozen", "--valid-until", "2999-01-02", "--json", env=env)

    assert outcome.was_forwarded is False
    assert outcome.read_json()["valid_until"][:16] == "2999-01-02T11:00"
    wait_until(lambda: machine.run("list", env=env).was_forwarded)


def test_forget_ends_the_process_that_has_seen_the_fact(machine: Machine) -> None:
    pid = machine.start_resident()
    (fact,) = machine.run("list", "--json").read_json()["facts"]

    assert machine.run("forget", fact["id"], "--json", fresh=False).read_json()["state"] == "scrubbed"

    assert machine.find_pid() is None
    wait_until(lambda: is_gone(pid))
    machine.start_resident()
    assert b"Invoices" not in machine.run("search", "invoices").out + machine.run("recall").out


def test_forget_reaches_it_from_a_sandbox_without_sockets(machine: Machine) -> None:
    pid = machine.start_resident()
    (fact,) = machine.run("list", "--json").read_json()["facts"]

    assert machine.run("forget", fact["id"], env={"BEFORE": NO_SOCKETS}).code == 0

    wait_until(lambda: is_gone(pid))


def test_a_restore_finds_the_database_closed(machine: Machine) -> None:
    machine.start_resident()
    machine.run("backup", "copy.db", fresh=False)
    assert machine.run("store", "After the backup").was_forwarded

    assert machine.run("restore", "copy.db", fresh=False).code == 0

    listed = machine.run("list", "--json")
    assert listed.was_forwarded is True
    assert [fact["content"] for fact in listed.read_json()["facts"]] == [FACT]


@pytest.mark.parametrize(
    "sandbox",
    [NO_SOCKETS, READ_ONLY.format(".address"), READ_ONLY.format("cortex.db")],
    ids=["sockets", "home", "file"],
)
def test_it_does_not_work_for_a_client_in_a_sandbox(machine: Machine, sandbox: str) -> None:
    machine.start_resident()

    outcome = machine.run("store", "Stored once", env={"BEFORE": sandbox})

    assert outcome.code == 0
    assert outcome.err == b""
    assert outcome.was_forwarded is False
    assert outcome.out.startswith(b"stored")
    assert machine.list_contents() == ["Stored once", FACT]


def test_socket_is_private_and_environment_has_no_settings(machine: Machine) -> None:
    machine.environ["CORTEX_BACKUP_PASSPHRASE"] = "only for this client"
    pid = machine.start_resident()

    address = Path(resident.locate_files(machine.home).address.read_text())

    assert stat.S_IMODE(address.parent.stat().st_mode) == 0o700
    with suppress(FileNotFoundError):  # only Linux shows it
        assert b"CORTEX_" not in Path(f"/proc/{pid}/environ").read_bytes()


@pytest.mark.skipif(sys.platform != "linux", reason="reaches the socket through /proc")
def test_other_user_is_refused_even_with_open_permissions(machine: Machine) -> None:
    if os.geteuid() != 0:
        skip_for_privilege("acting as another user needs root")
    machine.start_resident()
    address = Path(resident.locate_files(machine.home).address.read_text())
    address.chmod(0o777)
    handle = os.open(address, os.O_PATH)
    program = (
        "import os, socket, sys; peer = socket.socket(socket.AF_UNIX); os.seteuid(int(sys.argv[1]));"
        f" peer.connect('/proc/self/fd/{handle}'); print(len(peer.recv(100)))"
    )

    own, other = (
        int(subprocess.check_output([sys.executable, "-c", program, user], pass_fds=[handle]))
        for user in ("0", "65534")
    )

    os.close(handle)
    assert own > 0
    assert other == 0
