"""`cortex import --discover`: what agents and people wrote down on this machine, shown first, then imported."""

import itertools
import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.plurals import counted
from cortex.base.system.invocation import current_folder
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands import watch_files
from cortex.cli.load_settings import load
from cortex.cli.output import imports
from cortex.cli.run import call_operation, follow_project, print_result
from cortex.cli.terminal import one_line
from cortex.errors import Forbidden
from cortex.importers import discovery, document_names
from cortex.importers.discovery import Discovered
from cortex.importers.document_names import NamingContext
from cortex.importers.sources.folders import SkippedFile
from cortex.ops.transfer.documents import EndDocuments, ImportedDocument, ListDocuments
from cortex.ops.transfer.import_request import FileImported, ImportFiles, report_unread
from cortex.settings import Settings, project_detection


class DiscoveredImport(Struct, frozen=True, kw_only=True):
    """A file that was found, the project that it belongs to, and what came or would come of it."""

    kind: str
    project: str
    file: FileImported


class Discovery(Struct, frozen=True, kw_only=True):
    """What was found on this machine. Unless `imported`, it is a plan: nothing was changed."""

    imported: bool
    files: list[DiscoveredImport]
    passed_over: list[SkippedFile]

    @property
    def changes(self) -> int:
        """How many facts are stored, are revised or end."""
        return sum(each.file.stored + each.file.revised + each.file.ended for each in self.files)

    @property
    def exit_code(self) -> int:
        """1 when there is something to import and it was not, or something was lost."""
        lost = any(each.file.failed for each in self.files) or any(each.unread for each in self.passed_over)
        return 1 if (self.changes and not self.imported) or lost else 0


def discover(given: Globals, *, yes: bool | None, watch: bool, allow_secret: bool) -> int:
    """Show what there is, import it once somebody says so, and go on with what changes where that is asked for.

    `yes` says so beforehand; where it is None, nobody is asked and it stays a plan.
    """
    settings = load(given).settings
    here = document_names.naming_context(current_folder(), follow_project(settings), shared=settings.url is not None)
    found, passed = discovery.discover(here)
    marks = watch_files.file_stamps(each.path for each in found)
    result = _taken_in(settings, found, passed, here, dry_run=True, allow_secret=allow_secret)
    if yes is None:
        _show(result, as_json=given.json)
        return 0
    if result.changes and not yes:
        _show(result, as_json=given.json)
        if given.json or not (terminal.is_interactive() and terminal.confirm("Import this?")):
            terminal.note(["nothing was imported: `cortex import --discover --yes` does it"])
            return result.exit_code
    told = result.changes and not yes
    if result.changes:
        result = _taken_in(settings, found, passed, here, dry_run=False, allow_secret=allow_secret)
    _show(structs.replace(result, passed_over=[]) if told else result, as_json=given.json)
    if not watch:
        return result.exit_code

    def take_in(paths: Collection[Path]) -> None:
        found, passed = discovery.discover(here)
        # A decision record can supersede the others in its folder.
        folders = {each.path.parent for each in found if each.path in paths and each.kind == "decision"}
        changed = [each for each in found if each.path in paths or each.path.parent in folders]
        result = _taken_in(settings, changed, passed, here, dry_run=False, allow_secret=allow_secret)
        if result.files:
            _show(structs.replace(result, passed_over=[]), as_json=given.json)

    watch_files.watch(marks, lambda: [each.path for each in discovery.discover(here)[0]], take_in)
    return 0


def _taken_in(
    settings: Settings,
    found: Sequence[Discovered],
    passed: Sequence[SkippedFile],
    here: NamingContext,
    *,
    dry_run: bool,
    allow_secret: bool,
) -> Discovery:
    """Import files, those of a project and a format with one request. What has nothing to say is passed over.

    What files said that are gone, or `passed` over now, ends, there and in `user`.
    """
    files: list[DiscoveredImport] = []
    over = list(passed)
    with _memory(settings, dry_run=dry_run) as chosen:
        for _, group in itertools.groupby(sorted(found, key=_together), key=_together):
            same = list(group)
            for start in range(0, len(same), limits.IMPORT_FILES_MAX):
                some = same[start : start + limits.IMPORT_FILES_MAX]
                files += _asked(chosen, some, over, dry_run=dry_run, allow_secret=allow_secret)
        has_memory = settings.url is not None or settings.db.exists()
        for project in dict.fromkeys((here.project, project_detection.USER)) if has_memory else ():
            files += _ended(chosen, passed, structs.replace(here, project=project), dry_run=dry_run)
    files.sort(key=lambda each: (each.project == project_detection.USER, each.project))
    return Discovery(imported=not dry_run, files=files, passed_over=over)


def _together(each: Discovered) -> tuple[bool, str, str]:
    return each.project == project_detection.USER, each.project, each.format


@contextmanager
def _memory(settings: Settings, *, dry_run: bool) -> Iterator[Settings]:
    """The memory to ask. Where there is none yet, a plan is made with an empty one that goes again."""
    if not dry_run or settings.url is not None or settings.db.exists():
        yield settings
        return
    with tempfile.TemporaryDirectory() as folder:
        yield structs.replace(settings, db=Path(folder) / "empty.db", node_key=None)


def _asked(
    settings: Settings, same: Sequence[Discovered], over: list[SkippedFile], *, dry_run: bool, allow_secret: bool
) -> Iterator[DiscoveredImport]:
    request = ImportFiles(
        paths=[str(each.path) for each in same],
        format=same[0].format,
        project=same[0].project,
        end_missing=True,
        dry_run=dry_run,
        allow_secret=allow_secret,
    )
    try:
        report = call_operation(settings, request)
    except Forbidden as error:
        over += [SkippedFile(path=str(each.path), reason=error.message) for each in same]
        return
    for each, file in zip(same, report.files, strict=True):
        if file.stored or file.revised or file.duplicates or file.lost or file.ended or file.error:
            yield DiscoveredImport(kind=each.kind, project=each.project, file=file)
        else:
            nothing = "no heading speaks of decisions" if each.format == "decisions" else "it says nothing"
            reason = file.skips[0].reason if file.skips and each.format != "decisions" else nothing
            over.append(SkippedFile(path=str(each.path), reason=reason))


def _ended(
    settings: Settings, passed: Sequence[SkippedFile], here: NamingContext, *, dry_run: bool
) -> Iterator[DiscoveredImport]:
    """End what files said that are gone, or that have nothing of their own to say any more."""
    cursor: str | None = None
    while True:
        try:
            page = call_operation(settings, ListDocuments(project=here.project, cursor=cursor))
            places = discovery.vanished_documents([each.name for each in page.documents], passed, here)
            request = EndDocuments(names=list(places), project=here.project, dry_run=dry_run, missing=True)
            ended = call_operation(settings, request).documents if places else []
        except Forbidden:
            return  # nothing of it was imported with this key
        for each in ended:
            yield _told(each, places[each.name], here.project)
        if page.next is None:
            return
        cursor = page.next


def _told(ended: ImportedDocument, path: Path, project: str) -> DiscoveredImport:
    file = report_unread(str(path), "markdown", ended=ended.facts)
    return DiscoveredImport(kind="passed over now" if path.exists() else "gone", project=project, file=file)


def _show(found: Discovery, *, as_json: bool) -> None:
    if as_json:
        print_result(found, as_json=True)
    else:
        terminal.say(_lines(found))


def _lines(found: Discovery) -> Iterator[str]:
    """Each file with what comes of it, what is passed over and why, and the sum."""
    dry_run = not found.imported
    for project, group in itertools.groupby(found.files, key=lambda each: each.project):
        yield f"into {one_line(project)}:"
        for each in group:
            counts = imports.counts(each.file, dry_run=dry_run)
            yield f"  {one_line(_shown(each.file.path))}  {one_line(each.kind)}  {counts}"
            yield from (f"  {line}" for line in imports.remarks(each.file))
    if found.passed_over:
        yield "passed over:"
    yield from (f"  {one_line(_shown(each.path))}: {one_line(each.reason)}" for each in found.passed_over)
    if dry_run and not found.changes:
        yield "nothing to import: all that was found is there already" if found.files else "nothing to import was found"
        return
    ended = sum(each.file.ended for each in found.files)
    stored = sum(each.file.stored + each.file.revised for each in found.files)
    said = f"{counted(stored, 'fact')} {'to import' if dry_run else 'imported'}"
    over = f", {ended} {'to end' if dry_run else 'ended'}, since what said them is gone" if ended else ""
    yield f"{said} from {counted(len(found.files), 'file')}{over}"


def _shown(path: str) -> str:
    """A path as a person would write it here."""
    for base, before in ((current_folder(), ""), (project_detection.user_home(), "~/")):
        if base is not None and Path(path).is_relative_to(base):
            return f"{before}{Path(path).relative_to(base).as_posix()}"
    return path
