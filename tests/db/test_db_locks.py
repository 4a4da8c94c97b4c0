"""Cortex's own file access never releases SQLite's locks."""

import subprocess
import sys

import pytest

from cortex.requests import ForgetFact

TAKE_LOCK = "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'r+b'), fcntl.LOCK_EX | fcntl.LOCK_NB)"


@pytest.mark.skipif(sys.platform == "win32", reason="only POSIX drops a process's locks when any descriptor is closed")
def test_forgetting_does_not_release_sqlite_locks(memory):
    memory.call(ForgetFact(id=memory.store("A fact that is searched for in the raw file").id))

    other = subprocess.run([sys.executable, "-I", "-c", TAKE_LOCK, memory.path], capture_output=True, check=False)

    assert b"BlockingIOError" in other.stderr
