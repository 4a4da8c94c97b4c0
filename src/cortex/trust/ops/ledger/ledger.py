"""Operations on the transactions ledger: checkpoint, verify, prove, export."""

import asyncio
from contextlib import suppress
from typing import Annotated, Any

from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.db.connect import Tx, query_value
from cortex.errors import Corrupt, NotFound, Unavailable
from cortex.ledger import chain, checkpoint_signing, export, proof
from cortex.ledger.encoding import FACT_KINDS
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.findings import Verification
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts import lookup
from cortex.memory.ops.facts.authors import AuthorKey, find_author_key
from cortex.ops import fields, write_json
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Serving, Steps, Terminal, Tool, operation
from cortex.sync.subscriptions import copies
from cortex.trust.ops.verification import offline_verifier, run, witnesses
from cortex.trust.ops.verification.facts_log import VerificationTask
from cortex.trust.ops.verification.witnesses import LogName, StampedNote, StoredCheckpoint, WitnessResult


class LedgerHead(Result, frozen=True, kw_only=True):
    """A log's signed state. `vkey` is the public key for verifiers, and `note` is the C2SP signed note."""

    origin: str
    vkey: str
    size: int
    root: str
    note: str
    witnesses: list[WitnessResult] = []
    timestamp: StampedNote | None = None

    @property
    def exit_code(self) -> int:
        """1 if a witness has seen a different history, 3 if a witness failed, and otherwise 0."""
        return witnesses.compute_exit_code(self.witnesses)


class MakeCheckpoint(Request[LedgerHead], frozen=True, kw_only=True):
    """Sign a checkpoint now."""

    witness: witnesses.Witness | None = None
    timestamp: witnesses.Timestamp = False


@operation(
    "ledger.checkpoint",
    effect="write",
    runs_on="server",
    order="local",
    method="checkpoint",
    cli=(Cli("ledger checkpoint"), Cli("ledger init")),
    mcp=Tool("trust", title="Sign a checkpoint of the ledger", idempotent=True),
    http=("POST /v1/ledger/checkpoint",),
)
async def checkpoint(ctx: Context, request: MakeCheckpoint) -> LedgerHead:
    """Sign a checkpoint of the ledger's current state.

    A checkpoint holds the origin, the number of entries and the Merkle root. Save it elsewhere to detect rewriting. It
    is also sent to the configured witnesses. A verifier needs `vkey`, as a line `log <vkey>`. In a new database, this
    creates the ledger.
    """
    state, stored = await _seal(ctx)
    head = LedgerHead(origin=state.origin, vkey=state.vkey, size=state.size, root=state.root.hex(), note=stored.note)
    return await witnesses.attest_head(ctx, head, stored, witness=request.witness, timestamped=request.timestamp)


async def _seal(ctx: Context) -> tuple[chain.LogState, StoredCheckpoint]:
    at = ctx.now()

    def seal(tx: Tx) -> tuple[chain.LogState, StoredCheckpoint]:
        state = checkpoint_signing.ensure_log(tx, ctx.node_key, at=at, actor=ctx.caller.actor)
        return state, StoredCheckpoint(
            "transactions", state.id, state.size, checkpoint_signing.seal(tx, state, ctx.node_key)
        )

    return await ctx.database.write(seal)


class VerifyLedger(Request[Verification], frozen=True, kw_only=True):
    """Verify the ledger and every fact against it."""

    incremental: Annotated[bool, Meta(description="Check only entries added since the last verification.")] = False
    text: Annotated[bool, Meta(description="Also check each fact's text and fields against its ledger entry.")] = True


@operation(
    "ledger.verify",
    effect="read",
    runs_on="server",
    method="verify",
    cli=(Cli("ledger verify"),),
    mcp=Tool("trust", title="Verify the ledger"),
    http=("GET /v1/ledger/verify",),
    serving=Serving(heavy=True, slow=True),
    steps=Steps(following="none"),
    terminal=Terminal(step="verify"),
    private=Private(route="verify"),
    remote=Remote(on_client="verify"),
)
async def verify(ctx: Context, request: VerifyLedger) -> Verification:
    """Check the ledger and the facts for tampering.

    Checks every entry, link, checkpoint and fact, and compares with witnesses and the last verification. A valid result
    is saved in your Cortex home folder for next time. The report lists what was checked.

    In a connected clone, the server runs these checks. The clone itself checks the server's signing key, and that both
    ledgers extend all that it has seen.
    """
    task = run.build_task(ctx, VerificationTask, incremental=request.incremental, text=request.text)
    return await run.verify_transactions(ctx, task)


class AcceptLedger(Request[Verification], frozen=True, kw_only=True):
    """Accept the database's current ledger as valid."""


# This is not an MCP tool, because only a person can say whether the database was replaced on purpose.
@operation(
    "ledger.accept",
    effect="read",
    runs_on="server",
    method="accept_ledger",
    cli=(Cli("ledger accept"),),
    access=Access(scope="admin"),
    steps=Steps(following="none"),
    remote=Remote(on_client="accept"),
)
async def accept(ctx: Context, request: AcceptLedger) -> Verification:
    """Accept the ledger after the database was replaced.

    Discards the saved result of earlier verifications, verifies the database by itself, and saves the new result.

    In a connected clone, it changes nothing on the server. It accepts the server's present history and signing key,
    and offers your facts that the server has lost in `cortex review`.
    """
    task = run.build_task(ctx, VerificationTask, incremental=False, accept=True)
    return await run.verify_transactions(ctx, task)


class ProofOfFact(Result, frozen=True, kw_only=True, omit_defaults=True):
    """A proof that a fact is in the ledger, which can be checked with only the log's public key.

    `leaf` is the entry's bytes and `proof` is a C2SP tlog-proof. `disclosure` has the fact's fields and salt, from
    which the entry's digest is recomputed. `verify-external` and `verify.py` read this object as JSON. `path` is the
    file that it was saved to.
    """

    format: str
    leaf: str
    proof: str
    disclosure: dict[str, Any] | None
    path: str | None = None


class ProveFact(Request[ProofOfFact], frozen=True, kw_only=True):
    """Prove that a fact is in the ledger."""

    id: fields.FactId
    revision: Annotated[int, Meta(description="The revision to prove (default: the newest).", ge=1)] | None = None
    output: Annotated[fields.NewPath, Meta(description="File to write the proof to.")] | None = None
    text: Annotated[
        bool, Meta(description="Include the fact's text and salt; otherwise prove only that an entry exists.")
    ] = True


@operation(
    "ledger.prove",
    effect="write",
    runs_on="project",
    order="local",
    file="needed",
    method="prove",
    cli=(Cli("ledger prove ID"),),
    http=("GET /v1/ledger/proof/{id}",),
    access=Access(confined=True),
    private=Private(route="by_id"),
)
async def prove(ctx: Context, request: ProveFact) -> ProofOfFact:
    """Prove to a third party that a fact was recorded.

    The proof contains the fact's entry, its text, and the Merkle path to a signed checkpoint. In a subscribed project,
    it is the publisher's proof.
    """
    at = ctx.now()

    def build(tx: Tx) -> ProofOfFact:
        fact_id = lookup.resolve(tx, request.id, ctx.reach)
        if is_subscribed_project(str(query_value(tx, lookup.PROJECT_OF_FACT, (fact_id,)))):
            return _read_publishers_proof(tx, fact_id, request)
        state = checkpoint_signing.ensure_log(tx, ctx.node_key, at=at, actor=ctx.caller.actor)
        row = _read_revision(tx, fact_id, request.revision)
        note = _get_covering_note(tx, state, row[0], row[1], ctx.node_key)
        return ProofOfFact(
            format=proof.FORMAT,
            leaf=chain.read_leaf_bytes(tx, row[0], row[1]).decode(),
            proof=proof.prove_inclusion(chain.open_log(tx, row[0]), row[1], note),
            disclosure=_build_disclosure(row[2:]) if request.text else None,
        )

    fact_proof = await ctx.database.write(build)
    if request.output is None:
        return fact_proof
    return structs.replace(
        fact_proof, path=await asyncio.to_thread(write_json.write_answer, fact_proof, request.output)
    )


def _read_publishers_proof(tx: Tx, fact_id: str, request: ProveFact) -> ProofOfFact:
    leaf, inclusion, text = copies.read_proof(tx, fact_id, request.revision)
    disclosure = _build_disclosure((text.salt, *text[:-1])) if request.text else None
    return ProofOfFact(format=proof.FORMAT, leaf=leaf, proof=inclusion, disclosure=disclosure)


def _read_revision(tx: Tx, fact_id: str, number: int | None) -> tuple[Any, ...]:
    row: Any = tx.execute(
        f"SELECT r.log, r.idx, lower(hex(r.salt)), {lookup.FIELD_COLUMNS} FROM revision AS r"
        " WHERE r.fact_id = ? AND (? IS NULL OR r.number = ?)"
        " ORDER BY r.number DESC LIMIT 1",
        (fact_id, number, number),
    ).fetchone()
    if row is None:
        raise NotFound(f"fact {fact_id} has no revision {number}", "`cortex history` lists them")
    return tuple(row)


def _get_covering_note(tx: Tx, state: chain.LogState, log: int, idx: int, key: NodeKey) -> str:
    """Return a checkpoint that covers an entry. If the log is active and intact, sign a new one."""
    if log == state.id:
        with suppress(Corrupt):
            return checkpoint_signing.seal(tx, state, key)
    return _find_stored_note(tx, log, idx)


def _find_stored_note(tx: Tx, log: int, idx: int) -> str:
    row = tx.execute(
        "SELECT note FROM ledger_checkpoint WHERE log = ? AND tree_size > ? ORDER BY seq LIMIT 1", (log, idx)
    ).fetchone()
    if row is None:
        raise Unavailable(
            "the entry belongs to another log, and no checkpoint in this database covers it",
            "prove a newer revision, or try again after the next sync",
        )
    return str(row[0])


def _build_disclosure(row: tuple[Any, ...]) -> dict[str, Any]:
    salt, *values = row
    named_values = zip(FACT_FIELDS, values, strict=True)
    return {"salt": salt, "fields": {name: None if value is None else str(value) for name, value in named_values}}


class ExportedLedger(Result, frozen=True, kw_only=True):
    """The result of an export. `others` lists the database's logs that were not exported.

    `digest` is the SHA-256 of the file, or for a folder, of leaves.jsonl followed by checkpoints.jsonl. `trust` is the
    line for the verifier's trust file. Send it separately from the export.
    """

    path: str
    format: str
    entries: int
    unsigned: Annotated[int, Meta(description="Entries after the last checkpoint, which were left out.")]
    checkpoints: int
    origin: str
    digest: str
    others: list[str]
    trust: str
    verifier: str


class ExportLedger(Request[ExportedLedger], frozen=True, kw_only=True):
    """Export the ledger for a third party."""

    path: Annotated[fields.NewPath, Meta(description="Folder, .zip, .json or .csv to create; must not exist yet.")]
    format: Annotated[export.Format, Meta(description="Export format (default: from the path's extension).")] | None = (
        None
    )
    origin: Annotated[str, Meta(description="The log to export (default: the active one).", max_length=200)] | None = (
        None
    )


@operation(
    "ledger.export",
    effect="write",
    runs_on="server",
    order="local",
    file="needed",
    method="export_ledger",
    cli=(Cli("ledger export PATH", rename={"path": "output"}, also=("path",)),),
    http=("POST /v1/ledger/export",),
    access=Access(scope="admin"),
    serving=Serving(heavy=True),
)
async def export_ledger(ctx: Context, request: ExportLedger) -> ExportedLedger:
    """Export the ledger for a third party to verify.

    The export has entries and checkpoints, but no text of any fact. The result names a standalone script
    that checks it without Cortex. It covers one log: each device has its own, and the result lists those left out.
    """
    target = fields.parse_path(request.path)
    form = request.format or export.detect_format(target)
    # If the log no longer extends its last checkpoint, export it as last signed. The verifier then shows the damage.
    with suppress(Corrupt):
        await _seal(ctx)

    def write(tx: Tx) -> ExportedLedger:
        states = chain.list_logs(tx)
        known = [state.origin for state in states]
        if request.origin is not None and request.origin not in known:
            raise NotFound(f"unknown log {request.origin!r}", f"choose one of: {', '.join(known)}")
        state = next((state for state in states if state.origin == request.origin), states[-1])
        bundle = export.build_bundle(tx, state, ctx.progress)
        export.write(bundle, target, form)
        signed = bundle.log.count_signed_leaves()
        return ExportedLedger(
            path=str(target.absolute()),
            format=form,
            entries=signed,
            unsigned=state.size - signed,
            checkpoints=len(bundle.notes),
            origin=state.origin,
            digest=export.compute_digest(target, form).hex(),
            others=[origin for origin in known if origin != state.origin],
            trust=f"log {state.vkey}",
            verifier=str(offline_verifier.PATH),
        )

    return await ctx.database.read(write)


class LedgerEntry(Result, frozen=True, kw_only=True):
    """One entry of the ledger that concerns a fact."""

    origin: str
    idx: int
    kind: str
    project: str | None
    actor: str
    at: str
    rev: str | None
    parent: str | None
    digest: str | None
    hash: str
    api_key: AuthorKey | None = None


class LedgerHistory(Result, frozen=True, kw_only=True):
    """The entries that concern a fact, oldest first. They remain after the fact is forgotten."""

    fact: str
    entries: list[LedgerEntry]


class ReadLedgerHistory(Request[LedgerHistory], frozen=True, kw_only=True):
    """Read a fact's ledger entries."""

    fact: fields.FactId


@operation(
    "ledger.history",
    effect="read",
    runs_on="project",
    method="ledger_history",
    cli=(Cli("ledger history FACT"),),
    mcp=Tool("trust", title="Read a fact's ledger entries"),
    http=("GET /v1/ledger/history/{fact}",),
    access=Access(confined=True),
    steps=Steps(following="none"),
    private=Private(route="by_id"),
)
async def ledger_history(ctx: Context, request: ReadLedgerHistory) -> LedgerHistory:
    """Show who changed a fact and when, even if it was forgotten."""

    def read(tx: Tx) -> LedgerHistory:
        fact_id = lookup.resolve(tx, request.fact, ctx.reach, forgotten=True)
        rows = tx.execute(
            "SELECT l.origin, t.idx, t.kind, t.project, t.actor, t.ts, t.rev, t.parent, lower(hex(t.digest)),"
            " lower(hex(t.hash)) FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log WHERE t.subject = ?"
            f" AND t.kind IN {FACT_KINDS} ORDER BY t.ts, l.origin, t.idx LIMIT ?",
            (fact_id, limits.LEDGER_BATCH_MAX),
        )
        names = ("origin", "idx", "kind", "project", "actor", "at", "rev", "parent", "digest", "hash")
        entries: list[Any] = [dict(zip(names, row, strict=True)) for row in rows]
        for entry in entries:
            entry.update(digest=entry["digest"] or None, api_key=find_author_key(tx, entry["origin"], entry["idx"]))
        return LedgerHistory(fact=fact_id, entries=[LedgerEntry(**entry) for entry in entries])

    return await ctx.database.read(read)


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
