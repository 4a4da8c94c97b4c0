"""The steps and the exit code of `.ci/run`, with a `make` that only prints its arguments."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROGRAM = """#!/bin/sh
case $* in
    "$FAILING"*) exit 2 ;;
    "$HANGING"*) echo hanging; exec sleep 60 ;;
    *) echo "ran $*" ;;
esac
"""


def start_run(root, *, failing="nothing", hanging="nothing"):
    programs = root / ".venv/bin"
    programs.mkdir(parents=True)
    (root / ".venv/created").touch()
    (programs / "make").write_text(PROGRAM)
    (programs / "make").chmod(0o755)
    shutil.copytree(ROOT / ".ci", root / ".ci")
    environ = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}", "FAILING": failing, "HANGING": hanging}
    return subprocess.Popen([root / ".ci/run"], env=environ, stdout=subprocess.PIPE, text=True, start_new_session=True)


def test_run_has_the_checks_and_both_tiers(tmp_path):
    run = start_run(tmp_path)

    output, _errors = run.communicate()

    assert run.returncode == 0
    assert "ran test TESTS=\n" in output
    assert "ran check\n" in output
    assert "ran test TESTS=-m slow " in output


@pytest.mark.parametrize("step", ["model", "test", "environment", "programs", "check", "test TESTS=-m"])
def test_failed_step_fails_the_run(tmp_path, step):
    run = start_run(tmp_path, failing=step)

    output, _errors = run.communicate()

    assert run.returncode == 2
    assert "(failed)" in output


@pytest.mark.skipif(sys.platform == "darwin", reason="bash 3.2 may keep Ctrl-C ignored in background jobs")
def test_interrupt_stops_the_downloads(tmp_path):
    run = start_run(tmp_path, hanging="programs")
    assert "hanging\n" in run.stdout

    os.killpg(run.pid, signal.SIGINT)
    run.communicate(timeout=20)

    assert run.returncode != 0
