"""The `commands` suite: its rows, its forwarding check, and the CPU time of detached processes."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from probe_workers import fork_workers

from cortex.bench import commands, probe_process, suites
from cortex.bench.code.fixture import CORTEX
from cortex.bench.figures import Benchmark
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.steps import Options
from cortex.errors import Unavailable
from local_model import MODELS, needs_model

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "benchmark-results.md"

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="background processes are read from /proc"),
]

DETACHED_WORK = """
import os, time
from cortex.bench import process_tree

process_tree.adopt_orphans()
(done, report), (release, hold) = os.pipe(), os.pipe()
if (child := os.fork()) == 0:
    if os.fork() == 0:
        os.setsid()
        os.close(hold)
        while time.process_time() < 0.05:
            pass
        os.write(report, b"x")
        os.read(release, 1)
    os._exit(0)
os.waitpid(child, 0)
os.read(done, 1)
print(process_tree.wait_until_idle(0.05))
os.close(hold)
os.wait()
print(process_tree.read_background_cpu_ms())
"""

# Without the resident process, each command takes several times as long.
FEWER_LOCAL_ROWS = """
from cortex.bench import commands

def measure_user(user, rows, *arguments, measure=commands._measure_user):
    sample = ("cortex store", "start hook")
    return measure(user, [row for row in rows if user.has_resident or row.name in sample], *arguments)

commands._measure_user = measure_user
"""


def list_processes_in(folder: Path) -> list[Path]:
    def mentions_folder(process: Path) -> bool:
        try:
            return bytes(folder) in (process / "environ").read_bytes() + (process / "cmdline").read_bytes()
        except OSError:
            return False

    return [process for process in Path("/proc").glob("[0-9]*") if mentions_folder(process)]


def test_a_detached_process_is_counted_until_it_is_waited_for() -> None:
    done = subprocess.run([sys.executable, "-c", DETACHED_WORK], capture_output=True, check=True)

    during_ms, after_ms = map(float, done.stdout.split())
    assert during_ms > after_ms == 0


def test_a_command_that_ran_locally_does_not_count_as_forwarded(tmp_path: Path) -> None:
    user = commands.BenchUser(tmp_path, tmp_path / "home", has_resident=True)
    row = commands._Row("never forwarded", lambda _: [*CORTEX, "config", "show"])

    with pytest.raises(Unavailable, match="the resident process did not handle the command"):
        commands._run_checked(user, row, 0, None)


def test_other_suites_turn_the_resident_process_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_RESIDENT", "on")

    assert probe_process.build_environment(tmp_path)["CORTEX_RESIDENT"] == "off"
    assert SimulatedUser(tmp_path, forks=False).env["CORTEX_RESIDENT"] == "off"


@needs_model
@pytest.mark.timeout(600)
def test_quick_run_has_every_published_row_and_cleans_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "local")
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))

    with fork_workers(FEWER_LOCAL_ROWS):
        result = suites.run(Options(suite="commands", quick=True))

    assert isinstance(result, Benchmark)
    assert [(figure.name, figure.note) for figure in result.figures if figure.value is None] == []
    table = PAGE.read_text().partition("| **commands** |")[2].partition("\n\n")[0]
    published = re.findall(r"^\| (.+?)(?:: memory)? \|", table, re.MULTILINE)
    measured = [figure.name.partition(",")[0] for figure in result.figures if "with resident" in figure.name]
    assert published == list(dict.fromkeys(measured))
    assert [] == list(temporary.iterdir()) == list_processes_in(temporary)
