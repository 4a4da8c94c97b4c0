"""A linearizability check of recorded votes and reads against the vote ledger.

The sequential model is a single log. A vote appends to it and returns its entry number. A read returns each agent's
latest vote on one fact. A history is linearizable if every call can be assigned an instant between its start and end at
which the model returns what the client saw.

In general, this check requires a search. Here the final ledger fixes the order of the votes, and a read must fall
between the newest vote that it saw and the next vote on that fact. So it is exact to give each call the earliest
position that the already completed calls allow, which takes O(n log n).
"""

import heapq
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct


class LedgerVote(Struct, frozen=True):
    """A vote in the final ledger."""

    entry: int
    vote_id: str
    fact: str
    agent: str
    vote: int


class VoteCall(Struct, frozen=True, kw_only=True):
    """A vote call, including its retries. If `entry` is None, the outcome is unknown: it may still take effect."""

    start: float
    end: float = math.inf
    vote_id: str
    fact: str
    agent: str
    vote: int
    entry: int | None = None


class ReadCall(Struct, frozen=True, kw_only=True):
    """A successful linearizable read, with the ids of the current votes that it returned."""

    start: float
    end: float
    fact: str
    vote_ids: frozenset[str]


RecordedCall = VoteCall | ReadCall


class _Span(NamedTuple):
    """The range of positions that a call may take. Entry n's vote is at 2n, and reads are at odd positions."""

    first: int
    last: float


def find_violations(history: Sequence[RecordedCall], ledger: Sequence[LedgerVote]) -> list[str]:
    """Return the linearizability violations. The history must include every vote that was sent."""
    votes = [call for call in history if isinstance(call, VoteCall)]
    violations = [*_check_ledger(votes, ledger), *_check_responses(votes, ledger)]
    entries = {vote.vote_id: vote.entry for vote in ledger}
    placed: list[tuple[RecordedCall, _Span]] = [
        (call, _Span(2 * entries[call.vote_id], 2 * entries[call.vote_id])) for call in votes if call.vote_id in entries
    ]
    spans = _compute_read_spans(ledger)
    for read in (call for call in history if isinstance(call, ReadCall)):
        span = spans.get((read.fact, read.vote_ids), None if read.vote_ids else _Span(-1, math.inf))
        if span is None:
            violations.append(f"impossible read: the ledger never held the votes of {read}")
        else:
            placed.append((read, span))
    return [*violations, *_check_real_time(placed)]


def _check_ledger(calls: Sequence[VoteCall], ledger: Sequence[LedgerVote]) -> Iterator[str]:
    sent = {call.vote_id for call in calls}
    for vote_id, count in Counter(vote.vote_id for vote in ledger).items():
        if count > 1:
            yield f"doubled: the ledger has vote {vote_id} {count} times"
        if vote_id not in sent:
            yield f"invented: no client sent vote {vote_id}"


def _check_responses(calls: Sequence[VoteCall], ledger: Sequence[LedgerVote]) -> Iterator[str]:
    by_id = {vote.vote_id: vote for vote in ledger}
    for call in calls:
        vote = by_id.get(call.vote_id)
        if vote is None:
            if call.entry is not None:
                yield f"lost: the ledger lacks the acknowledged {call}"
        elif (vote.fact, vote.agent, vote.vote) != (call.fact, call.agent, call.vote):
            yield f"changed: {call} became {vote}"
        elif call.entry not in {None, vote.entry}:
            yield f"moved: {call} is now entry {vote.entry}"


def _compute_read_spans(ledger: Sequence[LedgerVote]) -> Mapping[tuple[str, frozenset[str]], _Span]:
    """For each set of current votes that a fact has had, find the positions at which a read returns that set."""
    spans: dict[tuple[str, frozenset[str]], _Span] = {}
    current: dict[str, dict[str, str]] = {}
    for vote in ledger:
        by_agent = current.setdefault(vote.fact, {})
        before = vote.fact, frozenset(by_agent.values())
        spans[before] = _Span(spans[before].first if by_agent else -1, 2 * vote.entry - 1)
        by_agent[vote.agent] = vote.vote_id
        spans[vote.fact, frozenset(by_agent.values())] = _Span(2 * vote.entry + 1, math.inf)
    return spans


def _check_real_time(placed: Sequence[tuple[RecordedCall, _Span]]) -> Iterator[str]:
    running: list[tuple[float, int, int, RecordedCall]] = []
    floor = -1
    latest = None
    for number, (call, span) in enumerate(sorted(placed, key=lambda pair: pair[0].start)):
        while running and running[0][0] < call.start:
            _, position, _, completed = heapq.heappop(running)
            if position > floor:
                floor = position
                latest = completed
        position = max(span.first, floor | 1)
        if position > span.last:
            kind = "stale read" if isinstance(call, ReadCall) else "out of order"
            yield f"{kind}: {call} takes effect before {latest}, which had already completed"
        else:
            heapq.heappush(running, (call.end, position, number, call))
