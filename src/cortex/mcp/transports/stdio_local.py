"""A single-client MCP server that opens the database itself."""

import asyncio
import contextlib
import gc
import logging
import os
import signal
import sys
import threading
from collections.abc import Coroutine
from concurrent.futures import CancelledError
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from cortex.base import limits
from cortex.base.system import machine
from cortex.base.system.files import stat_or_none
from cortex.base.system.invocation import get_current_folder
from cortex.errors import CortexError, TooLarge
from cortex.mcp import initialize, lists
from cortex.mcp.client_folder import find_client_folder
from cortex.mcp.connection import identify_stdio
from cortex.mcp.project import ProjectResolver
from cortex.mcp.session import ClientSession, LazyApp, make_owner_identifier
from cortex.mcp.transports import direct_calls
from cortex.mcp.transports.descriptors import FdWriter, LineSource
from cortex.memory.embed.choose import share_resident_model
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.mcp.transports.stdio_sdk import SdkSession


# The time for which cancelled calls may still write their errors.
_CLOSE_SECONDS = 0.5

logger = logging.getLogger("cortex.mcp.transport")


def serve(settings: Settings, lines: LineSource, outgoing: int, first: bytes, *, answered: bool) -> None:
    """Serve one client until it disconnects. `first` is its first line; `answered` means it already got a response."""
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING, format="cortex mcp: %(levelname)s: %(message)s")
    share_resident_model()
    _tune_process()
    asyncio.run(_serve(settings, lines, outgoing, first, answered))


def _tune_process() -> None:
    """Keep the process small, since a machine runs one for each agent."""
    machine.save_memory(small=True)  # its threads are mostly idle, so they can share an arena
    if "OPENBLAS_NUM_THREADS" not in os.environ:
        # Extra threads would busy-wait after each round of linking. Child processes do not inherit this.
        os.putenv("OPENBLAS_NUM_THREADS", "1")
    gc.freeze()  # Modules are never freed, and scanning them would stall calls at each full collection.


async def _serve(settings: Settings, lines: LineSource, outgoing: int, first: bytes, answered: bool) -> None:
    resolver = ProjectResolver(find_client_folder(os.environ) or get_current_folder())
    file = LazyApp(settings)
    session = ClientSession(
        settings, file.app, make_owner_identifier(settings, resolver), resolver, connection=identify_stdio()
    )
    transport = Transport(session, lines, outgoing, first, answered=answered)
    try:
        with suppress(CortexError):  # the first call reports the error
            if stat_or_none(settings.hub_file) is not None:
                await file.app()  # a device syncs before its first call
        await transport.serve()
    finally:
        session.close()
        file.close()


# The line-based stdio transport for a single client. The process exits when the client disconnects.


class Transport:
    """One client on two descriptors. The SDK is loaded only for a message that is not a usual call or list request.

    `opening` is a line that was already read. `answered` is true if the client already has the response to it.
    """

    def __init__(
        self, session: ClientSession, lines: LineSource, outgoing: int, opening: bytes, *, answered: bool
    ) -> None:
        self._session = session
        self._lines = lines
        self._outlet = FdWriter(outgoing)
        self._opening = opening
        self._answered = answered
        # If this is None, the SDK gets every message.
        self._client = initialize.read_client(opening) if answered else None
        self._direct = direct_calls.DirectCalls(lambda: session, lambda _call_id, message: self._write(message))
        self._sdk: SdkSession | None = None
        self._loop = asyncio.get_running_loop()
        self._finished = asyncio.Event()
        self._client_left = False

    async def serve(self) -> None:
        self._on_signals()
        threading.Thread(target=self._read, name="cortex-mcp-in", daemon=True).start()
        await self._finished.wait()
        last_resort = threading.Timer(limits.MCP_EXIT_MS / 1000, _force_exit)
        last_resort.daemon = True
        last_resort.start()
        if not self._client_left:
            await self._drain(limits.MCP_DRAIN_MS / 1000)
        self._direct.close()
        if self._sdk is not None:
            self._sdk.channel.close()
            await self._sdk.task
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._direct.drain(), _CLOSE_SECONDS)

    def _on_signals(self) -> None:
        numbers = [signal.SIGTERM, signal.SIGINT]
        if sys.platform != "win32" and signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
            numbers.append(signal.SIGHUP)  # A terminal was closed.
        for number in numbers:
            with contextlib.suppress(NotImplementedError):  # Windows ends the process or raises KeyboardInterrupt
                self._loop.add_signal_handler(number, self._end)

    def _end(self) -> None:
        """Stop without waiting for running calls, since the client is no longer reading."""
        self._client_left = True
        self._finished.set()

    async def _drain(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._direct.drain()
                if self._sdk is not None:
                    await self._sdk.channel.drain()

    def _read(self) -> None:
        try:
            self._read_lines()
        finally:
            # Whatever ended the reading, the process has nothing left to do.
            with contextlib.suppress(RuntimeError):  # the loop is closed already
                self._loop.call_soon_threadsafe(self._finished.set)

    def _read_lines(self) -> None:
        going_on = self._answered or self._post(self._feed(self._opening))
        while going_on:
            try:
                line = self._lines.next()
            except TooLarge as error:
                logger.warning("rejected a line: %s", error)
                going_on = self._post(self._outlet.write(initialize.encode_refusal(str(error))))
                continue
            except OSError as error:
                logger.warning("cannot read standard input: %s", error)
                return
            if line is None:
                return
            going_on = self._post(self._feed(line))

    def _post(self, work: Coroutine[Any, Any, None]) -> bool:
        """Run `work` on the event loop and wait for it. Return False if the loop has stopped or the client is gone."""
        try:
            asyncio.run_coroutine_threadsafe(work, self._loop).result()
        except RuntimeError:
            work.close()
            return False
        except CancelledError, OSError:
            return False
        return True

    async def _feed(self, line: bytes) -> None:
        message = direct_calls.read_message(line)
        if self._client_left or await self._handle_directly(message, line):
            return
        try:
            sdk = self._sdk or await self._start_sdk()
        except Exception:  # Cortex may have been upgraded during the session, which can still call its tools
            logger.exception("cannot load the MCP SDK: restart this session")
            request_id = message.id if message and isinstance(message.id, int | str) else None
            await self._outlet.write(initialize.encode_reply(request_id, error=direct_calls.INTERNAL_ERROR))
        else:
            await sdk.feed(line)

    async def _start_sdk(self) -> SdkSession:
        from cortex.mcp.transports.stdio_sdk import SdkSession  # most sessions never need the SDK

        gc.freeze()
        self._sdk = SdkSession(self._session, self._write)
        self._sdk.task.add_done_callback(lambda _task: self._end())
        if self._answered:
            await self._sdk.replay(self._opening)
        return self._sdk

    async def _handle_directly(self, message: direct_calls.Message | None, line: bytes) -> bool:
        """Handle a line without the SDK. Return False if the SDK must see it."""
        if message is None:
            return False
        if message.is_notification_or_response:
            self._direct.observe(message)
            if message.method == "notifications/roots/list_changed":
                self._session.resolver.on_roots_changed()
            return self._sdk is None and self._client is not None
        if message.method == "initialize":
            self._client = None
        if self._client is None:
            return False
        if call := direct_calls.read_call(message, self._client):
            await self._direct.start(call)
            return True
        if reply := lists.answer_fixed_request(line, self._session.settings, self._client):
            await self._outlet.write(reply)
        return reply is not None

    async def _write(self, message: bytes) -> None:
        try:
            await self._outlet.write(message + b"\n")
        except OSError:
            self._end()


def _force_exit() -> None:
    """Exit a process that has not stopped in time.

    The client is gone, and exiting here loses no acknowledged write.
    """
    os._exit(0)
