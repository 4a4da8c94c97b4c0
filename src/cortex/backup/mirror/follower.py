"""The loop that keeps the mirror up to date. It retries after SurrealDB errors until it is stopped."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator

from cortex.backup.mirror.lock import is_awaited, try_following
from cortex.backup.mirror.session import MirrorSession, lock_session
from cortex.errors import Conflict, CortexError
from cortex.settings import Settings

POLL_SECONDS = 1.0
# Poll rarely, because the code worker does its background work only while no jobs arrive.
CODE_POLL_SECONDS = 5.0
RETRY_SECONDS_MAX = 30.0
# Syncing code pauses after this long, so that facts are not delayed.
CODE_TURN_SECONDS = 2.0
_INTERRUPT_CHECK_SECONDS = 0.1
_REMEMBERED_NOTES = 100


class MirrorFollower:
    """A continuous sync. `report` is called once per distinct note or error, and `derive` before each round."""

    def __init__(
        self, settings: Settings, report: Callable[[str], None], derive: Callable[[], None] = lambda: None
    ) -> None:
        self.stopping = threading.Event()
        self._settings = settings
        self._report = report
        self._derive = derive
        self._reported: deque[str] = deque(maxlen=_REMEMBERED_NOTES)
        self._code_due = 0.0
        self._retry_seconds = 0.0

    def run(self) -> None:
        while not self.stopping.wait(self._retry_seconds):
            try:
                self._follow()
            except CortexError as error:
                self._report_new_notes([f"Sync failed and will be retried: {error}"])
                self._retry_seconds = min(2 * self._retry_seconds or POLL_SECONDS, RETRY_SECONDS_MAX)

    def _follow(self) -> None:
        """Sync until stopped.

        The mirror stays open unless another process waits for it, because the embedded engine is slow to open.
        """
        folder = self._settings.mirror_folder
        with try_following(folder) as is_ours:
            if not is_ours:
                raise Conflict("another process is already following this mirror")
            while not self.stopping.is_set():
                with lock_session(self._settings) as session:
                    for _ in self._run_rounds(session):
                        if self.stopping.is_set() or is_awaited(folder):
                            break

    def _run_rounds(self, session: MirrorSession) -> Iterator[object]:
        """Sync forever, yielding at each point where it is safe to stop."""
        while True:
            self._derive()
            yield from session.sync_facts()
            if time.monotonic() >= self._code_due:
                yield from self._take_code_turn(session)
            if self._retry_seconds:
                self._reported.clear()
                session.notes.append("Syncing has resumed.")
            self._report_new_notes(session.notes)
            session.notes = []
            self._retry_seconds = 0.0
            pause_ends = time.monotonic() + POLL_SECONDS
            while time.monotonic() < pause_ends:
                yield self.stopping.wait(_INTERRUPT_CHECK_SECONDS)

    def _take_code_turn(self, session: MirrorSession) -> Iterator[object]:
        started = time.monotonic()
        for scope in session.sync_code():
            yield scope
            # Pause only while syncing dependencies, which are slow and come last. An earlier pause could starve them.
            if scope.endswith("dependencies") and time.monotonic() - started > CODE_TURN_SECONDS:
                return
        self._code_due = time.monotonic() + CODE_POLL_SECONDS

    def _report_new_notes(self, notes: list[str]) -> None:
        for note in notes:
            if note not in self._reported:
                self._report(note)
                self._reported.append(note)
