"""Keeping the worker running for a long-lived client, because files are watched only while the worker runs."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from cortex.base.system.circuit_breaker import compute_backoff
from cortex.code.worker.files import WorkerFiles
from cortex.code.worker.launch import WorkerLauncher
from cortex.errors import CortexError

CHECK_SECONDS = 1.0
# The pause between restarts doubles up to this limit, in case the worker keeps crashing.
_PAUSE_SECONDS_MAX = 60.0


@contextmanager
def keep_worker(files: WorkerFiles) -> Iterator[None]:
    """Hold a lease, and restart the worker if it is killed, but not if it was stopped or never ran."""
    closing = threading.Event()
    thread = threading.Thread(target=_restart_killed, args=(files, closing), name="cortex-code-keeper", daemon=True)
    with files.hold_lease():
        thread.start()
        try:
            yield
        finally:
            closing.set()
            thread.join()


def was_killed(files: WorkerFiles) -> bool:
    """Check for an address file without a running worker. A clean exit never leaves one behind. Raises OSError."""
    return files.address.exists() and not files.is_running() and files.address.exists()


def _restart_killed(files: WorkerFiles, closing: threading.Event) -> None:
    doublings = 0
    while not closing.wait(pause := compute_backoff(CHECK_SECONDS, doublings, _PAUSE_SECONDS_MAX)):
        with suppress(OSError, CortexError):  # the worker's log says why it does not start
            if was_killed(files):
                if pause < _PAUSE_SECONDS_MAX:
                    doublings += 1
                WorkerLauncher(files).connect(lambda: None).close()
            else:
                doublings = max(doublings - 1, 0)
