"""Automatic confirmation of the clock, so that votes continue after a month without any.

The vote ledger rejects an event that is more than 30 days after the last one, since the clock may be wrong. Cortex
signs the admin's confirmation by itself if other evidence agrees with the clock.
"""

from contextlib import suppress
from datetime import date
from itertools import pairwise

from cortex.base import limits, times
from cortex.db.connect import Tx
from cortex.errors import Conflict
from cortex.ledger import chain
from cortex.ops import clock_check, journal
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.trust.ops.agents import signing
from cortex.trust.ops.votes import policies
from cortex.trust.votes import log as logs
from cortex.trust.votes.log import Log

# Entry 0 only starts a log, as every restore does.
_DAYS = "SELECT DISTINCT substr(ts, 1, 10) AS day FROM transactions WHERE ts > ? AND ts <= ? AND idx > 0 ORDER BY day"


async def confirm_evident_time(ctx: Context) -> None:
    """Confirm the clock after a gap that evidently passed. Raises Forbidden if the admin key is missing or locked."""

    def is_due(tx: Tx) -> bool:
        log = logs.get_log(tx)
        return log is not None and logs.is_clock_jump(log, ctx.now()) and is_time_evident(tx, log, ctx.now())

    if await ctx.database.read(is_due):
        with suppress(Conflict):  # another process has just confirmed it
            await policies.confirm_clock.run(ctx, policies.ConfirmClock())


def can_confirm(tx: Tx, settings: Settings, log: Log, now: str) -> bool:
    """Check whether the next event would confirm the clock by itself."""
    has_key = signing.is_usable(signing.get_admin_key_file(settings, log.origin), settings)
    return has_key and is_time_evident(tx, log, now)


def is_time_evident(tx: Tx, log: Log, now: str) -> bool:
    """Check for evidence that the time since the last event of the vote ledger really passed."""
    if now >= clock_check.CLOCK_END:
        return False
    return _has_second_clock(tx, now) or _has_steady_changes(tx, log.ts, now)


def _has_second_clock(tx: Tx, now: str) -> bool:
    if journal.read_ordering(tx) == "cluster":
        # A member sends no event unless the clocks of a majority agree with its own.
        return len(journal.list_unformed_members(tx)) > 1
    day = (times.add_seconds(now, seconds=-86_400), times.add_seconds(now, seconds=86_400))
    rows = tx.execute("SELECT origin FROM ledger_log WHERE ts BETWEEN ? AND ?", day)
    nodes = {chain.parse_node_name(str(origin)) for (origin,) in rows}
    own = chain.find_active_log(tx)
    return own is not None and bool(nodes - {chain.parse_node_name(own.origin)})


def _has_steady_changes(tx: Tx, since: str, now: str) -> bool:
    """Check that facts changed recently, and that no pause before that was longer than a holiday.

    This machine's clock may have dated all of them, so the limit on a pause is also the limit on an undetected error.
    """
    days = [date.fromisoformat(since[:10])]
    days += [date.fromisoformat(str(day)) for (day,) in tx.execute(_DAYS, (since, now))]
    is_recent = (date.fromisoformat(now[:10]) - days[-1]).days < limits.CLOCK_JUMP_DAYS
    return is_recent and all((later - earlier).days <= limits.HOLIDAY_DAYS_MAX for earlier, later in pairwise(days))
