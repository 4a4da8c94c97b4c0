"""Operations that export the vote ledger for a third party, and list past exports."""

from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.base.system import files
from cortex.db.connect import Tx, query_integer
from cortex.errors import CortexError
from cortex.ledger import checkpoint
from cortex.ledger import export as bundles
from cortex.ledger.checkpoint import Checkpoint
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, Serving, Steps, operation
from cortex.trust.ops.verification import offline_verifier
from cortex.trust.votes import checkpoint_signing, export
from cortex.trust.votes import log as logs


class ExportedVotes(Result, frozen=True, kw_only=True):
    """The result of an export.

    `digest` is the SHA-256 of the file, or for a folder, of leaves.jsonl followed by checkpoints.jsonl. `trust` has the
    lines for the verifier's trust file. Send them separately from the export.
    """

    path: str
    format: str
    entries: int
    unsigned: Annotated[int, Meta(description="Entries after the last checkpoint, which were left out.")]
    checkpoints: int
    origin: str
    root: str
    digest: str
    trust: list[str]
    verifier: str


class ExportVotes(Request[ExportedVotes], frozen=True, kw_only=True):
    """Export the vote ledger for a third party."""

    path: (
        Annotated[fields.NewPath, Meta(description="A new folder, .zip, .json or .csv. Default: votes.json.")] | None
    ) = None
    format: (
        Annotated[bundles.Format, Meta(description="Export format (default: from the path's extension).")] | None
    ) = None

    def __post_init__(self) -> None:
        # Set the default here, so that a server knows which file to send back.
        if self.path is None:
            structs.force_setattr(
                self, "path", "votes" if self.format == "directory" else f"votes.{self.format or 'json'}"
            )


@operation(
    "vote_ledger.export",
    effect="write",
    runs_on="server",
    order="local",
    file="needed",
    method="export_votes",
    positional=("path",),
    cli=(Cli("vote-ledger export [PATH]", rename={"path": "output"}, also=("path",)),),
    http=("POST /v1/vote-ledger/export",),
    access=Access(scope="admin"),
    serving=Serving(heavy=True),
)
async def export_votes(ctx: Context, request: ExportVotes) -> ExportedVotes:
    """Export the vote ledger for a third party to verify.

    The export omits the reasons for votes, and each export is logged. The result names a standalone script that
    checks it without Cortex.
    """
    assert request.path is not None, "the request sets a default path"
    target = fields.parse_path(request.path)
    at = ctx.now()
    form = request.format or bundles.detect_format(target)
    files.refuse_existing(target)

    def begin(tx: Tx) -> int:
        note = checkpoint_signing.seal_for_export(tx, logs.require_log(tx), ctx.node_key)
        recorded_path = ctx.called.get(str(target), str(target.absolute()))
        return _begin_export(tx, checkpoint.parse(note)[0], (at, ctx.caller.actor, recorded_path, form))

    # Record the export before writing it, so that a file left by a crash is listed too.
    number = await ctx.database.write(begin)
    written: list[Path] = []

    def write(tx: Tx) -> ExportedVotes:
        log = logs.require_log(tx)
        bundle = export.build_bundle(tx, log, ctx.progress)
        bundles.write(bundle, target, form)
        written.append(target)
        head, _ = checkpoint.parse(bundle.notes[-1])
        return ExportedVotes(
            path=str(target.absolute()),
            format=form,
            entries=head.size,
            unsigned=max(0, log.size - head.size),
            checkpoints=len(bundle.notes),
            origin=log.origin,
            root=head.root.hex(),
            digest=bundles.compute_digest(target, form).hex(),
            trust=export.build_trust_lines(tx, log),
            verifier=str(offline_verifier.PATH),
        )

    try:
        exported = await ctx.database.read(write)
    except CortexError:
        if not written:
            with suppress(CortexError):  # on failure, the export stays listed as unfinished
                await ctx.database.write(lambda tx: tx.execute(_DROP_EXPORT, (number,)))
        raise
    await ctx.database.write(lambda tx: _finish_export(tx, number, exported))
    return exported


_DROP_EXPORT = "DELETE FROM vote_audit_exports WHERE id = ?"


def _begin_export(tx: Tx, head: Checkpoint, about: tuple[str, str, str, str]) -> int:
    """Record an export, without its digest yet, and return its id. `about` is (time, actor, path, format)."""
    tx.execute(
        "INSERT INTO vote_audit_exports (created_at, actor, path, format, size, root_hash, digest)"
        " VALUES (?, ?, ?, ?, ?, ?, x'')",
        (*about, head.size, head.root),
    )
    return tx.last_insert_rowid()


def _finish_export(tx: Tx, number: int, exported: ExportedVotes) -> None:
    tx.execute(
        "UPDATE vote_audit_exports SET size = ?, root_hash = ?, digest = ? WHERE id = ?",
        (exported.entries, bytes.fromhex(exported.root), bytes.fromhex(exported.digest), number),
    )


class AuditExport(Result, frozen=True, kw_only=True):
    """A recorded export: its actor, path, the log's size and root, and the SHA-256 of the output.

    An export without a `digest` did not finish, and its file may or may not exist.
    """

    id: int
    at: str
    actor: str
    path: str
    format: str
    entries: int
    root: str
    digest: str | None


class VoteExports(Result, frozen=True, kw_only=True):
    """The exports of this database's vote ledger, newest first."""

    exports: list[AuditExport]
    more: int


class ListVoteExports(Request[VoteExports], frozen=True, kw_only=True):
    """List the exports of the vote ledger."""

    limit: fields.Limit = limits.PAGE_DEFAULT


@operation(
    "vote_ledger.exports",
    effect="read",
    runs_on="server",
    method="vote_exports",
    cli=(Cli("vote-ledger exports"),),
    http=("GET /v1/vote-ledger/exports",),
    access=Access(scope="admin"),
    steps=Steps(following="none"),
)
async def list_exports(ctx: Context, request: ListVoteExports) -> VoteExports:
    """List past exports of the vote ledger, with their digests."""

    def run(tx: Tx) -> VoteExports:
        rows = tx.execute(
            "SELECT id, created_at, actor, path, format, size, lower(hex(root_hash)), nullif(lower(hex(digest)), '')"
            " FROM vote_audit_exports ORDER BY id DESC LIMIT ?",
            (request.limit,),
        )
        names = ("id", "at", "actor", "path", "format", "entries", "root", "digest")
        records: list[Any] = [dict(zip(names, row, strict=True)) for row in rows]
        count = query_integer(tx, "SELECT count(*) FROM vote_audit_exports")
        return VoteExports(exports=[AuditExport(**row) for row in records], more=count - len(records))

    return await ctx.database.read(run)
