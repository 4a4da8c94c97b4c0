"""Storage of the activity record, as JSON Lines files in a private folder next to the database.

Hooks import this module, so it imports only modules that hooks load anyway.
"""

import os
import time
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.base import times
from cortex.base.system import file_lock, files
from cortex.errors import Unavailable
from cortex.sessions.activity.events import FactRef, RecordedEvent
from cortex.settings import Settings

KEEP_DAYS = 30
RECORD_BYTES_MAX = 8 << 20
SENT_BYTES_MAX = 64 << 20
# A server records a revision once in this time for each recipient.
REPEAT_SECONDS = 3_600
SEGMENT_BYTES_MAX = 512 << 10
# A fact that was shown this long ago may still be in the agent's context.
CONTEXT_SECONDS = 24 * 3_600
FLAGS_MAX = 1_000
# Each prompt flags a few processes, and every read of the record lists the folder.
PROMPTED_FLAGS_MAX = 100
# An append blocks the client. After waiting this long for the lock, drop the event and set the `gap` flag.
APPEND_WAIT_SECONDS = 0.05
# The client name of a flag that applies to every client.
EVERYONE = "all.clients"

# With more ids than this, decoding a file is faster than searching it for each id.
_SEARCHED_IDS_MAX = 20
_DAY_SECONDS = 24 * 3_600
_SUFFIX = ".activity"
_SEGMENT = ".jsonl"
_DRAFT = "rewritten"
_APPEND = os.O_WRONLY | os.O_APPEND | os.O_CREAT | files.BINARY
_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(RecordedEvent).decode

type _Change = Callable[[RecordedEvent], RecordedEvent | None]


class ActivityRecord:
    """The activity record of one database on this machine.

    Each day has one file of events, which is renamed when it is full. Flags are empty files that record a time in
    their mtime. `used` is a client's last use. `gap` means that facts were shown but not recorded. `off` means
    --no-keep. `remote` means that an agent or API key is also shown facts on another machine. `cut` means that the
    size limit removed events before their time. `prompted` is the last run of the prompt hook of a client's process.
    """

    def __init__(self, folder: Path, max_bytes: int | None = None) -> None:
        self.folder = folder
        self._max_bytes = max_bytes or RECORD_BYTES_MAX
        self._prefix = f"{folder}{os.sep}"

    @classmethod
    def locate(cls, settings: Settings) -> ActivityRecord:
        """Return the record of the configured database. Each remote server has a separate record."""
        node = "" if settings.url is None else f"-{_hash_text(settings.url.rstrip('/'))}"
        return cls(settings.db.with_name(f"{settings.place.db.name}{_SUFFIX}{node}"))

    @classmethod
    def locate_sent(cls, settings: Settings) -> ActivityRecord:
        """Return the record of the facts that a server of the configured database sent to its clients."""
        return cls(settings.db.with_name(f"{settings.place.db.name}{_SUFFIX}-sent"), SENT_BYTES_MAX)

    def append(self, event: RecordedEvent) -> None:
        """Add an event. If it cannot be written, set the `gap` flag instead of raising."""
        try:
            with self._lock(APPEND_WAIT_SECONDS):
                self._write_line(event)
        except OSError, Unavailable:
            self.set_flag("gap", event.client)

    def extend(self, events: Iterable[RecordedEvent]) -> None:
        """Add events, waiting for the lock. Raises OSError, Unavailable."""
        with self._lock(None):
            for event in events:
                self._write_line(event)

    def _write_line(self, event: RecordedEvent) -> None:
        path = f"{self._prefix}{event.at[:10]}{_SEGMENT}"
        # The newline comes first, so that a line truncated by a full disk does not corrupt the next one.
        line = b"\n" + _encode(event)
        handle = os.open(path, _APPEND, 0o600)
        try:
            written, size = os.write(handle, line), os.fstat(handle).st_size
        finally:
            os.close(handle)
        # On Windows these fail while a reader has a file open. The event is stored, and a later one tidies up.
        with suppress(PermissionError):
            if size > SEGMENT_BYTES_MAX:
                Path(path).rename(f"{self._prefix}{event.at[:10]}-{time.time_ns()}{_SEGMENT}")
            if size == written:
                self._prune()
        if written < len(line):
            raise OSError("the disk is full")

    def enforce_limits(self) -> None:
        """Delete old files without waiting for the next event. Raises OSError, Unavailable."""
        if self._list_segments():
            with self._lock(None):
                self._prune()

    def read_events(self) -> list[RecordedEvent]:
        """Return the events of the last KEEP_DAYS days, oldest first. Raises OSError, Unavailable."""
        first = find_first_kept_time()
        events = [event for data in self.read_segments() for event in decode_lines(data) if event.at >= first]
        return sorted(events, key=lambda event: event.at)

    def read_latest(self, after: str) -> list[RecordedEvent]:
        """Return the events after a time, oldest first, without decoding earlier ones. Raises OSError."""
        events: list[RecordedEvent] = []
        for path in reversed(self._list_segments()):
            data = path.read_bytes()
            end = len(data)
            while end > 0:
                start = max(0, data.rfind(b"\n", 0, end))
                for event in decode_lines(data[start:end]):
                    if event.at <= after:
                        return events[::-1]
                    events.append(event)
                end = start
        return events[::-1]

    def read_segments(self) -> list[bytes]:
        """Return the content of each event file. Raises OSError, Unavailable."""
        for _ in range(3):
            paths = self._list_segments()
            with suppress(FileNotFoundError):
                contents = [path.read_bytes() for path in paths]
                if paths == self._list_segments():  # otherwise a full file was renamed during the read
                    return contents
        with self._lock(None):
            return [path.read_bytes() for path in self._list_segments()]

    def remove_facts(self, fact_ids: Collection[str]) -> None:
        """Remove all references to these facts. Drop any event that becomes empty. Raises OSError, Unavailable."""
        removed_ids = frozenset(fact_ids)

        def strip_refs(event: RecordedEvent) -> RecordedEvent | None:
            shown = tuple(ref for ref in event.shown if ref.id not in removed_ids)
            changed = tuple(ref for ref in event.changed if ref.id not in removed_ids)
            if (shown, changed) == (event.shown, event.changed):
                return event
            return structs.replace(event, shown=shown, changed=changed) if shown or changed else None

        def may_mention(data: bytes) -> bool:
            return len(removed_ids) > _SEARCHED_IDS_MAX or any(fact_id.encode() in data for fact_id in removed_ids)

        if removed_ids:
            self._rewrite(strip_refs, may_mention)

    def rename_capture(self, old_id: str, new_id: str) -> None:
        """Point the events in which a hook saved a fact to that fact's copy. Raises OSError, Unavailable."""

        def rename(event: RecordedEvent) -> RecordedEvent:
            if event.kind != "capture":
                return event
            return structs.replace(
                event, changed=tuple(FactRef(new_id) if ref.id == old_id else ref for ref in event.changed)
            )

        self._rewrite(rename, lambda data: old_id.encode() in data)

    def remove_events(self, is_unwanted: Callable[[RecordedEvent], bool]) -> None:
        """Remove the events for which `is_unwanted` is true. Raises OSError, Unavailable."""
        self._rewrite(lambda event: None if is_unwanted(event) else event, lambda _data: True)

    def set_flag(self, kind: str, name: str) -> bool:
        """Set a flag to the current time. Return False if it cannot be written."""
        path = f"{self._prefix}{name}.{kind}"
        try:
            try:
                os.utime(path)
            except FileNotFoundError:
                os.close(self._create(path))
        except OSError:
            return False
        return True

    def has_flag(self, kind: str, name: str) -> bool:
        return os.access(f"{self._prefix}{name}.{kind}", os.F_OK)

    def clear_flag(self, kind: str, name: str) -> None:
        """Remove a flag. Raises OSError."""
        Path(f"{self._prefix}{name}.{kind}").unlink(missing_ok=True)

    def read_flags(self, kind: str) -> dict[str, float]:
        """Return the Unix time of each flag of this kind, by name. Raises OSError."""
        flags = {}
        for path in self._list_files(f".{kind}"):
            with suppress(FileNotFoundError):
                flags[path.stem] = path.stat().st_mtime
        return flags

    def mark_prompt_hook(self, client: str, processes: Iterable[int]) -> None:
        """Tell the MCP server of a client's process that a hook delivers its corrections."""
        for process in processes:
            self.set_flag("prompted", f"{client}.{process}")
        with suppress(OSError):  # the next prompt tidies up
            self._limit_flags("prompted", PROMPTED_FLAGS_MAX)

    def has_prompt_hook(self, client: str, process: int, since: float) -> bool:
        """Check whether the hook has run since a Unix time. An earlier process may have had the same id."""
        try:
            return os.stat(f"{self._prefix}{client}.{process}.prompted").st_mtime >= since  # noqa: PTH116 - faster
        except OSError:
            return False

    def _list_files(self, suffix: str) -> list[Path]:
        try:
            return sorted(path for path in self.folder.iterdir() if path.suffix == suffix)
        except FileNotFoundError:
            return []

    def _list_segments(self) -> list[Path]:
        """List the event files, oldest first. A day's full files sort before its current one."""
        return self._list_files(_SEGMENT)

    def _create(self, path: str) -> int:
        try:
            return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        except FileNotFoundError:
            # The database's folder may not exist if a remote server is used.
            self.folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.folder.mkdir(mode=0o700, exist_ok=True)
            return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)

    @contextmanager
    def _lock(self, seconds: float | None) -> Iterator[None]:
        handle = self._create(f"{self._prefix}lock")
        try:
            with file_lock.hold_lock(handle, "the activity record", seconds=seconds):
                yield
        finally:
            os.close(handle)

    def _prune(self) -> None:
        """Delete the files that exceed the age or size limit. The caller must hold the lock."""
        now = time.time()
        total = SEGMENT_BYTES_MAX
        first_day = find_first_kept_time()[:10]
        for path in reversed(self._list_segments()):
            stat = path.stat()
            total += stat.st_size
            if path.name < first_day:
                path.unlink()
            elif total > self._max_bytes:
                self.set_flag("cut", EVERYONE)
                if now - stat.st_mtime < CONTEXT_SECONDS:
                    self.set_flag("gap", EVERYONE)
                path.unlink()
        for kind in ("used", "gap", "remote"):
            self._limit_flags(kind, FLAGS_MAX)

    def _limit_flags(self, kind: str, count_max: int) -> None:
        flags = self.read_flags(kind)
        for name in sorted(flags, key=flags.__getitem__)[:-count_max]:
            self.clear_flag(kind, name)

    def _rewrite(self, change: _Change, is_affected: Callable[[bytes], bool]) -> None:
        """Apply `change` to every event. The lock is released after each file, so that appends can continue."""
        done: set[Path] = set()
        # Process the current file first. If it is renamed before that happens, the second pass finds it.
        for _ in range(2):
            for path in reversed([path for path in self._list_segments() if path not in done]):
                done.add(path)
                with self._lock(None), suppress(FileNotFoundError):
                    # a temporary file left by a crash may contain fact ids
                    (self.folder / _DRAFT).unlink(missing_ok=True)
                    if is_affected(path.read_bytes()):
                        self._rewrite_segment(path, change)

    def _rewrite_segment(self, path: Path, change: _Change) -> None:
        before = path.read_bytes()
        stat = path.stat()
        after = b"".join(b"\n" + _encode(changed) for event in decode_lines(before) if (changed := change(event)))
        if not after:
            files.remove_file(path)
        elif after != before:
            draft = self.folder / _DRAFT
            os.close(self._create(str(draft)))
            draft.write_bytes(after)
            os.utime(draft, ns=(stat.st_atime_ns, stat.st_mtime_ns))
            files.move_file(draft, path)


def find_first_kept_time() -> str:
    return times.add_seconds(times.now(), seconds=-KEEP_DAYS * _DAY_SECONDS)


def decode_lines(data: bytes) -> Iterator[RecordedEvent]:
    for line in data.split(b"\n"):
        try:
            event = _decode(line)
        except msgspec.DecodeError, UnicodeDecodeError:
            continue
        if times.is_stored(event.at):
            yield event


def list_records(settings: Settings) -> list[ActivityRecord]:
    """Return the activity records of the database and of the remote servers that use the same private database."""
    prefix = f"{settings.place.db.name}{_SUFFIX}"
    try:
        return [ActivityRecord(path) for path in settings.db.parent.iterdir() if _is_record(path, prefix)]
    except FileNotFoundError:
        return []


def make_project_flag_name(client: str, project: str) -> str:
    return f"{client}.{_hash_text(project)}"


def _is_record(path: Path, prefix: str) -> bool:
    return path.name.startswith(prefix) and path.is_dir()


def _hash_text(text: str) -> str:
    return f"{zlib.crc32(text.encode(errors='replace')):08x}"
