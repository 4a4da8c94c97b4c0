"""The operation that imports files: exports of other memories, documents, conversations and Cortex 4 databases."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import cast

import msgspec
from msgspec import Struct, structs

from cortex.base.plurals import format_count
from cortex.base.request_base import Request
from cortex.base.system.invocation import get_current_folder
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.documents.entries.document_facts import DocumentIndex
from cortex.documents.formats.items import Entry, Item, Skip
from cortex.documents.formats.sources.collect import Blame, SourceFile
from cortex.documents.imports import document_endings, documents
from cortex.documents.imports.commit_fence import fence_writes
from cortex.documents.imports.import_decisions import UserDecisions
from cortex.documents.imports.import_file import import_file
from cortex.documents.imports.import_request import FileImported, ImportFiles, ImportReport, Skipped
from cortex.documents.imports.import_reviews import ImportedReviews
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.imports.memory_access import run_import
from cortex.documents.imports.renamed_folders import build_folder_naming, refuse_second_names
from cortex.errors import CortexError, Invalid, describe_invalid
from cortex.memory.model import RevisionContent
from cortex.memory.ops.export import private_labels
from cortex.memory.ops.facts.write_guard import find_audience, is_device_owner, require_publisher
from cortex.memory.projects import first_share, projects
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Serving, Steps, Terminal, operation
from cortex.settings.project_detection import USER

__all__ = ["FileImported", "ImportFiles", "ImportReport", "Skipped", "import_files"]

# A section's fact key starts with its file's name and `#`. A conversation's thread is the file's name.
_IS_KNOWN = (
    "SELECT EXISTS (SELECT 1 FROM revision WHERE project_id = ?1 AND key >= ?2 || '#' AND key < ?2 || '$')"
    " OR EXISTS (SELECT 1 FROM revision WHERE project_id = ?1 AND thread = ?2)"
)

_IS_POSTPONED = ContextVar("is_embedding_postponed", default=False)

_NO_API_KEY = "it is private, and an API key cannot store a private fact; import it on your own machine"
_COUNTS = ("parts", "stored", "revised", "duplicates", "skipped", "lost", "ended", "personal")


@operation(
    "transfer.import",
    effect="write",
    runs_on="project",
    order="gossip",
    method="import_files",
    cli=(Cli("import PATHS...", rename={"columns": "column", "sheets": "sheet"}),),
    http=("POST /v1/import",),
    access=Access(confined=True, publishes=True),
    serving=Serving(heavy=True, growing=True),
    steps=Steps(waits_for="hub", following="import"),
    private=Private(route="import"),
    remote=Remote(on_client="import"),
    terminal=Terminal(step="import", accepts_postgres=True, needs_embedder=True),
)
async def import_files(ctx: Context, request: ImportFiles) -> ImportReport:
    """Import facts from files, folders and zip archives.

    Reads notes, tables, chats, and exports from Cortex or other memories. The report covers every part of each file and
    says whether any was lost. Duplicates are counted but not stored again. An interrupted import resumes where it
    stopped.
    """
    if request.private and not ctx.settings.is_private_file:  # The owner's request was routed there.
        raise Invalid("an API key cannot import private facts", "import the files with Cortex on your own machine")
    request = structs.replace(request, private=ctx.settings.is_private_file)
    project = fields.project_name(ctx, request.project)
    if request.end_missing or request.published:
        await require_publisher(ctx, project)
    settings = ctx.shared_settings or ctx.settings
    naming = await asyncio.to_thread(build_folder_naming, settings, get_current_folder(), project, shared=False)
    if not ctx.called:  # A client checks its files before it uploads them.
        await refuse_second_names(partial(_read_locally, ctx), request, naming)
    shared = await ctx.database.read(first_share.list_shared) if is_device_owner(ctx) else None
    target = _LocalTarget(ctx, project, request)
    call = None if is_user_project(project) or ctx.settings.postgres_url else ctx.call
    report = await run_import(request, target, naming, ctx.called, call)
    if request.dry_run:
        return report
    if shared is not None:
        report = _note_first_shares(report, await ctx.database.read(first_share.list_shared) - shared)
    return await embed_imported(report, ctx)


def _note_first_shares(report: ImportReport, new_projects: set[str]) -> ImportReport:
    """Add a notice to the first file of each new project."""
    files = []
    for file in report.files:
        notices = [first_share.describe_first_share(name) for name in file.projects if name in new_projects]
        new_projects = new_projects.difference(file.projects)
        files.append(structs.replace(file, notices=[*file.notices, *notices]))
    return structs.replace(report, files=files)


async def _read_locally[R: Struct](ctx: Context, request: Request[R]) -> R:
    from cortex.memory.ops.facts.projects import ListProjects, list_projects  # few imports need it

    reader = list_projects if isinstance(request, ListProjects) else documents.list_documents
    return cast("R", await reader.run(ctx, request))


@contextmanager
def postpone_embedding(is_postponed: bool) -> Iterator[None]:
    """Leave the facts that are imported in this block pending, because the caller has them embedded later."""
    token = _IS_POSTPONED.set(is_postponed)
    try:
        yield
    finally:
        _IS_POSTPONED.reset(token)


async def embed_imported(report: ImportReport, *contexts: Context) -> ImportReport:
    """Embed the imported facts, unless a background thread will. If that fails, they stay imported, with a notice."""
    pending = 0
    cause = None
    for ctx in contexts:
        index = ctx.semantic_index
        embeds_now = ctx.caller.alone and not _IS_POSTPONED.get()
        if embeds_now:
            await index.try_embed_pending(ctx.progress)
        left = await ctx.database.read(partial(index.count_pending, reach=ctx.reach))
        pending += left
        if left and embeds_now and not index.embedder.unwanted:
            cause = index.embedder.explain_unavailable() or index.trouble or "run `cortex embed`"
    return note_pending(report, pending, cause)


def note_pending(report: ImportReport, pending: int, cause: str | None) -> ImportReport:
    """Add the number of facts that are not embedded. With a `cause`, also add a notice to the last changed file."""
    files = list(report.files)
    if cause and (changed := [place for place, file in enumerate(files) if file.stored or file.revised]):
        notice = f"{format_count(pending, 'fact')} not embedded yet, so found only by full-text search: {cause}"
        last = files[changed[-1]]
        files[changed[-1]] = structs.replace(last, notices=[*last.notices, notice])
    return structs.replace(report, files=files, pending=pending)


class _LocalTarget:
    def __init__(self, ctx: Context, project: str, request: ImportFiles) -> None:
        self._ctx = fence_writes(ctx, project, request.published)
        self._project = project
        self._request = request
        try:
            self._blames = msgspec.json.decode(ctx.blame or b"{}", type=dict[str, Blame])
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Invalid(f"invalid part 'blame' ({describe_invalid(error)})", "leave it out") from None

    async def import_files(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        ctx = self._ctx
        show = self._ctx.progress
        if len(sources) > 1:  # Each label gets its own progress bar.
            ctx = replace(ctx, progress=lambda done, total, _: show(done, total, "entries of this file"))
        reports = []
        router = FileRouter(ctx, self._project, self._request)
        for source in sources:
            blame = self._blames.get(source.name, source.blame)
            reports.append(await router.import_file(structs.replace(source, blame=blame)))
            if len(sources) > 1:
                show(len(reports), len(sources), "files")
        try:
            if not self._request.dry_run:
                await router.reviews.write(ctx)
        except CortexError as error:
            failure = f"cannot import the review decisions: {error}"
            reports[-1] = structs.replace(reports[-1], error=reports[-1].error or failure)
        return reports

    async def find_names(self, names: Sequence[str]) -> set[str]:
        def read(tx: Tx) -> set[str]:
            number = projects.find_number(tx, self._project)
            return {name for name in names if number is not None and query_value(tx, _IS_KNOWN, (number, name))}

        return await self._ctx.database.read(read)

    async def list_documents(self) -> Sequence[str]:
        async def read_page(request: documents.ListDocuments) -> documents.ImportedDocuments:
            return cast("documents.ImportedDocuments", await documents.list_documents.run(self._ctx, request))

        return [document.name for document in await documents.list_all(read_page, self._project)]

    async def end_document(self, name: str) -> int:
        return await document_endings.end_document(self._ctx, name, self._project, dry_run=self._request.dry_run)


# Imports a file that may contain private facts. One pass takes the shared facts, and a second the private ones.


class _WholeTask(ImportTask):
    """An import task that takes every entry of the file."""

    def decide(self, item: Item, now: str) -> RevisionContent:
        return super().decide(private_labels.remove_label(item), now)


class _PartTask(_WholeTask):
    """An import task that takes either the private items of the file or all other entries."""

    takes_private = keeps_user = is_private_page = left_private = False

    def count_remarks(self, entries: Iterable[Entry]) -> Iterator[Item | Skip]:
        return super().count_remarks(self._select(entries))

    def _select(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        for entry in entries:
            is_private = isinstance(entry, Item) and self._is_private(entry)
            if is_private == self.takes_private:
                yield entry
            elif isinstance(entry, Item) and self.ctx.caller.grant.key is not None:
                yield Skip(entry.where, _NO_API_KEY)
            elif is_private:
                self.left_private = True

    def _is_private(self, item: Item) -> bool:
        return (
            self.is_private_page
            or private_labels.is_labelled(item)
            or (self.keeps_user and self.choose_project(item) == USER)
        )


class FileRouter:
    """Imports the files of one request, sending each fact to the shared or the private database."""

    def __init__(self, ctx: Context, project: str, request: ImportFiles) -> None:
        self._ctx = ctx
        self._project = project
        self._request = request
        self.reviews = ImportedReviews()
        # The state shared by all files of an import: one copy for the shared database and one for the private.
        self._state: list[tuple[dict[str, dict[str, str]], UserDecisions, DocumentIndex]] = [
            ({}, UserDecisions(), DocumentIndex(project)) for _ in range(2)
        ]

    async def import_file(self, source: SourceFile) -> FileImported:
        ctx = self._ctx
        if source.has_users or self._request.user_prefix is not None:
            from cortex.documents.imports.import_users import import_by_user  # imported late: it loads mem0's readers

            _, decisions, _ = self._state[False]
            return await import_by_user(ctx, source, self._project, self._request, decisions)
        if ctx.settings.is_private_file:
            return await _run_task(self._create_task(_WholeTask, ctx, source, is_private=True))
        shared = self._create_task(_PartTask, ctx, source, is_private=False)
        shared.keeps_user = await ctx.private.keeps_user()
        header = await asyncio.to_thread(private_labels.read_page_header, Path(source.path))
        is_user_page = shared.keeps_user and self._request.project is None and header.get("project") == USER
        shared.is_private_page = is_user_page or header.get(private_labels.LABEL) is True
        if shared.is_private_page and ctx.caller.grant.key is None:
            return await _run_task(self._create_task(_WholeTask, await ctx.private.open(ctx), source, is_private=True))
        report = await _run_task(shared)
        if not shared.left_private:
            return report
        private = self._create_task(_PartTask, await ctx.private.open(ctx), source, is_private=True)
        private.takes_private, private.keeps_user = True, shared.keeps_user
        return _add_reports(report, await import_file(private))

    def _create_task[Task: ImportTask](
        self, kind: type[Task], ctx: Context, source: SourceFile, *, is_private: bool
    ) -> Task:
        copies, decisions, index = self._state[is_private]
        return kind(ctx, source, self._project, self._request, copies, decisions, self.reviews, index)


async def _run_task(task: ImportTask) -> FileImported:
    return structs.replace(await import_file(task), audience=await find_audience(task.ctx))


def _add_reports(shared: FileImported, private: FileImported) -> FileImported:
    notices = [*(shared.notices if shared.parts else ()), *private.notices, "its private facts stay on this machine"]
    return structs.replace(
        shared,
        **{name: getattr(shared, name) + getattr(private, name) for name in _COUNTS},
        skips=[*shared.skips, *private.skips],
        notices=list(dict.fromkeys(notices)),
        projects=sorted({*shared.projects, *private.projects}),
        audience=shared.audience if shared.stored or shared.revised or shared.duplicates else "private",
        error=shared.error or private.error,
        outdated=None if private.failed else shared.outdated,
    )
