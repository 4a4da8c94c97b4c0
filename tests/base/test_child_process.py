"""Child processes and the pause between restarts."""

import os
import subprocess
import sys

import msgspec
import pytest

from cortex.base.system.child_process import ChildProcess, start_process
from cortex.base.system.circuit_breaker import compute_backoff
from cortex.code.search.matcher_process import FileMatches, MatchOrder

MATCHER = "cortex.code.search.matcher_process"


def test_a_child_answers_until_its_pipe_is_closed() -> None:
    child = ChildProcess(MATCHER)
    request = msgspec.msgpack.encode(MatchOrder("pattern", "f($A)", "python", b"f(1)\n"))

    responses = [msgspec.msgpack.decode(child.ask(request), type=FileMatches) for _ in range(2)]

    assert child.close(kill=False) == 0
    assert [len(response.matches) for response in responses] == [1, 1]


def test_a_failed_child_returns_empty_responses_and_its_exit_code() -> None:
    child = ChildProcess(MATCHER)

    assert [child.ask(b"not a request"), child.ask(bytes(1 << 20))] == [b"", b""]
    assert child.close(kill=False) == 1


@pytest.mark.skipif(os.name == "nt", reason="needs sessions")
def test_a_process_has_its_own_session_and_no_input() -> None:
    program = "import os, sys; print(os.getsid(0) == os.getpid(), repr(sys.stdin.read()))"

    output, _ = start_process([sys.executable, "-c", program], stdout=subprocess.PIPE).communicate()

    assert output == b"True ''\n"


def test_backoff_doubles_up_to_its_limit() -> None:
    assert [compute_backoff(0.5, doublings, 3) for doublings in (0, 1, 2, 3, 10_000)] == [0.5, 1, 2, 3, 3]
