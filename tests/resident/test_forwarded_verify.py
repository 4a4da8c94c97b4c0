"""The resident process verifies the files as they are now, and finds what a command in its own process finds."""

import fcntl
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import apsw
import pytest
from tests.resident.conftest import FACT
from tests.resident.machines import Machine, Outcome, has_open, wait_until

from cortex.bench.attacks import fixture, matrix
from cortex.bench.attacks.attacker import Attack, Attacker
from cortex.bench.attacks.fixture import BuiltLedger
from cortex.cli.thin_client import is_forwardable
from cortex.ledger import verified_state
from cortex.trust.ops.votes.ballots import CastVote

pytestmark = pytest.mark.xdist_group("forwarded verify")

LOGS = ("ledger", "vote-ledger")
# Puts the content of the first file at the second path.
Install = Callable[[Path, Path], object]


def overwrite(source: Path, target: Path) -> None:
    with target.open("r+b") as file:
        file.write(source.read_bytes())
        file.truncate()


def replace(source: Path, target: Path) -> None:
    Path(shutil.copy(source, f"{target}.new")).replace(target)


def list_findings(outcome: Outcome) -> tuple[int, object]:
    """Return the exit code with the findings, or with the error of a database that cannot be opened."""
    report = json.loads(outcome.out or outcome.err.splitlines()[-1])
    if "findings" not in report:
        return outcome.code, report
    return outcome.code, [(finding["code"], finding["entry"]) for finding in report["findings"]]


@pytest.fixture(scope="module")
def ledgers(tmp_path_factory: pytest.TempPathFactory) -> dict[bool, BuiltLedger]:
    """The ledgers to attack, by whether an attack needs a crowded one."""
    return {
        False: fixture.build(tmp_path_factory.mktemp("small")),
        True: fixture.build(tmp_path_factory.mktemp("crowded"), crowd_facts=matrix.CROWD_FACTS),
    }


@pytest.fixture(scope="module")
def shared_machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """A machine with one resident process for all tests, so that each test's ledger follows another at its path."""
    with closing(Machine(tmp_path_factory.mktemp("served"))) as machine:
        with machine.open() as memory:
            memory.store(FACT)
        pid = machine.start_resident()
        yield machine
        assert machine.find_pid() == pid


def install_intact(machine: Machine, built: BuiltLedger) -> None:
    """Give the machine a ledger, its key and its receipts, and have the resident process verify it."""
    for folder in ("verified", "agents"):
        shutil.rmtree(machine.home / folder, ignore_errors=True)
    shutil.copytree(built.home / "agents", machine.home / "agents")
    shutil.copy(f"{built.path}.key", f"{machine.db}.key")
    replace(built.path, machine.db)
    for log in LOGS:
        outcome = machine.run(log, "verify")
        assert outcome.was_forwarded
        assert outcome.code == 0


def verify_both_ways(machine: Machine, tampered: Path, install: Install, *options: str) -> list[int]:
    """Check that the resident process and an own process find the same in a file. Return both logs' exit codes."""
    saved = verified_state.load(machine.home, machine.db)
    install(tampered, machine.db)
    forwarded = [machine.run(log, "verify", "--json", *options) for log in LOGS]
    verified_state.update(machine.home, machine.db, lambda _: saved)
    install(tampered, machine.db)
    alone = [machine.run_alone(log, "verify", "--json", *options) for log in LOGS]

    assert [outcome.was_forwarded for outcome in forwarded] == [True, True]
    assert list(map(list_findings, forwarded)) == list(map(list_findings, alone))
    return [outcome.code for outcome in forwarded]


def apply_attack(attack: Attack, level: str, built: BuiltLedger, folder: Path) -> Path:
    with closing(Attacker(built, folder)) as attacker:
        attack.run(attacker)
        attacker.recompute(level)
        attack.after(attacker)
    return attacker.path


@pytest.mark.parametrize(
    ("install", "level", "options"),
    [(overwrite, 0, ()), (overwrite, -1, ("--incremental",)), (replace, -1, ()), (replace, -1, ("--incremental",))],
)
def test_attack_on_a_verified_file_is_found(
    shared_machine: Machine,
    ledgers: dict[bool, BuiltLedger],
    tmp_path: Path,
    install: Install,
    level: int,
    options: list[str],
) -> None:
    attack = matrix.ATTACKS[0]
    built = ledgers[attack.crowded]
    install_intact(shared_machine, built)
    tampered = apply_attack(attack, attack.levels[level], built, tmp_path)

    assert verify_both_ways(shared_machine, tampered, install, *options)[1] == 1


@pytest.mark.soak
@pytest.mark.parametrize("install", [overwrite, replace])
@pytest.mark.parametrize("name", matrix.BY_NAME)
def test_every_attack_on_a_verified_file_has_the_same_findings(
    shared_machine: Machine, ledgers: dict[bool, BuiltLedger], tmp_path: Path, name: str, install: Install
) -> None:
    attack = matrix.BY_NAME[name]
    built = ledgers[attack.crowded]
    install_intact(shared_machine, built)
    level = attack.levels[0 if install is overwrite else -1]

    verify_both_ways(shared_machine, apply_attack(attack, level, built, tmp_path), install)


@pytest.mark.soak
def test_attack_suite_passes_through_the_resident_process() -> None:
    tests = Path(__file__).parents[1]
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "tests.attacks.through_resident",
        "-m",
        "not soak",
        "tests/attacks",
    ]

    done = subprocess.run(command, cwd=tests.parent, env=os.environ | {"PYTHONPATH": str(tests)}, check=False)

    assert done.returncode == 0


@pytest.mark.parametrize("crowded", [False, True], ids=["checked again", "reused"])
def test_changed_bytes_are_found_although_no_counter_or_time_changes(
    shared_machine: Machine, ledgers: dict[bool, BuiltLedger], crowded: bool
) -> None:
    install_intact(shared_machine, ledgers[crowded])
    before = shared_machine.db.stat()
    content = shared_machine.db.read_bytes()
    with shared_machine.db.open("r+b") as file:
        file.write(content.replace(b"by the name of sky", b"by the name of sly"))
    os.utime(shared_machine.db, ns=(before.st_atime_ns, before.st_mtime_ns))

    outcomes = [shared_machine.run(log, "verify") for log in LOGS]

    assert [(outcome.code, outcome.was_forwarded) for outcome in outcomes] == [(1, True), (1, True)]


def test_edit_by_an_open_connection_is_found(shared_machine: Machine, ledgers: dict[bool, BuiltLedger]) -> None:
    install_intact(shared_machine, ledgers[False])
    with closing(apsw.Connection(str(shared_machine.db))) as connection:
        connection.execute("UPDATE vote_tally SET vouched_sum = vouched_sum + 1")

        outcome = shared_machine.run("vote-ledger", "verify")

    assert outcome.was_forwarded
    assert outcome.code == 1


@pytest.mark.parametrize("log", LOGS)
def test_signing_key_is_read_again(shared_machine: Machine, ledgers: dict[bool, BuiltLedger], log: str) -> None:
    install_intact(shared_machine, ledgers[False])
    shutil.copy(f"{ledgers[True].path}.key", f"{shared_machine.db}.key")

    forwarded = shared_machine.run(log, "verify", "--json")
    alone = shared_machine.run_alone(log, "verify", "--json")

    assert forwarded.was_forwarded
    assert b"NOT this node" in forwarded.out
    assert list_findings(forwarded) == list_findings(alone)


@pytest.fixture
def voting_machine(machine: Machine) -> Machine:
    with machine.open() as memory:
        memory.call(CastVote(id=memory.store("The office closes at six").id, vote=1, agent="ann"))
    machine.start_resident()
    return machine


@pytest.mark.parametrize("log", LOGS)
def test_witness_file_is_found_in_the_clients_folder(voting_machine: Machine, log: str) -> None:
    witnessed = {"CORTEX_WITNESSES": "file:witness.jsonl"}
    earlier = Path(shutil.copy(voting_machine.db, voting_machine.work))
    with voting_machine.open() as memory:
        memory.call(CastVote(id=memory.store("The office opens at nine").id, vote=1, agent="bob"))
    assert voting_machine.run(log, "checkpoint", env=witnessed).code == 0
    replace(earlier, voting_machine.db)

    outcome = voting_machine.run(log, "verify", env=witnessed)

    assert outcome.was_forwarded
    assert outcome.code == 1
    assert b"ROLLBACK" in outcome.out


@pytest.mark.parametrize(
    "environ",
    [
        {"CORTEX_WITNESSES": "git:."},
        {"CORTEX_WITNESSES": "file:missing.jsonl"},
        {"BEFORE": "thin_client.channel.identify_view = lambda: 'a container'"},
    ],
    ids=["git witness", "unreadable witness", "other mounts"],
)
def test_other_evidence_is_read_by_the_client(voting_machine: Machine, environ: dict[str, str]) -> None:
    outcome = voting_machine.run("vote-ledger", "verify", "--json", env=environ)

    assert not outcome.was_forwarded
    assert json.loads(outcome.out)["ok"] is True


def test_webhook_is_called_by_the_client(voting_machine: Machine) -> None:
    with closing(socket.create_server(("127.0.0.1", 0))) as listener:
        webhook = f"http://127.0.0.1:{listener.getsockname()[1]}/"

        outcome = voting_machine.run("ledger", "verify", env={"CORTEX_ALERT_WEBHOOK": webhook})

    assert not outcome.was_forwarded
    assert outcome.code == 0


@pytest.mark.parametrize("option", ["--full", "--receipts ann.receipts", "--receipts=ann.receipts"])
def test_full_check_and_named_receipts_are_not_forwarded(option: str) -> None:
    assert not is_forwardable(["--json", "vote-ledger", "verify", *option.split()])


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_long_check_delays_no_other_command_and_ends_on_ctrl_c(voting_machine: Machine) -> None:
    pid = voting_machine.find_pid()
    assert voting_machine.run("ledger", "verify").was_forwarded
    folder = voting_machine.home / "verified"
    # The check cannot save its result while the folder is locked.
    handle = os.open(folder, os.O_RDONLY)
    fcntl.flock(handle, fcntl.LOCK_EX)
    with voting_machine.start("ledger", "verify") as waiting:
        wait_until(lambda: has_open(pid, folder))
        hook = voting_machine.hook_in_time("SessionStart")
        listed = voting_machine.run("list")
        with voting_machine.start("ledger", "verify") as second:
            wait_until(lambda: has_open(second.pid, folder))  # only one check at a time is forwarded
        waiting.send_signal(signal.SIGINT)
        interrupted = waiting.finish()
    os.close(handle)

    assert hook.was_forwarded
    assert listed.was_forwarded
    assert interrupted.code == 130
    assert wait_until(lambda: voting_machine.run("ledger", "verify").was_forwarded)
    assert voting_machine.find_pid() == pid
