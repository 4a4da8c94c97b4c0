"""Polling of imported files, so that they are imported again when they change."""

import signal
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from cortex.base.plurals import format_count
from cortex.cli import terminal
from cortex.errors import CortexError

WATCH_PAUSE_SECONDS = 0.5
# Each pause is at least this many times as long as the preceding work, so large folders are polled less often.
_PAUSE_PER_WORK = 30


class FileStamp(NamedTuple):
    """The file attributes that reveal a change."""

    modified_ns: int
    size: int
    inode: int


ListFiles = Callable[[], Iterable[Path]]
ImportChanged = Callable[[Collection[Path]], None]


def read_stamps(paths: Iterable[Path]) -> dict[Path, FileStamp | None]:
    return {path: _read_stamp(path) for path in paths}


def watch(imported: Mapping[Path, FileStamp | None], list_files: ListFiles, import_changed: ImportChanged) -> None:
    """Poll the files and call `import_changed` with those changed, added or deleted since the `imported` stamps.

    Return on Ctrl-C or SIGTERM.
    """
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    file_count = sum(stamp is not None for stamp in imported.values())
    try:
        terminal.note(
            [f"watching {format_count(file_count, 'file')} for changes, and for new files; press Ctrl-C to stop"]
        )
        _poll(dict(imported), list_files, import_changed)
    except KeyboardInterrupt:
        terminal.note(["stopped watching"])


def _poll(imported: dict[Path, FileStamp | None], list_files: ListFiles, import_changed: ImportChanged) -> None:
    before = dict(imported)
    last_error = ""
    next_listing = 0.0
    pause = 0.0
    while True:
        time.sleep(max(WATCH_PAUSE_SECONDS, pause))
        try:
            started = time.thread_time()
            if time.monotonic() >= next_listing:
                imported = dict.fromkeys(list_files()) | {path: stamp for path, stamp in imported.items() if stamp}
                next_listing = time.monotonic() + _PAUSE_PER_WORK * (time.thread_time() - started)
                started = time.thread_time()
            now = read_stamps(imported)
            pause = _PAUSE_PER_WORK * (time.thread_time() - started)
            # Wait until a file is unchanged between two polls, because it may still be being written.
            changed = {path: stamp for path, stamp in now.items() if imported[path] != stamp == before.get(path)}
            before = now
            if changed:
                import_changed(changed)
            imported |= changed
            last_error = ""
        except CortexError as error:
            # For example, the server is down. The files are retried on the next poll.
            if last_error != error.message:
                last_error = error.message
                terminal.note([f"error ({error.kind}): {terminal.one_line(last_error)}", "  retrying"])


def _read_stamp(path: Path) -> FileStamp | None:
    try:
        status = path.stat()
    except OSError:
        return None
    return FileStamp(status.st_mtime_ns, status.st_size, status.st_ino)
