"""Running git: which program starts, and how its failures are reported."""

import os

import pytest

from cortex.base.system.git_runner import run_git
from cortex.code.hooks import git_driver
from cortex.errors import Unavailable
from cortex.trust.witnesses import git_witness


def test_a_program_named_git_in_the_repository_never_runs(repository, monkeypatch):
    repository.write({"git": "#!/bin/sh\ntouch ran\n"})
    (repository.root / "git").chmod(0o755)
    monkeypatch.chdir(repository.root)
    monkeypatch.setenv("PATH", ".", prepend=os.pathsep)

    assert repository.root / ".git" / "config" == git_driver.plan_driver("project")
    assert git_witness.read_last_note(repository.root, "example") is None
    assert not (repository.root / "ran").exists()


def test_a_failure_quotes_git(repository):
    with pytest.raises(Unavailable, match=r"git failed in .*no-such-object"):
        run_git(repository.root, "cat-file", "-p", "no-such-object")


def test_a_missing_git_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))

    with pytest.raises(Unavailable, match="git is not installed"):
        run_git(tmp_path, "status")


def test_a_blocked_git_is_stopped(repository):
    os.mkfifo(repository.root / "pipe")

    with pytest.raises(Unavailable, match="took over"):
        run_git(repository.root, "config", "--list", "--file", "pipe", timeout_seconds=0.1)
