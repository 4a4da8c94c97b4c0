"""Folder imports: the confirmation for large folders, and `--watch`."""

import os
import signal
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.load_settings import load
from cortex.cli.output import imports
from cortex.cli.run import call_operation, follow_project, print_result
from cortex.documents.formats.sources.collect import STANDARD_INPUT
from cortex.documents.formats.sources.folders import FolderListing
from cortex.documents.imports.import_request import ImportFiles
from cortex.documents.imports.import_sources import sum_reports
from cortex.errors import CortexError, Invalid

IMPORT_PLAN_FILES = 200
IMPORT_PLAN_BYTES = 20 << 20

WATCH_PAUSE_SECONDS = 0.5
# Each pause is at least this many times as long as the preceding work, so large folders are polled less often.
_PAUSE_PER_WORK = 30


def confirm_plan(paths: Sequence[str], *, ask: bool) -> bool:
    """Print the size of a large import and return whether to continue. Ask only at a terminal."""
    listings = {path: FolderListing(Path(path)) for path in filter(os.path.isdir, paths)}
    stamps = read_stamps(file for listing in listings.values() for file in listing.files)
    size = sum(stamp.size for stamp in stamps.values() if stamp)
    if len(stamps) <= IMPORT_PLAN_FILES and size <= IMPORT_PLAN_BYTES:
        return True
    skipped = [each for listing in listings.values() for each in listing.passed_over]
    plan = f"plan: read {format_count(len(stamps), 'file')} ({size / 1e6:.1f} MB) in {', '.join(listings)}"
    terminal.note([terminal.one_line(f"{plan}, skip {len(skipped)}; pass --dry-run for a preview")])
    if not ask or not terminal.is_interactive():
        return True
    terminal.note(imports.format_skipped_files(skipped))
    if terminal.confirm("Import these files?"):
        return True
    terminal.note(["nothing was imported"])
    return False


def watch_paths(request: ImportFiles, options: Globals) -> int:
    """Import files and folders, then import their changes until the process is stopped."""
    from cortex.documents.following.files import stands_alone  # other imports do not need this module

    if request.dry_run or request.name or not STANDARD_INPUT.isdisjoint(request.paths):
        raise Invalid("cannot combine --watch with standard input, --name or --dry-run", "omit one of them")
    settings = load(options).settings
    if request.project is None:
        follow_project(settings)
    request = structs.replace(request, end_missing=True)
    folders = list(filter(os.path.isdir, request.paths))

    def list_files() -> list[Path]:
        named = [Path(path) for path in request.paths if path not in folders]
        return [*named, *(file for folder in folders for file in FolderListing(Path(folder)).files)]

    def import_changed(changed: Collection[Path]) -> None:
        if missing := [folder for folder in folders if not os.access(folder, os.R_OK)]:
            # The folder may be on an unmounted disk, so its files must not be treated as deleted.
            raise Invalid(f"cannot read the folder {missing[0]}", "restore it, or mount its disk")
        present = [str(path) for path in list_files() if path in changed and os.access(path, os.F_OK)]
        # Import the whole folder if a file was deleted, depends on others, or might be a settings file.
        can_import_singly = len(present) == len(changed) <= limits.IMPORT_FILES_MAX and all(map(stands_alone, changed))
        can_import_singly = can_import_singly and all(map(str.isprintable, present))
        report = call_operation(settings, structs.replace(request, paths=present) if can_import_singly else request)
        changed_files = [file for file in report.files if file.stored or file.revised or file.ended or file.failed]
        if changed_files:
            print_result(sum_reports(report.project, changed_files, [], dry_run=False), as_json=options.json)

    stamps = read_stamps(list_files())
    code = print_result(call_operation(settings, request), as_json=options.json)
    if not all(os.access(path, os.F_OK) for path in request.paths):
        return code
    watch_files(stamps, list_files, import_changed)
    return 0


class FileStamp(NamedTuple):
    """The file attributes that reveal a change."""

    modified_ns: int
    size: int
    inode: int


ListFiles = Callable[[], Iterable[Path]]
ImportChanged = Callable[[Collection[Path]], None]


def read_stamps(paths: Iterable[Path]) -> dict[Path, FileStamp | None]:
    return {path: _read_stamp(path) for path in paths}


def watch_files(
    imported: Mapping[Path, FileStamp | None], list_files: ListFiles, import_changed: ImportChanged
) -> None:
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
