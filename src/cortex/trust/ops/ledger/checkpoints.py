"""The operation that lists the signed checkpoints of both ledgers."""

from typing import Annotated, Any

from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Request, Steps, operation
from cortex.trust.ops.verification.witnesses import LogName


class SignedHead(Result, frozen=True, kw_only=True):
    """A signed checkpoint. `signatures` counts the log's own signature and those of witnesses."""

    log: LogName
    origin: str
    size: int
    root: str
    at: str
    signatures: int
    timestamped: Annotated[bool, Meta(description="Whether it has an RFC 3161 timestamp.")]
    note: Annotated[str, Meta(description="The C2SP signed note.")]


class CheckpointList(Result, frozen=True, kw_only=True):
    """Checkpoints, newest first. `more` counts those beyond the limit."""

    checkpoints: list[SignedHead]
    more: int


class ListCheckpoints(Request[CheckpointList], frozen=True, kw_only=True):
    """List signed checkpoints."""

    log: Annotated[LogName, Meta(description="Which log: transactions (the ledger of facts) or votes.")] = (
        "transactions"
    )
    limit: fields.Limit = limits.PAGE_DEFAULT


@operation(
    "ledger.checkpoints",
    effect="read",
    runs_on="server",
    method="checkpoints",
    http=("GET /v1/ledger/checkpoints",),
    steps=Steps(following="none"),
)
async def list_checkpoints(ctx: Context, request: ListCheckpoints) -> CheckpointList:
    """List a log's signed checkpoints, newest first.

    Compare them with the copies that you or a witness saved.
    """

    def run(tx: Tx) -> CheckpointList:
        rows: list[Any] = tx.execute(_CHECKPOINT_QUERIES[request.log], (request.limit,)).fetchall()
        return CheckpointList(
            checkpoints=[_build_signed_head(request.log, *row[:-1]) for row in rows],
            more=rows[0][-1] - len(rows) if rows else 0,
        )

    return await ctx.database.read(run)


def _build_signed_head(log: LogName, origin: str, size: int, root: str, at: str, note: str, stamped: int) -> SignedHead:
    # Only signature lines start with an em dash.
    signatures = sum(line.startswith("\N{EM DASH} ") for line in note.splitlines())
    return SignedHead(
        log=log, origin=origin, size=size, root=root, at=at, signatures=signatures, timestamped=bool(stamped), note=note
    )


_CHECKPOINT_QUERIES: dict[LogName, str] = {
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
