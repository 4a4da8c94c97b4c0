"""`make test` says what it left out, and CI notices a system test that did not run."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
CONFTEST = """
from suites import Suites, add_options
def pytest_addoption(parser): add_options(parser)
def pytest_configure(config): config.pluginmanager.register(Suites())
"""
SAMPLE = """
import pytest
from suites import needs_program, skip_for_privilege

def test_plain(): pass
@pytest.mark.soak
def test_long(): pass
@needs_program("no-such-program")
def test_missing(): pass
@pytest.mark.system("containers")
def test_privileged(): skip_for_privilege("needs root")
"""


def run_sample(folder, *options, ci="", sample=SAMPLE):
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n  soak\n  slow\n  system\n")
    (folder / "conftest.py").write_text(CONFTEST)
    (folder / "test_sample.py").write_text(sample)
    environ = os.environ | {"CI": ci, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "xdist.plugin", f"--basetemp={folder}/temporary", *options]
    return subprocess.run(command, cwd=folder, env=environ, capture_output=True, text=True, check=False)


def test_last_line_names_the_tests_left_out(tmp_path):
    done = run_sample(tmp_path, "-n", "2", "-m", "not soak and not system")

    assert done.returncode == 0
    assert done.stdout.splitlines()[-1] == (
        "Tests left out: 2 that need containers, no-such-program (make test-system); 1 long (make soak)."
    )


@pytest.mark.parametrize(
    ("ci", "code", "summary"), [("", 0, "2 skipped"), ("true", 1, "1 skipped, 2 deselected, 1 error")]
)
def test_missing_program_fails_only_under_ci(tmp_path, ci, code, summary):
    done = run_sample(tmp_path, "-m", "system", ci=ci)

    assert code == done.returncode
    assert summary in done.stdout


@pytest.mark.parametrize("prefix", ["", "def test_package(): "], ids=["file", "test"])
def test_missing_package_fails_under_ci(tmp_path, prefix):
    done = run_sample(tmp_path, ci="true", sample=f"import pytest\n{prefix}pytest.importorskip('no_such_package')")

    assert done.returncode != 0
    assert "must not be skipped under CI" in done.stdout


@pytest.mark.parametrize("marks", ["pytest.mark.slow", "[\n  pytest.mark.system('Redis'),\n  pytest.mark.slow,\n]"])
def test_ignored_file_is_reported_and_runs_with_the_slow_tests(tmp_path, marks):
    source = f"import pytest\npytestmark = {marks}\nprint('imported')\ndef test_large(): pass"
    (tmp_path / "test_large.py").write_text(source)

    quick = run_sample(tmp_path, "-s", "--ignore-slow-files").stdout
    slow = run_sample(tmp_path, "-s", "-m", "slow").stdout

    assert "imported" not in quick
    assert "1 slow files" in quick
    assert "imported" in slow
    assert "1 passed" in slow


def test_one_slow_test_does_not_hide_its_file(tmp_path):
    sample = "import pytest\ndef test_quick(): pass\n@pytest.mark.slow\ndef test_slow(): pass"

    done = run_sample(tmp_path, "--ignore-slow-files", "-m", "not slow", sample=sample)

    assert "1 passed, 1 deselected" in done.stdout


def test_temporary_folders_are_deleted_at_once_and_never_reused(tmp_path):
    sample = """
import pytest
earlier = []

@pytest.mark.parametrize("number", range(2))
def test_with_a_name_that_is_longer_than_the_limit(tmp_path, number):
    assert not any(folder.exists() for folder in earlier)
    (tmp_path / "file").touch()
    earlier.append(tmp_path)
"""

    assert "2 passed" in run_sample(tmp_path, "-p", "temporary_files", sample=sample).stdout


def test_make_test_installs_nothing_outside_the_environment():
    command = ["make", "--dry-run", "--always-make", "test"]
    plan = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout

    assert "model pull english" in plan
    assert re.findall(r"--group (\S+)", plan) == ["test"]
    assert [
        word for word in ("apt-get", "npm", "micromamba", "unpack", "reranker", "multilingual") if word in plan
    ] == []
