"""A server's record of the facts that it sent. A request only queues an entry in memory, and a thread writes it."""

import json
import logging
import threading
import time
from collections.abc import Iterable

from msgspec import structs

from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.errors import CortexError
from cortex.sessions.activity.events import FactRef, RecordedEvent, SentReply
from cortex.sessions.activity.record import EVERYONE, REPEAT_SECONDS, ActivityRecord
from cortex.settings import Settings

# A killed server loses the entries of this much time.
FLUSH_SECONDS = 1
PENDING_MAX = 20_000
# The number of recent entries that are remembered in order to skip their repeats.
REMEMBERED_MAX = 50_000

_QUICK_IDS_MAX = 300
_ERASED = "SELECT f.id FROM json_each(?) AS sent JOIN fact AS f ON f.id = sent.value WHERE f.erased_at IS NOT NULL"

logger = logging.getLogger("cortex.activity")


class SentRecorder:
    """The writer of one server process. A restart or another worker may record a repeat, which readers merge."""

    def __init__(self, settings: Settings, database: Database) -> None:
        self.is_on = settings.serve_activity == "on"
        self._record = ActivityRecord.locate_sent(settings)
        self._database = database
        self._pending: dict[SentReply, str] = {}
        self._written: dict[RecordedEvent, set[FactRef]] = {}
        self._written_count = 0
        self._tidy_at = 0.0
        self._has_gap = False
        self._flushing = threading.Lock()
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="cortex-sent", daemon=True)
        self._thread.start()

    def add(self, reply: SentReply, now: str) -> None:
        if len(self._pending) < PENDING_MAX:
            self._pending.setdefault(reply, now)
        else:
            self._has_gap = True

    def close(self) -> None:
        self._ending.set()
        self._thread.join()

    def flush(self) -> None:
        """Write the queued entries. If that fails, drop them and flag a gap. Do not call it on an event loop."""
        with self._flushing:
            # Requests keep adding to the queue, so it cannot be iterated or replaced.
            replies = [self._pending.popitem() for _ in range(len(self._pending))]
            try:
                self._tidy_if_due()
                if events := self._omit_repeats(reversed(replies)):
                    self._write(events)
            except (OSError, CortexError) as error:
                logger.warning("cannot update the record of sent facts: %s", error)
                self._forget_written()
                self._has_gap = True
            if self._has_gap:  # on a full disk even the flag may have to wait
                self._has_gap = not self._record.set_flag("gap", EVERYONE)

    def _run(self) -> None:
        while not self._ending.wait(FLUSH_SECONDS):
            self.flush()
        self.flush()

    def _tidy_if_due(self) -> None:
        """Enforce the retention, also on an idle server, and tell readers whether the record is on."""
        if time.monotonic() < self._tidy_at:
            return
        self._tidy_at = time.monotonic() + REPEAT_SECONDS
        self._forget_written()
        if not self.is_on:
            self._record.set_flag("off", EVERYONE)
        elif self._record.has_flag("off", EVERYONE):
            self._has_gap = True
            self._record.clear_flag("off", EVERYONE)
        self._record.enforce_limits()

    def _omit_repeats(self, replies: Iterable[tuple[SentReply, str]]) -> list[RecordedEvent]:
        if self._written_count > REMEMBERED_MAX:
            self._forget_written()
        events = []
        for reply, at in replies:
            written = self._written.setdefault(reply.recipient, set())
            if written.issuperset(reply.refs):
                continue
            new = tuple(ref for ref in reply.refs if ref not in written)
            written.update(ref for ref in new if ref.revision)  # without a number, it may mean another one next time
            self._written_count += len(new)
            events.append(structs.replace(reply.recipient, at=at, shown=new))
        return events

    def _forget_written(self) -> None:
        self._written.clear()
        self._written_count = 0

    def _write(self, events: list[RecordedEvent]) -> None:
        """Append the events. A `forget` in any process cleans the files after its commit, but cannot reach a queue."""
        fact_ids = {ref.id for event in events for ref in event.shown}
        if erased := self._select_erased(fact_ids):
            events = [
                structs.replace(one, shown=tuple(ref for ref in one.shown if ref.id not in erased)) for one in events
            ]
        try:
            self._record.extend(event for event in events if event.shown)
        finally:
            self._record.remove_facts(self._select_erased(fact_ids - erased))

    def _select_erased(self, fact_ids: set[str]) -> set[str]:
        def read(tx: Tx) -> set[str]:
            return {str(fact_id) for (fact_id,) in tx.execute(_ERASED, (json.dumps(list(fact_ids)),))}

        # On a quiet server, waking a reader thread would cost more than the lookup.
        erased = self._database.try_read_now(read) if len(fact_ids) <= _QUICK_IDS_MAX else None
        return self._database.read_blocking(read) if erased is None else erased
