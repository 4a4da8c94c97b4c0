"""Operations on the vote ledger as a whole: create or resume it, sign checkpoints, and verify it."""

from typing import Annotated

from msgspec import Meta, structs

from cortex.base import ids, times
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import ClockAhead, CortexError, Invalid
from cortex.ledger import merkle
from cortex.ledger.node_key import NodeKey
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.ops.operation import Access, Cli, Remote, Request, Serving, Steps, Terminal, Tool, operation
from cortex.settings import Settings
from cortex.trust.ops.agents import key_rotation, registration_notes, signing
from cortex.trust.ops.verification import run, witnesses
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.verification.votes_log import VoteTask
from cortex.trust.ops.verification.witnesses import StampedNote, StoredCheckpoint, WitnessResult
from cortex.trust.ops.votes import policies, quiet_month
from cortex.trust.votes import checkpoint_signing, events, export
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import LogRestored
from cortex.trust.votes.keys.keyring import EventSigner, sign
from cortex.trust.votes.log import Log


class VoteLogHead(Result, frozen=True, kw_only=True):
    """The vote ledger's signed state. Verifiers pin `vkey` and `genesis`, and `note` is a C2SP signed note.

    `restored` is true if this request resumed the log after a restore or a change of the node's key. `by` describes the
    admin key that did so, if it was an old one. `trust` has the lines for a verifier's trust file.
    """

    origin: str
    vkey: str
    genesis: Annotated[str, Meta(description="Hash of entry 0.")]
    size: int
    root: str
    note: str
    trust: list[str]
    restored: bool = False
    by: str | None = None
    witnesses: list[WitnessResult] = []
    timestamp: StampedNote | None = None
    notes: list[str] = []

    @property
    def exit_code(self) -> int:
        """1 if a witness has seen a different history, 3 if a witness failed, and otherwise 0."""
        return witnesses.compute_exit_code(self.witnesses)


class InitVoteLog(Request[VoteLogHead], frozen=True, kw_only=True):
    """Create the vote ledger, or resume a restored one."""

    confirm_clock: Annotated[
        bool, Meta(description="Confirm that the clock is right if the restored log is over 30 days old.")
    ] = False


@operation(
    "vote_ledger.init",
    effect="write",
    runs_on="server",
    order="consensus",
    method="init_vote_ledger",
    cli=(Cli("vote-ledger init"),),
    http=("POST /v1/vote-ledger/init",),
    access=Access(scope="admin"),
)
async def init(ctx: Context, request: InitVoteLog) -> VoteLogHead:
    """Create the vote ledger, or resume it after a restore.

    A new log gets an admin key on this machine and a first checkpoint. If the database was restored from a backup, or
    the node's signing key changed, the admin key records that the log continues from here.
    """
    created = await signing.ensure_log(ctx)
    restored, by = await _resume(ctx, confirmed=request.confirm_clock)
    head, _ = await _seal(ctx, restored=restored)
    return structs.replace(
        head, by=by, notes=registration_notes.build_first_use_notes(ctx, head.origin) if created else []
    )


async def _resume(ctx: Context, *, confirmed: bool) -> tuple[bool, str | None]:
    """Resume a log that was restored, or that another node's key signed.

    Return whether that was necessary. If an old admin key was used, also return its description.
    """
    if not await ctx.database.read(lambda tx: _needs_resuming(tx, ctx)):
        return False, None
    log, admin = await key_rotation.load_admin_key(ctx)
    by = signing.describe_old_key(ctx.settings, log, admin)
    at = ctx.now()
    event_id = ctx.new_id()

    def decide(tx: Tx) -> Proposal[bool]:
        if not _needs_resuming(tx, ctx):  # another process already resumed the log
            return Proposal(EventsOrdered(at=at, events=()), _report_unchanged)
        log = logs.require_log(tx)
        if not confirmed:
            _check_restored_time(tx, log, at)
        event = build_restored_event(log, admin, ctx.node_key.vkey(log.origin), at, event_id)
        return Proposal(event, _clear_restored_mark)

    resumed = await ctx.journal.commit_events(decide)
    return resumed, by if resumed else None


def mark_restored(tx: Tx, settings: Settings, key: NodeKey) -> str | None:
    """Mark the vote ledger as restored. Resume it at once if the admin key is usable.

    The mark prevents two copies from assigning the same index to different votes. Return a message about the outcome,
    or None if there is no log.
    """
    log = logs.read_state(tx)
    if log is None:
        return None
    checkpoint_signing.mark_restored(tx, restored=True)
    hint = "run `cortex vote-ledger resubmit` to add votes that local agents have receipts for but the backup lacks"
    try:
        admin = signing.find_usable_admin_key(settings, log)
    except CortexError as error:
        return f"the vote ledger accepts no votes until you run `cortex vote-ledger init`: {error.message}"
    if admin is None:
        return (
            f"the vote ledger accepts no votes until you run `cortex vote-ledger init` with its admin key; then {hint}"
        )
    at = times.now()
    size = log.size
    try:
        _check_restored_time(tx, log, at)
    except ClockAhead as error:
        return f"the vote ledger accepts no votes yet: {error}"
    by = signing.describe_old_key(settings, log, admin) or "its admin key"
    try:
        signing.reinstate_old_key(settings, log, admin)
    except CortexError as error:
        return f"the vote ledger accepts no votes until you run `cortex vote-ledger init`: {error.message}"
    build_restored_event(log, admin, key.vkey(log.origin), at, ids.uuid7(times.to_micros(at))).apply(tx, log)
    checkpoint_signing.mark_restored(tx, restored=False)
    return f"the vote ledger was resumed at {format_count(size, 'entry', 'entries')} with {by}; {hint}"


def _check_restored_time(tx: Tx, log: Log, at: str) -> None:
    """Raise ClockAhead after an unexplained gap, because resuming the log also confirms the clock."""
    if not (logs.is_clock_jump(log, at) and quiet_month.is_time_evident(tx, log, at)):
        policies.check_jump(log, at, "confirm it with `cortex vote-ledger init --confirm-clock`")


def build_restored_event(log: Log, admin: EventSigner, vkey: str, at: str, event_id: str) -> EventsOrdered:
    event = LogRestored(
        at=at,
        id=event_id,
        key=admin.public,
        log=log.origin,
        root=log.root.hex(),
        size=log.size,
        v=events.VERSION,
        vkey=vkey,
    )
    return EventsOrdered(at=at, events=(sign(event, admin),))


def _needs_resuming(tx: Tx, ctx: Context) -> bool:
    log = logs.require_log(tx)
    return checkpoint_signing.read_checkpoint_state(tx).restored or ctx.node_key.vkey(log.origin) != log.vkey


def _clear_restored_mark(tx: Tx, applied: list[Applied]) -> bool:
    checkpoint_signing.mark_restored(tx, restored=False)
    return True


def _report_unchanged(tx: Tx, applied: list[Applied]) -> bool:
    return False


class MakeVoteCheckpoint(Request[VoteLogHead], frozen=True, kw_only=True):
    """Sign a checkpoint of the vote ledger."""

    witness: witnesses.Witness | None = None
    timestamp: witnesses.Timestamp = False


@operation(
    "vote_ledger.checkpoint",
    effect="write",
    runs_on="server",
    order="local",
    file="needed",
    method="vote_checkpoint",
    cli=(Cli("vote-ledger checkpoint"),),
    mcp=Tool("trust", title="Sign a checkpoint of the vote ledger", idempotent=True),
    http=("POST /v1/vote-ledger/checkpoint",),
)
async def checkpoint(ctx: Context, request: MakeVoteCheckpoint) -> VoteLogHead:
    """Sign a checkpoint of the vote ledger's current state.

    It is also sent to the configured witnesses. A checkpoint that you or a witness saved elsewhere reveals any later
    rewriting.
    """
    head, stored = await _seal(ctx)
    return await witnesses.attest_head(ctx, head, stored, witness=request.witness, timestamped=request.timestamp)


async def _seal(ctx: Context, *, restored: bool = False) -> tuple[VoteLogHead, StoredCheckpoint]:
    def run(tx: Tx) -> tuple[VoteLogHead, StoredCheckpoint]:
        log = logs.require_log(tx)
        note = checkpoint_signing.seal(tx, log, ctx.node_key)
        head = VoteLogHead(
            origin=log.origin,
            vkey=log.vkey,
            genesis=merkle.hash_leaf(logs.read_leaf_bytes(tx, log.origin, 0)).hex(),
            size=log.size,
            root=log.root.hex(),
            note=note,
            trust=export.build_trust_lines(tx, log),
            restored=restored,
        )
        return head, StoredCheckpoint("votes", 0, log.size, note)

    return await ctx.database.write(run)


class VerifyVotes(Request[VotesReport], frozen=True, kw_only=True):
    """Verify the vote ledger."""

    incremental: Annotated[bool, Meta(description="Check only entries added since the last verification.")] = False
    signatures: Annotated[bool, Meta(description="Also check every signature of agents and admins.")] = True
    policy: Annotated[bool, Meta(description="Also recompute every weight, reputation and verdict.")] = True
    text: Annotated[bool, Meta(description="Also check the voted-on facts and the reasons.")] = True
    receipts: (
        Annotated[
            list[fields.FilePath],
            Meta(description="Receipt files to compare with (default: the local ones).", max_length=100),
        ]
        | None
    ) = None
    full: Annotated[bool, Meta(description="Recheck signatures and weights that were already verified.")] = False

    def check(self) -> None:
        if self.full and self.incremental:
            raise Invalid("full and incremental cannot be used together", "pass only one of them")


@operation(
    "vote_ledger.verify",
    effect="read",
    runs_on="server",
    method="verify_votes",
    cli=(Cli("vote-ledger verify"),),
    mcp=Tool("trust", title="Verify the vote ledger", hidden=("receipts",)),
    http=("GET /v1/vote-ledger/verify", "POST /v1/vote-ledger/verify"),
    serving=Serving(heavy=True, slow=True),
    steps=Steps(following="none"),
    terminal=Terminal(step="verify"),
    remote=Remote(on_client="verify_votes"),
)
async def verify(ctx: Context, request: VerifyVotes) -> VotesReport:
    """Check the vote ledger for tampering.

    Checks every entry, signature, weight and checkpoint, and compares with the last verification, agents' receipts and
    witnesses. The report lists what was checked. Each run is recorded in the database.
    """
    task = run.build_task(
        ctx,
        VoteTask,
        incremental=request.incremental,
        signatures=request.signatures,
        policy=request.policy,
        text=request.text,
        reuse=not request.full,
    )
    receipts = [fields.parse_path(name) for name in request.receipts] if request.receipts else None
    return await run.verify_votes(ctx, task, receipts)


class AcceptVotes(Request[VotesReport], frozen=True, kw_only=True):
    """Accept the current vote ledger as valid."""


# This is not an MCP tool, because only a person can say whether the database was replaced on purpose.
@operation(
    "vote_ledger.accept",
    effect="read",
    runs_on="server_machine",
    method="accept_votes",
    cli=(Cli("vote-ledger accept"),),
    access=Access(scope="admin"),
    steps=Steps(following="none"),
)
async def accept(ctx: Context, request: AcceptVotes) -> VotesReport:
    """Accept the vote ledger after you replaced the database.

    Discards the saved result of earlier verifications. Run `cortex vote-ledger resubmit` first, to recover the votes
    that agents have receipts for. If everything else is valid, receipts that still do not match are set aside.
    Witnesses keep what they have seen.
    """
    task = run.build_task(ctx, VoteTask, incremental=False, accept=True)
    return await run.verify_votes(ctx, task, set_aside=True)
