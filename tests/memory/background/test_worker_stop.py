"""Closing a memory while a commit is starting its background thread."""

import threading
from concurrent.futures import ThreadPoolExecutor, wait
from unittest import mock

from cortex.memory.background.worker import Worker


def test_stop_waits_for_a_thread_that_is_starting() -> None:
    worker = Worker(mock.AsyncMock(return_value=False), print, lambda: False)
    start = threading.Thread.start
    stops = []

    def stop_then_start(thread: threading.Thread) -> None:
        if thread.name == "cortex-deriving":
            stops.append(pool.submit(worker.stop))
            wait(stops, timeout=0.1)  # it returns early only if `stop` does not wait
        start(thread)

    with ThreadPoolExecutor() as pool, mock.patch.object(threading.Thread, "start", stop_then_start):
        worker.wake()

    assert [stop.exception() for stop in stops] == [None]
