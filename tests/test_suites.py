"""CI notices a system test that did not run, and `make test` leaves nothing behind."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
CONFTEST = """
from suites import Suites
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
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n  soak\n  system\n")
    (folder / "conftest.py").write_text(CONFTEST)
    (folder / "test_sample.py").write_text(sample)
    environ = os.environ | {"CI": ci, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={folder}/temporary", *options]
    return subprocess.run(command, cwd=folder, env=environ, capture_output=True, text=True, check=False)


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
