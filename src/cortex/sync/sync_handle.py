"""The handle through which operations use the sync loop. The loop is in a higher layer and exists only with peers."""

import asyncio
import os
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct

from cortex.base.progress import Progress, ignore_progress
from cortex.base.request_base import Request
from cortex.errors import CortexError

if TYPE_CHECKING:
    from cortex.sync.exchange.messages import SyncMessage
    from cortex.sync.replication.reasons import MissingReasons

# How quickly a running process notices that another process ran `cortex hub set` or `unset`.
HUB_FILE_CHECK_SECONDS = 0.05
IDLE_CHECK_SECONDS = 1


class PeerState(Struct, frozen=True, kw_only=True):
    """The outcome of this process's last round with a peer. `to_send` and `to_receive` count ledger entries."""

    name: str
    synced_at: str | None = None
    to_send: int = 0
    to_receive: int = 0
    error: str | None = None


class RoundResult(Struct, kw_only=True):
    """The totals of one sync round. `forked` lists the logs whose history differs between the two sides."""

    received: int = 0
    sent: int = 0
    forked: list[str] = []
    clock_ahead: list[str] = []
    votes_sent: int = 0
    votes_refused: int = 0
    ms: int = 0


class Confirmations(Struct, frozen=True, kw_only=True):
    """The peers that confirmed every change made on this node so far, and those that have not."""

    confirmed: list[str] = []
    unconfirmed: list[str] = []


class Syncing(Protocol):
    """A sync loop. Its methods may be awaited on any event loop."""

    async def run_operation(self, ctx: Any, operation: Any, request: Request[Any]) -> Struct:
        """Run an operation, involving peers if it needs them.

        `ctx` is a Context and `operation` an Operation. Both types depend on this module, so it cannot import them.
        """

    async def sync_now(self, progress: Progress = ignore_progress) -> dict[str, RoundResult | CortexError]:
        """Run a round with every peer."""

    async def ask_peers(self, message: SyncMessage) -> dict[str, SyncMessage | CortexError]:
        """Send one message to every peer, and return the replies without storing their content."""

    async def confirm_changes(self) -> Confirmations:
        """Send this node's changes now, waiting a few seconds at most."""

    def list_peer_states(self) -> list[PeerState]:
        """Return the outcome of the last round with each peer."""

    def wake(self, name: str | None = None) -> None:
        """Request a round with all peers, or with the named one. Naming a peer also ends its backoff."""

    def close(self) -> None:
        """Stop any running rounds."""


class SyncHandle:
    """Holds an application's sync loop. A cluster member attaches one. A device has one while its hub file exists."""

    def __init__(self) -> None:
        self._loop: Syncing | None = None
        self._device: tuple[str, Callable[[], Syncing]] | None = None
        self._file_version: tuple[int, int] | None = None
        self._check_at = 0.0
        self._changing = threading.Lock()
        # State kept between exchanges: the vote reasons to request from each member, and the origins whose wrong clock
        # was already reported.
        self.missing_reasons: dict[str, MissingReasons] = {}
        self.reported_clocks: set[str] = set()
        # The erased facts not yet scrubbed at the last check, and since when. None before the first exchange.
        self.unscrubbed: tuple[list[str], float] | None = None

    def attach(self, loop: Syncing) -> None:
        """Use a cluster member's loop, and stop following the hub file."""
        self.close()
        self._loop = loop

    def follow_hub_file(self, path: Path, open_loop: Callable[[], Syncing]) -> None:
        """Run a loop from `open_loop` while `path` exists, and restart it whenever the file changes."""
        if self._loop is None:
            self._device = str(path), open_loop
            self.refresh()

    def current_loop(self) -> Syncing | None:
        if time.monotonic() >= self._check_at:
            self.refresh()
        return self._loop

    def refresh(self) -> None:
        """Check the hub file now, and start or stop the loop accordingly."""
        with self._changing:
            if self._device is not None and (version := _read_file_version(self._device[0])) != self._file_version:
                old = self._loop
                self._loop = None if version is None else self._device[1]()
                self._file_version = version
                if old is not None:
                    old.close()
            self._check_at = time.monotonic() + HUB_FILE_CHECK_SECONDS

    async def watch_hub_file(self) -> None:
        """Poll the hub file until cancelled. An idle server gets no requests that would trigger the check."""
        while self._device is not None:
            await asyncio.sleep(IDLE_CHECK_SECONDS)
            self.current_loop()

    async def sync_now(self, progress: Progress = ignore_progress) -> dict[str, RoundResult | CortexError]:
        return {} if self._loop is None else await self._loop.sync_now(progress)

    async def ask_peers(self, message: SyncMessage) -> dict[str, SyncMessage | CortexError]:
        return {} if self._loop is None else await self._loop.ask_peers(message)

    async def confirm_changes(self) -> Confirmations:
        """Send this node's changes now, and report which peers have them."""
        return Confirmations() if self._loop is None else await self._loop.confirm_changes()

    def peer_states(self) -> list[PeerState]:
        return [] if self._loop is None else self._loop.list_peer_states()

    def close(self) -> None:
        with self._changing:
            old = self._loop
            self._loop = None
            self._device = None
        if old is not None:
            old.close()


def _read_file_version(path: str) -> tuple[int, int] | None:
    try:
        status = os.stat(path)  # noqa: PTH116  # a hot path; creating a Path costs more than the stat call
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns
