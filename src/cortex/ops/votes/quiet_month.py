"""Automatic confirmation of the clock, so that a person can vote after a month without votes.

The votes log rejects an event that is more than 30 days after the last one, since the clock may be wrong. A wrong clock
would leave the same gap in the facts ledger. If that ledger has no such gap, the time really passed.
"""

from contextlib import suppress
from datetime import date
from functools import partial
from itertools import pairwise

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.errors import Conflict
from cortex.ops.context import Context
from cortex.ops.votes import policies
from cortex.votes import log as logs

_DAYS = "SELECT DISTINCT substr(ts, 1, 10) AS day FROM transactions WHERE ts > ? AND ts <= ? ORDER BY day"


async def confirm_evident_time(ctx: Context) -> None:
    """Confirm the clock with the admin key if the votes log has a long gap but the facts ledger has none."""
    if ctx.caller.grant.has_all_projects and await ctx.database.read(partial(_has_evidently_passed, now=ctx.now())):
        with suppress(Conflict):  # another process has just confirmed it
            await policies.confirm_clock.run(ctx, policies.ConfirmClock())


def _has_evidently_passed(tx: Tx, now: str) -> bool:
    log = logs.get_log(tx)
    if log is None or not logs.is_clock_jump(log, now):
        return False
    days = [log.ts[:10], *(str(day) for (day,) in tx.execute(_DAYS, (log.ts, now))), now[:10]]
    gaps = (later - earlier for earlier, later in pairwise(map(date.fromisoformat, days)))
    return all(gap.days < limits.CLOCK_JUMP_DAYS for gap in gaps)
