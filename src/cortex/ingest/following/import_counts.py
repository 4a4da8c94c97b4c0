"""The operation with which a checkout learns whether another one has imported its documents."""

from typing import Annotated, Any

from msgspec import Meta, json

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.ingest.imports.document_facts import DocumentIndex
from cortex.memory import file_parts
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Request, operation

_IMPORTS = (
    "SELECT count(*), ifnull(max(r.recorded_at), '') FROM json_each(?) AS j CROSS JOIN revision AS r"
    f" ON r.fact_id = j.value WHERE ({file_parts.build_is_import_sql('r.log', 'r.idx')})"
)


class ImportCount(Result, frozen=True, kw_only=True):
    """The number of a document's revisions that imports wrote, and the time of the last one, if any."""

    name: str
    revisions: int
    last_at: str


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
    order="local",
    method="count_imports",
    http=("POST /v1/documents/imports",),
    confined=True,
    route="ops.private.routes:route_by_project",
)
async def count_imports(ctx: Context, request: CountImports) -> ImportCounts:
    """Count the revisions that imports wrote to documents. Cortex calls this for followed files."""
    index = DocumentIndex(fields.project_name(ctx, request.project))

    def count(tx: Tx, name: str) -> ImportCount:
        rows: list[Any] = tx.execute(_IMPORTS, (json.encode(index.list_ids(tx, name)).decode(),)).fetchall()
        revisions, last_at = rows[0]
        return ImportCount(name=name, revisions=revisions, last_at=last_at)

    return await ctx.database.read(lambda tx: ImportCounts(documents=[count(tx, name) for name in request.names]))
