"""The operation with which a checkout learns whether another one has imported its documents."""

from typing import Annotated, Any

from msgspec import Meta, json

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.ingest.imports.document_facts import DocumentIndex
from cortex.ledger.mark_entries import FROM_COMMIT
from cortex.memory import file_parts
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Private, Request, operation

# SQLite takes the last column from the row with the greatest time.
_IMPORTS = (
    f"SELECT count(*), ifnull(max(r.recorded_at), ''), m.subject LIKE '{FROM_COMMIT}%'"
    " FROM json_each(?) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
    " CROSS JOIN transactions AS own ON own.log = r.log AND own.idx = r.idx"
    " CROSS JOIN transactions AS m ON m.log = own.log AND m.idx = own.batch"
    f" WHERE ({file_parts.build_is_import_sql('r.log', 'r.idx')})"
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
    accepts_published: Annotated[bool, Meta(description="Whether an import may have `published`.")] = False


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
        rows: list[Any] = tx.execute(_IMPORTS, (json.encode(index.list_ids(tx, name)).decode(),)).fetchall()
        revisions, last_at, is_published = rows[0]
        return ImportCount(name=name, revisions=revisions, last_at=last_at, is_published=bool(is_published))

    counts = await ctx.database.read(lambda tx: [count(tx, name) for name in request.names])
    return ImportCounts(documents=counts, accepts_published=True)
