"""The line-based stdio transport for a single client. The process exits when the client disconnects."""

import asyncio
import contextlib
import json
import logging
import os
import signal
import sys
import threading
from collections.abc import Coroutine
from typing import Any

import anyio
from mcp.server.lowlevel import Server
from mcp.shared.message import SessionMessage
from mcp.types import INVALID_REQUEST, JSONRPCError, JSONRPCResponse

from cortex.base import limits
from cortex.errors import TooLarge
from cortex.mcp import batches, jsonrpc
from cortex.mcp.transports.descriptors import FdWriter, LineSource
from cortex.mcp.transports.sdk_stream import Channel

logger = logging.getLogger("cortex.mcp.transport")


class Transport:
    """One client on two descriptors.

    `opening` is a line that was already read. `answered` is true if the client already has the response to it.
    """

    def __init__(self, lines: LineSource, outgoing: int, opening: bytes, *, answered: bool) -> None:
        self._lines = lines
        self._outlet = FdWriter(outgoing)
        self._opening = opening
        self._answered = answered
        self._loop = asyncio.get_running_loop()
        self._channel = Channel(self._deliver)
        self._finished = asyncio.Event()
        self._client_left = False

    async def serve(self, server: Server[Any]) -> None:
        self._on_signals()
        threading.Thread(target=self._read, name="cortex-mcp-in", daemon=True).start()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._close_at_end)
            await self._channel.run(server)
            self._finished.set()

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

    async def _close_at_end(self) -> None:
        await self._finished.wait()
        last_resort = threading.Timer(limits.MCP_EXIT_MS / 1000, _force_exit)
        last_resort.daemon = True
        last_resort.start()
        if not self._client_left:
            with anyio.move_on_after(limits.MCP_DRAIN_MS / 1000):
                await self._channel.drain()
        self._channel.close()

    def _read(self) -> None:
        try:
            self._read_lines()
        finally:
            # Whatever ended the reading, the process has nothing left to do.
            with contextlib.suppress(RuntimeError):  # the loop is closed already
                self._loop.call_soon_threadsafe(self._finished.set)

    def _read_lines(self) -> None:
        going_on = self._post(self._feed(self._opening))
        while going_on:
            try:
                line = self._lines.next()
            except TooLarge as error:
                going_on = self._post(self._refuse(jsonrpc.NotAMessage(INVALID_REQUEST, str(error))))
                continue
            except OSError as error:
                logger.warning("cannot read standard input: %s", error)
                return
            if line is None:
                return
            going_on = self._post(self._feed(line))

    def _post(self, work: Coroutine[Any, Any, None]) -> bool:
        """Run `work` on the event loop and wait for it. Return False if the loop or the server has stopped."""
        try:
            asyncio.run_coroutine_threadsafe(work, self._loop).result()
        except RuntimeError:
            work.close()
            return False
        except (anyio.ClosedResourceError, anyio.BrokenResourceError, OSError):
            return False
        return True

    async def _feed(self, line: bytes) -> None:
        try:
            sent = batches.read_message_or_batch(line)
            if isinstance(sent, batches.MessageBatch):
                await self._channel.feed_batch(sent, self._write)
            else:
                await self._channel.feed(sent)
        except jsonrpc.NotAMessage as error:
            await self._refuse(error)

    async def _refuse(self, error: jsonrpc.NotAMessage) -> None:
        logger.warning("rejected a line: %s", error)
        await self._outlet.write(jsonrpc.encode(error.answer) + b"\n")

    async def _deliver(self, item: SessionMessage) -> None:
        message = item.message
        if (
            self._answered
            and isinstance(message, JSONRPCResponse | JSONRPCError)
            and self._is_reply_to_opening(message)
        ):
            self._answered = False
            if isinstance(message, JSONRPCError):
                logger.error("the SDK rejected a handshake that was already accepted: %s", message.error.message)
            return
        await self._write(message)

    async def _write(self, message: jsonrpc.Outgoing) -> None:
        try:
            await self._outlet.write(jsonrpc.encode(message) + b"\n")
        except OSError:
            self._end()

    def _is_reply_to_opening(self, answer: JSONRPCResponse | JSONRPCError) -> bool:
        return bool(answer.id == json.loads(self._opening)["id"])


def _force_exit() -> None:
    """Exit a process that has not stopped in time.

    The client is gone, and exiting here loses no acknowledged write.
    """
    os._exit(0)
