"""Run a `cortex` command and report its cost to `compare_release.py`. Usage: SOCKET count|time ARGUMENTS...

The probe writes one line of totals to the socket for each byte that it receives, and a last one when the command
exits. It imports almost nothing, so that the loaded modules and the memory are those of the command.
"""

import _thread
import atexit
import os
import sys
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType
    from typing import Any, NoReturn

CHANNEL = int(sys.argv[1])
PACKAGE = os.environ["PYTHONPATH"] + "/cortex/"
exit_process = os._exit
counts = {"calls": 0, "steps": 0}


def count_call(frame: FrameType, _event: str, _argument: object) -> None:
    if frame.f_code.co_filename.startswith(PACKAGE):
        counts["calls"] += 1


def count_steps(event: dict[str, Any]) -> None:
    counts["steps"] += event["stmt_status"]["SQLITE_STMTSTATUS_VM_STEP"]


def start_counters() -> None:
    import threading

    import apsw

    apsw.connection_hooks.append(lambda db: db.trace_v2(apsw.SQLITE_TRACE_PROFILE, count_steps, id=count_steps))
    threading.settrace(count_call)
    sys.settrace(count_call)


def send_totals() -> None:
    cpu_ms = time.process_time() * 1000
    # `getrusage` would report the parent's peak if that is higher.
    with open("/proc/self/status", "rb") as status:  # noqa: PTH123 - pathlib would count as a loaded module
        peak_mib = int(status.read().partition(b"VmHWM:")[2].split()[0]) / 1024
    os.write(CHANNEL, f"{counts['calls']} {counts['steps']} {len(sys.modules)} {peak_mib} {cpu_ms}\n".encode())


def serve_totals() -> None:
    """Respond to requests, and end the command if the comparison has ended."""
    try:
        while os.read(CHANNEL, 1):
            send_totals()
    finally:
        exit_process(1)


def finish() -> None:
    """Send the last totals, then wait for background processes, which would disturb the next measurement."""
    send_totals()
    try:
        while True:
            os.wait()
    except ChildProcessError:
        pass


def finish_and_exit(status: int) -> NoReturn:
    finish()
    exit_process(status)


if __name__ == "__main__":
    _thread.start_new_thread(serve_totals, ())
    atexit.register(finish)
    os._exit = finish_and_exit  # hooks and MCP sessions skip `atexit`
    if sys.argv[2] == "count":
        start_counters()
    sys.argv = ["cortex", *sys.argv[3:]]
    from cortex.__main__ import main

    sys.exit(main())
