"""The `cortex import --discover` command, which finds notes on this machine, previews, imports and follows them."""

import asyncio
import itertools
import os
import shlex
import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import batched
from pathlib import Path

import apsw
from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.system.invocation import get_current_folder
from cortex.cli import background_embedding, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands import file_groups, import_folders, import_leftovers
from cortex.cli.commands.import_following import DiscoveredSources
from cortex.cli.commands.import_leftovers import OtherMarkdown, shorten_path
from cortex.cli.load_settings import load
from cortex.cli.output import imports
from cortex.cli.run import call_operation, follow_project, note_team_memory, print_result
from cortex.cli.terminal import one_line
from cortex.db.connect import connect_reader
from cortex.documents import privacy
from cortex.documents.following.source_run import SourceRun
from cortex.documents.formats import discovery
from cortex.documents.formats.discovery import Discovered
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.documents.imports.documents import EndDocuments, ImportedDocument, ListDocuments
from cortex.documents.imports.import_files import postpone_embedding
from cortex.documents.imports.import_request import FileImported, ImportFiles, ImportReport, report_unread
from cortex.documents.imports.import_sources import sum_reports
from cortex.documents.imports.renamed_folders import build_folder_naming
from cortex.errors import CortexError, Forbidden, Invalid
from cortex.integrations import past_sessions
from cortex.memory.projects import private_record
from cortex.memory.projects.project_location import LOCATION_BUSY_MS
from cortex.ops.consistency import suspend_following
from cortex.sessions.kept import turns
from cortex.settings import Settings, known_folders, project_detection
from cortex.settings.document_naming import NamingContext, escape_name, list_places, name_document

# Files are merged into folders until their lines fit into this number.
PREVIEW_LINES_MAX = 20
_REMARKS_SHOWN = 8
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
        return 1 if (self.changes and not self.imported) or self.list_problems() else 0

    def list_problems(self) -> list[str]:
        """Describe each file whose content is not all imported."""
        problems = [f"{shorten_path(each.path)}: {each.reason}" for each in self.passed_over if each.unread]
        for file in (each.file for each in self.files if each.file.failed):
            causes = [file.error, *(skip.reason for skip in file.skips if skip.loss)]
            reason = "; ".join([next(filter(None, causes), "it cannot be read"), *file.notices])
            part = "" if file.error else f"{format_count(file.lost, 'section')} of "
            problems.append(f"skipped {part}{shorten_path(file.path)}: {reason}")
        return problems


class NoteSearch:
    """The files that discovery finds for the current folder, except those that the user leaves out."""

    def __init__(
        self, settings: Settings, *, allow_secret: bool = False, replace: bool = False, with_client_notes: bool = True
    ) -> None:
        self._with_client_notes = with_client_notes
        self._settings = settings
        self._allow_secret = allow_secret
        project = follow_project(settings)
        self.naming = build_folder_naming(settings, get_current_folder(), project, shared=settings.url is not None)
        self.followed = DiscoveredSources(settings, self.naming, allow_secret=allow_secret, replaces=replace)
        git_files = privacy.list_git_files(self.naming.root)
        self.lacks_git = self.naming.root is not None and git_files is None
        self._found, self._skipped = privacy.discover_files(self.naming, git_files)

    @property
    def discovered(self) -> list[Discovered]:
        wanted = (each for each in self._found if self._with_client_notes or each.kind != discovery.NOTES_KIND)
        return [each for each in wanted if not self._is_left_out(each.path)]

    def discover_again(self) -> list[Discovered]:
        self._found, self._skipped = privacy.discover_files(self.naming, privacy.list_git_files(self.naming.root))
        return self.discovered

    def list_names(self) -> dict[str, bool]:
        """Return the short paths of the files with something to import, each with whether it is a rule file."""
        useful = filter(_may_have_facts, self.discovered)
        return {shorten_path(str(each.path)): each.kind not in discovery.PASSIVE_KINDS for each in useful}

    def leave_out(self, argument: str) -> None:
        """Leave out a folder or file, also when it is followed later. Raises Invalid if that would have no effect."""
        path = project_detection.resolve_path(get_current_folder() / Path(argument).expanduser())
        root = self.naming.root
        if root not in path.parents or self.naming.project == project_detection.USER or not os.path.lexists(path):
            raise Invalid(f"cannot leave out {argument!r}: this project has no such folder or file", "check the path")
        name = name_document(path, self.naming)
        if any(name in list_places(document) for document in self.followed.list_documents()):
            command = shlex.join(["cortex", "document", "end", argument])
            raise Invalid(f"cannot leave out {argument!r}: it is already imported", f"run `{command}`")
        self.followed.leave_out(name)

    def _is_left_out(self, path: Path) -> bool:
        left_out = self.followed.left_out
        return bool(left_out) and not list_places(name_document(path, self.naming)).isdisjoint(left_out)

    def run(self, files: Sequence[Discovered], *, dry_run: bool) -> Discovery:
        """Import some of the files, or only preview that."""
        skipped = [each for each in self._skipped if not self._is_left_out(Path(each.path))]
        return _import_discovered(
            self._settings,
            files,
            skipped,
            naming=self.naming,
            followed=self.followed,
            dry_run=dry_run,
            allow_secret=self._allow_secret,
        )

    def import_and_follow(self, *, embeds: bool) -> Discovery:
        with postpone_embedding(not embeds):
            result = self.run(self.discovered, dry_run=False)
            self.follow(result, is_confirmed=True)
        return result

    def follow(self, result: Discovery, *, is_confirmed: bool) -> list[str]:
        """Follow the files, and return notes to print. `is_confirmed` also covers files that no preview has shown."""
        imported = {each.file.path for each in result.files}
        taken = [each for each in self.discovered if escape_name(str(each.path)) in imported]
        if not (is_confirmed or taken or self.followed.left_out):
            return []
        return self.followed.follow(taken, is_confirmed=is_confirmed)

    def list_warnings(self) -> list[str]:
        return [*self.followed.notes, *self.followed.warnings]

    def list_other_markdown(self) -> list[OtherMarkdown]:
        others = import_leftovers.list_other_markdown(self._settings, self.naming, self._found, self._skipped)
        return [each for each in others if not self._is_left_out(Path(each.path))]


def _may_have_facts(file: Discovered) -> bool:
    """Read only the files that often have none: a README without decisions, and the rules that Cortex wrote."""
    is_doubtful = file.format == "decisions" or file.project == project_detection.USER
    return not is_doubtful or bool(discovery.preview_facts(file))


def ask_to_leave_out(searches: Sequence[NoteSearch]) -> None:
    while answer := terminal.ask("Folder or file to leave out (or Enter to go on):"):
        try:
            for search in searches:
                search.leave_out(answer)
        except Invalid as error:
            terminal.note([one_line(str(error))])


def discover(
    options: Globals, *, yes: bool | None, watch: bool, allow_secret: bool, replace: bool, excluded: Sequence[str] = ()
) -> int:
    """Preview the discovered files, import them after a confirmation, and optionally watch them for changes.

    `yes` skips the confirmation. If it is None, only print the preview.
    """
    settings = load(options).settings
    search = NoteSearch(settings, allow_secret=allow_secret, replace=replace)
    terminal.note([] if options.json else note_team_memory(settings))
    terminal.note([_WITHOUT_GIT] if search.lacks_git and not options.json else [])
    for argument in excluded:
        search.leave_out(argument)
    stamps = import_folders.read_stamps(each.path for each in search.discovered)
    others = search.list_other_markdown()
    result = structs.replace(search.run(search.discovered, dry_run=True), other_markdown=others)
    terminal.note([] if options.json else map(one_line, search.followed.notes))
    session_notes = [] if options.json else _describe_past_sessions(settings, search.naming.project)
    if yes is None:
        _print_discovery(result, as_json=options.json)
        terminal.note(session_notes)
        return 0
    was_previewed = bool(result.changes and not yes)
    if was_previewed:
        _print_discovery(result, as_json=options.json)
        if options.json or not _confirm_import(search):
            terminal.note(["nothing was imported: run `cortex import --discover --yes` to import these files"])
            terminal.note(session_notes)
            return result.exit_code
    # A program that reads the JSON may search at once.
    embeds_later = bool(result.changes) and not options.json and background_embedding.is_possible(settings)
    if result.changes or (yes and search.followed.is_published):
        with postpone_embedding(embeds_later):
            result = structs.replace(search.run(search.discovered, dry_run=False), other_markdown=others)
    if was_previewed:
        terminal.say([_format_total(result), *map(one_line, result.list_problems()[:_REMARKS_SHOWN])])
    else:
        _print_discovery(result, as_json=options.json)
    with postpone_embedding(embeds_later):
        notes = search.follow(result, is_confirmed=bool(yes))
    if yes or was_previewed:
        notes += search.followed.update_hooked_notes(search.discovered)
    notes += [*search.followed.warnings, *_describe_losses(result), *session_notes]
    if embeds_later:
        notes.append(background_embedding.start(settings))
    terminal.note([] if options.json else map(one_line, notes))
    if not watch:
        return result.exit_code

    def import_changed(paths: Collection[Path]) -> None:
        discovered = search.discover_again()
        # A decision record can supersede the others in its folder.
        folders = {each.path.parent for each in discovered if each.path in paths and each.kind == "decision"}
        changed = [each for each in discovered if each.path in paths or each.path.parent in folders]
        result = search.run(changed, dry_run=False)
        if result.files:
            _print_discovery(structs.replace(result, passed_over=[]), as_json=options.json)

    import_folders.watch_files(stamps, lambda: [each.path for each in search.discover_again()], import_changed)
    return 0


def _confirm_import(search: NoteSearch) -> bool:
    if not terminal.is_interactive():
        return False
    answer = terminal.choose("Import these files?", default=False, other="leave some out")
    if answer == "leave":
        ask_to_leave_out([search])
        answer = terminal.choose("Import the other files?", default=False)
    return answer == "yes"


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
    except CortexError, apsw.Error:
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
            for batch in batched(similar, limits.IMPORT_FILES_MAX):
                files += _import_batch(target, batch, all_skipped, naming, dry_run=dry_run, allow_secret=allow_secret)
    if settings.place.exists():
        for project in dict.fromkeys((naming.project, project_detection.USER)):
            in_project = structs.replace(naming, project=project)
            files += _end_missing_documents(settings, skipped, in_project, followed, dry_run=dry_run)
    if preview is not None:
        run, report = preview
        with _report_forbidden(list(run.discovered.values()), all_skipped):
            report = report if dry_run else asyncio.run(followed.import_published())
            listed = {each.file.path for each in files} | {each.path for each in all_skipped}
            all_skipped += [each for each in report.passed_over if each.path not in listed]
            files += _describe_published(run, report, all_skipped, naming)
    files.sort(key=lambda each: (each.project == project_detection.USER, each.project, each.private))
    return Discovery(imported=not dry_run, files=files, passed_over=all_skipped)


def _describe_published(
    preview: SourceRun, report: ImportReport, skipped: list[SkippedFile], naming: NamingContext
) -> Iterator[DiscoveredImport]:
    for file in report.files:
        if found := preview.discovered.get(file.path):
            if not list_places(name_document(found.path, naming)).isdisjoint(preview.source.left_out):
                continue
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
    exists = settings.place.exists()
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
        yield from _format_files(list(group), dry_run=dry_run)
    yield from _format_remarks(result.files)
    yield from import_leftovers.format_skipped(result.passed_over)
    yield from import_leftovers.format_other_markdown(result.other_markdown)
    if result.imported or result.changes or result.exit_code:
        yield _format_total(result)
    elif result.files:
        yield "nothing to import: all discovered files are already imported"
    else:
        yield "no files found to import"


def _format_files(files: list[DiscoveredImport], *, dry_run: bool) -> Iterator[str]:
    """Yield a line for each file, or for its folder."""
    by_name: dict[str, list[DiscoveredImport]] = {}
    for each in files:
        by_name.setdefault(shorten_path(each.file.path), []).append(each)
    for label, names in file_groups.group_by_folder(by_name, PREVIEW_LINES_MAX).items():
        members = [each for name in names for each in by_name[name]]
        kinds = dict.fromkeys("now skipped" if each.kind == "passed over now" else each.kind for each in members)
        total = sum_reports("", [each.file for each in members], [], dry_run=dry_run)
        counts = imports.format_counts(total, dry_run=dry_run)
        yield f"  {one_line(file_groups.name_group(label, names))}  {one_line(', '.join(kinds))}  {counts}"


def _format_remarks(files: list[DiscoveredImport]) -> Iterator[str]:
    """Yield the first files' notices and skipped sections, with the files that lost content first."""
    lines = []
    for each in sorted(files, key=lambda each: not each.file.failed):
        name = one_line(shorten_path(each.file.path))
        lines += [f"{name}: {remark.lstrip()}" for remark in imports.format_remarks(each.file)]
    yield from lines[:_REMARKS_SHOWN]
    if len(lines) > _REMARKS_SHOWN:
        yield f"and {format_count(len(lines) - _REMARKS_SHOWN, 'more remark')}, which --json lists"


def _format_total(result: Discovery) -> str:
    ended = sum(each.file.ended for each in result.files)
    stored = sum(each.file.stored + each.file.revised for each in result.files)
    text = f"{format_count(stored, 'fact')} {'imported' if result.imported else 'to import'}"
    text += f" from {format_count(len(result.files), 'file')}"
    if ended:
        text += f", {ended} {'ended' if result.imported else 'to end'} because their source is gone or skipped"
    return text
