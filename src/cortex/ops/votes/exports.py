"""Operations that write the votes log to a file for an outsider, and list what was written."""

from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.system import files
from cortex.db.connect import Tx, integer
from cortex.errors import CortexError
from cortex.ledger import checkpoint
from cortex.ledger import export as bundles
from cortex.ledger.checkpoint import Checkpoint
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation
from cortex.ops.verification import offline_verifier
from cortex.votes import checkpoint_signing, export
from cortex.votes import log as logs


class ExportedVotes(Struct, frozen=True, kw_only=True):
    """What was exported. `digest` is SHA-256 of the file (of a folder: leaves.jsonl with checkpoints.jsonl behind it).

    `trust` are the lines that a verifier's trust file needs; hand them over another way.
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
    """Export the votes log for an outsider."""

    path: (
        Annotated[fields.NewPath, Meta(description="A new folder, .zip, .json or .csv. Default: votes.json.")] | None
    ) = None
    format: Annotated[bundles.Format, Meta(description="By the path's ending unless given.")] | None = None

    def __post_init__(self) -> None:
        # Settled here, so that a node knows the file that it is to answer with.
        if self.path is None:
            structs.force_setattr(
                self, "path", "votes" if self.format == "directory" else f"votes.{self.format or 'json'}"
            )


@operation(
    "vote_ledger.export",
    effect="write",
    order="local",
    file="needed",
    method="export_votes",
    positional=("path",),
    cli=(Cli("vote-ledger export [PATH]", rename={"path": "output"}, also=("path",)),),
    http=("POST /v1/vote-ledger/export",),
    scope="admin",
    heavy=True,
)
async def export_votes(ctx: Context, request: ExportVotes) -> ExportedVotes:
    """Write the votes log's entries and checkpoints for an outsider, and note that in the file. No reason is in it.

    `verifier` is the one file of plain Python that checks it anywhere, without Cortex.
    """
    assert request.path is not None, "the request gives itself a path"
    target, at = fields.path_of(request.path), ctx.now()
    form = request.format or bundles.format_of(target)
    files.refuse_existing(target)

    def begin(tx: Tx) -> int:
        note = checkpoint_signing.shown_checkpoint(tx, logs.require_log(tx), ctx.node_key)
        place = ctx.called.get(str(target), str(target.absolute()))
        return _begin_export(tx, checkpoint.parse(note)[0], (at, ctx.caller.actor, place, form))

    # Before there is a file: what a crash leaves behind is listed too.
    number = await ctx.database.write(begin)
    made: list[Path] = []

    def write(tx: Tx) -> ExportedVotes:
        log = logs.require_log(tx)
        found = export.build_bundle(tx, log, ctx.progress)
        bundles.write(found, target, form)
        made.append(target)
        head, _ = checkpoint.parse(found.notes[-1])
        return ExportedVotes(
            path=str(target.absolute()),
            format=form,
            entries=head.size,
            unsigned=max(0, log.size - head.size),
            checkpoints=len(found.notes),
            origin=log.origin,
            root=head.root.hex(),
            digest=bundles.digest(target, form).hex(),
            trust=export.trust_lines(tx, log),
            verifier=str(offline_verifier.PATH),
        )

    try:
        exported = await ctx.database.read(write)
    except CortexError:
        if not made:
            with suppress(CortexError):  # then it stays listed as not finished
                await ctx.database.write(lambda tx: tx.execute(_DROP_EXPORT, (number,)))
        raise
    await ctx.database.write(lambda tx: _finish_export(tx, number, exported))
    return exported


_DROP_EXPORT = "DELETE FROM vote_audit_exports WHERE id = ?"


def _begin_export(tx: Tx, head: Checkpoint, about: tuple[str, str, str, str]) -> int:
    """Note an export that is about to be made, `about` whom and what: without a digest. Returns its number."""
    tx.execute(
        "INSERT INTO vote_audit_exports (created_at, actor, path, format, size, root_hash, digest)"
        " VALUES (?, ?, ?, ?, ?, ?, x'')",
        (*about, head.size, head.root),
    )
    return tx.last_insert_rowid()


def _finish_export(tx: Tx, number: int, made: ExportedVotes) -> None:
    tx.execute(
        "UPDATE vote_audit_exports SET size = ?, root_hash = ?, digest = ? WHERE id = ?",
        (made.entries, bytes.fromhex(made.root), bytes.fromhex(made.digest), number),
    )


class AuditExport(Struct, frozen=True, kw_only=True):
    """An export that was made: who made it, where to, of which state, and SHA-256 of what was written.

    Without a `digest` it was not finished: there may be a file, or none.
    """

    id: int
    at: str
    actor: str
    path: str
    format: str
    entries: int
    root: str
    digest: str | None


class VoteExports(Struct, frozen=True, kw_only=True):
    """Exports of the votes log that were made from this file, the newest first."""

    exports: list[AuditExport]
    more: int


class ListVoteExports(Request[VoteExports], frozen=True, kw_only=True):
    """List the exports of the votes log."""

    limit: fields.Limit = limits.PAGE_DEFAULT


@operation(
    "vote_ledger.exports",
    effect="read",
    order="local",
    method="vote_exports",
    cli=(Cli("vote-ledger exports"),),
    http=("GET /v1/vote-ledger/exports",),
    scope="admin",
)
async def list_exports(ctx: Context, request: ListVoteExports) -> VoteExports:
    """Which exports of the votes log were made from this file, with the hash that each had."""

    def run(tx: Tx) -> VoteExports:
        rows = tx.execute(
            "SELECT id, created_at, actor, path, format, size, lower(hex(root_hash)), nullif(lower(hex(digest)), '')"
            " FROM vote_audit_exports ORDER BY id DESC LIMIT ?",
            (request.limit,),
        )
        names = ("id", "at", "actor", "path", "format", "entries", "root", "digest")
        found: list[Any] = [dict(zip(names, row, strict=True)) for row in rows]
        count = integer(tx, "SELECT count(*) FROM vote_audit_exports")
        return VoteExports(exports=[AuditExport(**row) for row in found], more=count - len(found))

    return await ctx.database.read(run)
