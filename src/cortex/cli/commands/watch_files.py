"""Files that are imported again when they change, until somebody says stop."""

import signal
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from cortex.base.plurals import counted
from cortex.cli import terminal
from cortex.errors import CortexError

WATCH_PAUSE_SECONDS = 0.5
# A pause is at least so many times as long as the work before it: a large folder is looked at less often.
_PAUSE_PER_WORK = 30


class FileStamp(NamedTuple):
    """What tells a file from itself before a change."""

    modified_ns: int
    size: int
    inode: int


ListFiles = Callable[[], Iterable[Path]]
ImportChanged = Callable[[Collection[Path]], None]


def file_stamps(paths: Iterable[Path]) -> dict[Path, FileStamp | None]:
    """How files are now; None for one that is not there."""
    return {path: _stamp(path) for path in paths}


def watch(imported: Mapping[Path, FileStamp | None], list_files: ListFiles, import_changed: ImportChanged) -> None:
    """Hand on the files that were changed, added or deleted since they were `imported`.

    Returns when the process is interrupted or told to end.
    """
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    there = sum(stamp is not None for stamp in imported.values())
    try:
        terminal.note([f"watching {counted(there, 'file')} and what is new beside them; Ctrl-C ends it"])
        _poll(dict(imported), list_files, import_changed)
    except KeyboardInterrupt:
        terminal.note(["watching ended"])


def _poll(imported: dict[Path, FileStamp | None], list_files: ListFiles, import_changed: ImportChanged) -> None:
    before, last_error, next_listing, pause = dict(imported), "", 0.0, 0.0
    while True:
        time.sleep(max(WATCH_PAUSE_SECONDS, pause))
        try:
            started = time.thread_time()
            if time.monotonic() >= next_listing:
                imported = dict.fromkeys(list_files()) | {path: stamp for path, stamp in imported.items() if stamp}
                next_listing = time.monotonic() + _PAUSE_PER_WORK * (time.thread_time() - started)
                started = time.thread_time()
            now = file_stamps(imported)
            pause = _PAUSE_PER_WORK * (time.thread_time() - started)
            # Not while it is still written: it has to be the same as at the last look.
            changed = {path: stamp for path, stamp in now.items() if imported[path] != stamp == before.get(path)}
            before = now
            if changed:
                import_changed(changed)
            imported |= changed
            last_error = ""
        except CortexError as error:
            # Such as a node that is away: the files stay to be imported.
            if last_error != error.message:
                last_error = error.message
                terminal.note([f"error ({error.kind}): {terminal.one_line(last_error)}", "  it is tried again"])


def _stamp(path: Path) -> FileStamp | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return FileStamp(found.st_mtime_ns, found.st_size, found.st_ino)
