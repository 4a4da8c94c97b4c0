"""A member's background tasks: reporting its position and clock, and trimming etcd."""

import asyncio
import time
from contextlib import suppress

import msgspec

from cortex.ops.context import Context
from cortex.sync.consensus import reports
from cortex.sync.consensus.follower import OrderFollower
from cortex.sync.consensus.reports import MemberReport
from cortex.sync.etcd.client import EtcdError

REPORT_SECONDS = 3.0
RETRY_SECONDS = 0.25
TRIM_SECONDS = 60.0


async def wait_for_event(event: asyncio.Event, seconds: float) -> bool:
    """Wait up to `seconds` for the event, then clear it. Return whether it was set."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    was_set = event.is_set()
    event.clear()
    return was_set


class Housekeeper:
    """The loop that reports this member's progress. If `failure` is set, an idle node knows that it has no majority."""

    def __init__(self, ctx: Context, follower: OrderFollower, *, compact: bool) -> None:
        self._ctx = ctx
        self._follower = follower
        self._compact = compact
        self._trimmed_at = time.monotonic()
        self._trimmed_revision = 0
        self.report_now = asyncio.Event()
        self.failure: EtcdError | None = EtcdError("no write has been confirmed yet")

    async def run(self) -> None:
        follower = self._follower
        while True:
            if follower.position.epoch is not None:
                report = MemberReport(self._ctx.now(), follower.position)
                try:
                    await follower.log.report(follower.position, msgspec.json.encode(report))
                    self.failure = None
                    if time.monotonic() - self._trimmed_at >= TRIM_SECONDS:
                        await self._trim()
                except EtcdError as error:
                    self.failure = error
            await wait_for_event(self.report_now, REPORT_SECONDS if self.failure is None else RETRY_SECONDS)

    async def _trim(self) -> None:
        self._trimmed_at = time.monotonic()
        follower = self._follower
        now = self._ctx.now()
        members = self._follower.members()
        if reports.is_clock_confirmed(follower.reports, members, follower.node, now):
            departed = [n for n, report in follower.reports.items() if n not in members and not report.agrees_with(now)]
            marks = reports.find_trim_marks(follower.reports, members, now)
            await follower.log.trim(follower.position, marks, departed)
        if self._compact and self._trimmed_revision:
            await follower.log.compact(self._trimmed_revision)
        self._trimmed_revision = await follower.log.read_revision()
