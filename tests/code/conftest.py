"""Fixtures for all tests of code memory."""

import os
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

import forked
from cortex.base.system import child_process
from cortex.code.merge.worktree.merge_orders import MERGER_MODULE


@pytest.fixture(autouse=True)
def _forked_merger() -> Iterator[None]:
    """Start the merger process as a fork, because every merge starts a new one.

    Parsers start normally: they are reused, and Cortex measures their memory. So does the merger of a process that
    the test has forked in order to kill it.
    """
    own_pid = os.getpid()

    def start(command: forked.Command, **options: Any) -> subprocess.Popen[bytes]:
        if MERGER_MODULE in command and os.getpid() == own_pid:
            return forked.Popen(command, **options)
        return subprocess.Popen(command, **options)

    with forked.replace_popen(child_process, start):
        yield
