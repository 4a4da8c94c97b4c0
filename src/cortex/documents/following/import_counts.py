"""The operations with which a checkout learns what other checkouts have imported, and what the project follows."""

from typing import Annotated, Any, Literal

from msgspec import Meta, json

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.documents.entries.document_facts import DocumentIndex, count_documents
from cortex.documents.imports.documents import FollowedChanged, FollowedEntry
from cortex.documents.stored import file_parts, team
from cortex.ledger.mark_entries import FROM_COMMIT
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.ops.facts.write_guard import find_proposer, may_publish, require_publisher
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, Request, Steps, operation
from cortex.trust.admission import policy

_IMPORTS = (
    f"SELECT r.recorded_at, r.valid_until IS NULL, iif(m.subject LIKE '{FROM_COMMIT}%', m.digest, NULL)"
    " FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
    " CROSS JOIN transactions AS own ON own.log = r.log AND own.idx = r.idx"
    " CROSS JOIN transactions AS m ON m.log = own.log AND m.idx = own.batch"
    f" WHERE ({file_parts.build_is_import_sql('r.log', 'r.idx')}) ORDER BY r.recorded_at"
)


class ImportCount(Result, frozen=True, kw_only=True):
    """The number of a document's revisions that imports wrote, and the time of the last one, if any."""

    name: str
    revisions: int
    last_at: str
    is_published: Annotated[bool, Meta(description="True if the last one came from a recorded commit.")] = False


class ImportCounts(Result, frozen=True, kw_only=True):
    """The counts, in the order of the requested names."""

    documents: list[ImportCount]


class CountImports(Request[ImportCounts], frozen=True, kw_only=True):
    """Count the revisions that imports wrote."""

    names: Annotated[list[str], Meta(description="Document names.", max_length=limits.IMPORT_FILES_MAX)]
    project: fields.Project | None = None


@operation(
    "transfer.count_imports",
    effect="read",
    runs_on="project",
    method="count_imports",
    http=("POST /v1/documents/imports",),
    access=Access(confined=True),
    private=Private(route="by_project"),
)
async def count_imports(ctx: Context, request: CountImports) -> ImportCounts:
    """Count the revisions that imports wrote to documents. Cortex calls this for followed files."""
    index = DocumentIndex(fields.project_name(ctx, request.project))

    def count(tx: Tx, name: str) -> ImportCount:
        revisions, last_at, commit = _read_imports(tx, index, name)
        return ImportCount(name=name, revisions=revisions, last_at=last_at, is_published=commit is not None)

    counts = await ctx.database.read(lambda tx: [count(tx, name) for name in request.names])
    return ImportCounts(documents=counts)


def _read_imports(tx: Tx, index: DocumentIndex, name: str) -> tuple[int, str, str | None]:
    """Return the number of a document's imported revisions, the time of the last, and the commit that it came from."""
    rows: list[Any] = tx.execute(_IMPORTS, (json.encode(index.list_ids(tx, name)).decode(),)).fetchall()
    # A restore repeats an import's endings without their commit. The remaining text is still the published one.
    versions = [version for _, is_current, version in rows if is_current or version]
    commit = versions[-1][-20:].hex() if versions and versions[-1] else None
    return len(rows), rows[-1][0] if rows else "", commit


class PublishedDocument(Result, frozen=True, kw_only=True):
    """A document whose facts last changed with an import of `commit`."""

    name: str
    commit: str
    format: str | None


class FollowedRecord(Result, frozen=True, kw_only=True):
    """A project's followed paths. `stamp` changes with them and with each import, and is empty if there are none."""

    project: str
    stamp: str
    may_publish: Annotated[bool, Meta(description="Whether the caller may bring the documents up to date.")]
    is_contributor: Annotated[bool, Meta(description="Whether the caller's facts become proposals.")] = False
    is_read_only: Annotated[bool, Meta(description="Whether the caller may only read the project.")] = False
    entries: list[FollowedEntry] = []
    documents: list[PublishedDocument] = []


class ReadFollowed(Request[FollowedRecord], frozen=True, kw_only=True):
    """Read what a project follows."""

    detail: Annotated[
        Literal["stamp", "entries", "documents"], Meta(description="How much to return. Each includes those before it.")
    ] = "documents"
    project: fields.Project | None = None


@operation(
    "transfer.read_followed",
    effect="read",
    runs_on="project",
    method="read_followed",
    http=("GET /v1/documents/followed",),
    access=Access(confined=True),
    steps=Steps(following="none"),
)
async def read_followed(ctx: Context, request: ReadFollowed) -> FollowedRecord:
    """Show the record of a project's followed documents. Cortex calls this to keep them up to date from a clone."""
    project = fields.project_name(ctx, request.project)
    may_write = ctx.caller.grant.may_write(project)
    is_publisher = may_write and await may_publish(ctx, project)
    is_proposer = may_write and await find_proposer(ctx) is not None

    def read(tx: Tx) -> FollowedRecord:
        entries = {} if request.detail == "stamp" else team.read_followed(tx, project)
        now = compute_effective_now(tx, ctx.now())
        return FollowedRecord(
            project=project,
            stamp=team.stamp_followed(tx, project),
            may_publish=is_publisher,
            is_contributor=is_proposer and policy.is_reviewed(tx, project),
            is_read_only=not may_write,
            entries=[
                FollowedEntry(id=key, micros=micros, is_followed=is_on) for key, (micros, is_on) in entries.items()
            ],
            documents=_list_published(tx, project, now) if request.detail == "documents" else [],
        )

    return await ctx.database.read(read)


def _list_published(tx: Tx, project: str, now: str) -> list[PublishedDocument]:
    index = DocumentIndex(project)
    documents = []
    for name in count_documents(tx, project, now):
        *_, commit = _read_imports(tx, index, name)
        if commit is not None:
            form = index.find_reader(tx, name)
            documents.append(PublishedDocument(name=name, commit=commit, format=form))
    return documents


class UpdateFollowed(Request[FollowedRecord], frozen=True, kw_only=True):
    """Change what a project follows."""

    entries: Annotated[list[FollowedEntry], Meta(description="The decisions.", max_length=limits.IMPORT_FILES_MAX)]
    project: fields.Project | None = None


@operation(
    "transfer.update_followed",
    effect="write",
    runs_on="project",
    order="gossip",
    method="update_followed",
    http=("POST /v1/documents/followed",),
    access=Access(confined=True, publishes=True),
)
async def update_followed(ctx: Context, request: UpdateFollowed) -> FollowedRecord:
    """Record that a project follows paths, or has stopped. `cortex import` and `cortex document end` call this."""
    project = fields.project_name(ctx, request.project)
    await require_publisher(ctx, project)
    entries = tuple(request.entries)
    await ctx.journal.commit(FollowedChanged(actor=ctx.caller.actor, at=ctx.now(), project=project, entries=entries))
    return await ctx.call(ReadFollowed(detail="entries", project=project))
