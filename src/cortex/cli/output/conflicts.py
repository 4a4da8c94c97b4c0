"""Text output of sync conflicts, peer comparisons and rejoined forks."""

import json
from collections.abc import Iterator

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli.terminal import Screen, one_line
from cortex.memory.anchors.stored import summarize_records
from cortex.sync.ops.cluster.check import ClusterCheck, PeerCheck
from cortex.sync.ops.cluster.conflicts import ConflictList, ConflictSide, SettledConflict
from cortex.sync.ops.cluster.rejoin import Rejoined


def render_conflicts(page: ConflictList, screen: Screen) -> Iterator[str]:
    for conflict in page.conflicts:
        settled = f"  resolved at {conflict.settled_at}" if conflict.settled_at else ""
        yield f"{shorten_id(conflict.fact_id)}  {one_line(conflict.project)}{settled}"
        yield from _render_side("kept ", conflict.kept)
        yield from _render_side("other", conflict.other)
    if page.next:
        yield f"more with --cursor {page.next}"
    if page.open:
        yield (
            f"{format_count(page.open, 'open conflict')}; resolve one with `cortex cluster settle ID --keep kept|other`"
        )
    else:
        yield "no open conflicts"


def _render_side(label: str, side: ConflictSide) -> Iterator[str]:
    yield f"  {label}  {'(retracted) ' if side.retracted else ''}{one_line(side.content)}"
    for name, value in summarize_records(side.fields).items():
        yield f"         {name}: {one_line(json.dumps(value, ensure_ascii=False))}"
    yield f"         by {one_line(side.actor)} at {side.at}, rev {side.rev}"


def render_settled(result: SettledConflict, screen: Screen) -> Iterator[str]:
    fact = result.fact
    yield f"{shorten_id(fact.id)}  {'(retracted) ' if fact.retired_at else ''}{one_line(fact.content)}"
    yield f"resolved {format_count(result.settled, 'conflict')}"


def render_check(report: ClusterCheck, screen: Screen) -> Iterator[str]:
    for peer in report.peers:
        yield one_line(_describe_peer(peer) + (f" ({peer.error})" if peer.error else ""))


def _describe_peer(peer: PeerCheck) -> str:
    return {
        "equal": f"✓ {peer.node} has the same facts",
        "different": (
            f"✗ {peer.node} has the same entries but different facts, including {', '.join(peer.facts)}: run `cortex "
            "ledger verify` on both to see which is wrong"
        ),
        "forked": (
            f"✗ {peer.node} has a different history of {', '.join(peer.forks)} (SPLIT_VIEW): run `cortex cluster "
            "rejoin` on the node whose database was copied"
        ),
        "syncing": f"? {peer.node} is still syncing ({peer.buckets} of 256 digests differ): check again later",
        "unreachable": f"? {peer.node} is unreachable",
    }[peer.state]


def render_rejoined(result: Rejoined, screen: Screen) -> Iterator[str]:
    for log in result.logs:
        yield (
            f"rejoined {one_line(log.origin)}: {format_count(log.stored_again, 'change')} stored again under a new "
            "origin"
        )
    if not result.logs:
        yield "nothing to do: no reachable peer has a different history"
    yield from map(one_line, result.notes)
