"""The operation that lists the signed checkpoints of both ledgers."""

from typing import Annotated, Any

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Request, operation
from cortex.ops.verification.witnesses import LogName


class SignedHead(Struct, frozen=True, kw_only=True):
    """A signed state of a log. `signatures` counts that of the log's own key and those of witnesses."""

    log: LogName
    origin: str
    size: int
    root: str
    at: str
    signatures: int
    timestamped: Annotated[bool, Meta(description="Whether an RFC 3161 timestamp of it is kept.")]
    note: Annotated[str, Meta(description="The C2SP signed note.")]


class CheckpointList(Struct, frozen=True, kw_only=True):
    """Checkpoints, the newest first; `more` counts those that were left out."""

    checkpoints: list[SignedHead]
    more: int


class ListCheckpoints(Request[CheckpointList], frozen=True, kw_only=True):
    """List signed checkpoints."""

    log: Annotated[LogName, Meta(description="transactions, the ledger of facts, or votes.")] = "transactions"
    limit: fields.Limit = limits.PAGE_DEFAULT


@operation(
    "ledger.checkpoints",
    effect="read",
    order="local",
    method="checkpoints",
    http=("GET /v1/ledger/checkpoints",),
)
async def list_checkpoints(ctx: Context, request: ListCheckpoints) -> CheckpointList:
    """The signed checkpoints of a log, the newest first: compare them with what you or a witness kept."""

    def run(tx: Tx) -> CheckpointList:
        rows: list[Any] = tx.execute(_LISTED[request.log], (request.limit,)).fetchall()
        return CheckpointList(
            checkpoints=[_head(request.log, *row[:-1]) for row in rows], more=rows[0][-1] - len(rows) if rows else 0
        )

    return await ctx.database.read(run)


def _head(log: LogName, origin: str, size: int, root: str, at: str, note: str, stamped: int) -> SignedHead:
    # A line of signature begins with a dash; the text before them has none.
    signatures = sum(line.startswith("\N{EM DASH} ") for line in note.splitlines())
    return SignedHead(
        log=log, origin=origin, size=size, root=root, at=at, signatures=signatures, timestamped=bool(stamped), note=note
    )


_LISTED: dict[LogName, str] = {
    "transactions": (
        "SELECT l.origin, c.tree_size, lower(hex(c.tree_root)), c.created_at, c.note, c.external_proof IS NOT NULL,"
        " (SELECT count(*) FROM ledger_checkpoint) FROM ledger_checkpoint AS c JOIN ledger_log AS l ON l.id = c.log"
        " ORDER BY c.log DESC, c.seq DESC LIMIT ?"
    ),
    "votes": (
        "SELECT l.origin, c.tree_size, lower(hex(c.tree_root)), c.created_at, c.note, c.external_proof IS NOT NULL,"
        " (SELECT count(*) FROM vote_checkpoints) FROM vote_checkpoints AS c JOIN vote_log AS l"
        " ORDER BY c.id DESC LIMIT ?"
    ),
}
