"""A fork behaves like a process that `subprocess` has started, and commands that need a real start get one."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import forked
from hook_timeouts import PATIENT_HOOKS

pytestmark = pytest.mark.skipif(not forked.HAS_FORKS, reason="this platform has only real starts")

DESCRIBE_PROCESS = """
import os, signal, sys, tempfile, time
print(sys.argv, sys.path, __name__, os.getcwd(), sorted(os.environ.items()), os.umask(0), time.tzname)
print(os.listdir("/proc/self/fd"), os.getsid(0) == os.getpid(), tempfile.gettempdir(), sys.stdin.read())
print([signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGCHLD, signal.SIGPIPE)])
for stream in (sys.stdin, sys.stdout, sys.stderr):
    print(stream, stream.errors, stream.line_buffering, stream.seekable(), type(stream.buffer))
"""
SHUT_DOWN = """
import atexit, threading
unclosed = open(2, "w", closefd=False)
unclosed.write("flushed")
atexit.register(print, "at exit", end="")
threading.Timer(0.01, print, ["thread"]).start()
"""


def build_command(code: str, *arguments: str) -> list[str]:
    return [sys.executable, "-c", code, *arguments]


@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_a_fork_starts_in_the_state_of_a_new_process(tmp_path: Path, unbuffered: str) -> None:
    command = build_command(DESCRIBE_PROCESS, "Zoë")
    environ = os.environ | {"TZ": "JST-9", "TMPDIR": str(tmp_path), "PYTHONUNBUFFERED": unbuffered}
    options: dict[str, Any] = {"cwd": tmp_path, "env": environ, "start_new_session": True, "text": True}

    output = forked.check_output(command, input="東京", **options)

    assert forked.can_fork(command, options)
    assert output == subprocess.check_output(command, input="東京", **options)


@pytest.mark.parametrize(
    "code", [SHUT_DOWN, "exit(3)", "exit('failed')", "1 / 0", "raise KeyboardInterrupt", "import os; os._exit(4)"]
)
def test_a_fork_ends_like_a_new_process(code: str) -> None:
    expected = subprocess.run(build_command(code), capture_output=True, check=False)

    result = forked.run(build_command(code), capture_output=True)

    assert result.returncode == expected.returncode
    assert result.stdout == expected.stdout
    assert result.stderr.splitlines()[-1:] == expected.stderr.splitlines()[-1:]


def test_a_fork_can_be_polled_and_signalled() -> None:
    command = build_command("import os; print(os.getpid(), flush=True); input()")
    with forked.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert int(process.stdout.readline()) == process.pid
        assert process.poll() is None
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0.01)

        process.terminate()

        assert process.wait() == -signal.SIGTERM


def test_forks_have_cortex_loaded_and_draw_their_own_random_values() -> None:
    code = "import random, sys; print(random.random(), sys.modules['cortex.server.request_info']._process)"

    first = forked.check_output(build_command(code)).split()
    second = forked.check_output(build_command(code)).split()

    assert set(first).isdisjoint(second)


def test_a_longer_hook_timeout_reaches_the_constants_derived_from_it() -> None:
    code = f"{PATIENT_HOOKS}; from cortex.hooks import command; print(command.CODE_SECONDS)"

    assert float(forked.check_output(build_command(code))) == 15


@pytest.mark.parametrize(
    ("words", "variables", "options"),
    [
        (["-B"], {}, {}),
        ([], {"PYTHONHASHSEED": "81726"}, {}),
        ([], {"LC_ALL": "POSIX"}, {}),
        ([], {"CORTEX_EDGE_MODE": "on"}, {}),
        ([], {}, {"umask": 0o077}),
    ],
)
def test_a_command_that_a_fork_cannot_run_gets_a_real_start(
    words: list[str], variables: dict[str, str], options: dict[str, Any]
) -> None:
    command = [sys.executable, *words, "-c", "import os; print(os.getppid())"]

    parent = forked.check_output(command, env=os.environ | variables, **options)

    assert int(parent) == os.getpid()
