"""Refreshes the subscriptions of the database that the resident process's clients use."""

import contextvars
import logging
import threading
import time
from contextlib import closing, suppress

from cortex import settings
from cortex.errors import CortexError
from cortex.settings import Settings

# The time between two looks at the clients' settings, and between two refreshes.
CHECK_SECONDS = 60

logger = logging.getLogger("cortex.resident")


class ResidentRefresher:
    """Starts a refresh now and then. No client waits for it, and the process may exit during one."""

    def __init__(self) -> None:
        self._settings: Settings | None = None
        self._loaded_at = -float("inf")
        self._started_at = -float("inf")
        self._has_started = False

    def note_client(self) -> None:
        """Remember the database of the client whose command has just finished."""
        if time.monotonic() - self._loaded_at < CHECK_SECONDS:
            return
        self._loaded_at = time.monotonic()
        with suppress(CortexError):  # the command has reported it
            self._settings = settings.load()
        self.start_if_due()

    def start_if_due(self) -> None:
        chosen = self._settings
        if chosen is None or chosen.url is not None or time.monotonic() - self._started_at < CHECK_SECONDS:
            return
        self._started_at = time.monotonic()
        if any(chosen.subscriptions_folder.glob("*.json")):
            self._has_started = True
            threading.Thread(target=contextvars.Context().run, args=(self._refresh, chosen), daemon=True).start()

    def close(self) -> None:
        """Wait for a running scrub. Its first step is to stop this process, whose memory may have the erased text."""
        if self._has_started:
            from cortex.sync.ops.subscriptions.refresh import wait_for_scrubs  # most databases have no subscription

            wait_for_scrubs()

    def _refresh(self, chosen: Settings) -> None:
        from cortex.app import open_app  # the model is loaded before any command
        from cortex.sync.ops.subscriptions.refresher import refresh_subscriptions

        try:
            with closing(open_app(chosen, face="cli", cwd=chosen.home, project="user", create=False)) as app:
                refresh_subscriptions(app.context)
        except Exception:  # the next check tries again
            logger.exception("cannot refresh the subscriptions")
