"""Text output of a device's hub status and sync results."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli.output import plain
from cortex.cli.terminal import Screen, one_line
from cortex.ops.node_state.devices import describe_device
from cortex.ops.sync.hub_status import HubStatus, describe_lag

if TYPE_CHECKING:  # `status` should not import the hub operations
    from cortex.ops.sync.hub import HubSynced


def render_status(status: HubStatus, screen: Screen) -> Iterator[str]:
    yield from plain.format_pairs(list(_list_status_rows(status)))
    yield from _format_warnings(status.forked, status.clock_ahead)
    yield from map(one_line, status.notes)


def render_synced(result: "HubSynced", screen: Screen) -> Iterator[str]:
    received = format_count(result.received, "entry", "entries")
    votes = f" and {format_count(result.votes_sent, 'vote')}" if result.votes_sent else ""
    yield f"received {received}, sent {result.sent:,}{votes} in {result.ms / 1_000:.1f} s"
    if result.votes_refused:
        yield f"the hub rejected {format_count(result.votes_refused, 'vote')}: see `cortex hub status` for the reasons"
    yield from _format_warnings(result.forked, result.clock_ahead)
    if result.pending and result.received:
        yield f"{format_count(result.pending, 'text')} not embedded yet: run `cortex embed`, unless a server is running"


def _list_status_rows(status: HubStatus) -> Iterator[tuple[str, str]]:
    if status.url is not None:
        yield "hub", status.url + (" (not reachable)" if status.reachable is False else "")
        yield "state", describe_lag(status)
        yield "last sync", status.synced_at or "never"
    elif status.last_error is None:
        yield "hub", "none: set one with `cortex hub set URL --key KEY`"
    if status.last_error is not None:
        yield "last error", one_line(status.last_error)
    for vote in status.votes_refused:
        yield "vote rejected", one_line(f"{shorten_id(vote.fact)} by {vote.agent}: {vote.why}")
    for device in status.device_states:
        yield "device", one_line(describe_device(device))


def _format_warnings(forked: list[str], clock_ahead: list[str]) -> Iterator[str]:
    for origin in forked:
        yield f"SPLIT_VIEW: the hub has a different history of {one_line(origin)}; run `cortex cluster rejoin` here"
    for origin in clock_ahead:
        yield f"CLOCK_AHEAD: {one_line(origin)} has entries dated in the future; check the clocks on both machines"
