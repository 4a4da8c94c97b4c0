"""Which tests each way of calling pytest runs, in a small checkout with Cortex's configuration."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.tiers import durations

ROOT = Path(__file__).parents[2]
CONFTEST = """
from tests.suites import Suites
def pytest_configure(config): config.pluginmanager.register(Suites())
"""
HEADER = "import time, pytest\nfrom tests.suites import needs, needs_package, needs_program, skip_for_privilege\n"
MIXED = "tests/memory/test_mixed.py"
MIXED_TESTS = """
def test_quick(): pass
def test_slow(): pass
@pytest.mark.soak
def test_long(): pass
@pytest.mark.parametrize("store", ["sqlite", pytest.param("postgres", marks=needs("PostgreSQL", True, "make postgres"))])
def test_store(store): pass
@pytest.mark.parametrize("size", [1, pytest.param(1000, marks=pytest.mark.soak)])
def test_size(size): pass
"""
QUICK = ["test_quick", "test_size[1]", "test_store[sqlite]"]
SLOW = ["test_slow", "test_store[postgres]"]
SOAK = ["test_long", "test_size[1000]"]


class Checkout:
    def __init__(self, root):
        self.root = root
        shutil.copy(ROOT / "pyproject.toml", root)
        for name in ("suites.py", "temporary_files.py", "tiers/plugin.py", "tiers/durations.py"):
            self.write(f"tests/{name}", (ROOT / "tests" / name).read_text())
        self.write("tests/conftest.py", CONFTEST)

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def write_tests(self, source, slow=(), file=MIXED):
        self.write(file, HEADER + source)
        self.write(durations.RECORD, json.dumps({file: dict.fromkeys(slow, 1)}))

    def run(self, *words, ci=""):
        plugins = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "xdist.plugin,pytest_timeout"}
        environ = os.environ | plugins | {"CI": ci, "PYTEST_DEBUG_TEMPROOT": str(self.root), "COLUMNS": "200"}
        command = [sys.executable, "-m", "pytest", "-rA", *words]
        return subprocess.run(command, cwd=self.root, env=environ, capture_output=True, text=True, check=False)

    def list_passing(self, *words):
        done = self.run(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        return sorted(re.findall(r"^PASSED .*::(.*)", done.stdout, re.MULTILINE))


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_pytest_alone_runs_the_quick_tests_in_workers(checkout):
    checkout.write_tests(MIXED_TESTS, slow=["test_slow"])

    done = checkout.run()

    assert done.returncode == 0
    assert sorted(re.findall(r"^PASSED .*::(.*)", done.stdout, re.MULTILINE)) == QUICK
    assert "workers [3 items]" in done.stdout
    assert "Only the quick tests were selected" in done.stdout


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["tests/memory"], QUICK),
        ([MIXED], QUICK + SLOW),
        ([f"{MIXED}::test_slow"], ["test_slow"]),
        ([f"{MIXED}::test_size"], ["test_size[1]"]),
        ([f"{MIXED}::test_long"], ["test_long"]),
        ([f"{MIXED}::test_long", f"{MIXED}::test_quick"], ["test_long", "test_quick"]),
        (["-k", "postgres or long"], ["test_store[postgres]"]),
        (["-m", "slow"], SLOW),
        (["-m", "not soak"], QUICK + SLOW),
        (["-m", "soak"], SOAK),
        (["-m", "soak or not soak"], QUICK + SLOW + SOAK),
    ],
)
def test_command_selects_its_tests(checkout, words, expected):
    checkout.write_tests(MIXED_TESTS, slow=["test_slow"])

    assert checkout.list_passing("-n0", *words) == sorted(expected)


def test_file_that_the_quick_run_leaves_out_is_slow(checkout):
    checkout.write_tests("def test_quick(): pass", file="tests/test_quick.py")
    checkout.write_tests("def test_slow(): pass\nglobals()['test_made'] = lambda: None", slow=["test_slow"])

    assert checkout.list_passing("-n0") == ["test_quick"]
    assert checkout.list_passing("-n0", "-m", "slow") == ["test_made", "test_slow"]


def test_quick_run_does_not_import_a_file_that_needs_a_package(checkout):
    checkout.write_tests("def test_quick(): pass", file="tests/test_quick.py")
    checkout.write_tests("import absent\npytestmark = needs_package('absent')\ndef test_absent(): pass")

    assert checkout.run("-n0", ci="true").returncode == 0


@pytest.mark.parametrize(
    ("source", "command"),
    [
        ("@needs_program('absent')\ndef test_it(): pass", "make absent"),
        ("@needs_package('absent')\ndef test_it(): pass", "make environment"),
        ("def test_it(): pytest.importorskip('absent.part')", "make environment"),
        ("pytest.importorskip('absent')", "make environment"),
        ("import absent\npytestmark = needs_package('absent')", "make environment"),
    ],
)
def test_missing_part_is_skipped_with_its_command_and_fails_in_ci(checkout, source, command):
    checkout.write_tests("def test_quick(): pass", file="tests/test_quick.py")
    checkout.write_tests(source)

    local = checkout.run(MIXED, "tests/test_quick.py")
    in_ci = checkout.run(MIXED, "tests/test_quick.py", ci="true")

    assert local.returncode == 0
    assert f"not installed: absent. Install it with `{command}`" in local.stdout
    assert in_ci.returncode != 0
    assert "CI must not skip this" in in_ci.stdout


@pytest.mark.parametrize("source", ["import absent", "import tests.moved\npytestmark = needs_package('pytest')"])
def test_wrong_import_is_an_error(checkout, source):
    checkout.write_tests(f"{source}\ndef test_it(): pass")

    assert checkout.run(MIXED).returncode == pytest.ExitCode.INTERRUPTED


def test_ci_accepts_a_skip_that_no_installation_would_avoid(checkout):
    checkout.write_tests("""
@pytest.mark.system("containers")
def test_privileged(): skip_for_privilege("needs root")
def test_elsewhere(): pytest.skip("needs another file system")
""")

    done = checkout.run(MIXED, ci="true")

    assert done.returncode == 0
    assert "2 skipped" in done.stdout


def test_durations_move_tests_between_the_tiers(checkout):
    source = """
@pytest.fixture(scope="module")
def index(): time.sleep(0.5)
def test_first(index): pass
def test_second(index): pass
def test_new(): time.sleep(0.25)
def test_faster(): pass
def test_skips(): pytest.skip()
def test_fails(): assert 0
@pytest.mark.quick
def test_promise(): time.sleep(0.25)
"""
    checkout.write_tests(source, slow=["test_faster", "test_skips", "test_fails", "test_promise", "test_deleted"])
    checkout.run(MIXED)

    subprocess.run([sys.executable, "-m", "tests.tiers.durations"], cwd=checkout.root, check=True)

    slow = durations.read_record(checkout.root)[MIXED]
    assert slow.keys() == {"test_first", "test_second", "test_new", "test_skips", "test_fails"}


def test_workers_delete_temporary_folders_at_once_and_never_reuse_them(checkout):
    checkout.write_tests("""
earlier = []

@pytest.mark.parametrize("number", range(2))
def test_with_a_name_that_is_longer_than_the_limit(tmp_path, number):
    assert not any(folder.exists() for folder in earlier)
    (tmp_path / "file").touch()
    earlier.append(tmp_path)
""")

    assert len(checkout.list_passing("-n1")) == 2


def test_make_test_installs_nothing_outside_the_environment():
    command = ["make", "--dry-run", "--always-make", "test"]
    plan = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout

    assert "model pull english" in plan
    assert re.findall(r"--group (\S+)", plan) == ["test"]
    assert [
        word for word in ("apt-get", "npm", "micromamba", "unpack", "reranker", "multilingual") if word in plan
    ] == []
