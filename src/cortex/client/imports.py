"""Importing into a server. Folders and archives are listed locally, and their files are uploaded in batches."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any

from msgspec import json, structs

from cortex.base import limits
from cortex.base.batches import split_batches
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import files
from cortex.base.system.invocation import get_current_folder
from cortex.base.user_projects import DEFAULT_PREFIX, is_user_project
from cortex.client.screened_uploads import screen_file
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.documents import EndDocuments, list_all
from cortex.documents.imports.import_request import FileImported, ImportFiles, ImportReport, report_unread
from cortex.documents.imports.memory_access import run_import
from cortex.documents.imports.renamed_folders import build_folder_naming, refuse_other_repositories, refuse_second_names
from cortex.errors import CortexError, Invalid
from cortex.memory.ops.export import private_labels
from cortex.memory.projects import private_record
from cortex.settings import Settings, document_naming

CLIENT_IMPORT_FILES = 200

Ask = Callable[..., Awaitable[Any]]


async def import_into_node(
    ask: Ask, request: ImportFiles, project: str, progress: Progress, settings: Settings | None, call: Ask
) -> ImportReport:
    """Run an import with `ask`, which sends one request. `project` is the client's current project.

    With `settings`, files are first checked for unconnected projects, and for text that was privately forgotten.
    `call` runs a request through the pipeline, which takes private files to the private database.
    """
    if request.private:
        raise Invalid("cannot upload private files to a server", "import them with `cortex import --private`")
    if request.user_prefix is not None:
        _refuse_users_if_connected(settings)
    build_naming = partial(build_folder_naming, settings) if settings else document_naming.build_naming_context
    naming = await asyncio.to_thread(build_naming, get_current_folder(), request.project or project, shared=True)
    if settings is not None:
        refuse_other_repositories(settings, request, naming)
    await refuse_second_names(ask, request, naming)
    node = _NodeTarget(ask, request, progress, request.project or project, settings)
    is_for_owner = settings is not None and not is_user_project(naming.project)
    report = await run_import(request, node, naming, {}, call if is_for_owner else None)
    last = node.last_report or report
    return structs.replace(report, project=last.project, pending=last.pending)


def _refuse_users_if_connected(settings: Settings | None) -> None:
    if settings is not None and settings.is_connection:
        raise Invalid(
            "cannot import an application's users in a connected project: their memories stay on this machine",
            "import them in a folder that is not connected, or pass the application's --db or --url",
        )


class _NodeTarget:
    def __init__(
        self, ask: Ask, request: ImportFiles, progress: Progress, project: str, settings: Settings | None
    ) -> None:
        self._project = project
        self._settings = settings
        self._ask = ask
        self._request = request
        self._progress = progress
        self._names: set[str] | None = None
        self.last_report: ImportReport | None = None

    async def import_files(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        if any(source.has_users for source in sources):
            _refuse_users_if_connected(self._settings)
        refused = await self._refuse_files(self._settings, sources) if self._settings else {}
        copies = []
        with ExitStack() as stack:
            for source in (source for source in sources if source.path not in refused):
                try:
                    copies.append(await asyncio.to_thread(screen_file, source, self._request, self._project, stack))
                except (CortexError, OSError) as error:
                    refused[source.path] = report_unread(source.shown, source.format or "", error=str(error))
            uploaded = iter(await self._upload(copies))
        return [refused.get(source.path) or next(uploaded) for source in sources]

    async def _refuse_files(self, settings: Settings, sources: Sequence[SourceFile]) -> dict[str, FileImported]:
        refused = {}
        if settings.is_connection or settings.is_connecting:
            from cortex.client import named_projects  # only a connection needs it

            refused = await asyncio.to_thread(named_projects.refuse_files, settings, self._request, sources)
        if self._request.restore_forgotten or not private_record.has_content(settings.private_db):
            return refused
        from cortex.client import forgotten_uploads  # it loads the readers of all formats

        others = [source for source in sources if source.path not in refused]
        return refused | await forgotten_uploads.refuse_files(self._ask, settings, self._request, self._project, others)

    async def _upload(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        for source in sources:
            if await asyncio.to_thread(private_labels.has_label, Path(source.path)):
                raise Invalid(
                    f"cannot import into a server: {source.shown} contains private facts",
                    "pass --private, or export and import one shared project at a time",
                )
        reports: list[FileImported] = []
        byte_progress, file_progress = (
            (self._progress, ignore_progress) if len(sources) == 1 else (ignore_progress, self._progress)
        )
        for group in _group_sources(sources):
            file_progress(len(reports), len(sources), "files")
            paths = [source.shown for source in group]
            request = structs.replace(self._request, paths=paths, format=group[0].format, name=None)
            if group[0].has_users:  # the other users' files may be in another batch
                request = structs.replace(request, user_prefix=request.user_prefix or DEFAULT_PREFIX)
            report = await self._ask(request, progress=byte_progress, uploads=group)
            self.last_report = report
            reports += report.files
            file_progress(len(reports), len(sources), "files")
        return reports

    async def find_names(self, names: Sequence[str]) -> set[str]:
        if self._names is None:
            self._names = set(await self.list_documents())
        return self._names.intersection(names)

    async def list_documents(self) -> Sequence[str]:
        return [document.name for document in await list_all(self._ask, self._request.project)]

    async def end_document(self, name: str) -> int:
        request = EndDocuments(names=[name], project=self._request.project, dry_run=self._request.dry_run)
        ended = await self._ask(structs.replace(request, missing=True, published=self._request.published))
        return int(ended.documents[0].facts)


def _group_sources(sources: Sequence[SourceFile]) -> Iterator[list[SourceFile]]:
    for _, same_format in groupby(sources, lambda source: (source.format, source.has_users)):
        yield from split_batches(
            same_format, _measure_upload, items_max=CLIENT_IMPORT_FILES, bytes_max=limits.UPLOAD_BATCH_BYTES
        )


def _measure_upload(source: SourceFile) -> int:
    status = files.stat_or_none(Path(source.path))
    return (status.st_size if status else 0) + len(json.encode(source.blame))
