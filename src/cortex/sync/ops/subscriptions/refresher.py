"""The thread that refreshes subscriptions in a server, or in any other process that keeps the database open."""

import asyncio
import json
import logging
import os
import threading

from cortex.ops.context import Context

# A subscription is refreshed about this often.
REFRESH_SECONDS = 60
_STOP_SECONDS = 1

logger = logging.getLogger("cortex.subscriptions")


class SubscriptionRefresher:
    """The refreshing thread of one open database."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="cortex-subscriptions", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        """Stop checking. A refresh that is still running fails when the database closes, and the next continues it."""
        self._ending.set()
        self._thread.join(_STOP_SECONDS)

    def _run(self) -> None:
        while not self._ending.is_set():
            if os.access(self._context.settings.subscriptions_folder, os.F_OK):
                # A slow publisher holds up only this check. The next ones skip its subscription, whose turn is taken.
                check = threading.Thread(target=self._check, name="cortex-refresh", daemon=True)
                check.start()
                check.join(REFRESH_SECONDS / 4)
            self._ending.wait(REFRESH_SECONDS / 4)

    def _check(self) -> None:
        try:
            refresh_subscriptions(self._context)
        except Exception as error:  # noqa: BLE001  # logged; the next check tries again
            if not self._ending.is_set():
                logger.warning(json.dumps({"event": "subscription", "why": str(error)}))


def refresh_subscriptions(context: Context) -> None:
    if context.database.writable:
        from cortex.sync.ops.subscriptions import schedule  # most databases have no subscription

        asyncio.run(schedule.refresh_due(context, seconds=REFRESH_SECONDS * 3 / 4))
