"""Folder imports: the confirmation for large folders, and `--watch`."""

import os
from collections.abc import Collection, Sequence
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands import watch_files
from cortex.cli.load_settings import load
from cortex.cli.output import imports
from cortex.cli.run import call_operation, follow_project, print_result
from cortex.documents.formats.sources.collect import STANDARD_INPUT
from cortex.documents.formats.sources.folders import FolderListing
from cortex.documents.imports.import_request import ImportFiles
from cortex.documents.imports.import_sources import sum_reports
from cortex.errors import Invalid

IMPORT_PLAN_FILES = 200
IMPORT_PLAN_BYTES = 20 << 20


def confirm_plan(paths: Sequence[str], *, ask: bool) -> bool:
    """Print the size of a large import and return whether to continue. Ask only at a terminal."""
    listings = {path: FolderListing(Path(path)) for path in filter(os.path.isdir, paths)}
    stamps = watch_files.read_stamps(file for listing in listings.values() for file in listing.files)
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

    stamps = watch_files.read_stamps(list_files())
    code = print_result(call_operation(settings, request), as_json=options.json)
    if not all(os.access(path, os.F_OK) for path in request.paths):
        return code
    watch_files.watch(stamps, list_files, import_changed)
    return 0
