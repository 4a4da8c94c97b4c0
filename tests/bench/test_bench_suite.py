"""The suite measures everything in a temporary folder and cleans up."""

import os
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import msgspec
import pytest

from cortex.bench import suites
from cortex.bench.figures import Benchmark, Task
from cortex.bench.memory import dashboard
from cortex.bench.memory.peers import PEERS
from cortex.bench.probe_process import measure
from cortex.bench.table import lines
from cortex.errors import Invalid

# One run, in one of the processes that the tests are shared by.
pytestmark = pytest.mark.xdist_group("bench suite")
COMMAND = "import sys; from cortex.bench.command import benchmark; sys.exit(benchmark.main(standalone_mode=False))"
QUICK = ["--json", "--quick", "--facts", "60", "--entries", "70", "--against", ",".join(PEERS)]
TELLING = """
from cortex.bench.suites import Options, run
run(Options(facts=(1000,), entries=(1000,), quick=True), lambda *at: print(*at, flush=True))
"""
NAMES = [
    "add one by one: CPU per fact",
    "add one by one: wall per fact",
    "add one and name the nearest facts by words: CPU",
    "add a batch of 100: CPU",
    "add a batch of 100: wall",
    "64 stores at once",
    "64 stores at once, one commit each",
    "64 stores at once: shared commits against one each",
    "64 stores at once, a sync taking 1 ms more",
    "64 stores at once, a sync taking 1 ms more, one commit each",
    "64 stores at once, a sync taking 1 ms more: shared commits against one each",
    "8 processes storing 10 facts each in one file: wall",
    "8 processes storing 10 facts each in one file: kept",
    "import of a vault of 10 notes",
    "import of a vault of 10 notes, unchanged",
    "import of a vault of 10 notes, last tenth against first",
    "import of a vault of 10 notes, peak memory",
    *(
        f"{name}: {clock}"
        for clock in ("CPU", "wall")
        for name in (
            "subscribe to 60 facts",
            "subscribe to 60 facts, against their import",
            "refresh 60 unchanged facts",
        )
    ),
    "cortex --version: wall",
    *(f"{page} page of 60 facts, {view}: CPU" for page, view in dashboard.VIEWS),
    "load 60 facts in batches of 1,000: wall per fact",
    "search 60 facts, one project: p50",
    "search 60 facts, one project: p95",
    "search 60 facts, one project: CPU, mean",
    "search 60 facts, all projects: p50",
    "search 60 facts, all projects: p95",
    "search 60 facts, all projects: CPU, mean",
    "search 60 facts, all projects, frequent words: p50",
    "search 60 facts, all projects, frequent words: p95",
    "search 60 facts, all projects, frequent words: CPU, mean",
    "memory of the process that searched 60 facts",
    *(f"search 60 facts, API key for {count} of 10 projects against no limit: CPU" for count in (1, 5, 10)),
    "recall from 60 facts, by a query",
    "recall from 60 facts, without a query",
    "verify 60 facts, text included: CPU",
    "hook at the start of a session, 60 facts: wall",
    "hook at the start of a session, 60 facts: CPU",
    "hook at the start of a session, 60 facts: p95",
    *(
        f"prompt hook, {kind}, 60 facts: {figure}"
        for kind in ("questions", "frequent words", "pasted text")
        for figure in ("wall", "CPU", "p95")
    ),
    "MCP server: initialize answered after",
    "MCP server: tools/list answered after",
    "MCP server on 60 facts, after 5 calls: memory",
    "cortex store, 60 facts: wall",
    "cortex store, 60 facts: CPU",
    "store in a running process, 60 facts: CPU",
    "load 70 facts in batches of 1,000: wall per fact",
    "integrity of 70 entries: CPU",
    "integrity of 70 entries: peak memory",
    "integrity of 70 entries, 1,000 entries later, incremental: CPU",
    "review 60 facts, one project: CPU",
    "review 60 facts, all projects: CPU",
    "review 60 facts, all projects, after decisions: CPU",
]


@dataclass(frozen=True)
class BenchmarkRun:
    """A quick run of the command: what it printed, and the folders round it."""

    result: Benchmark
    temporary: Path
    home: Path


@pytest.fixture(scope="module")
def benchmark_run(tmp_path_factory: pytest.TempPathFactory) -> BenchmarkRun:
    temporary = tmp_path_factory.mktemp("temporary")
    home = tmp_path_factory.mktemp("home")
    done = subprocess.run(
        [sys.executable, "-c", COMMAND, *QUICK],
        env=make_environment(temporary, home),
        cwd=home,
        capture_output=True,
        check=True,
    )
    assert done.stderr == b""
    return BenchmarkRun(msgspec.json.decode(done.stdout, type=Benchmark), temporary, home)


def make_environment(temporary: Path, home: Path) -> dict[str, str]:
    broken = {"CORTEX_DB": str(home / "mine.db"), "CORTEX_HOME": str(home / "mine"), "CORTEX_BATCH_SIZE": "no number"}
    return dict(os.environ) | {"HOME": str(home), "TMPDIR": str(temporary)} | broken


def test_a_quick_run_measures_everything(benchmark_run: BenchmarkRun) -> None:
    assert [figure.name for figure in benchmark_run.result.figures] == NAMES
    assert [figure.name for figure in benchmark_run.result.figures if figure.verdict == "not measured"] == []
    assert all(figure.low <= figure.value <= figure.high for figure in benchmark_run.result.figures)  # type: ignore[operator]


def test_concurrent_processes_lose_no_writes(benchmark_run: BenchmarkRun) -> None:
    kept = next(figure for figure in benchmark_run.result.figures if figure.name.endswith("kept"))

    assert kept.value == 80
    assert kept.verdict == "met"
    assert kept.note == ""


def test_result_describes_the_machine(benchmark_run: BenchmarkRun) -> None:
    machine = benchmark_run.result.machine

    assert machine.cpus >= 1
    assert machine.python == ".".join(map(str, sys.version_info[:3]))
    assert all(speed.value is not None and speed.value > 0 for speed in (machine.sync, machine.loop))


def test_peer_is_measured_unless_not_installed(benchmark_run: BenchmarkRun) -> None:
    assert list(PEERS) == [peer.name for peer in benchmark_run.result.peers]
    for peer in benchmark_run.result.peers:
        assert (peer.version is None) == (peer.note == "not installed")
        assert (peer.version is None) == (peer.figures == [])
        assert {ratio.name for ratio in peer.ratios} <= {figure.name for figure in peer.figures}


def test_run_cleans_up_and_leaves_user_files_alone(benchmark_run: BenchmarkRun) -> None:
    assert list(benchmark_run.temporary.iterdir()) == []
    assert list(benchmark_run.home.iterdir()) == []


def test_text_output_covers_the_json_result(benchmark_run: BenchmarkRun) -> None:
    shown = "\n".join(lines(benchmark_run.result))

    assert all(figure.name in shown for figure in benchmark_run.result.figures)
    assert all(peer.name in shown for peer in benchmark_run.result.peers)


@pytest.mark.skipif(os.name != "posix", reason="signals of POSIX")
def test_interrupt_stops_every_process_and_cleans_up(tmp_path: Path) -> None:
    temporary = tmp_path / "temporary"
    home = tmp_path / "home"
    temporary.mkdir()
    home.mkdir()
    running = subprocess.Popen(
        [sys.executable, "-c", TELLING],
        env=make_environment(temporary, home) | {"CORTEX_BATCH_SIZE": "100"},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert running.stdout is not None
    first = running.stdout.readline()

    running.send_signal(signal.SIGINT)
    _, complaint = running.communicate(timeout=60)

    assert first.startswith(b"1 ")
    assert b"KeyboardInterrupt" in complaint
    assert list(temporary.iterdir()) == []
    assert processes_naming(str(temporary)) == []


@pytest.mark.skipif(os.name != "posix", reason="process groups of POSIX")
def test_worker_exits_when_the_benchmark_is_killed(tmp_path: Path) -> None:
    reading, holding = os.pipe()
    task = Task(probe="stores", folder=str(tmp_path), quick=False)
    worker = subprocess.Popen(
        [sys.executable, "-m", "cortex.bench.worker", msgspec.json.encode(task).decode()],
        stdin=reading,
        start_new_session=True,
    )
    os.close(reading)

    os.close(holding)

    assert worker.wait(timeout=60) in {-signal.SIGKILL, 1}


def test_failed_probe_reports_its_reason(tmp_path: Path) -> None:
    answer = measure(Task(probe="peer stores", folder=str(tmp_path), quick=True, peer="nobody"))

    assert answer.failed == "KeyError: 'nobody'"
    assert answer.figures == []


@pytest.mark.parametrize(
    ("options", "found"),
    [
        (suites.Options(suite="speed"), "unknown suite 'speed'"),
        (suites.Options(against=("other",)), "cannot compare with 'other'"),
        (suites.Options(facts=(0,)), "invalid --facts: 0"),
        (suites.Options(entries=(10**9,)), "invalid --entries: 1000000000"),
        (suites.Options(facts=(1, 2, 3, 4, 5)), "invalid --facts: 1, 2, 3, 4, 5"),
    ],
)
def test_invalid_options_are_refused(options: suites.Options, found: str) -> None:
    with pytest.raises(Invalid, match=found):
        suites.run(options)


def processes_naming(text: str) -> list[str]:
    """The command lines of running processes that hold `text`; none where the system does not tell."""
    found = []
    for entry in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            line = entry.read_bytes().replace(b"\0", b" ").decode(errors="replace")
        except OSError:
            continue  # it ended meanwhile
        if text in line:
            found.append(line)
    return found
