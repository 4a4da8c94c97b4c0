"""The `cortex import --discover` command, which finds notes on this machine, previews, imports and follows them."""

import asyncio
import itertools
import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import apsw
from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands import import_leftovers, watch_files
from cortex.cli.commands.import_following import DiscoveredSources
from cortex.cli.commands.import_leftovers import OtherMarkdown, shorten_path
from cortex.cli.load_settings import load
from cortex.cli.output import imports
from cortex.cli.run import call_operation, follow_project, note_team_memory, print_result
from cortex.cli.terminal import one_line
from cortex.db.connect import connect_reader
from cortex.errors import CortexError, Forbidden
from cortex.importers import discovery
from cortex.importers.discovery import Discovered
from cortex.importers.sources.folders import SkippedFile
from cortex.ingest import privacy
from cortex.ingest.following.source_run import SourceRun
from cortex.ingest.imports.documents import EndDocuments, ImportedDocument, ListDocuments
from cortex.ingest.imports.import_request import FileImported, ImportFiles, ImportReport, report_unread
from cortex.ingest.imports.renamed_folders import build_folder_naming
from cortex.integrations import past_sessions
from cortex.memory.projects import private_record
from cortex.memory.projects.project_location import LOCATION_BUSY_MS
from cortex.memory.sessions import turns
from cortex.ops.consistency import suspend_following
from cortex.settings import Settings, known_folders, project_detection
from cortex.settings.document_naming import NamingContext, escape_name

# The plan shows this many facts of each file.
DISCOVER_FACTS_SHOWN = 40
_WITHOUT_GIT = "notes are found only among the files that git tracks: add yours with `cortex import --follow PATH`"


class DiscoveredImport(Struct, frozen=True, kw_only=True):
    """A discovered file, its project, and the actual or planned result of importing it.

    In a preview, `facts` has the start of each fact in a file with changes.
    """

    kind: str
    project: str
    file: FileImported
    facts: list[str] = []
    private: bool = False


class Discovery(Struct, frozen=True, kw_only=True):
    """The files found on this machine. If `imported` is false, this is a preview and nothing was changed."""

    imported: bool
    files: list[DiscoveredImport]
    passed_over: list[SkippedFile]
    other_markdown: list[OtherMarkdown] = []

    @property
    def changes(self) -> int:
        """The number of facts that are stored, revised or ended."""
        return sum(each.file.stored + each.file.revised + each.file.ended for each in self.files)

    @property
    def exit_code(self) -> int:
        """1 if pending changes were not imported or some content could not be read, otherwise 0."""
        lost = any(each.file.failed for each in self.files) or any(each.unread for each in self.passed_over)
        return 1 if (self.changes and not self.imported) or lost else 0


def discover(options: Globals, *, yes: bool | None, watch: bool, allow_secret: bool, replace: bool) -> int:
    """Preview the discovered files, import them after a confirmation, and optionally watch them for changes.

    `yes` skips the confirmation. If it is None, only print the preview.
    """
    settings = load(options).settings
    naming = build_folder_naming(
        settings, get_current_folder(), follow_project(settings), shared=settings.url is not None
    )
    terminal.note([] if options.json else note_team_memory(settings))
    git_files = privacy.list_git_files(naming.root)
    if naming.root and git_files is None:
        terminal.note([] if options.json else [_WITHOUT_GIT])
    discovered, skipped = privacy.discover_files(naming, git_files)
    stamps = watch_files.read_stamps(each.path for each in discovered)
    followed = DiscoveredSources(settings, naming, allow_secret=allow_secret, replaces=replace)
    run = partial(_import_discovered, settings, naming=naming, followed=followed, allow_secret=allow_secret)
    others = import_leftovers.list_other_markdown(settings, naming, discovered, skipped)
    result = structs.replace(run(discovered, skipped, dry_run=True), other_markdown=others)
    terminal.note([] if options.json else map(one_line, followed.notes))
    session_notes = [] if options.json else _describe_past_sessions(settings, naming.project)
    if yes is None:
        _print_discovery(result, as_json=options.json)
        terminal.note(session_notes)
        return 0
    if result.changes and not yes:
        _print_discovery(result, as_json=options.json)
        if options.json or not (terminal.is_interactive() and terminal.confirm("Import these files?")):
            terminal.note(["nothing was imported: run `cortex import --discover --yes` to import these files"])
            terminal.note(session_notes)
            return result.exit_code
    was_previewed = result.changes and not yes
    if result.changes or (yes and followed.is_published):
        result = structs.replace(run(discovered, skipped, dry_run=False), other_markdown=others)
    unseen = structs.replace(result, passed_over=[], other_markdown=[]) if was_previewed else result
    _print_discovery(unseen, as_json=options.json)
    imported = {each.file.path for each in result.files}
    taken = [each for each in discovered if escape_name(str(each.path)) in imported]
    notes = followed.follow(taken, is_confirmed=bool(yes)) if yes or taken else []
    if yes or was_previewed:
        notes += followed.update_hooked_notes(discovered)
    notes += [*_describe_losses(result), *session_notes]
    terminal.note([] if options.json else map(one_line, notes))
    if not watch:
        return result.exit_code

    def discover_again() -> tuple[list[Discovered], list[SkippedFile]]:
        return privacy.discover_files(naming, privacy.list_git_files(naming.root))

    def import_changed(paths: Collection[Path]) -> None:
        discovered, skipped = discover_again()
        # A decision record can supersede the others in its folder.
        folders = {each.path.parent for each in discovered if each.path in paths and each.kind == "decision"}
        changed = [each for each in discovered if each.path in paths or each.path.parent in folders]
        result = run(changed, skipped, dry_run=False)
        if result.files:
            _print_discovery(structs.replace(result, passed_over=[]), as_json=options.json)

    watch_files.watch(stamps, lambda: [each.path for each in discover_again()[0]], import_changed)
    return 0


def _describe_past_sessions(settings: Settings, project: str) -> list[str]:
    """Say how to keep the project's past sessions, unless it already has a kept conversation."""
    folder = get_current_folder()
    if known_folders.find_checkout(folder) is None:
        return []
    try:
        if settings.private_db.exists():
            with closing(connect_reader(settings.private_db, busy_timeout_ms=LOCATION_BUSY_MS)) as tx:
                if any(turns.count_kept(tx, project)):
                    return []
        files = past_sessions.find_past_sessions(settings, folder).files
    except (CortexError, apsw.Error):
        return []  # the import does not depend on this, and `cortex doctor` reports the fault
    if not files:
        return []
    sessions = format_count(len(files), "past session")
    return [f"this project also has {sessions}: to make them searchable, run `cortex install --keep-conversations`"]


def _describe_losses(result: Discovery) -> list[str]:
    """Say that the import works although it exits with 1, if it lost only single sections."""
    lost = sum(each.file.lost for each in result.files)
    if not lost or any(each.file.error for each in result.files) or any(each.unread for each in result.passed_over):
        return []
    return [f"skipped {format_count(lost, 'section')} (see above); everything else is imported and ready to use"]


def _import_discovered(
    settings: Settings,
    discovered: Sequence[Discovered],
    skipped: Sequence[SkippedFile],
    *,
    naming: NamingContext,
    followed: DiscoveredSources,
    dry_run: bool,
    allow_secret: bool,
) -> Discovery:
    """Import the files, in batches that share a project and a format. Skip files that contain no facts.

    In the current project and in `user`, also expire the facts from files that were deleted or are now skipped.
    """
    files: list[DiscoveredImport] = []
    all_skipped = list(skipped)
    preview = None
    if followed.is_published:
        tracked = [each for each in discovered if not each.is_private]
        with _report_forbidden(tracked, all_skipped):
            preview = asyncio.run(followed.preview_published())
        published = preview[0].discovered if preview else {}
        discovered = [each for each in discovered if each.is_private and escape_name(str(each.path)) not in published]
    held = followed.hold_back(discovered)
    all_skipped += held
    held_paths = {each.path for each in held}
    discovered = [each for each in discovered if str(each.path) not in held_paths]
    for _, group in itertools.groupby(sorted(discovered, key=_get_batch_key), key=_get_batch_key):
        similar = list(group)
        with _choose_database(settings, dry_run=dry_run, is_private=similar[0].is_private) as target:
            for start in range(0, len(similar), limits.IMPORT_FILES_MAX):
                batch = similar[start : start + limits.IMPORT_FILES_MAX]
                files += _import_batch(target, batch, all_skipped, naming, dry_run=dry_run, allow_secret=allow_secret)
    if settings.url is not None or settings.db.exists():
        for project in dict.fromkeys((naming.project, project_detection.USER)):
            in_project = structs.replace(naming, project=project)
            files += _end_missing_documents(settings, skipped, in_project, followed, dry_run=dry_run)
    if preview is not None:
        run, report = preview
        with _report_forbidden(list(run.discovered.values()), all_skipped):
            report = report if dry_run else asyncio.run(followed.import_published())
            listed = {each.file.path for each in files} | {each.path for each in all_skipped}
            all_skipped += [each for each in report.passed_over if each.path not in listed]
            files += _describe_published(run, report, all_skipped)
    files.sort(key=lambda each: (each.project == project_detection.USER, each.project, each.private))
    return Discovery(imported=not dry_run, files=files, passed_over=all_skipped)


def _describe_published(
    preview: SourceRun, report: ImportReport, skipped: list[SkippedFile]
) -> Iterator[DiscoveredImport]:
    for file in report.files:
        if found := preview.discovered.get(file.path):
            yield from _describe_file(
                found, file, preview.previews.get(file.path, []) if report.dry_run else [], skipped
            )
        elif file.ended:
            yield DiscoveredImport(kind="gone", project=report.project, file=file)


@contextmanager
def _report_forbidden(batch: Sequence[Discovered], skipped: list[SkippedFile]) -> Iterator[None]:
    try:
        yield
    except Forbidden as error:
        for each in batch:
            is_loss = each.project != project_detection.USER  # an API key is often limited to the team's projects
            skipped.append(SkippedFile(path=str(each.path), reason=error.message, unread=is_loss))


def _get_batch_key(file: Discovered) -> tuple[bool, str, bool, str]:
    return file.project == project_detection.USER, file.project, file.is_private, file.format


@contextmanager
def _choose_database(settings: Settings, *, dry_run: bool, is_private: bool) -> Iterator[Settings]:
    """Yield the settings to import with. A preview uses a temporary database if none exists yet."""
    exists = settings.url is not None or settings.db.exists()
    if exists and is_private:
        exists = settings.private_db.exists() or private_record.find_loss(settings) is not None
    if exists or not dry_run:
        yield settings
        return
    with tempfile.TemporaryDirectory() as folder:
        yield structs.replace(settings, db=Path(folder) / "empty.db", node_key=None, url=None, hub_url=None)


def _import_batch(
    settings: Settings,
    batch: Sequence[Discovered],
    skipped: list[SkippedFile],
    naming: NamingContext,
    *,
    dry_run: bool,
    allow_secret: bool,
) -> Iterator[DiscoveredImport]:
    request = ImportFiles(
        paths=[str(each.path) for each in batch],
        format=batch[0].format,
        project=batch[0].project,
        private=batch[0].is_private,
        scopes=discovery.map_scopes(batch, structs.replace(naming, project=batch[0].project)),
        end_missing=True,
        dry_run=dry_run,
        allow_secret=allow_secret,
    )
    with _report_forbidden(batch, skipped):
        for each, file in zip(batch, call_operation(settings, request).files, strict=True):
            is_shown = dry_run and (file.stored or file.revised)
            facts = discovery.preview_facts(each, {skip.where for skip in file.skips}) if is_shown else []
            yield from _describe_file(each, file, facts, skipped)


def _describe_file(
    found: Discovered, file: FileImported, facts: list[str], skipped: list[SkippedFile]
) -> Iterator[DiscoveredImport]:
    """Yield a file's result, or add the file to `skipped` if it has no facts."""
    if file.lost and (advice := import_leftovers.explain_secret(found)):
        file = structs.replace(file, notices=[*file.notices, advice])
    if file.stored or file.revised or file.duplicates or file.lost or file.ended or file.error:
        yield DiscoveredImport(kind=found.kind, project=found.project, file=file, facts=facts, private=found.is_private)
        return
    reason = file.skips[0].reason if file.skips else "it contains no facts"
    if file.format == "decisions":
        reason = "it has no heading about decisions"
    skipped.append(SkippedFile(path=str(found.path), reason=reason))


def _end_missing_documents(
    settings: Settings,
    skipped: Sequence[SkippedFile],
    naming: NamingContext,
    followed: DiscoveredSources,
    *,
    dry_run: bool,
) -> Iterator[DiscoveredImport]:
    """Expire the facts from files that were deleted or are now skipped."""
    own = followed.list_documents() if naming.project != project_detection.USER else set()
    cursor: str | None = None
    while True:
        try:
            with suspend_following():  # a preview changes nothing
                page = call_operation(settings, ListDocuments(project=naming.project, cursor=cursor))
            for is_private in (False, True):
                names = [each.name for each in page.documents if each.private == is_private]
                here = structs.replace(naming, whose="") if is_private else naming
                paths = discovery.find_vanished_documents(names, skipped, here, own)
                gone = [name for name, path in paths.items() if followed.may_end(path, is_private=is_private)]
                if not gone:
                    continue
                request = EndDocuments(
                    names=gone, project=naming.project, dry_run=dry_run, missing=True, private=is_private
                )
                for each in call_operation(settings, request).documents:
                    yield _report_ended(each, paths[each.name], naming.project)
        except Forbidden:
            return  # this API key cannot have imported anything into the project
        if page.next is None:
            return
        cursor = page.next


def _report_ended(ended: ImportedDocument, path: Path, project: str) -> DiscoveredImport:
    file = report_unread(str(path), "markdown", ended=ended.facts)
    return DiscoveredImport(
        kind="passed over now" if path.exists() else "gone", project=project, file=file, private=ended.private
    )


def _print_discovery(result: Discovery, *, as_json: bool) -> None:
    if as_json:
        print_result(result, as_json=True)
    else:
        terminal.say(_format_discovery(result))


def _format_discovery(result: Discovery) -> Iterator[str]:
    dry_run = not result.imported
    for (project, is_private), group in itertools.groupby(result.files, key=lambda each: (each.project, each.private)):
        yield f"into {one_line(project)}:{' (private, stays on this machine)' if is_private else ''}"
        for each in group:
            kind = "now skipped" if each.kind == "passed over now" else each.kind
            counts = imports.format_counts(each.file, dry_run=dry_run)
            yield f"  {one_line(shorten_path(each.file.path))}  {one_line(kind)}  {counts}"
            yield from (f"    - {one_line(fact)}" for fact in each.facts[:DISCOVER_FACTS_SHOWN])
            if len(each.facts) > DISCOVER_FACTS_SHOWN:
                yield f"    and {len(each.facts) - DISCOVER_FACTS_SHOWN} more, which --json lists"
            yield from (f"  {line}" for line in imports.format_remarks(each.file))
    yield from import_leftovers.format_skipped(result.passed_over)
    yield from import_leftovers.format_other_markdown(result.other_markdown)
    if dry_run and not result.changes and not result.exit_code:
        yield (
            "nothing to import: all discovered files are already imported"
            if result.files
            else "no files found to import"
        )
        return
    ended = sum(each.file.ended for each in result.files)
    stored = sum(each.file.stored + each.file.revised for each in result.files)
    total = f"{format_count(stored, 'fact')} {'to import' if dry_run else 'imported'}"
    ended_note = (
        f", {ended} {'to end' if dry_run else 'ended'} because their source is gone or skipped" if ended else ""
    )
    yield f"{total} from {format_count(len(result.files), 'file')}{ended_note}"
