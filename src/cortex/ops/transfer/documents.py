"""The documents that facts were imported from: what a memory has of each."""

import itertools
from collections.abc import Awaitable, Callable
from operator import itemgetter
from typing import Annotated, Any

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.importers import document_names
from cortex.memory.time_view import TimeView, effective_now
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation
from cortex.ops.transfer import document_updates


class ImportedDocument(Struct, frozen=True, kw_only=True):
    """A document as keys call it, how many of its sections are believed, and when the last of those came."""

    name: str
    facts: int
    changed_at: str


class ImportedDocuments(Struct, frozen=True, kw_only=True):
    """The documents of a project by name. With `ended`, the facts are those that were ended."""

    project: str
    documents: list[ImportedDocument]
    ended: bool = False
    next: Annotated[str | None, Meta(description="`cursor` of the next page.")] = None


class ListDocuments(Request[ImportedDocuments], frozen=True, kw_only=True):
    """List imported documents."""

    project: fields.Project | None = None
    limit: fields.Limit = limits.PAGE_MAX
    cursor: fields.Cursor | None = None


@operation(
    "transfer.documents",
    effect="read",
    order="local",
    method="documents",
    cli=(Cli("document list"),),
    http=("GET /v1/documents",),
    confined=True,
)
async def list_documents(ctx: Context, request: ListDocuments) -> ImportedDocuments:
    """The documents that facts of a project were imported from, section by section."""
    project = fields.project_name(ctx, request.project)

    def read(tx: Tx) -> ImportedDocuments:
        visible, bindings = TimeView(effective_now(tx, ctx.now())).condition()
        # What has another kind of key is left out by the index of slots alone.
        rows: Any = tx.execute(
            "SELECT r.key, r.source, r.recorded_at FROM revision AS r"
            " WHERE r.project_id = (SELECT id FROM project WHERE name = :project) AND r.key >= :past"
            f" AND instr(r.key, '#') > 1 AND {visible} ORDER BY r.key",
            {**bindings, "project": project, "past": f"{request.cursor}$" if request.cursor else ""},
        )
        sections = ((document_names.document(key, source), recorded_at) for key, source, recorded_at in rows)
        found: list[ImportedDocument] = []
        for name, group in itertools.groupby(filter(itemgetter(0), sections), key=itemgetter(0)):
            if len(found) == request.limit:
                return ImportedDocuments(project=project, documents=found, next=found[-1].name)
            times = [recorded_at for _, recorded_at in group]
            found.append(ImportedDocument(name=name, facts=len(times), changed_at=max(times)))
        return ImportedDocuments(project=project, documents=found)

    return await ctx.database.read(read)


async def list_all_names(
    ask: Callable[[ListDocuments], Awaitable[ImportedDocuments]], project: str | None
) -> list[str]:
    """The names on all pages of a project's documents."""
    pages = [await ask(ListDocuments(project=project))]
    while pages[-1].next is not None:
        pages.append(await ask(ListDocuments(project=project, cursor=pages[-1].next)))
    return [document.name for page in pages for document in page.documents]


class EndDocuments(Request[ImportedDocuments], frozen=True, kw_only=True):
    """End what documents said."""

    names: Annotated[
        list[fields.Key],
        Meta(description="Their names, as the list has them.", min_length=1, max_length=limits.IMPORT_FILES_MAX),
    ]
    project: fields.Project | None = None
    dry_run: Annotated[bool, Meta(description="Only say how many facts would end.")] = False
    missing: Annotated[bool, Meta(description="Their files are gone: import them again if they come back.")] = False


@operation(
    "transfer.end_documents",
    effect="write",
    order="gossip",
    file="needed",
    method="end_documents",
    positional=(),
    cli=(Cli("document end NAMES..."),),
    http=("POST /v1/documents/end",),
    confined=True,
)
async def end_documents(ctx: Context, request: EndDocuments) -> ImportedDocuments:
    """End the facts that were imported from documents, as when those are deleted.

    The answer has how many of each. Their history stays: what was true before is found by its time.
    """
    project = fields.project_name(ctx, request.project)
    now = ctx.now()
    ended = [
        ImportedDocument(
            name=name,
            facts=await document_updates.end_document(
                ctx, name, project, dry_run=request.dry_run, missing=request.missing
            ),
            changed_at=now,
        )
        for name in dict.fromkeys(request.names)
    ]
    return ImportedDocuments(project=project, documents=ended, ended=not request.dry_run)
