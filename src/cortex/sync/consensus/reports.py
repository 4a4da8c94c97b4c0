"""The progress reports that members store in etcd. They are used to compare clocks and to trim old batches."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import lru_cache

import msgspec
from msgspec import Struct

from cortex.base import times
from cortex.ops.clock_check import CLOCK_AHEAD_SECONDS
from cortex.sync.consensus.position import OrderPosition

# The age and size limits for batches that etcd keeps for an absent member. Beyond them, the member needs a snapshot.
ABSENCE_SECONDS_MAX = 7 * 86_400
BACKLOG_BYTES_MAX = 128 << 20
FIRST_MEMBERS = 3


class MemberReport(Struct, frozen=True):
    """A member's clock and position."""

    at: str
    position: OrderPosition

    def age_seconds(self, now: str) -> float:
        return (times.to_micros(now) - times.to_micros(self.at)) / 1e6

    def agrees_with(self, now: str) -> bool:
        """Check whether the report's time is within the allowed clock skew of `now`."""
        return abs(self.age_seconds(now)) <= CLOCK_AHEAD_SECONDS


def decode_reports(stored: Mapping[str, bytes]) -> dict[str, MemberReport]:
    """Decode the reports, skipping unreadable ones. A member with an unreadable report counts as absent."""
    return {node: report for node, value in stored.items() if (report := _decode_report(value)) is not None}


@lru_cache(32)
def _decode_report(value: bytes) -> MemberReport | None:
    with suppress(msgspec.DecodeError, UnicodeDecodeError):
        report = msgspec.json.decode(value, type=MemberReport)
        return report if times.is_stored(report.at) else None
    return None


def count_majority(reports: Mapping[str, MemberReport], members: Collection[str]) -> int:
    """Return the size of a majority. A member that was added later and has never run does not count yet."""
    return max(sum(node in reports for node in members), min(len(members), FIRST_MEMBERS)) // 2 + 1


def is_clock_confirmed(reports: Mapping[str, MemberReport], members: Collection[str], node: str, now: str) -> bool:
    """Check whether a majority of members, including `node`, have clocks within two minutes of `now`."""
    others = sum(other != node and other in reports and reports[other].agrees_with(now) for other in members)
    return others + 1 >= count_majority(reports, members)


def find_trim_marks(reports: Mapping[str, MemberReport], members: Collection[str], now: str) -> dict[str, int]:
    """Return, for each node, the batch number below which its batches can be deleted.

    A batch stays until a majority of members has applied it, so trimming never leaves a vote on a single disk.
    """
    ranked = sorted((reports[node] for node in members if node in reports), key=lambda one: -one.position.applied)
    majority = count_majority(reports, members)
    if len(ranked) < majority:
        return {}
    awaited = ranked[:majority] + [
        one
        for one in ranked[majority:]
        if one.age_seconds(now) <= ABSENCE_SECONDS_MAX
        and ranked[0].position.bytes - one.position.bytes <= BACKLOG_BYTES_MAX
    ]
    return awaited[-1].position.next
