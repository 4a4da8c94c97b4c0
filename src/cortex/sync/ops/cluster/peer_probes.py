"""The operations that compare this node with its peers, to find differing facts and to repair a forked log."""

import asyncio
from functools import partial
from typing import Any, Literal

from msgspec import structs

from cortex.base.result import Result
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.ledger import verified_state
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, Serving, Steps, operation
from cortex.sync.exchange import heads
from cortex.sync.exchange.messages import BUCKETS, PROBED_HASHES_MAX, Probe, ProbeAnswer, SyncMessage
from cortex.sync.replication.digests import answer_probe

CHECK_ATTEMPTS = 3
BUCKETS_OPENED = 8
FACTS_NAMED = 20

_Answers = dict[str, ProbeAnswer | CortexError]


async def _probe_peers(ctx: Context, probe: Probe) -> tuple[ProbeAnswer, _Answers]:
    replies = await ctx.sync.ask_peers(SyncMessage(node="", at=ctx.now(), probe=probe))
    if not replies:
        raise Unavailable(
            "this node has no peers to compare with",
            "run this on a member while `cortex serve` runs, or on a device after `cortex hub set`",
        )
    answers = {name: _check_reply(name, reply, probe) for name, reply in replies.items()}
    return await ctx.database.read(partial(answer_probe, probe=probe)), answers


def _check_reply(name: str, reply: SyncMessage | CortexError, probe: Probe) -> ProbeAnswer | CortexError:
    if isinstance(reply, CortexError):
        return reply
    answer = reply.probe_answer
    if answer is None or (len(answer.digests), len(answer.hashes)) != (BUCKETS * probe.digests, len(probe.indexes)):
        return Unavailable(f"{name} sent an incomplete response to the comparison request", "check that node's log")
    return answer


async def _probe_peer(ctx: Context, name: str, probe: Probe) -> tuple[ProbeAnswer, ProbeAnswer]:
    own, answers = await _probe_peers(ctx, probe)
    theirs = answers.get(name) or Unavailable(f"{name} left during the comparison", "try again")
    if isinstance(theirs, CortexError):
        raise theirs
    return own, theirs


async def compare_facts(ctx: Context) -> dict[str, dict[str, Any]]:
    results: dict[str, dict[str, Any]] = {}
    for _ in range(CHECK_ATTEMPTS):
        rounds = await ctx.sync.sync_now(ctx.progress)
        own, answers = await _probe_peers(ctx, Probe(digests=True))
        for name, theirs in answers.items():
            if name not in results or results[name]["state"] == "syncing":
                results[name] = await _compare_peer(ctx, name, own, theirs)
                if isinstance(failure := rounds.get(name), CortexError):
                    results[name].setdefault("error", failure.message)
        if all(result["state"] != "syncing" for result in results.values()):
            break
    return results


async def _compare_peer(ctx: Context, name: str, own: ProbeAnswer, theirs: ProbeAnswer | CortexError) -> dict[str, Any]:
    if isinstance(theirs, CortexError):
        return {"state": "unreachable", "error": theirs.message}
    differing = [bucket for bucket in range(BUCKETS) if own.digests[bucket] != theirs.digests[bucket]]
    if forks := await _find_forks(ctx, name, own, theirs):
        return {"state": "forked", "buckets": len(differing), "forks": list(forks)}
    if not differing:
        return {"state": "equal"}
    if own.have != theirs.have:
        return {"state": "syncing", "buckets": len(differing)}
    own, theirs = await _probe_peer(ctx, name, Probe(buckets=differing[:BUCKETS_OPENED]))
    facts = sorted({fact_id for fact_id, _ in own.facts.items() ^ theirs.facts.items()})
    return {"state": "different", "buckets": len(differing), "facts": facts[:FACTS_NAMED]}


async def _find_forks(ctx: Context, name: str, own: ProbeAnswer, theirs: ProbeAnswer) -> dict[str, int]:
    """Find the logs whose history differs on a peer. Map each origin to the number of entries in common."""
    forks = {}
    for origin, head in own.have.items():
        if theirs.have.get(origin, head) != head:
            size = min(heads.parse_size(head), heads.parse_size(theirs.have[origin]))
            if (common := await _count_common_entries(ctx, name, origin, size)) < size:
                forks[origin] = common
    return forks


async def _count_common_entries(ctx: Context, name: str, origin: str, size: int) -> int:
    """Count the entries before the first difference. A search works because each hash covers all earlier entries."""
    low = 0
    high = size
    while low < high:
        indexes = list(range(high - 1, low - 1, -((high - low) // PROBED_HASHES_MAX + 1)))
        own, theirs = await _probe_peer(ctx, name, Probe(origin=origin, indexes=indexes))
        for idx, ours, other in zip(indexes, own.hashes, theirs.hashes, strict=True):
            if ours == other:
                low = idx + 1
                break
            high = idx
    return low


async def find_forks_to_give_up(ctx: Context) -> dict[str, int]:
    """Find the forked logs that this node must abandon, and how many entries each shares with the peers.

    Raises Conflict if this node has the majority's history.
    """
    await ctx.sync.sync_now(ctx.progress)
    own, answers = await _probe_peers(ctx, Probe())
    errors = [answer for answer in answers.values() if isinstance(answer, CortexError)]
    if len(errors) == len(answers):
        raise errors[0]
    reached = {name: answer for name, answer in answers.items() if isinstance(answer, ProbeAnswer)}
    forks: dict[str, dict[str, int]] = {}
    for name, theirs in reached.items():
        for origin, common in (await _find_forks(ctx, name, own, theirs)).items():
            forks.setdefault(origin, {})[name] = common
    # This node counts as one supporter of its own history. In a tie, either side may abandon its history.
    lost = {origin: min(by.values()) for origin, by in forks.items() if 2 * len(by) > len(reached)}
    if forks and not lost:
        others = ", ".join(sorted({name for by in forks.values() for name in by}))
        raise Conflict(
            "nothing to rejoin: most nodes have the same history as this one",
            f"run `cortex cluster rejoin` on {others}",
        )
    return lost


class PeerCheck(Result, frozen=True, kw_only=True):
    """The comparison with one peer.

    `buckets` counts the groups of facts whose digests differ, and `facts` lists the first differing ids. The state
    `different` means that the same ledger entries produced different facts. `syncing` means that the entries kept
    changing during the check.
    """

    node: str
    state: Literal["equal", "different", "forked", "syncing", "unreachable"]
    buckets: int = 0
    facts: list[str] = []
    forks: list[str] = []
    error: str | None = None


class ClusterCheck(Result, frozen=True, kw_only=True):
    """The result of the comparison. `ok` is true if every peer has the same facts."""

    ok: bool
    peers: list[PeerCheck]

    @property
    def exit_code(self) -> int:
        """0 if all peers match, 1 if a peer differs, 3 if a peer could not be compared."""
        if any(peer.state in {"different", "forked"} for peer in self.peers):
            return 1
        return 0 if self.ok else 3


class CheckCluster(Request[ClusterCheck], frozen=True, kw_only=True):
    """Compare the facts with those of the peers."""


@operation(
    "cluster.check",
    effect="read",
    runs_on="server",
    method="check_cluster",
    cli=(Cli("cluster check"),),
    http=("GET /v1/cluster/check",),
    serving=Serving(slow=True),
    steps=Steps(following="none"),
)
async def check_cluster(ctx: Context, request: CheckCluster) -> ClusterCheck:
    """Sync, then compare all facts with the other members or the hub."""
    peers = [PeerCheck(node=name, **result) for name, result in sorted((await compare_facts(ctx)).items())]
    return ClusterCheck(ok=all(peer.state == "equal" for peer in peers), peers=peers)


# The operation that repairs a fork. Forks arise when a database is copied with its key and both copies get writes.


class RejoinedLog(Result, frozen=True, kw_only=True):
    """A forked log, the number of entries that both histories share, and the number that were stored again."""

    origin: str
    common: int
    stored_again: int


class Rejoined(Result, frozen=True, kw_only=True):
    """The forks that were repaired, if any."""

    logs: list[RejoinedLog]
    notes: list[str] = []


class RejoinCluster(Request[Rejoined], frozen=True, kw_only=True):
    """Adopt the peers' history of forked logs."""


@operation(
    "cluster.rejoin",
    effect="write",
    runs_on="server_machine",
    order="local",
    file="needed",
    method="rejoin_cluster",
    cli=(Cli("cluster rejoin"),),
    http=("POST /v1/cluster/rejoin",),
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(slow=True),
)
async def rejoin_cluster(ctx: Context, request: RejoinCluster) -> Rejoined:
    """Repair a forked ledger (SPLIT_VIEW).

    Adopts the peers' history, then stores again the changes that only this database has.
    """
    from cortex.sync.replication.rejoin import rejoin_log  # imported late: only clusters need it

    logs = []
    notes = []
    for origin, common in (await find_forks_to_give_up(ctx)).items():
        forget = partial(verified_state.update, ctx.settings.home, ctx.database.path, partial(_drop_log, origin))
        # Clear the verified state twice: before the write in case of a crash, and after it in case a verification ran
        # meanwhile.
        await asyncio.to_thread(forget)
        count = await ctx.database.write(
            partial(rejoin_log, origin=origin, common=common, key=ctx.node_key, at=ctx.now(), actor=ctx.caller.actor)
        )
        if problem := await asyncio.to_thread(forget):
            notes.append(f"{problem}: run `cortex ledger accept`")
        logs.append(RejoinedLog(origin=origin, common=common, stored_again=count))
    for name, outcome in (await ctx.sync.sync_now(ctx.progress)).items():
        if isinstance(outcome, CortexError):
            notes.append(f"not yet in sync with {name}: {outcome.message}")
    return Rejoined(logs=logs, notes=notes)


def _drop_log(origin: str, state: verified_state.VerifiedState) -> verified_state.VerifiedState:
    return structs.replace(state, logs=[log for log in state.logs if log.origin != origin])
