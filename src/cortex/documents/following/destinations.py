"""Keeps each followed document in one database, also when git begins or ceases to track its file."""

import os
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.documents import privacy
from cortex.documents.following import document_copies
from cortex.documents.following.source_run import SourceRun, build_naming
from cortex.documents.formats.discovery import NOTES_KIND, REPOSITORY_NOTE, UNTRACKED, Discovered
from cortex.documents.formats.sources import ignore_rules
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.documents.imports.commit_fence import Published
from cortex.documents.imports.documents import EndDocuments, ImportedDocument, list_all
from cortex.documents.imports.import_request import FileImported, ImportFiles
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import UNSETTLED
from cortex.memory.projects import private_record
from cortex.settings import Settings, document_naming
from cortex.settings.document_naming import NamingContext, escape_name, name_document
from cortex.settings.project_detection import USER, resolve_path

if TYPE_CHECKING:
    from cortex.documents.following.publication import Publication

_FOLLOWED_BY_NAME = "you follow it with `cortex import --follow`"


def hold_back(settings: Settings, discovered: Sequence[Discovered]) -> list[SkippedFile]:
    """Return the discovered files whose facts would be doubled, or published against the user's choice."""
    listed = sources.list_sources(settings)
    projects = {each.project for each in discovered}
    listed = [source for source in listed if source.project in projects and source.kind != "project"]
    hooked = {Path(source.path).resolve() for source in listed if source.kind == "notes" and not source.excluded}
    known = {
        (source.kind == "rules", source.project, file.path): bool(file.is_private)
        for source in listed
        for file in sources.read_state(settings, source).files.values()
    }
    # The options of such a source, such as `--allow-secret`, would be lost in an import by discovery.
    lenient = {
        file.path
        for source in listed
        if source.kind != "rules" and "allow_secret" in source.options
        for file in sources.read_state(settings, source).files.values()
    }
    held = []
    for each in discovered:
        path = str(each.path)
        is_private = known.get((False, each.project, escape_name(path)))
        if each.kind == NOTES_KIND and each.path.parent in hooked:
            held.append(SkippedFile(path=path, reason="it is kept as a note of the hooks, which --yes updates too"))
        elif is_private is not None and (
            is_private != each.is_private or each.kind == REPOSITORY_NOTE or escape_name(path) in lenient
        ):
            held.append(SkippedFile(path=path, reason=_FOLLOWED_BY_NAME))
        elif each.is_doubtful and known.get((True, each.project, escape_name(path))) is False:
            held.append(SkippedFile(path=path, reason=privacy.GIT_FAILED, unread=True))
    return held


async def hold_back_private(
    access: MemoryAccess, project: str, discovered: Sequence[Discovered], naming: NamingContext, known: Collection[str]
) -> list[SkippedFile]:
    """Return the notes that the user imported with `--private`. `known` has the documents that discovery imported."""
    notes = {name_document(each.path, naming): each.path for each in discovered if each.kind == REPOSITORY_NOTE}
    if not (new := notes.keys() - known):
        return []
    return [
        SkippedFile(path=str(notes[document.name]), reason="you imported it with --private")
        for document in await list_all(access.call, project)
        if document.private and document.name in new
    ]


async def select_importable(
    run: SourceRun, discovered: list[Discovered], skipped: list[SkippedFile]
) -> list[Discovered]:
    """Return the discovered files to import, and add the others to `skipped`."""
    judge_earlier_imports(run.access.settings, run.source, run.state)
    _stamp_index(run, discovered, skipped)
    held = hold_back(run.access.settings, discovered)
    naming = build_naming(run.source, shared=False)
    held += await hold_back_private(run.access, run.source.project, discovered, naming, run.state.files)
    skipped += held
    paths = {each.path for each in held if each.reason != _FOLLOWED_BY_NAME}  # the import hands these over
    return [each for each in discovered if str(each.path) not in paths]


def _stamp_index(run: SourceRun, discovered: Sequence[Discovered], skipped: Sequence[SkippedFile]) -> None:
    """Notice `git add` at once if a file waits for it. The index changes too often to watch it otherwise."""
    if not run.source.repository:
        return
    root = Path(run.source.repository)
    private = (each.path for each in discovered if each.is_private and each.path.is_relative_to(root))
    has_new_note = any(each.reason == UNTRACKED for each in skipped)
    if has_new_note or not all(ignore_rules.is_ignored_in(root, path) for path in private):
        run.stamps.add_file(checkouts.locate_git_folders(root)[0] / "index")


async def leave_other_database(
    run: SourceRun, file: SourceFile, report: FileImported, request: ImportFiles, publication: Publication | None
) -> bool:
    """End the facts that an imported file has in the database that it no longer belongs to.

    Return False if they must stay, because the import failed or the clone is behind.
    """
    # On a server, the shared name of a file in a home folder begins with its owner.
    names = (file.name, add_owner(file.name)) if request.private and run.access.local is None else (file.name,)
    known = run.state.files
    old_name = next((name for name in names if name in known and bool(known[name].is_private) != request.private), None)
    if old_name is None or run.is_preview:
        return True
    if report.error:
        return False
    if request.private and publication and not await publication.claim():
        latest = sources.find_source(run.access.settings, run.source) or run.source
        if old_name not in latest.exposed:  # a personal file belongs to no commit
            return False
    if run.source.project == USER and private_record.keeps_user(run.access.settings):
        return True  # both imports went to the same database
    # If a refresh stored nothing, a teammate imported these facts. `--discover` has stored them before it follows.
    if report.stored or request.private or run.is_requested:
        is_unchanged = UNSETTLED != known[old_name].stamp == run.stamps.add_file(file.shown)
        last = document_copies.LastImport(old_name, known[old_name].version, is_unchanged)
        project = run.source.project
        if await document_copies.carry_decisions(run.access, project, last, file.name, to_private=request.private):
            record_held_back(run.access.settings, run.source, known[old_name].path)
    await end_documents(run, [old_name], publication.fence if publication else None)
    del known[old_name]
    if not request.private:
        drop_names(run.access.settings, run.source.project, [old_name])
    return True


async def end_documents(run: SourceRun, names: Sequence[str], fence: Published | None) -> list[ImportedDocument]:
    """End a source's documents, each in the database that it was imported into."""
    ended: list[ImportedDocument] = []
    for is_private in (False, True):
        if some := [name for name in names if bool(run.state.files[name].is_private) == is_private]:
            request = EndDocuments(
                names=some,
                project=run.source.project,
                missing=True,
                private=is_private,
                dry_run=run.is_preview,
                published=None if is_private else fence,
            )
            ended += (await run.access.call(request)).documents
    return ended


def add_owner(name: str) -> str:
    """Return the name that a file outside of repositories has on a server."""
    return document_naming.build_naming_context(Path(os.sep), USER, shared=True).whose + name


def judge_earlier_imports(settings: Settings, source: FollowedSource, state: SourceState) -> bool:
    """Record which of a source's unjudged files are personal, and update `state`. Return whether there were any."""
    paths = {name: Path(file.path) for name, file in state.files.items() if file.is_private is None}
    if not paths or (personal := _find_personal(source, paths)) is None:
        return False
    if "root" in source.options:  # a memory folder, whose deleted notes were shared too
        personal = {f"{name.rpartition('/')[0]}/" for name in personal}

    def add_names(each: FollowedSource) -> FollowedSource:
        return structs.replace(each, exposed=tuple(sorted({*each.exposed, *personal})))

    sources.update_source(settings, source.id, add_names)
    state.files.update({name: structs.replace(state.files[name], is_private=False) for name in paths})
    return True


def _find_personal(source: FollowedSource, paths: Mapping[str, Path]) -> set[str] | None:
    """Return the names of the files that git never had, or None if that is unknown."""
    root = Path(source.path)
    if source.project == USER or "root" in source.options or not (source.repository or (root / ".git").exists()):
        return set(paths)
    tracked = privacy.find_tracked(root, [resolve_path(path) for path in paths.values()])
    if tracked is None:
        return None
    personal = set()
    for name, path in paths.items():
        if resolve_path(path) in tracked:
            continue
        # A missing file may be on another branch. A file of a linked worktree is known here by its name.
        is_here = path.is_relative_to(root) and path.exists()
        history = ("--literal-pathspecs", "rev-list", "-1", "--all", "--", name.rpartition(":")[2])
        if is_here or not checkouts.run_git(root, *history):
            personal.add(name)
    return personal


def drop_names(settings: Settings, project: str, names: Collection[str]) -> None:
    """Stop reporting documents that have no shared copy, or that the user has chosen to share."""

    def drop(source: FollowedSource) -> FollowedSource:
        if source.project != project:
            return source
        return structs.replace(source, exposed=tuple(name for name in source.exposed if name not in names))

    sources.change_sources(settings, drop)


def record_held_back(settings: Settings, source: FollowedSource, path: str) -> None:
    def add(each: FollowedSource) -> FollowedSource:
        return structs.replace(each, held_back=tuple(sorted({*each.held_back, path})))

    sources.update_source(settings, source.id, add)
