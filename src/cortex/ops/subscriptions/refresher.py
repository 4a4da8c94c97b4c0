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
            try:
                refresh_subscriptions(self._context)
            except Exception as error:  # noqa: BLE001  # logged; the next check tries again
                if not self._ending.is_set():
                    logger.warning(json.dumps({"event": "subscription", "why": str(error)}))
            self._ending.wait(REFRESH_SECONDS / 4)


def refresh_subscriptions(context: Context) -> None:
    if os.access(context.settings.subscriptions_folder, os.F_OK) and context.database.writable:
        from cortex.ops.subscriptions import schedule  # most databases have no subscription

        asyncio.run(schedule.refresh_due(context, seconds=REFRESH_SECONDS * 3 / 4))
