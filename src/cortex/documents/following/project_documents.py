"""Importing the documents that a project follows, from a clone whose user only connected.

The server's names are only compared with those in the published commit. They never lead to a file on the disk.
"""

import asyncio
import tempfile
from collections.abc import Collection
from contextlib import closing
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Literal

from msgspec import structs

from cortex.base import ids, limits
from cortex.documents.following import moves, project_record
from cortex.documents.following.file_views import AdoptedView, is_adoptable
from cortex.documents.following.files import ChangedFilesTarget
from cortex.documents.following.import_counts import FollowedRecord
from cortex.documents.following.project_record import FOUND, NAMED, NOTES, RULES, find_exclusion, find_start, find_stop
from cortex.documents.following.publication import Publication
from cortex.documents.following.source_run import RETRY_SECONDS, SourceRun, build_naming
from cortex.documents.formats.discovery import Discovered
from cortex.documents.formats.notes import link_secrets
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.documents.imports.documents import FollowedEntry
from cortex.documents.imports.import_request import ImportFiles
from cortex.documents.team import clone
from cortex.documents.team.refresh import run_git_work
from cortex.documents.watchlist import sources
from cortex.documents.watchlist.sources import AdoptedPath, FollowedFile
from cortex.git.program import Git
from cortex.settings.document_naming import escape_name
from cortex.settings.project_detection import resolve_path

# The formats that read a Markdown file without the files around it, which a clone may lack.
_PLAIN_FORMATS = frozenset({"markdown", "obsidian", "decisions"})


async def import_documents(run: SourceRun) -> None:
    """Bring the project's documents up to date, and mark those for which this clone cannot do so."""
    if not run.is_published:
        run.state.adopted = []
        return
    record = await project_record.read_record(run, "documents")
    git = await run_git_work(clone.open_git, Path(run.source.path))
    with closing(git), tempfile.TemporaryDirectory(prefix="cortex-import-") as folder:
        publication = Publication(run, git)
        await publication.compare()
        run.state.commit = publication.commit if publication.has_branch else ""
        # Only a commit that the memory has, or had before a restore, shows that this is the project's repository.
        if publication.is_scratch or (publication.has_branch and not (publication.recorded or run.state.version)):
            return
        view = await asyncio.to_thread(AdoptedView, run, git.root, publication, resolve_path(Path(folder)))
        documents = _ProjectDocuments(run, git, publication, view, record)
        may_import = record.may_publish and not publication.hold
        if may_import:
            await publication.carry_exclusions()
            await project_record.write_entries(run, await run_git_work(documents.trace_moves))
        await run_git_work(documents.select)
        if may_import:
            await documents.import_selected()
        documents.record_paths()
        await run_git_work(documents.mark_outdated)
        if not record.may_publish:  # the API key may be replaced
            run.stamps.expire_after(RETRY_SECONDS)
        if run.state.problems and await publication.is_overtaken():
            run.is_complete = False


class _ProjectDocuments:
    """The project's documents in one commit. A file is known by its path `within` the repository."""

    def __init__(
        self, run: SourceRun, git: Git, publication: Publication, view: AdoptedView, record: FollowedRecord
    ) -> None:
        self._run = run
        self._git = git
        self._publication = publication
        self._view = view
        self._prefix = project_record.find_prefix(run.source, git.root)
        self._stored = {document.name: document for document in record.documents}
        by_name = {self._name(within): within for within in view.names}
        named = (name for name in (*self._stored, *run.state.files) if name.startswith(self._prefix))
        known = {by_name.get(name, name.removeprefix(self._prefix)) for name in named}
        # The files that the project has or had documents of. The commit may lack them.
        self._known = set(filter(_is_plain_path, known))
        # The formats of their Markdown. The clone's own state has those that a restore has lost.
        formats = {name: file.format for name, file in run.state.files.items()}
        formats |= {name: document.format for name, document in self._stored.items()}
        self._formats = {
            within: form for within in filter(is_adoptable, self._known) if (form := formats.get(self._name(within)))
        }
        self._personal = {within for within in view.names if within.lower().endswith(".local.md")}
        self._own = [each for each in sources.list_sources(run.access.settings) if self._is_own(each)]
        # The documents that the user's own sources import, with their options.
        self._left = {
            name
            for source in (self._own if record.may_publish else ())
            for name, file in sources.read_state(run.access.settings, source).files.items()
            if not (file.is_private or name in source.excluded)
        }
        self._discovered: dict[str, Discovered] = {}
        self._skipped: list[SkippedFile] = []
        # The followed files, each with the kind and path of what makes the project follow it.
        self._selected: dict[str, tuple[Literal["file", "folder", "rules"], str]] = {}
        self._untouched: set[str] = set()
        self._has_imported = False

    def trace_moves(self) -> list[FollowedEntry]:
        """Pass formats on to the files that git has moved. Return entries for moved folders and single files."""
        missing = self._known - self._view.names
        for old in missing:
            if self._formats.get(old, "markdown") != "markdown" and not self._was_found(old):
                _, new = moves.trace_path(self._git.root, self._publication.commit, old)
                self._formats.setdefault(new, self._formats[old])
        folders = self._list_folders(missing) - self._list_folders(self._view.names)
        places = dict.fromkeys(folders, "/")
        for within in missing:
            is_stopped = find_stop(self._run.state, self._name(within))
            if not (self._list_folders([within]) or self._was_found(within) or is_stopped):
                places[within] = ""
        entries = []
        for old, ending in places.items():
            fate, new = moves.trace_path(self._git.root, self._publication.commit, old)
            entry_id = ids.uuid8(self._name(new + ending))
            if fate == "moved" and entry_id not in self._run.state.entries:
                entries.append(FollowedEntry(id=entry_id, is_followed=True, micros=self._start(old + ending) or 1))
        return entries

    def select(self) -> None:
        """Choose the followed files, and drop the others from the state, so that their facts stay as they are."""
        run = self._run
        if self._start(RULES) or self._known:
            self._discover()
        # Only the follower knows how to read the new files of these folders.
        reserved = self._list_folders(list(filter(self._has_chosen_format, self._formats)))
        for within in sorted(self._view.documents | self._known):
            is_new = within not in self._known and within not in self._formats
            is_reserved = within in self._personal or reserved & self._list_folders([within])
            if self._name(within) in self._left or (is_new and is_reserved):
                continue
            if origin := self._find_origin(within):
                self._selected[within] = origin
        followed = {self._name(within) for within in self._selected}
        others = run.state.files.keys() - followed
        stopped = {name for name in others if find_stop(run.state, name) or find_exclusion(run.state, name)}
        dropped = stopped | self._left | {self._name(within) for within in self._known if not self._may_read(within)}
        run.state.files = {name: file for name, file in run.state.files.items() if name not in dropped}
        readable = {self._name(within) for within in self._selected if self._may_read(within)}
        run.is_stopped = lambda name: name not in readable or name in self._untouched

    def record_paths(self) -> None:
        """Record the selected files that have documents, for listings and for `document end`."""
        state = self._run.state
        paths: dict[tuple[str, str], AdoptedPath] = {}
        for within, (kind, place) in self._selected.items():
            name = self._name(within)
            is_unread = name in self._stored and within in self._view.names and not self._was_read(within)
            if name in state.files or is_unread:
                adopted = paths.setdefault((kind, place), AdoptedPath(kind, str(self._git.root / place), {}))
                adopted.files[name] = escape_name(str(self._git.root / within))
        state.adopted = list(paths.values())

    async def import_selected(self) -> None:
        if not (self._selected or self._run.state.files):
            return
        self._has_imported = True
        view = self._view
        root = self._git.root
        await self._publication.begin(self._name(within) for within in self._selected if self._may_read(within))
        present = [within for within in self._selected if within in view.documents and self._may_read(within)]
        found = [within for within in present if self._selected[within][0] == "rules"]
        for within in set(found) - self._discovered.keys():  # the run ends the documents that it knows and does not see
            file = FollowedFile(path=escape_name(str(root / within)), is_private=False)
            self._run.state.files.setdefault(self._name(within), file)
        await project_record.declare_origins(self._run, (FOUND.format(name=self._name(within)) for within in found))
        await asyncio.to_thread(view.copy_documents, present)
        present = [within for within in present if view.has_copied(view.locate(root / within))]
        wanted = [within for within in present if within in self._discovered or within not in found]
        self._untouched = await run_git_work(lambda: set(map(self._name, filter(self._has_settled_links, wanted))))
        rules = [self._discovered[within] for within in present if self._is_discovered(within)]
        target = ChangedFilesTarget(self._run, view)
        target.formats = {self._name(within): form for within, form in self._formats.items()}
        for within in found:
            if within.lower() == "readme.md":  # discovery takes all of it only while a rule file includes it
                target.formats.pop(self._name(within), None)
        reports = await target.import_discovered(rules)
        origins = {self._selected[within] for within in present if not self._is_discovered(within)}
        for kind in ("folder", "file"):
            # A folder's import skips the same files as the import of the clone that followed it first.
            paths = sorted(str(view.locate(root / place)) for each, place in origins if each == kind)
            for start in range(0, len(paths), limits.IMPORT_FILES_MAX):
                request = ImportFiles(paths=paths[start : start + limits.IMPORT_FILES_MAX])
                report = await target.import_changes(request)
                reports += report.files
                self._skipped += report.passed_over
        await target.finish(reports, self._skipped)
        # A file that was refused at its first reading is not in the state, although it may have facts.
        new = (within for within in present if self._name(within) not in self._run.state.files)
        refused = (within for within in new if escape_name(str(root / within)) in self._run.state.problems)
        self._run.state.outdated += map(self._name, refused)

    def mark_outdated(self) -> None:
        """Record the documents whose files differ between this clone and the commit that their facts are from."""
        publication = self._publication
        by_commit: dict[str | None, dict[str, str]] = {}
        for within in self._selected:
            document = self._stored.get(self._name(within))
            if document and not self._was_read(within):
                # A clone records its commit without importing the files that it may not send.
                commit = None if self._may_read(within) else document.commit
                by_commit.setdefault(commit, {})[document.name] = escape_name(str(self._git.root / within))
        list_changed = cache(publication.list_changed)
        pathless = self._stored.keys() - self._left - set(map(self._name, self._view.names))
        for name in sorted(name for name in pathless if not find_stop(self._run.state, name)):
            commit = self._stored[name].commit
            for within in list_changed(commit):
                if find_start(self._run.state, NAMED.format(name=name, path=escape_name(within))):
                    by_commit.setdefault(commit, {})[name] = escape_name(str(self._git.root / within))
        for commit, files in by_commit.items():
            names = publication.mark_differing(files, commit)
            if publication.hold:
                self._run.state.problems |= {files[name]: publication.hold.reason for name in names}
        if by_commit and publication.hold and not publication.has_branch:
            self._run.state.notes.append(publication.hold.reason)

    def _was_read(self, within: str) -> bool:
        return self._has_imported and self._may_read(within) and self._name(within) not in self._untouched

    def _has_settled_links(self, within: str) -> bool:
        """Check for an unchanged document with links that this clone would mask. Its follower may have allowed them."""
        document = self._stored.get(self._name(within))
        text = self._view.locate(self._git.root / within).read_text(encoding="utf-8", errors="replace")
        if document is None or link_secrets.mask_links(text) == text or not self._git.find_commit(document.commit):
            return False
        return within not in self._publication.list_changed(document.commit)

    def _may_read(self, within: str) -> bool:
        return is_adoptable(within) and self._formats.get(within, "markdown") in _PLAIN_FORMATS

    def _has_chosen_format(self, within: str) -> bool:
        """Check whether a document's format is from an option, or from a folder that only its follower has."""
        form = self._formats[within]
        if form == "obsidian":
            return not any(self._view.has_folder(folder / ".obsidian") for folder in PurePosixPath(within).parents)
        return form != "markdown"

    def _was_found(self, within: str) -> bool:
        return bool(self._start(RULES) and find_start(self._run.state, FOUND.format(name=self._name(within))))

    def _discover(self) -> None:
        run = self._run
        if self._start(NOTES) or not self._start(RULES):
            run.source = structs.replace(run.source, options={"notes": True})
        naming = structs.replace(build_naming(run.source, shared=False), root=self._git.root)
        with self._view.hide(self._personal):
            discovered, skipped = self._view.discover(naming, [])
        if self._personal:  # these keep the documents that someone has shared, but lead to no new ones
            allowed = {each.path for each in discovered} | {self._git.root / within for within in self._known}
            discovered, skipped = self._view.discover(naming, [])
            discovered = [each for each in discovered if each.path in allowed]
        shared = (each for each in discovered if not each.is_private)
        self._discovered = {each.path.relative_to(self._git.root).as_posix(): each for each in shared}
        self._skipped = skipped if self._start(RULES) else []

    def _find_origin(self, within: str) -> tuple[Literal["file", "folder", "rules"], str] | None:
        """Return the kind and path of the most specific entry that covers a file, unless it was stopped later."""
        name = self._name(within)
        stop = find_stop(self._run.state, name)
        if self._start(within):
            return "file", within
        exclusion = find_exclusion(self._run.state, name)
        for folder in map(str, PurePosixPath(within).parents):
            if self._start(f"{folder}/") > max(stop, exclusion):
                return "folder", folder
        if exclusion:
            return None
        if self._start(RULES) > stop and within in self._discovered:
            return "rules", "."
        if stop or within not in self._known:
            return None
        if self._was_found(within):
            return "rules", "."  # discovery no longer takes it, so its facts end
        return "file", within  # an earlier release follows it, and records no entries

    def _is_discovered(self, within: str) -> bool:
        """Check whether to import a file as discovery does, with the scopes that it inherits."""
        kind, _ = self._selected[within]
        return within in self._discovered and kind != "folder" and not self._start(within)

    def _list_folders(self, files: Collection[str]) -> set[str]:
        folders = {str(folder) for within in files for folder in PurePosixPath(within).parents}
        return {folder for folder in folders if self._start(f"{folder}/")}

    def _is_own(self, other: sources.FollowedSource) -> bool:
        source = self._run.source
        return other.id != source.id and (other.project, other.repository) == (source.project, source.repository)

    def _name(self, within: str) -> str:
        return self._prefix + escape_name(within)

    def _start(self, within: str) -> int:
        return find_start(self._run.state, self._name(within))


def _is_plain_path(within: str) -> bool:
    """Check that a name is a path inside this repository. Names from elsewhere have a colon, or begin with a root."""
    return ":" not in within and "\\" not in within and {"", ".", "..", "~"}.isdisjoint(within.split("/"))
