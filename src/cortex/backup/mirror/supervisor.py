"""Supervision of the mirror's follower, which has its own process so that it cannot block or crash the server."""

import asyncio
import logging
import pickle  # nosec B403
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from cortex.backup.mirror.requirements import require_mirror
from cortex.base.system.python_command import build_python_command
from cortex.errors import CortexError
from cortex.settings import Settings

RESTART_SECONDS = 10
DERIVE_SECONDS = 2
_OUTPUT_BYTES = 1 << 16

logger = logging.getLogger("cortex.mirror")


@asynccontextmanager
async def supervise_follower(settings: Settings, wake_deriver: Callable[[], None]) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(_keep_running(settings)), asyncio.create_task(_keep_deriving(wake_deriver))]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _keep_deriving(wake_deriver: Callable[[], None]) -> None:
    """Regularly wake the thread that computes entities and vectors.

    Otherwise, facts that other processes store would not get entities and vectors until the next search.
    """
    while True:
        await asyncio.sleep(DERIVE_SECONDS)
        wake_deriver()


async def _keep_running(settings: Settings) -> None:
    try:
        require_mirror(settings)
    except CortexError as error:
        logger.warning("mirror: %s", error)
        return
    while True:
        try:
            outcome = f"ended with code {await _run_follower(settings)}"
        except OSError as error:
            outcome = f"could not start ({error})"
        logger.warning("mirror: the follower %s; restarting it in %d s", outcome, RESTART_SECONDS)
        await asyncio.sleep(RESTART_SECONDS)


async def _run_follower(settings: Settings) -> int:
    process = await asyncio.create_subprocess_exec(
        *build_python_command("-m", "cortex.backup.mirror"),
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        start_new_session=True,  # Ctrl-C must reach only the server.
    )
    assert process.stdin is not None
    assert process.stderr is not None
    try:
        process.stdin.write(pickle.dumps(settings))  # Other users could read a password passed as an argument.
        while output := await process.stderr.read(_OUTPUT_BYTES):
            for line in filter(None, output.decode(errors="replace").splitlines()):
                logger.warning("mirror: %s", line)
        return await process.wait()
    finally:
        process.stdin.close()
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
