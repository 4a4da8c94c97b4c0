"""The steps and the exit code of `.ci/run`, with a `make` that only prints its arguments."""

import os
import shutil
import signal
import subprocess
import sys

import pytest
from tests.tiers.sample_checkout import ROOT

# Stands in for both make and Python.
PROGRAM = """#!/bin/sh
case $* in
    *choose) echo core ;;
    "$FAILING"*) exit 2 ;;
    "$HANGING"*) echo hanging; exec sleep 60 ;;
    *) echo "ran $*" ;;
esac
"""


def start_run(root, *, failing="nothing", hanging="nothing"):
    programs = root / ".venv/bin"
    programs.mkdir(parents=True)
    (root / ".venv/created").touch()
    for name in ("make", "python"):
        (programs / name).write_text(PROGRAM)
        (programs / name).chmod(0o755)
    shutil.copytree(ROOT / ".ci", root / ".ci")
    environ = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}", "FAILING": failing, "HANGING": hanging}
    return subprocess.Popen([root / ".ci/run"], env=environ, stdout=subprocess.PIPE, text=True, start_new_session=True)


def test_passing_run_moves_the_rotation_on(tmp_path):
    run = start_run(tmp_path)

    output, _errors = run.communicate()

    assert run.returncode == 0
    assert "ran test TESTS=\n" in output
    assert "test-groups GROUP=core TESTS=--tier slow\nran -m tests.tiers rotate\n" in output


@pytest.mark.parametrize("step", ["model", "test", "environment", "programs", "check", "--assume-old"])
def test_failed_step_fails_the_run_and_keeps_the_turn(tmp_path, step):
    run = start_run(tmp_path, failing=step)

    output, _errors = run.communicate()

    assert run.returncode == 2
    assert "(failed)" in output
    assert "rotate" not in output


@pytest.mark.skipif(sys.platform == "darwin", reason="bash 3.2 may keep Ctrl-C ignored in background jobs")
def test_interrupt_stops_the_downloads(tmp_path):
    run = start_run(tmp_path, hanging="programs")
    assert "hanging\n" in run.stdout

    os.killpg(run.pid, signal.SIGINT)
    run.communicate(timeout=20)

    assert run.returncode != 0
