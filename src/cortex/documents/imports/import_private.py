"""Imports a file that may contain private facts. One pass takes the shared facts, and a second the private ones."""

import asyncio
from collections.abc import Iterable, Iterator
from pathlib import Path

from msgspec import structs

from cortex.documents.entries.document_facts import DocumentIndex
from cortex.documents.formats.items import Entry, Item, Skip
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.import_decisions import UserDecisions
from cortex.documents.imports.import_file import import_file
from cortex.documents.imports.import_request import FileImported, ImportFiles
from cortex.documents.imports.import_reviews import ImportedReviews
from cortex.documents.imports.import_task import ImportTask
from cortex.memory.model import RevisionContent
from cortex.memory.ops.export import private_labels
from cortex.memory.ops.facts.write_guard import find_audience
from cortex.ops.context import Context
from cortex.settings.project_detection import USER

_NO_API_KEY = "it is private, and an API key cannot store a private fact; import it on your own machine"
_COUNTS = ("parts", "stored", "revised", "duplicates", "skipped", "lost", "ended", "personal")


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
