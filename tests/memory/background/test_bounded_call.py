"""Calls that may hang run in a limited number of dedicated threads."""

import asyncio
import os
import subprocess
import sys
import threading

import pytest

from cortex.errors import Unavailable
from cortex.memory.background import bounded_call
from cortex.memory.background.bounded_call import call_with_timeout

MORE = bounded_call.APART_MAX + 5


def test_calls_over_the_limit_wait_their_turn() -> None:
    full = threading.Barrier(bounded_call.APART_MAX + 1)
    ended = threading.Event()
    begun: list[int] = []

    def work(number: int) -> int:
        begun.append(number)
        if number < bounded_call.APART_MAX:
            full.wait(60)
        assert ended.wait(60)
        return number

    async def all_of_them() -> list[int]:
        tasks = [asyncio.create_task(call_with_timeout(lambda number=number: work(number))) for number in range(MORE)]
        await asyncio.to_thread(full.wait, 60)
        assert sorted(begun) == list(range(bounded_call.APART_MAX))
        ended.set()
        return await asyncio.gather(*tasks)

    assert list(range(MORE)) == asyncio.run(all_of_them())
    assert sorted(begun) == list(range(MORE))


def test_timed_out_waiter_does_not_hold_a_slot() -> None:
    ended = threading.Event()

    async def occupy_threads() -> None:
        holding = [
            asyncio.create_task(call_with_timeout(lambda: ended.wait(60))) for _ in range(bounded_call.APART_MAX)
        ]
        await asyncio.sleep(0)
        for _ in range(3):
            with pytest.raises(Unavailable, match="already") as refused:
                await call_with_timeout(lambda: True, 0.01)
            assert refused.value.retry_after_ms
        ended.set()
        assert all(await asyncio.gather(*holding))
        # Room for as many as before.
        together = threading.Barrier(bounded_call.APART_MAX)
        assert (
            len(await asyncio.gather(*(call_with_timeout(together.wait, 60) for _ in range(bounded_call.APART_MAX))))
            == bounded_call.APART_MAX
        )

    asyncio.run(occupy_threads())


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system does not fork")
def test_forked_child_does_not_wait_for_parent_threads() -> None:
    code = (
        "import asyncio, os\nfrom cortex.memory.background.bounded_call import call_with_timeout\n"
        "assert asyncio.run(call_with_timeout(lambda: 7)) == 7\n"
        "child = os.fork()\n"
        "if child == 0: os._exit(asyncio.run(call_with_timeout(lambda: 7, 20)))\n"
        "print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))"
    )

    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)

    assert done.stdout.strip() == "7"
