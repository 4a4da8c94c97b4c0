"""The part of `import --discover` that follows what it imported, and keeps other checkouts from changing it."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from msgspec import structs

from cortex.app import get_default_actor
from cortex.client.following import open_access
from cortex.documents.following import destinations, moves, shared_versions, sharing, starting
from cortex.documents.following.files import EXPORT_REFUSAL, is_export
from cortex.documents.following.source_run import SourceRun
from cortex.documents.formats.discovery import NOTES_KIND, Discovered
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.documents.imports.import_request import ImportFiles, ImportReport
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource
from cortex.errors import Forbidden
from cortex.ops.consistency import suspend_following
from cortex.settings import Settings, document_naming
from cortex.settings.connections import bind_settings
from cortex.settings.document_naming import NamingContext
from cortex.settings.project_detection import USER

_FOLLOWED = "these files are followed, and so are rule files and notes that appear later; see `cortex document list`"


class DiscoveredSources:
    """The sources that one discovery leads to: the project's rules, a client's notes on it, and the user's rules."""

    def __init__(self, settings: Settings, naming: NamingContext, *, allow_secret: bool, replaces: bool) -> None:
        self._settings = bind_settings(settings, naming.project)
        self._replaces = replaces
        self._naming = naming
        self._allow_secret = allow_secret
        self._own = None if naming.root is None or naming.project == USER else self._describe(naming.root)
        # If true, the repository's tracked files are read from the remote's default branch, by `import_published`.
        self.is_published = self._ask(sharing.is_published)
        self._wrong_checkout = self._own and starting.explain_wrong_checkout(self._own)
        self._is_imported = False
        self.notes: list[str] = []
        self.warnings: list[str] = []
        self._followed = self._own and sources.find_source(self._settings, starting.locate_in_main(self._own))
        self.left_out: tuple[str, ...] = ()
        if self._followed is not None:
            for name in moves.trace_left_out(self._followed, ""):
                self.leave_out(name)

    @property
    def is_followed(self) -> bool:
        return self._followed is not None

    def leave_out(self, name: str) -> None:
        """Leave out a folder or file of the repository, which is named as a document is."""
        assert self._own is not None
        self.left_out = tuple(sorted({*self.left_out, name}))
        self._own = structs.replace(self._own, left_out=self.left_out)

    def list_documents(self) -> set[str]:
        """Return the names of the repository's documents that discovery follows."""
        if self._followed is None:
            return set()
        return sources.read_state(self._settings, self._followed).files.keys() - self._followed.excluded

    async def preview_published(self) -> tuple[SourceRun, ImportReport]:
        assert self._own is not None
        async with open_access(self._settings, self._naming.folder) as access:
            run, report = await starting.preview_source(access, self._own, replaces=self._replaces)
        self.notes = run.state.notes
        return run, report

    async def import_published(self) -> ImportReport:
        assert self._own is not None
        async with open_access(self._settings, self._naming.folder) as access:
            report = await starting.follow_source(access, self._own, replaces=self._replaces)
        self._is_imported = True
        self._replaces = False  # it does not extend to later changes under --watch
        return report

    def hold_back(self, discovered: Sequence[Discovered]) -> list[SkippedFile]:
        """Return the files that must not be imported."""
        held = destinations.hold_back(self._settings, discovered)
        paths = {each.path for each in held}
        return held + self._hold_back_own([each for each in discovered if str(each.path) not in paths])

    def _hold_back_own(self, discovered: Sequence[Discovered]) -> list[SkippedFile]:
        """Return the repository's files that must not be imported, such as those of a branch that does not count."""
        own = [each for each in discovered if self._is_in_repository(each.path)]
        if self._wrong_checkout and (self._followed or self.is_published):
            return [SkippedFile(path=str(each.path), reason=self._wrong_checkout) for each in own]
        exports = [
            SkippedFile(path=str(each.path), reason=EXPORT_REFUSAL, unread=True)
            for each in own
            if is_export(SourceFile(path=str(each.path), shown="", name="", format=each.format), ImportFiles(paths=[]))
        ]
        shared = [each for each in own if not each.is_private]
        held = list(exports)
        if shared and self._settings.place.exists():
            held += asyncio.run(self._find_private(shared))
        return held + (asyncio.run(self._find_outdated(shared)) if shared and self._is_shared else [])

    def may_end(self, path: Path, *, is_private: bool) -> bool:
        """Check whether the facts of a missing or skipped file may end. It may exist in the checkout that counts."""
        if not self._is_in_repository(path):
            return True
        if self._wrong_checkout or (self.is_published and not is_private):
            return False
        assert self._own is not None
        history = ("--literal-pathspecs", "rev-list", "-1", "HEAD", "--", str(path))
        return (
            is_private
            or not self._is_shared
            or path.exists()
            or bool(checkouts.run_git(Path(self._own.path), *history))
        )

    def follow(self, imported: Sequence[Discovered], *, is_confirmed: bool) -> list[str]:
        """Follow the project's rules, and the other places from which files were imported. Return notes to print."""
        # In the wrong checkout, the user has not seen which notes following would import.
        is_unseen = self._wrong_checkout and self._followed and not (is_confirmed or self._followed.finds_notes)
        wanted = [self._own] if self._own and not is_unseen else []
        if any(each.project == USER for each in imported):
            wanted.append(self._describe(self._naming.home, USER))
        for each in imported:
            if self._own and each.project != USER and not each.path.is_relative_to(self._own.path):
                wanted += [source for source in [self._describe(each.path.parent)] if source not in wanted]
        if asyncio.run(self._follow_all(wanted)) == 0:
            return []
        if self._wrong_checkout and not (self._followed or self.is_published):
            self.warnings.append(starting.describe_replacement(self._wrong_checkout))
        return [_FOLLOWED]

    def update_hooked_notes(self, discovered: Sequence[Discovered]) -> list[str]:
        """Update the notes that hooks have captured, because the hooks may be off by now. Return notes to print.

        Importing them as documents would double them, and bring back those that were retracted.
        """
        folders = {(each.project, each.path.parent) for each in discovered if each.kind == NOTES_KIND}
        notes = []
        for source in sources.list_sources(self._settings):
            if source.kind != "notes" or source.excluded:
                continue
            if (source.project, Path(source.path).resolve()) not in folders:
                continue
            from cortex.documents.notes import MemoryFolder  # few memories have such a folder
            from cortex.hooks import save_private, save_queue

            folder = MemoryFolder(source.actor, source.path)
            queued = save_queue.QueuedFolders(folders=[folder], root=str(source.options["root"]), flags={})
            asyncio.run(save_private.save_folders(structs.replace(self._settings, project=source.project), queued))
            notes.append(f"read the notes in {source.path}; only hooks with --follow-memory follow them")
            problems = sources.read_state(self._settings, source).problems
            notes += [f"skipped {path}: {reason}" for path, reason in problems.items()]
        return notes

    def _is_in_repository(self, path: Path) -> bool:
        return self._own is not None and bool(self._own.repository) and path.is_relative_to(self._own.repository)

    def _describe(self, path: Path, project: str | None = None) -> FollowedSource:
        naming = structs.replace(self._naming, project=project or self._naming.project)
        source = starting.describe_source("rules", path, naming, get_default_actor(self._settings))
        if path != naming.root:  # a client's folder may be in a repository of dotfiles, whose branch does not matter
            source = structs.replace(source, repository="", branch="")
            source = source if project else structs.replace(source, options={"root": str(naming.root)})
        elif project is None:
            source = structs.replace(source, options={"notes": True})
        return structs.replace(source, options=source.options | ({"allow_secret": True} if self._allow_secret else {}))

    @cached_property
    def _is_shared(self) -> bool:
        return self._ask(shared_versions.has_other_checkouts)

    def _ask(self, question: Callable[[MemoryAccess, FollowedSource], Awaitable[bool]]) -> bool:
        async def ask(source: FollowedSource) -> bool:
            async with open_access(self._settings, self._naming.folder) as access:
                return await question(access, starting.locate_in_main(source))

        return self._own is not None and self._settings.place.exists() and asyncio.run(ask(self._own))

    async def _find_private(self, own: Sequence[Discovered]) -> list[SkippedFile]:
        async with open_access(self._settings, self._naming.folder) as access:
            with suspend_following(), suppress(Forbidden):  # the import reports that this API key lacks the project
                naming = self._naming
                return await destinations.hold_back_private(access, naming.project, own, naming, self.list_documents())
        return []

    async def _find_outdated(self, own: Sequence[Discovered]) -> list[SkippedFile]:
        known = sources.read_state(self._settings, self._followed).files if self._followed else {}
        names = {each.path: document_naming.name_document(each.path, self._naming) for each in own}
        files = [SourceFile(path=str(each.path), shown="", name=names[each.path], format=each.format) for each in own]
        request = ImportFiles(paths=[], project=self._naming.project, allow_secret=self._allow_secret)
        versions = {name: file.version for name, file in known.items()}
        async with open_access(self._settings, self._naming.folder) as access:
            try:
                with suspend_following():
                    outdated = await shared_versions.find_outdated(access.call, request, files, versions)
            except Forbidden:
                return []  # the import reports that this API key cannot write
        return [
            SkippedFile(path=file.path, reason=outdated[file.name], unread=True)
            for file in files
            if file.name in outdated
        ]

    async def _follow_all(self, wanted: Sequence[FollowedSource]) -> int:
        count = 0
        for source in wanted:
            settings = bind_settings(self._settings, source.project)
            if source is self._own and self._is_imported:
                count += 1
            elif settings.place.exists():
                with suppress(Forbidden):  # the import has reported that this API key cannot write to the project
                    async with open_access(settings, self._naming.folder) as access:
                        await starting.follow_source(access, source)
                    count += 1
        return count
