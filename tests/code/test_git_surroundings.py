"""Git settings in the environment, repositories that git refuses, and partial clones."""

import os
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import name_user
from tests.code.sessions.shop import BILLING, CART, merge, start
from tests.repositories import CodeHome, Repository

from cortex.code.answers.questions import AssessImpact, FindCallers
from cortex.code.answers.text import format_answer
from cortex.errors import NotFound, Unavailable
from cortex.requests import ReadFile, StartSession

TRUST = {"GIT_CONFIG_COUNT": "1", "GIT_CONFIG_KEY_0": "safe.directory", "GIT_CONFIG_VALUE_0": "*"}


@pytest.fixture
def foreign(repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Repository:
    """A repository with one edit, which git takes for another user's."""
    if sys.platform == "win32":
        pytest.skip("git is replaced by a shell script")
    name_user(repository).write({"billing.py": BILLING, "cart.py": CART}).commit().write({"cart.py": f"{CART}x = 1\n"})
    (git := tmp_path / "programs/git").parent.mkdir()
    git.write_text(f'#!/bin/sh\nGIT_TEST_ASSUME_DIFFERENT_OWNER=1 exec {shlex.quote(shutil.which("git"))} "$@"\n')
    git.chmod(0o755)
    monkeypatch.setenv("PATH", f"{git.parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    return repository


def trust(monkeypatch: pytest.MonkeyPatch, variables: dict[str, str]) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


def list_changed(folder: Repository) -> set[str]:
    return {change.path for change in folder.ask(AssessImpact()).changes}


def test_a_refused_repository_is_reported(foreign: Repository) -> None:
    for request in (AssessImpact(), StartSession()):
        with pytest.raises(Unavailable, match="dubious ownership") as refused:
            foreign.ask(request)
        assert "safe.directory" in refused.value.hint

    assert "dubious ownership" in " ".join(format_answer(foreign.ask(FindCallers(name="charge"))))


def test_settings_in_the_environment_reach_git(foreign: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    trust(monkeypatch, TRUST)
    assert list_changed(foreign) == {"cart.py"}

    start(foreign).write({"new.txt": "new"})

    assert merge(foreign, commit=True).committed


@pytest.mark.parametrize("variables", [TRUST, {"GIT_CONFIG_PARAMETERS": "'a.b'='c d' 'safe.directory'='*'"}])
def test_a_running_worker_learns_that_a_caller_trusts_a_folder(
    foreign: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variables: dict[str, str]
) -> None:
    with CodeHome(tmp_path / "shared", code_worker="on") as home:
        shop = Repository(foreign.root, home)
        with pytest.raises(Unavailable):
            list_changed(shop)
        trust(monkeypatch, variables)

        assert list_changed(shop) == {"cart.py"}


@pytest.fixture
def clone(repository: Repository, tmp_path: Path) -> Repository:
    """A clone without the content of the first commit."""
    repository.write({"billing.py": BILLING, "cart.py": CART}).commit().write({"cart.py": f"{CART}x = 1\n"}).commit()
    repository.git("config", "uploadpack.allowFilter", "true")
    repository.git("clone", "-q", "--filter=blob:none", repository.root.as_uri(), str(tmp_path / "clone"))
    return Repository(tmp_path / "clone", repository.home)


def test_a_missing_blob_is_named_with_a_command_that_fetches_it(clone: Repository) -> None:
    text = " ".join(format_answer(clone.ask(FindCallers(name="charge", tree="HEAD~"))))
    assert "content of cart.py is not on this machine" in text
    assert "deadline" not in text
    with pytest.raises(NotFound, match="not on this machine"):
        clone.ask(ReadFile(path="cart.py", tree="HEAD~"))

    clone.git(*re.findall("`git (fetch.*?)`", text)[0].split(), "-q")

    answer = clone.ask(FindCallers(name="charge", tree="HEAD~"))
    assert answer.partial is False
    assert "checkout" in " ".join(format_answer(answer))


def test_impact_does_not_take_a_missing_blob_for_a_new_file(clone: Repository) -> None:
    clone.git("reset", "-q", "--soft", "HEAD~")

    with pytest.raises(NotFound, match=r"cart\.py") as missing:
        list_changed(clone)

    assert "partial clone" in missing.value.hint
