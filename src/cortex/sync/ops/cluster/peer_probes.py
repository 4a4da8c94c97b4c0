"""Compares digests and hashes with peers, to find differing facts and the entry at which a log forked."""

from functools import partial
from typing import Any

from cortex.errors import Conflict, CortexError, Unavailable
from cortex.ops.context import Context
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
