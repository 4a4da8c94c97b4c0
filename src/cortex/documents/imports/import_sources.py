"""The part of an import that runs where the files are. The target is a local database or a remote server."""

import asyncio
import os
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import batched
from pathlib import Path
from typing import Protocol
from urllib.parse import unquote

from msgspec import structs

from cortex.base import limits
from cortex.base.user_projects import is_user_project
from cortex.documents.formats import file_kinds, files
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import ReadOptions
from cortex.documents.formats.notes import markdown, successors
from cortex.documents.formats.sources.collect import SourceFile, SourceFiles
from cortex.documents.formats.sources.folders import LOGSEQ_COPIES, SkippedFile
from cortex.documents.imports.import_request import FileImported, ImportFiles, ImportReport, Skipped, report_unread
from cortex.errors import CortexError
from cortex.settings.document_naming import NamingContext, escape_name

_PAGE_COPY = re.compile(rf"(?:^|[/:])logseq/(?:{'|'.join(map(re.escape, LOGSEQ_COPIES))})/")
_MERGED_USERS = (
    "cannot keep users apart, because mem0's history.db does not record them; import the results of `get_all` as JSON,"
    " or pass --project to put the memories of all its users into one project"
)

_PAGE_ID = re.compile(r" ([0-9a-f]{32})(?:\.md|\.html|((?:_all)?\.csv))$")


class ImportTarget(Protocol):
    """The project that files are imported into, in a local database or on a server."""

    async def import_files(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        """Import plain files, and return a report for each in the same order."""

    async def find_names(self, names: Sequence[str]) -> set[str]:
        """Return the subset of `names` that earlier imports have used."""

    async def list_documents(self) -> Sequence[str]:
        """Return the names of all documents."""

    async def end_document(self, name: str) -> int:
        """End the facts of a document, and return their number."""


async def import_sources(
    request: ImportFiles, target: ImportTarget, naming: NamingContext, names: Mapping[str, str]
) -> ImportReport:
    """Import the paths of a request. `names` maps uploaded files to their names in fact keys."""
    with SourceFiles(naming, request.format, request.read_options()) as source_files:
        await asyncio.to_thread(
            source_files.collect, request.paths, {request.paths[0]: request.name} if request.name else names
        )
        is_notion = not (request.name or names) and _has_pages(source_files.files)
        pages = await target.list_documents() if is_notion else ()
        _keep_archive_names(source_files, pages)
        sources, extra_names = await _keep_known_names(source_files, target)
        sources, repeated = await asyncio.to_thread(_join_linked_files, sources, source_files, request)
        sources = await asyncio.to_thread(lambda: [detect_source(source, request, naming) for source in sources])
        readable = await asyncio.to_thread(_mark_users, [each for each in sources if each.error is None], request)
        # Deleted files end first, so that a file which was moved finds its earlier facts ready to be continued.
        moved = _list_moved(sources, pages)
        deleted = [report_unread(name, "notion", ended=await target.end_document(name)) for name in moved]
        deleted += await _end_deleted(request, source_files, sources, target)
        imported = await _import_readable(readable, repeated, request, target)
        reports = []
        for source in sources:
            file = report_unread("", request.format or "", error=source.error) if source.error else next(imported)
            ended = [await target.end_document(name) for name in extra_names.get(source.name, ()) if not file.error]
            error = file.error and escape_name(file.error.replace(source.path, source.shown))
            reports.append(structs.replace(file, path=source.shown, error=error, ended=file.ended + sum(ended)))
        reports += deleted
    return sum_reports(naming.project, reports, source_files.passed_over, dry_run=request.dry_run)


async def _end_deleted(
    request: ImportFiles, source_files: SourceFiles, sources: Sequence[SourceFile], target: ImportTarget
) -> list[FileImported]:
    """End the documents whose files are no longer in the imported folders, or say that they are still current."""
    documents = await target.list_documents() if source_files.folders else ()
    reports = await _end_page_copies(source_files, documents, target)
    present = {source.name for source in sources}
    # The files of an archive that could not be unpacked are not deleted.
    is_unpacked = not any(each.error and each.name.lower().endswith(".zip") for each in sources)
    others = [name for name in documents if name not in present and not _PAGE_COPY.search(name)]
    for name, shown in (await asyncio.to_thread(_find_deleted, source_files.folders, others)).items():
        if not is_unpacked and ".zip/" in name.lower():
            continue
        if request.end_missing:
            reports.append(report_unread(shown, "markdown", ended=await target.end_document(name)))
        else:
            source_files.passed_over.append(
                SkippedFile(path=shown, reason="deleted, but its facts are still current; see --end-missing")
            )
    return reports


def _join_linked_files(
    sources: list[SourceFile], source_files: SourceFiles, request: ImportFiles
) -> tuple[list[SourceFile], dict[str, str]]:
    if not any(source.format in {"logseq", "notion", "slack"} for source in sources):
        return sources, {}
    from cortex.documents.formats.sources.linked_files import LinkedFiles

    return LinkedFiles(sources, source_files.make_temporary_folder(), request.read_options()).join()


def find_format(path: Path, requested: str | None, options: ReadOptions) -> str | None:
    """Return the format of a file, or None if it cannot be read. The import then reports why."""
    with suppress(CortexError, OSError):
        return requested or file_kinds.find_document_format(path.name) or detect(path, options)
    return None


def detect_source(source: SourceFile, request: ImportFiles, naming: NamingContext) -> SourceFile:
    """Add a file's format. Refuse mem0's history, unless the caller has chosen one place for all its users."""
    if source.error is not None:
        return source
    form = find_format(Path(source.path), source.format, request.read_options())
    if form == "mem0" and request.project is None and not is_user_project(naming.project):
        with suppress(CortexError, OSError):  # the file's import reports it
            if files.is_sqlite(Path(source.path)):
                return structs.replace(source, error=_MERGED_USERS)
    return structs.replace(source, detected=form)


def _mark_users(sources: list[SourceFile], request: ImportFiles) -> list[SourceFile]:
    """Mark the exports of mem0 if they have several users. Each user may have a file."""
    users: dict[str, set[str]] = {}
    for source in sources:
        if source.detected in {"mem0", "openmemory"}:
            from cortex.documents.formats.memories.mem0_users import list_users  # few imports need it

            with suppress(CortexError, OSError):  # the file's import reports it
                users[source.path] = list_users(Path(source.path), source.detected, request.read_options())
    if len(set().union(*users.values())) < 2:
        return sources
    return [structs.replace(source, has_users=bool(users.get(source.path))) for source in sources]


async def _import_readable(
    sources: Sequence[SourceFile], repeated: Mapping[str, str], request: ImportFiles, target: ImportTarget
) -> Iterator[FileImported]:
    """Import files and return their reports. If another file supersedes or repeats one, end its facts instead."""
    notes = {source.name: Path(source.path) for source in sources if source.format in {None, *markdown.FORMATS}}
    superseded = await asyncio.to_thread(successors.find_superseded, notes, request.read_options())
    reasons = {name: f"its decision is superseded by {successor}" for name, successor in superseded.items()}
    reasons |= repeated
    reports = await target.import_files([source for source in sources if source.name not in reasons])
    for position, source in enumerate(sources):
        if reason := reasons.get(source.name):
            where = "line 1 (the whole record)" if source.name in superseded else "all rows"
            skip = Skipped(where=where, reason=escape_name(reason), loss=False)
            report = report_unread(
                source.path, source.detected or "markdown", ended=await target.end_document(source.name)
            )
            reports.insert(position, structs.replace(report, parts=1, skipped=1, skips=[skip]))
    return iter(reports)


async def _end_page_copies(
    source_files: SourceFiles, documents: Sequence[str], target: ImportTarget
) -> list[FileImported]:
    """End the facts that an earlier version imported from Logseq's copies of old pages in these folders."""
    reports = {}
    for name in filter(_PAGE_COPY.search, documents):
        for folder in source_files.folders:
            within = name.removeprefix(folder.name)
            is_inside = name.startswith(folder.name) and os.access(
                Path(folder.path, within.partition("logseq/")[0], "logseq"), os.F_OK
            )
            if is_inside and _PAGE_COPY.search(within) and name not in reports:
                shown = str(Path(folder.shown, within))
                reports[name] = report_unread(shown, "logseq", ended=await target.end_document(name))
    return list(reports.values())


def sum_reports(
    project: str, reports: list[FileImported], passed_over: list[SkippedFile], *, dry_run: bool
) -> ImportReport:
    return ImportReport(
        project=project,
        parts=sum(file.parts for file in reports),
        stored=sum(file.stored for file in reports),
        revised=sum(file.revised for file in reports),
        duplicates=sum(file.duplicates for file in reports),
        skipped=sum(file.skipped for file in reports),
        passages=sum(file.passages for file in reports),
        lost=sum(file.lost for file in reports),
        ended=sum(file.ended for file in reports),
        personal=sum(file.personal for file in reports),
        files=reports,
        passed_over=passed_over,
        pending=0,
        dry_run=dry_run,
        complete=not any(file.failed for file in reports) and not any(each.unread for each in passed_over),
    )


async def _keep_known_names(
    source_files: SourceFiles, target: ImportTarget
) -> tuple[list[SourceFile], dict[str, list[str]]]:
    """Give files the names that earlier imports used for them. Also return any other names that they had."""
    sources: list[SourceFile] = []
    extra_names: dict[str, list[str]] = {}
    for batch in batched(source_files.files, limits.IMPORT_FILES_MAX):
        candidates = [[source.name, *source_files.list_former_names(source)] for source in batch]
        ambiguous = [name for names in candidates if len(names) > 1 for name in names]
        known = await target.find_names(ambiguous) if ambiguous else set()
        if any(
            len(names) > 1 and file_kinds.is_from_notion(names[0]) and names[0].endswith(".csv") for names in candidates
        ):
            known |= set(await target.list_documents())  # rows without fact keys are found only this way
        for source, names in zip(batch, candidates, strict=True):
            name, *others = [name for name in names if name in known] or [source.name]
            sources.append(structs.replace(source, name=name))
            if others:
                extra_names[name] = others
    return sources, extra_names


def _find_deleted(folders: Sequence[SourceFile], documents: Sequence[str]) -> dict[str, str]:
    """Find the documents in these folders whose files were deleted. Map each name to its display path."""
    gone = {}
    for folder in folders:
        for name in documents:
            within = name.removeprefix(folder.name)
            # Files in a repository's root have no name prefix. Documents from elsewhere are recognized by their name
            # format.
            elsewhere = not folder.name and (":" in name or name.startswith(("~/", "/")))
            if not name.startswith(folder.name) or elsewhere or ".zip/" in within.lower():
                continue
            spellings = [within]
            with suppress(UnicodeError):  # The percent signs are then literal, not escapes.
                spellings.append(unquote(within, errors=sys.getfilesystemencodeerrors()).replace("\0", "%00"))
            if all(files.is_missing(Path(folder.path, spelling)) for spelling in spellings):
                gone[name] = str(Path(folder.shown, within))
    return gone


# Recognizes a later export of the same Notion pages. Each export has another name, but its pages keep their ids.


def _has_pages(sources: Iterable[SourceFile]) -> bool:
    return any(_PAGE_ID.search(source.name) for source in sources)


def _keep_archive_names(source_files: SourceFiles, documents: Sequence[str]) -> None:
    """Name each archive like the earlier one that had its pages, so that unchanged pages keep their facts."""
    by_id = _index_pages(documents)
    for archive in [folder.name for folder in source_files.folders if folder.name.lower().endswith(".zip/")]:
        pages = [file.name.removeprefix(archive) for file in source_files.files if file.name.startswith(archive)]
        earlier = Counter(
            name.removesuffix(page)
            for page in pages
            for name in by_id.get(_find_id(page), ())
            if name.endswith(f".zip/{page}")
        )
        if earlier and earlier.keys().isdisjoint(folder.name for folder in source_files.folders):
            name = earlier.most_common(1)[0][0]
            source_files.files = [_rename(file, archive, name) for file in source_files.files]
            source_files.folders = [_rename(folder, archive, name) for folder in source_files.folders]


def _list_moved(sources: Sequence[SourceFile], documents: Sequence[str]) -> list[str]:
    """Return the documents of the pages that now have another title, parent or folder."""
    present = {source.name for source in sources}
    by_id = _index_pages(name for name in documents if name not in present)
    return [name for source in sources if source.error is None for name in by_id.pop(_find_id(source.name), ())]


def _find_id(name: str) -> str:
    found = _PAGE_ID.search(name)
    return found[1] + (found[2] or "") if found else ""


def _index_pages(names: Iterable[str]) -> dict[str, list[str]]:
    by_id: dict[str, list[str]] = defaultdict(list)
    for name in filter(_find_id, names):
        by_id[_find_id(name)].append(name)
    return by_id


def _rename(source: SourceFile, old: str, new: str) -> SourceFile:
    return structs.replace(source, name=new + source.name.removeprefix(old)) if source.name.startswith(old) else source
