"""The operation with which a server proves to a clone that its ledgers have only grown.

Any API key may run it, so the response has no entry of a ledger: only sizes, hashes and the caller's own facts.
"""

from functools import cache
from typing import Annotated, Any

from msgspec import Meta

from cortex.base import times
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.ledger import chain, checkpoint, checkpoint_signing, heads, merkle
from cortex.ledger.heads import Head
from cortex.ledger.stored_log import StoredLog
from cortex.memory.ops.facts import write_fates
from cortex.memory.ops.facts.write_fates import WriteFate, WriteMark
from cortex.ops import journal
from cortex.ops.context import Context
from cortex.ops.operation import Access, Request, Steps, operation
from cortex.sync.state import restores
from cortex.sync.state.restores import DeclaredRestore, StoredTime
from cortex.sync.subscriptions.feed import PROOF_CHARS_MAX, Origin, Size
from cortex.trust.ops.verification import run_history
from cortex.trust.votes import log as vote_logs

KNOWN_HEADS_MAX = 2_000

_LATEST_LOGS = "SELECT origin FROM ledger_log WHERE size > 0 ORDER BY active DESC, ts DESC LIMIT ?"


class GrownLog(Result, frozen=True, kw_only=True):
    """A log's checkpoint, and for each known size that is smaller, the hashes that prove that it extends that one."""

    note: Annotated[str, Meta(max_length=PROOF_CHARS_MAX)]
    proofs: dict[int, bytes] = {}


class Growth(Result, frozen=True, kw_only=True):
    """The state of both ledgers. `key` signs all checkpoints, and its name is the origin of the server's own log."""

    key: Annotated[str, Meta(max_length=400)]
    logs: Annotated[dict[Origin, GrownLog], Meta(max_length=KNOWN_HEADS_MAX + heads.HEADS_MAX)]
    settled_at: Annotated[StoredTime, Meta(description="The `since` with which a new clone learns of later restores.")]
    is_member: Annotated[bool, Meta(description="True in a cluster, whose members may lag behind each other.")]
    is_intact: Annotated[bool, Meta(description="False if the server's own last verification found tampering.")]
    restore: Annotated[DeclaredRestore | None, Meta(description="The restores after the request's `since`.")] = None
    fates: Annotated[dict[str, WriteFate], Meta(description="The writes that the server no longer serves.")] = {}

    def __post_init__(self) -> None:
        restore_times = (self.restore.restored_at, self.restore.backup_at) if self.restore else ()
        if not all(map(times.is_stored, (self.settled_at, *restore_times))):
            raise ValueError("invalid time")


class ProveGrowth(Request[Growth], frozen=True, kw_only=True):
    """Prove that the ledgers extend the states that the caller knows."""

    known: Annotated[
        list[tuple[Origin, Size]], Meta(description="The origin and size of each state.", max_length=KNOWN_HEADS_MAX)
    ] = []
    since: Annotated[StoredTime, Meta(description="Report the restores after this time.")] | None = None
    writes: Annotated[
        list[WriteMark], Meta(description="The caller's recent writes.", max_length=write_fates.WRITES_MAX)
    ] = []


@operation(
    "ledger.growth",
    effect="read",
    runs_on="project",
    method="prove_growth",
    http=("POST /v1/ledger/growth",),
    access=Access(confined=True),
    steps=Steps(following="none"),
)
async def prove_growth(ctx: Context, request: ProveGrowth) -> Growth:
    """Prove that both ledgers have only grown, as a connected clone asks in the background.

    The response has a signed checkpoint of each log, with its consistency proofs.
    """
    await ensure_own_log(ctx)
    now = ctx.now()

    def read(tx: Tx) -> Growth:
        latest = list_heads(tx)
        sizes: dict[str, list[int]] = {head.origin: [] for head in latest}
        for origin, size in request.known:
            sizes.setdefault(origin, []).append(size)
        # The members of a cluster share the key of the vote ledger. A single server has only one key.
        seed = ctx.node_key.read_seed(vote_logs.get_origin_prefix(""))
        logs = {origin: _prove_log(tx, checkpoint.Signer(origin, seed), known) for origin, known in sizes.items()}
        is_member = journal.read_ordering(tx) != "local"
        return Growth(
            key=checkpoint.Signer(latest[0].origin, seed).vkey,
            logs={origin: log for origin, log in logs.items() if log is not None},
            # A member does not know when the others were restored.
            settled_at=times.now() if is_member else times.from_micros(restores.read_era(tx)),
            is_member=is_member,
            is_intact=not run_history.has_found_tampering(tx, ctx.settings.home, ctx.database.path),
            restore=restores.find_restore(tx, request.since) if request.since else None,
            fates=write_fates.read_fates(tx, request.writes, ctx.reach, now),
        )

    return await ctx.database.read(read)


async def ensure_own_log(ctx: Context) -> None:
    """Start a log if there is none, or if the signing key has changed. A read can then sign checkpoints."""

    def is_signer(tx: Tx) -> bool:
        state = chain.find_active_log(tx)
        return state is not None and state.vkey == ctx.node_key.vkey(state.origin)

    if not await ctx.database.read(is_signer):
        now = ctx.now()
        await ctx.database.write(lambda tx: checkpoint_signing.ensure_log(tx, ctx.node_key, at=now, actor="server"))


def list_heads(tx: Tx) -> list[Head]:
    """List the heads of the logs that a response may have drawn on. The server's own log comes first."""
    origins: Any = tx.execute(_LATEST_LOGS, (heads.HEADS_MAX - 1,)).fetchall()
    states = [*(chain.find_log(tx, origin) for (origin,) in origins), vote_logs.read_state(tx)]
    era = restores.read_era(tx)
    return [Head(state.origin, state.size, state.root.hex(), era) for state in states if state and state.size]


def _prove_log(tx: Tx, signer: checkpoint.Signer, known_sizes: list[int]) -> GrownLog | None:
    opened = _open_log(tx, signer.name)
    if opened is None:
        return None
    log, head = opened
    read_node = cache(log.read_node)
    smaller = (size for size in known_sizes if size < head.size)
    proofs = {size: b"".join(merkle.build_consistency_proof(size, head.size, read_node)) for size in smaller}
    return GrownLog(note=checkpoint.sign(head, signer), proofs=proofs)


def _open_log(tx: Tx, origin: str) -> tuple[StoredLog, checkpoint.Checkpoint] | None:
    """Raises Corrupt if the server's own log contradicts a checkpoint that it has stored."""
    if (state := chain.find_log(tx, origin)) and state.size:
        log = chain.open_log(tx, state.id)
        if state.active:
            checkpoint_signing.find_current_note(log, state.size, state.sealed_size)
        return log, checkpoint.Checkpoint(origin, state.size, state.root)
    if (votes := vote_logs.read_state(tx)) and votes.origin == origin and votes.size:
        return vote_logs.open_log(tx), checkpoint.Checkpoint(origin, votes.size, votes.root)
    return None
