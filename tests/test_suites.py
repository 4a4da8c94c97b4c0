"""`make test` says what it left out, and CI notices a system test that did not run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
CONFTEST = "from suites import Suites\ndef pytest_configure(config): config.pluginmanager.register(Suites())\n"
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


def run_sample(folder, *options, ci=""):
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n  soak\n  system\n")
    (folder / "conftest.py").write_text(CONFTEST)
    (folder / "test_sample.py").write_text(SAMPLE)
    environ = os.environ | {"CI": ci, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "xdist.plugin", f"--basetemp={folder}/temporary", *options]
    return subprocess.run(command, cwd=folder, env=environ, capture_output=True, text=True, check=False)


def test_last_line_names_the_tests_left_out(tmp_path):
    done = run_sample(tmp_path, "-n", "2", "-m", "not soak and not system")

    assert 0 == done.returncode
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


def test_make_test_installs_nothing_outside_the_environment():
    command = ["make", "--dry-run", "--always-make", "test"]
    plan = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout

    assert "model pull english" in plan
    assert [] == [
        word for word in ("apt-get", "npm", "micromamba", "unpack", "reranker", "multilingual") if word in plan
    ]
