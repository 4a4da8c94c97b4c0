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


def start_run(root, *options, failing="nothing", hanging="nothing"):
    programs = root / ".venv/bin"
    programs.mkdir(parents=True)
    (root / ".venv/created").touch()
    (programs / "make").write_text(PROGRAM)
    (programs / "make").chmod(0o755)
    shutil.copytree(ROOT / ".ci", root / ".ci")
    environ = os.environ | {
        "CI_BASE_COMMIT": "",
        "PATH": f"{programs}:{os.environ['PATH']}",
        "FAILING": failing,
        "HANGING": hanging,
    }
    return subprocess.Popen(
        [root / ".ci/run", *options], env=environ, stdout=subprocess.PIPE, text=True, start_new_session=True
    )


def test_run_has_the_checks_and_both_tiers(tmp_path):
    run = start_run(tmp_path)

    output, _errors = run.communicate()

    assert run.returncode == 0
    assert "ran test TESTS=\n" in output
    assert "ran check\n" in output
    assert "--ignore" not in output  # without a base commit, anything may have changed
    assert "ran test TESTS=-m slow " in output


@pytest.mark.parametrize(
    ("changed", "options", "skips_wine"),
    [
        ("README.md", [], True),
        ("README.md", ["--all"], False),
        ("src/cortex/base/system/files.py", [], False),
        ("tests/platforms/test_new.py", [], False),
    ],
)
def test_wine_runs_only_for_changes_in_its_folders(repository, changed, options, skips_wine):
    repository.write({"src/cortex/base/system/files.py": ""}).commit()
    repository.git("update-ref", "refs/remotes/origin/main", "HEAD")
    repository.write({changed: "# changed"})

    output, _errors = start_run(repository.root, *options).communicate()

    assert "ran test TESTS=-m slow " in output
    assert ("--ignore tests/platforms/test_wine.py" in output) == skips_wine
    assert ("--assume-old wine" in output) == skips_wine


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
