"""Random bytes."""

import subprocess
import sys

import pytest

from cortex.base.system import random_bytes


def test_blocks_never_repeat() -> None:
    drawn = [random_bytes.take_random_block() for _ in range(2_000)]
    assert {len(block) for block in drawn} == {random_bytes.BLOCK_BYTES}
    assert len(set(drawn)) == len(drawn)


@pytest.mark.skipif(sys.platform == "win32", reason="there is no fork")
def test_forked_process_gets_different_bytes() -> None:
    script = """
import os
from cortex.base.system import random_bytes
random_bytes.take_random_block()
child = os.fork()
os.write(1, random_bytes.take_random_block().hex().encode() + b"\\n")  # in one piece, since the other writes as well
if child:
    os.waitpid(child, 0)
"""
    drawn = subprocess.run([sys.executable, "-c", script], capture_output=True, check=True, text=True).stdout.split()
    assert len(set(drawn)) == 2
