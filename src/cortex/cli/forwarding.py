"""Checks and interrupt handling for commands that are forwarded to the resident process."""

import asyncio
import os
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

from cortex.base import resident
from cortex.base.system import invocation
from cortex.errors import Unavailable
from cortex.ops.operation import Operation, Request
from cortex.settings import Settings

# A store without these fields is safe to repeat, because the second one is detected as a duplicate.
_UNREPEATABLE_FIELDS = ("key", "replaces", "valid_from", "valid_until", "at")


def admit_operation(settings: Settings, operation: Operation, request: Request[Any]) -> None:
    """In the resident process, raise RunLocally if the command must run in its own process.

    When retrying a store after the resident process died, raise Unavailable unless the store is safe to repeat.
    """
    is_store = operation.terminal.is_store
    opens_database = request.opens(operation.file) not in ("unused", "beside")
    is_permitted = not operation.destructive and (is_store or operation.effect == "read")
    if not is_permitted or (opens_database and not os.access(settings.db, os.F_OK)):
        invocation.require_own_process()
    if operation.terminal.step == "verify":
        _admit_verification(settings)
    resident.admit(settings)
    if opens_database:
        invocation.CURRENT.get().wait_for_turn()
    if invocation.CURRENT.get().is_retry and is_store and any(getattr(request, name) for name in _UNREPEATABLE_FIELDS):
        raise Unavailable(
            "the resident process exited before it responded, so the fact may or may not be stored",
            "check with `cortex list`, and store it again if it is missing",
        )


def _admit_verification(settings: Settings) -> None:
    """Hand a verification back unless it would find the same evidence, and raise the same alerts, as its client."""
    current = invocation.CURRENT.get()
    witnesses = [name.partition(":") for name in settings.witnesses]
    # A webhook needs the client's proxies and git its environment. A container may have other keys and receipts.
    if settings.alert_webhook or current.is_from_other_view or any(kind == "git" for kind, _, _ in witnesses):
        invocation.require_own_process()
    current.begin_verification()
    if files := [Path(place) for kind, _, place in witnesses if kind == "file"]:
        current.accept(files)


async def await_interruptibly[T](work: Awaitable[T]) -> T:
    """Await `work`. Raise RunLocally if the client of a forwarded command disconnects, for example on Ctrl-C."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    current = invocation.CURRENT.get()
    assert task is not None
    try:
        with current.on_interrupt(lambda: loop.call_soon_threadsafe(task.cancel)):
            return await work
    except asyncio.CancelledError:
        invocation.require_own_process()
        raise
