"""Importing the changed files of a followed file, folder or set of rules."""

import asyncio
import itertools
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, suppress
from functools import cache
from itertools import batched
from operator import attrgetter
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.base.rule_scopes import RuleScope
from cortex.base.system import client_folders
from cortex.documents import privacy
from cortex.documents.following import destinations, moves, shared_versions
from cortex.documents.following.file_views import BranchView, DiskView, open_view
from cortex.documents.following.import_counts import ImportCount
from cortex.documents.following.source_run import RETRY_SECONDS, SourceRun, build_naming
from cortex.documents.formats import discovery, files, note_paths, readers, rule_imports
from cortex.documents.formats.detect import detect
from cortex.documents.formats.discovery import Discovered, GitFiles
from cortex.documents.formats.items import Item
from cortex.documents.formats.notes import exported, markdown
from cortex.documents.formats.notes.decisions import is_record_name
from cortex.documents.formats.sources import folders
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.formats.sources.folders import FolderListing, SkippedFile
from cortex.documents.imports.import_request import FileImported, ImportFiles, ImportReport, Skipped, report_unread
from cortex.documents.imports.import_sources import ImportTarget, sum_reports
from cortex.documents.imports.memory_access import IMPORT_ADAPTER, list_ignored
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedFile
from cortex.documents.watchlist.stamps import UNSETTLED, Stamps
from cortex.errors import CortexError, TooLarge
from cortex.ops import consistency
from cortex.settings import document_naming
from cortex.settings.document_naming import NamingContext, escape_name
from cortex.settings.project_detection import USER, resolve_path

FOLLOWED_FILES_MAX = 20_000
# New rule files are noticed at once in this many of a repository's folders, nearest to its root first, and within a
# day in the others.
RULE_FOLDERS_MAX = 500
REDISCOVER_SECONDS = 86_400
# The deadline is checked, and progress is saved, after this many files.
_STEP_FILES = 50
# A checkout moves HEAD within this time after it has written the files and released the index.
_CHECKOUT_SECONDS = 0.05

_SYMLINK = "it is a symbolic link, and a followed file of a repository cannot be one"
_NESTED = "it is in a repository of its own: follow it there"
_MISSING = "it was deleted, or moved to an unknown place: follow its new path, or run `cortex document end` on this one"
_UNLISTED = "git cannot list the repository's files: check that `git status` works"
_UNPUBLISHED = "it is not shared until it is pushed to the default branch"
_UNORDERED = "the shared text is not from this clone's history: run `git fetch`, or replace it with `{}`"
EXPORT_REFUSAL = "it is an export of Cortex, which can carry pins and review decisions: import it without following it"


async def import_path(run: SourceRun) -> ImportReport:
    """Import what changed in a followed file or folder."""
    async with open_view(run) as view:
        fate = await asyncio.to_thread(_locate_source, run, view)
        report = await _import_path(run, view, fate)
    if run.state.notes and report.files:
        notices = [*report.files[0].notices, *run.state.notes]
        report.files[0] = structs.replace(report.files[0], notices=notices)
    return report


def _locate_source(run: SourceRun, view: DiskView) -> moves.Fate | None:
    """Make a source's files available in the view. If it has none, return what became of them."""
    if _prepare_files(run, view) or run.is_requested or (view.publication and view.publication.hold):
        return None
    if (fate := moves.follow_move(run, view.commit)) == "moved":
        _prepare_files(run, view)
    return fate


def _prepare_files(run: SourceRun, view: DiskView) -> bool:
    """Stamp a source's files, and copy them if necessary. Return False if it seems to have gone."""
    path = Path(run.source.path)
    (run.stamps.add_file if run.source.kind == "file" else run.stamps.add_folder)(path)
    if run.source.repository and resolve_path(path) != path:
        return True
    if run.source.kind == "folder" and not files.is_missing(path):
        _stamp_folder(run.stamps, path)
    if isinstance(view, BranchView):
        view.copy_path(path)
    if files.is_missing(view.locate(path)):
        return bool(run.state.problems)
    # A pull that moves a folder leaves the folder behind if it has untracked files.
    known = [view.locate(Path(file.path)) for file in run.state.files.values()]
    return run.source.kind == "file" or not any(map(files.is_missing, known))


async def _import_path(run: SourceRun, view: DiskView, fate: moves.Fate | None) -> ImportReport:
    source = run.source
    shown = escape_name(source.path)
    path = view.locate(Path(source.path))
    request = msgspec.convert(source.options | {"paths": [str(path)]}, ImportFiles)
    if source.repository and not (request.private or run.is_published):  # git may have come to ignore it
        named = structs.replace(request, paths=[source.path])
        request = structs.replace(request, private=bool(list_ignored(named, Path(path.anchor))))
    target = ChangedFilesTarget(run, view)
    if source.kind == "file":
        run.state.file_identity = moves.identify_file(source.path) or run.state.file_identity
    if source.repository and any(resolve_path(each) != each for each in (path, Path(source.path))):
        return await target.finish([report_unread(shown, "", error=_SYMLINK)], [])
    is_new = all(file.is_private for file in run.state.files.values())
    if run.is_published and is_new and files.is_missing(path) and not files.is_missing(Path(source.path)):
        return await target.finish([report_skipped(shown, _UNPUBLISHED)], [])
    if files.is_missing(path) or fate == "scattered":
        if source.kind == "folder" and fate != "deleted":  # its facts stay until git confirms the deletion
            run.state.problems[shown] = _MISSING
        report = await target.finish([], [])
        run.state.problems.setdefault(shown, _MISSING)
        return report
    if source.kind == "folder":
        request = structs.replace(request, paths=target.narrow_to_edits() or request.paths)
    report = await target.import_changes(request)
    return structs.replace(await target.finish(report.files, report.passed_over), pending=report.pending)


async def import_rules(run: SourceRun) -> ImportReport:
    """Import what changed among the files that discovery finds, including new ones."""
    async with open_view(run) as view:
        return await _import_rules(run, view)


async def _import_rules(run: SourceRun, view: DiskView) -> ImportReport:
    discovered, skipped = await asyncio.to_thread(_discover_rules, run, view)
    discovered = await destinations.select_importable(run, discovered, skipped)
    discovered = [each for each in discovered if not (run.is_preview and each.is_private)]
    run.discovered = {escape_name(str(each.path)): each for each in discovered}
    target = ChangedFilesTarget(run, view)
    result = await target.finish(await target.import_discovered(discovered), skipped)
    for report in result.files:
        if run.is_preview and (report.stored or report.revised):
            file = run.discovered[report.path]
            copy = structs.replace(file, path=view.locate(file.path))
            run.previews[report.path] = discovery.preview_facts(copy, {skip.where for skip in report.skips})
    return result


class ChangedFilesTarget:
    """An import target that passes on only the files that changed, and that the source may import."""

    def __init__(self, run: SourceRun, view: DiskView) -> None:
        self._view = view
        self._publication = view.publication
        # The imports that the shared documents had before this run, if they are published.
        self._counts: dict[str, ImportCount] = {}
        self._endings: list[FileImported] = []
        self.included: Collection[str] = ()
        # By document name, the formats that replace the detected ones.
        self.formats: dict[str, str] = {}
        self._run = run
        self._source = run.source
        self._seen: set[str] = set()
        # The unchanged files that are read after an upgrade or another clone's import, or for their dates.
        self._read_again: set[str] = set()
        self._is_shared = True if run.is_published else None
        # A file that is followed more specifically is imported with that source's options.
        self._others = [
            view.locate(Path(other.path))
            for other in sources.list_sources(run.access.settings)
            if other.id != run.source.id and other.project == run.source.project and other.kind in {"file", "folder"}
            if run.source.kind == "rules" or Path(run.source.path) in Path(other.path).parents
            if run.source.kind != "project"
        ]

    def narrow_to_edits(self) -> list[str]:
        """Return the edited files if they can be imported without the rest of their folder, which is much faster."""
        run = self._run
        before = sources.read_record(sources.locate_record(run.access.settings, run.source, "stamps"), Stamps)
        # Stamps expire if a file failed, and that file must be tried again.
        if before is None or before.expires_at or self._view.commit or run.is_requested or "name" in run.source.options:
            return []
        if before.version != check.STAMPS_VERSION:
            return []
        edited = run.stamps.list_edited(before) or []
        known = {file.path for file in run.state.files.values()}
        if not 0 < len(edited) <= _STEP_FILES or not all(path in known and stands_alone(Path(path)) for path in edited):
            return []
        self._seen.update(run.state.files)
        return edited

    async def import_discovered(self, discovered: Sequence[Discovered]) -> list[FileImported]:
        reports = []
        self.included = {str(self._view.locate(each.path)) for each in discovered if each.imported_by}
        get_batch_key = attrgetter("format", "is_private")
        for (form, is_private), group in itertools.groupby(sorted(discovered, key=get_batch_key), get_batch_key):
            similar = list(group)
            for batch in batched(similar, limits.IMPORT_FILES_MAX):
                request = ImportFiles(
                    paths=[str(self._view.locate(each.path)) for each in batch],
                    scopes=discovery.map_scopes(batch, build_naming(self._source, shared=False)),
                    format=form,
                    private=is_private,
                    allow_secret="allow_secret" in self._source.options,
                )
                reports += (await self.import_changes(request)).files
        return reports

    async def import_changes(self, request: ImportFiles) -> ImportReport:
        def adapt(target: ImportTarget, naming: NamingContext) -> tuple[ImportTarget, NamingContext]:
            self._target = target
            self._request = request
            IMPORT_ADAPTER.set(None)  # the dry runs that compare versions are ordinary imports
            return self, self._view.adapt_naming(build_naming(self._source, shared=bool(naming.whose)))

        if self._publication and not request.private:
            run = self._run
            request = structs.replace(
                request, published=self._publication.fence, dry_run=run.is_preview, replace=run.replaces
            )
        token = IMPORT_ADAPTER.set(adapt)
        try:
            # The project is always passed, so that a file cannot name another one.
            return await self._run.access.call(structs.replace(request, project=self._source.project, end_missing=True))
        finally:
            IMPORT_ADAPTER.reset(token)

    async def import_files(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        sources = [structs.replace(file, format=self.formats.get(file.name, file.format)) for file in sources]
        reports = {file.name: report_unread(file.path, file.format or "") for file in sources}
        self._seen.update(reports)
        is_published = self._run.is_published and not self._request.private
        if is_published:
            self._counts |= await self._count_imports(sources)
        changed = await asyncio.to_thread(self._select_changed, sources)
        changed = await self._postpone_unsynced(changed)
        nested = await asyncio.to_thread(self._find_nested, changed)
        reports |= {file.name: report_skipped(file.path, _NESTED) for file in changed if file.name in nested}
        changed = [file for file in changed if file.name not in nested]
        if changed and is_published and not await self._claim():
            reports |= await self._hold_back(changed)
            changed = []
        if changed:
            paths = {self._view.show(file.shown) for file in changed}
            # A moved file continues its history only if its former document has ended.
            # A file also gets a new name at the same path, when its repository gets another remote.
            # One that changes database ends later, when its pins and retractions have been carried over.
            known = self._run.state.files.values()
            paths -= {one.path for one in known if bool(one.is_private) != self._request.private}
            await self._end_gone(lambda path: path in paths or self._is_missing(Path(path)))
        for start in range(0, len(changed), _STEP_FILES):
            if not self._run.may_continue():
                break
            reports |= await self._import_step(changed[start : start + _STEP_FILES])
            if start + _STEP_FILES < len(changed):
                self._run.save_state()
        return [reports[file.name] for file in sources]

    async def find_names(self, names: Sequence[str]) -> set[str]:
        return await self._target.find_names(names)

    async def list_documents(self) -> Sequence[str]:
        """List the documents that end if their file is missing. `finish` ends those that this source imported.

        In a shared memory, a missing file may be one that a teammate has just added.
        """
        return await self._target.list_documents() if self._run.is_requested and not await self._check_shared() else ()

    async def end_document(self, name: str) -> int:
        if self._is_excluded(name) or not self._run.may_continue():
            return 0
        return await self._target.end_document(name) if self._request.private or await self._claim() else 0

    def _is_excluded(self, name: str) -> bool:
        if name in self._source.excluded or document_naming.list_places(name).intersection(self._source.left_out):
            return True
        return not self._request.private and self._run.is_stopped(name)

    async def _claim(self) -> bool:
        return self._publication is None or await self._publication.claim()

    async def _hold_back(self, changed: Sequence[SourceFile]) -> dict[str, FileImported]:
        """Report the files that this clone may not import. That is no failure if a newer clone has imported them."""
        assert self._publication is not None
        assert self._publication.hold is not None
        reason, is_behind, is_expected = self._publication.hold
        known = self._run.state.files
        self._run.stamps.expire_after(RETRY_SECONDS)
        reports = {}
        for file in changed:
            if is_behind or is_expected:
                reports[file.name] = report_skipped(file.path, reason)
            elif file.name not in self._read_again:
                reports[file.name] = report_unread(file.path, file.format or "", error=reason)
            is_stored = file.name in self._counts and self._counts[file.name].revisions
            if is_stored and file.name in known and known[file.name].is_private:
                await destinations.end_documents(self._run, [file.name], None)
                del known[file.name]
            if file.name not in self._read_again:
                self._note_hold()
        return reports

    def _note_hold(self) -> None:
        hold = self._publication.hold if self._publication else None
        if hold and not hold.is_expected and hold.reason not in self._run.state.notes:
            self._run.state.notes.append(hold.reason)

    async def _count_imports(self, listed: Sequence[SourceFile]) -> dict[str, ImportCount]:
        names = [file.name for file in listed]
        return await shared_versions.count_imports(self._run.access.call, self._source.project, names)

    async def finish(self, reports: list[FileImported], skipped: list[SkippedFile]) -> ImportReport:
        """Record the failures, and end the documents whose files were deleted or are skipped now."""
        state = self._run.state
        show = self._view.show
        skipped = [structs.replace(each, path=show(each.path), reason=show(each.reason)) for each in skipped]
        reports = [
            structs.replace(each, path=show(each.path), error=each.error and show(each.error)) for each in reports
        ]
        if self._publication:  # these files could not be copied
            skipped += [SkippedFile(path=path, reason=reason, unread=True) for path, reason in state.problems.items()]
        state.problems |= {each.path: each.reason for each in skipped if each.unread}
        state.problems |= {report.path: show(_describe_failure(report)) for report in reports if report.failed}
        state.skips |= {each.path: state.problems[each.path] for each in reports if each.lost and each.outdated == []}
        await self._end_gone(lambda _path: True)
        for name, file in state.files.items():
            if self._run.postpones_blame and file.read_with != check.STAMPS_VERSION:
                self._run.stamps.expire_after(0)
            if file.path in state.problems:
                state.files[name] = structs.replace(file, stamp=UNSETTLED)
        return sum_reports(self._source.project, [*reports, *self._endings], skipped, dry_run=self._run.is_preview)

    async def _end_gone(self, is_gone: Callable[[str], bool]) -> None:
        state = self._run.state
        failed = set(map(Path, state.problems))
        gone = [
            name
            for name, file in state.files.items()
            if name not in self._seen and name not in self._source.excluded and not self._is_in_other_worktree(file)
            if failed.isdisjoint((Path(file.path), *Path(file.path).parents))
            if is_gone(file.path) and not (file.is_private and (self._run.is_preview or self._awaits_push(file)))
        ]
        private = [name for name in gone if state.files[name].is_private]
        if gone != private and not await self._claim():
            self._note_hold()
            gone = private
        fence = self._publication.fence if self._publication else None
        for start in range(0, len(gone), _STEP_FILES):
            if not self._run.may_continue():
                break
            for ended in await destinations.end_documents(self._run, gone[start : start + _STEP_FILES], fence):
                path = state.files.pop(ended.name).path
                if ended.facts:
                    self._endings.append(report_unread(path, "markdown", ended=ended.facts))

    def _awaits_push(self, file: FollowedFile) -> bool:
        """Check whether the view lacks a file only because it is not published. Its private facts stay until then."""
        return self._run.is_published and self._source.kind != "rules" and not files.is_missing(Path(file.path))

    def _is_missing(self, path: Path) -> bool:
        # After the whole project has moved, a later batch may still bring the document. Archives have no member paths.
        is_inside = path.is_relative_to(self._source.repository or self._source.path)
        return is_inside and ".zip/" not in path.as_posix().lower() and files.is_missing(self._view.locate(path))

    def _is_in_other_worktree(self, file: FollowedFile) -> bool:
        """Check whether the first import took the file from a linked worktree, which still has it."""
        path = Path(file.path)
        if self._publication and not file.is_private:
            return False
        if not self._source.repository or path.is_relative_to(self._source.repository):
            return False
        self._run.stamps.add_file(path)
        return not files.is_missing(path)

    def _select_changed(self, listed: Sequence[SourceFile]) -> list[SourceFile]:
        own = []
        for file in listed:
            if self._is_excluded(file.name) or any(map(Path(file.path).is_relative_to, self._others)):
                self._run.state.files.pop(file.name, None)
            else:
                own.append(file)
        changed = {file.name for file in own if self._run.is_requested or self._has_changed(file)}
        if changed or self._run.state.files.keys() - self._seen:
            changed.update(file.name for file in own if folders.is_read_with_siblings(Path(file.path)))
        if not self._run.postpones_blame:
            known = self._run.state.files
            unchanged = (file.name for file in own if file.name not in changed)
            self._read_again.update(name for name in unchanged if known[name].read_with != check.STAMPS_VERSION)
        for name in {file.name for file in own} & self._counts.keys() - changed:
            # More imports are another clone's. Fewer mean that the memory was restored from a backup.
            if self._run.state.files[name].imports != (self._counts[name].revisions, self._counts[name].last_at):
                self._read_again.add(name)
        commit = self._view.commit or "HEAD"
        return [
            structs.replace(file, commit=commit, postpones_blame=self._run.postpones_blame)
            for file in own
            if file.name in changed or file.name in self._read_again
        ]

    async def _postpone_unsynced(self, selected: list[SourceFile]) -> list[SourceFile]:
        """Leave out the unchanged files while a device cannot reach its hub."""
        local = self._run.access.local
        edited = [file for file in selected if file.name not in self._read_again]
        if edited == selected or local is None or self._publication or await consistency.try_sync(local):
            return selected
        self._run.stamps.expire_after(RETRY_SECONDS)
        return edited

    def _find_nested(self, changed: Sequence[SourceFile]) -> set[str]:
        """Find the files of repositories inside the followed folder. They would escape the rules for repositories."""
        top = Path(self._source.path)
        is_root = cache(lambda folder: top in folder.parents and os.access(folder / ".git", os.F_OK))
        listed = changed if self._source.kind == "folder" else ()
        return {file.name for file in listed if any(map(is_root, Path(self._view.show(file.path)).parents))}

    def _has_changed(self, file: SourceFile) -> bool:
        before = self._run.state.files.get(file.name)
        stamp = self._stamp(file)
        if before is None or bool(before.is_private) != self._request.private:
            return True
        if before.scopes != self._get_scopes(file):
            return True
        return stamp == UNSETTLED or (before.stamp, before.format, before.path) != (
            stamp,
            file.format,
            self._view.show(file.shown),
        )

    def _get_scopes(self, file: SourceFile) -> list[RuleScope]:
        return (self._request.scopes or {}).get(file.name, [])

    def _stamp(self, file: SourceFile) -> int:
        # A member of an archive is a temporary copy. The archive itself is stamped.
        return self._view.stamp(file.path) if escape_name(file.path) == file.shown else UNSETTLED

    async def _import_step(self, step: Sequence[SourceFile]) -> dict[str, FileImported]:
        run = self._run
        known = self._run.state.files
        stamps = {file.name: self._stamp(file) for file in step}
        refused = (
            await asyncio.to_thread(self._find_exports, step) if self._source.repository or self._publication else {}
        )
        allowed = [file for file in step if file.name not in refused]
        if is_shared := await self._check_shared():
            refused |= await self._find_outdated(allowed)
            allowed = [file for file in step if file.name not in refused]
        if (reports := await self._import_allowed(allowed)) is None:
            return {}
        documents = await shared_versions.read_documents(run.access.call, self._source.project) if is_shared else {}
        counts = await self._count_imports(allowed) if is_shared else {}
        imports = {name: (count.revisions, count.last_at) for name, count in counts.items()}
        lacks_dates = run.postpones_blame and check.locate_repository(self._source) is not None
        for file in step:
            if file.name in refused and file.name in self._read_again:  # another checkout imported a newer version
                known[file.name] = structs.replace(known[file.name], read_with=check.STAMPS_VERSION)
                continue
            if file.name in refused:
                reports[file.name] = report_unread(file.path, file.format or "", error=refused[file.name])
                continue
            if not await destinations.leave_other_database(
                run, file, reports[file.name], self._request, self._publication
            ):
                continue
            if (outdated := reports[file.name].outdated) is not None:
                run.outdated_facts[file.name] = outdated
            known[file.name] = FollowedFile(
                path=self._view.show(file.shown),
                stamp=UNSETTLED if reports[file.name].failed else stamps[file.name],
                format=file.format,
                version=shared_versions.format_version(documents.get(file.name)),
                imports=imports.get(file.name),
                is_included=file.path in self.included,
                scopes=self._get_scopes(file),
                is_private=self._request.private,
                read_with=0 if lacks_dates else check.STAMPS_VERSION,
            )
        return reports

    async def _find_outdated(self, listed: Sequence[SourceFile]) -> dict[str, str]:
        known = self._run.state.files
        counts = self._counts if self._publication else await self._count_imports(listed)
        suspects = [
            file for file in listed if not shared_versions.is_last_importer(known.get(file.name), counts.get(file.name))
        ]
        versions = {file.name: known[file.name].version for file in suspects if file.name in known}
        if self._publication:  # the recorded commit has already ordered the other documents
            ordered = {name for name, count in counts.items() if count.is_published or not count.revisions}
            suspects = [file for file in suspects if file.name not in ordered]
            versions |= dict.fromkeys(counts, "changed")
        if not suspects or self._run.replaces:
            return {}
        request = structs.replace(self._request, project=self._source.project, scopes=None)
        commit = self._view.commit or "HEAD"
        outdated = await shared_versions.find_outdated(self._run.access.call, request, suspects, versions, commit)
        if self._publication:
            return dict.fromkeys(outdated, _UNORDERED.format(self._publication.describe_override()))
        return outdated

    async def _import_allowed(self, allowed: Sequence[SourceFile]) -> dict[str, FileImported] | None:
        """Import files, or return None if the run must stop.

        A repository's documents are read from copies, because a checkout may replace them at any moment.
        """
        run = self._run
        known = self._run.state.files
        with ExitStack() as stack:
            copies = list(allowed)
            if self._source.repository and not (run.is_requested or self._view.commit):
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cortex-import-")))
                copies = await asyncio.to_thread(_copy_documents, allowed, folder)
                if not run.may_continue():
                    return None
            if new := {
                file.name: FollowedFile(path=self._view.show(file.shown), is_private=self._request.private)
                for file in allowed
                if file.name not in known
            }:
                known.update(new)
                run.save_state()  # even if this process is killed, a later deletion must end the file's facts
            reports = await self._target.import_files(copies)
        return {
            copy.name: structs.replace(report, error=report.error and report.error.replace(copy.path, copy.shown))
            for copy, report in zip(copies, reports, strict=True)
        }

    async def _check_shared(self) -> bool:
        if self._request.private:
            return False
        if self._is_shared is None:
            self._is_shared = await shared_versions.has_other_checkouts(self._run.access, self._source)
        return self._is_shared

    def _find_exports(self, step: Sequence[SourceFile]) -> dict[str, str]:
        return {file.name: EXPORT_REFUSAL for file in step if is_export(file, self._request)}


def stands_alone(path: Path) -> bool:
    """Check whether an edited file can be imported without the rest of its folder."""
    return folders.is_markdown(path.name) and not (
        folders.is_read_with_siblings(path) or is_record_name(path.as_posix())
    )


def _copy_documents(listed: Sequence[SourceFile], folder: Path) -> list[SourceFile]:
    """Copy the documents among the files, and wait until a checkout that wrote them would have moved HEAD."""
    copies = list(listed)
    newest = 0.0
    for number, file in enumerate(listed):
        path = Path(file.path)
        is_document = file.format in markdown.FORMATS if file.format else folders.is_document(path.name)
        if is_document and not folders.is_read_with_siblings(path):
            with suppress(OSError):  # the import reports an unreadable file
                (folder / str(number)).mkdir()
                copy = shutil.copyfile(path, folder / str(number) / path.name)
                copies[number] = structs.replace(file, path=str(copy))
                newest = max(newest, path.stat().st_mtime)
    if abs(time.time() - newest) < _CHECKOUT_SECONDS:
        time.sleep(_CHECKOUT_SECONDS)
    return copies


def report_skipped(path: str, reason: str) -> FileImported:
    skip = Skipped(where="the whole file", reason=reason, loss=False)
    return structs.replace(report_unread(path, ""), parts=1, skipped=1, skips=[skip])


def is_export(file: SourceFile, request: ImportFiles) -> bool:
    """Check whether a file restores facts by their ids. Only such facts can have pins and review decisions."""
    path = Path(file.path)
    options = request.read_options()
    with suppress(CortexError, OSError):  # the import stops at the same place, and reports why
        form = file.format or detect(path, options)
        if form in {exported.FORMAT, "cortex", "cortex4"} or exported.is_export(path):
            return True
        entries = () if form in markdown.FORMATS else readers.read(path, form, name=file.name, options=options)
        return any(isinstance(entry, Item) and entry.origin is not None for entry in entries)
    return False


def _describe_failure(report: FileImported) -> str:
    lost = next((skip for skip in report.skips if skip.loss), Skipped(where="a part", reason="it was lost"))
    more = f" (and {report.lost - 1} more)" if report.lost > 1 else ""
    return report.error or f"{lost.where}: {lost.reason}{more}"


def _stamp_folder(stamps: Stamps, root: Path) -> None:
    """Stamp the subfolders and files that an import of `root` reads, and the rules that make it skip others."""
    skipped = {each.path for each in FolderListing(root).passed_over if not each.unread}
    waiting = [str(root)]
    count = 0
    for folder in waiting:  # the list grows as subfolders are found
        stamps.add_folder(folder)
        with suppress(OSError), os.scandir(folder) as entries:  # the import reports an unreadable folder
            for entry in entries:
                if entry.name == ".gitignore" or not (entry.path in skipped or entry.name == ".git"):
                    count += 1
                    (waiting.append if entry.is_dir(follow_symlinks=False) else stamps.add_file)(entry.path)
        if count > FOLLOWED_FILES_MAX:
            raise TooLarge(f"the folder has more than {FOLLOWED_FILES_MAX} files", "follow some of its subfolders")


def _discover_rules(run: SourceRun, view: DiskView) -> tuple[list[Discovered], list[SkippedFile]]:
    source = run.source
    stamps = run.stamps
    root = Path(run.source.path)
    # A client's notes are outside of the project's folder, which is then in the options.
    project_root = Path(str(source.options.get("root", root)))
    naming = document_naming.build_naming_context(project_root, source.project, shared=False)
    if source.project == USER:
        naming = structs.replace(naming, root=None)
        for folder in filter(None, client_folders.locate_client_folders(naming.home).values()):
            if folder != naming.home:
                stamps.add_folder(folder)
                _stamp_rule_folders(stamps, [folder / "rules", folder / "instructions"])
    else:
        _stamp_rule_folders(stamps, [root])
    stamps.expire_after(REDISCOVER_SECONDS)
    git_files = privacy.list_git_files(root) if source.finds_notes else None
    if git_files is not None:
        _stamp_hidden_folders(stamps, root, git_files)
    everything, skipped = privacy.discover_files(naming, git_files)
    if source.project != USER:
        skipped = [each for each in skipped if Path(each.path).is_relative_to(root)]
    discovered = [
        each
        for each in everything
        if each.project == source.project and (source.project == USER or each.path.is_relative_to(root))
    ]
    listed = {str(each.path) for each in discovered} | {each.path for each in skipped}
    if source.project == USER or project_root != root:
        discovered += _keep_unlisted(run, listed)
    elif source.finds_notes and git_files is None:  # the notes must not count as deleted
        unlisted = (file.path for file in run.state.files.values() if file.path not in listed and not file.is_private)
        skipped += [SkippedFile(path=path, reason=_UNLISTED, unread=True) for path in unlisted if os.path.lexists(path)]
    notes = {each.path for each in discovered if each.kind == discovery.REPOSITORY_NOTE}
    for path in map(Path, listed):
        _stamp_rule_file(stamps, path, naming.home, has_imports=path not in notes)
    if isinstance(view, BranchView):
        discovered, more = view.discover(naming, [Path(path) for path in listed])
        skipped = [each for each in more if Path(each.path).is_relative_to(root)]
    return discovered, skipped


def _stamp_hidden_folders(stamps: Stamps, root: Path, git_files: GitFiles) -> None:
    """Stamp the hidden folders that hold Markdown. The others are mostly caches, which change all the time."""
    documents = note_paths.RepositoryPaths(git_files.names).list_markdown()
    hidden = {folder for name in documents for folder in note_paths.list_folders(name) if "/." in f"/{folder}"}
    for folder in sorted(hidden, key=lambda name: (name.count("/"), name))[:RULE_FOLDERS_MAX]:
        stamps.add_folder(root / folder)


def _stamp_rule_file(stamps: Stamps, path: Path, home: Path, *, has_imports: bool) -> None:
    if path.is_dir():  # a skipped repository
        return
    stamps.add_file(path)
    stamps.add_folder(path.parent)
    if has_imports and not path.is_symlink():
        for target in rule_imports.list_imports(path, home):
            stamps.add_file(target)  # it may not exist yet


def _keep_unlisted(run: SourceRun, listed: Collection[str]) -> list[Discovered]:
    """Return the known files that discovery missed because this process's environment names other client folders."""
    return [
        Discovered(path=Path(file.path), kind="", format=file.format or "markdown", project=run.source.project)
        for file in run.state.files.values()
        if file.path not in listed and not file.is_included and not files.is_missing(Path(file.path))
    ]


def _stamp_rule_folders(stamps: Stamps, waiting: list[Path]) -> None:
    for folder in itertools.islice(waiting, RULE_FOLDERS_MAX):  # the list grows as subfolders are found
        stamps.add_folder(folder)
        with suppress(OSError), os.scandir(folder) as entries:
            below = sorted(Path(entry.path) for entry in entries if entry.is_dir(follow_symlinks=False))
            waiting += [path for path in below if discovery.should_enter(path, [])]
