"""Orders a file against stored text that has no recorded commit, by comparing that text with the file's history.

Such text comes from another working tree, a plain import or an earlier release.
"""

import asyncio
import os
import tempfile
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from itertools import batched
from pathlib import Path

from msgspec import structs

from cortex.base import limits, times
from cortex.base.request_base import Run
from cortex.documents.following import sharing
from cortex.documents.following.import_counts import CountImports, ImportCount
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports import documents
from cortex.documents.imports.documents import ImportedDocument
from cortex.documents.imports.import_request import ImportFiles
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import checkouts, sources
from cortex.documents.watchlist.sources import FollowedFile, FollowedSource
from cortex.settings import project_detection

# The number of a file's earlier versions in git that are compared with the memory.
VERSIONS_COMPARED_MAX = 20

OUTDATED = "the memory has a version from another checkout: pull, or run `cortex import FILE` to replace it"


async def has_other_checkouts(access: MemoryAccess, source: FollowedSource) -> bool:
    """Check whether another clone of the source's repository may import into the same project."""
    if not source.repository:
        return False
    others = {each.repository for each in sources.list_sources(access.settings) if each.project == source.project}
    if any(os.access(other, os.F_OK) for other in others - {"", source.repository}):
        return True
    return await sharing.is_shared(access)


async def read_documents(call: Run, project: str | None) -> dict[str, ImportedDocument]:
    return {document.name: document for document in await documents.list_all(call, project) if not document.private}


def format_version(document: ImportedDocument | None) -> str:
    return "" if document is None else f"{document.facts} {document.changed_at}"


async def count_imports(call: Run, project: str, names: Sequence[str]) -> dict[str, ImportCount]:
    """Return the counts by document name."""
    counts: list[ImportCount] = []
    for batch in batched(names, limits.IMPORT_FILES_MAX):
        counts += (await call(CountImports(names=list(batch), project=project))).documents
    return {count.name: count for count in counts}


def is_last_importer(file: FollowedFile | None, count: ImportCount | None) -> bool:
    """Check that no other checkout has imported a file since. A person's corrections and removals do not count."""
    if file is None or file.imports is None or count is None:
        return False
    return count.revisions <= file.imports[0] and count.last_at <= file.imports[1]


async def find_outdated(
    call: Run,
    request: ImportFiles,
    files: Sequence[SourceFile],
    versions: Mapping[str, str],
    revision: str = "HEAD",
) -> dict[str, str]:
    """Find the files that must not be imported, and return the reason by document name.

    `versions` are the documents' versions after this checkout's last import. If a document has changed since, the file
    replaces it only if git shows that the file is newer. The files are those of `revision`.
    """
    stored = await read_documents(call, request.project)
    suspects = [file for file in files if format_version(stored.get(file.name)) != versions.get(file.name, "")]
    return {
        file.name: OUTDATED
        for file in suspects
        if not await _is_newer(call, request, file, stored.get(file.name), revision)
    }


async def _is_newer(
    call: Run, request: ImportFiles, file: SourceFile, stored: ImportedDocument | None, revision: str
) -> bool:
    async def matches_memory(path: Path) -> bool:
        changes = {"paths": [str(path)], "name": file.name, "format": file.format, "dry_run": True, "end_missing": True}
        report = await call(structs.replace(request, **changes))
        return not (report.stored or report.revised or report.ended or any(each.error for each in report.files))

    path = Path(file.path)
    commits = await asyncio.to_thread(_list_commits, path, revision)
    if not commits or await matches_memory(path):  # a file that git does not track has no versions to compare
        return True
    if stored is not None and await asyncio.to_thread(_read_publication_time, path) > stored.changed_at:
        return True
    with tempfile.TemporaryDirectory(prefix="cortex-import-") as folder:
        copy = Path(folder, path.name)
        for commit in commits:
            content = await asyncio.to_thread(
                checkouts.run_git, path.parent, "cat-file", "blob", f"{commit}:./{path.name}"
            )
            await asyncio.to_thread(copy.write_bytes, content or b"")
            if await matches_memory(copy):
                return True
    return False


def _list_commits(path: Path, revision: str) -> list[str]:
    """List the last commits that changed a file in the history of a revision."""
    log = ("--literal-pathspecs", "rev-list", f"-{VERSIONS_COMPARED_MAX}", revision, "--", path.name)
    return (checkouts.run_git(path.parent, *log) or b"").decode().split()


def _read_publication_time(path: Path) -> str:
    """Return when the file's content was committed to the remote's default branch, or "" if it differs from that."""
    root = project_detection.find_repository_root(path.parent, home=Path(path.anchor))
    ref = root and checkouts.find_remote_default(checkouts.locate_git_folders(root)[1])
    if not ref:
        return ""
    published = checkouts.run_git(path.parent, "cat-file", "blob", f"{ref}:./{path.name}")
    if published is None or published.splitlines() != path.read_bytes().splitlines():
        return ""
    log = ("--literal-pathspecs", "rev-list", "-1", "--first-parent", "--timestamp", ref, "--", path.name)
    seconds = (checkouts.run_git(path.parent, *log) or b"0").split()[0]
    return times.to_stored(datetime.fromtimestamp(int(seconds), UTC))
