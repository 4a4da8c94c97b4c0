"""Fixtures for the tests that run hooks."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.hooks.homes import Home
from tests.hooks.teams import Team

import forked
from cortex.base.system import child_process


def start_child(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    return (forked.Popen if "cortex.code.worker" in command else subprocess.Popen)(command, **options)


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    """A temporary home folder. If a hook in this process starts the code worker, that is a fork."""
    with forked.replace_popen(child_process, start_child):
        yield Home(tmp_path)


@pytest.fixture
def team(tmp_path: Path) -> Iterator[Team]:
    with closing(Team(tmp_path / "server")) as server:
        yield server
