"""Keeps the mirror up to date until it is told to stop, whatever happens to SurrealDB."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator

from cortex.backup.mirror.lock import is_awaited, try_following
from cortex.backup.mirror.session import MirrorSession, lock_session
from cortex.errors import Conflict, CortexError
from cortex.settings import Settings

POLL_SECONDS = 1.0
# The code worker does its background work only while no jobs arrive.
CODE_POLL_SECONDS = 5.0
RETRY_SECONDS_MAX = 30.0
# After so long at the code, facts have their turn again.
CODE_TURN_SECONDS = 2.0
_GLANCE_SECONDS = 0.1
_REMEMBERED_NOTES = 100


class MirrorFollower:
    """`report` gets each note and error once. `derive` is called before each round."""

    def __init__(
        self, settings: Settings, report: Callable[[str], None], derive: Callable[[], None] = lambda: None
    ) -> None:
        self.stopping = threading.Event()
        self._settings, self._report, self._derive = settings, report, derive
        self._reported: deque[str] = deque(maxlen=_REMEMBERED_NOTES)
        self._code_due = 0.0
        self._retry_seconds = 0.0

    def run(self) -> None:
        while not self.stopping.wait(self._retry_seconds):
            try:
                self._follow()
            except CortexError as error:
                self._report_new([f"Not up to date, and tried again: {error}"])
                self._retry_seconds = min(2 * self._retry_seconds or POLL_SECONDS, RETRY_SECONDS_MAX)

    def _follow(self) -> None:
        """The mirror stays open until another process waits: to open, the embedded engine reads all its files."""
        folder = self._settings.mirror_folder
        with try_following(folder) as is_ours:
            if not is_ours:
                raise Conflict("another process follows this mirror")
            while not self.stopping.is_set():
                with lock_session(self._settings) as session:
                    for _ in self._run_rounds(session):
                        if self.stopping.is_set() or is_awaited(folder):
                            break

    def _run_rounds(self, session: MirrorSession) -> Iterator[object]:
        """Never ends, and yields wherever it can be interrupted."""
        while True:
            self._derive()
            yield from session.sync_facts()
            if time.monotonic() >= self._code_due:
                yield from self._take_code_turn(session)
            if self._retry_seconds:
                self._reported.clear()
                session.notes.append("Following again.")
            self._report_new(session.notes)
            session.notes, self._retry_seconds = [], 0.0
            pause_ends = time.monotonic() + POLL_SECONDS
            while time.monotonic() < pause_ends:
                yield self.stopping.wait(_GLANCE_SECONDS)

    def _take_code_turn(self, session: MirrorSession) -> Iterator[object]:
        started = time.monotonic()
        for scope in session.sync_code():
            yield scope
            # Only dependencies take long, and they come last: stopping earlier could starve them.
            if scope.endswith("dependencies") and time.monotonic() - started > CODE_TURN_SECONDS:
                return
        self._code_due = time.monotonic() + CODE_POLL_SECONDS

    def _report_new(self, notes: list[str]) -> None:
        for note in notes:
            if note not in self._reported:
                self._report(note)
                self._reported.append(note)
