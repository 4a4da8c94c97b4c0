"""Text output of a device's hub status and sync results."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.cli.output import plain
from cortex.cli.terminal import Screen, one_line
from cortex.sync.ops.hub.hub_status import HubStatus, describe_lag, describe_problems
from cortex.sync.state.devices import describe_device

if TYPE_CHECKING:  # `status` should not import the hub operations
    from cortex.sync.ops.hub.admit import AdmittedEntries
    from cortex.sync.ops.hub.hub import HubSynced


def render_status(status: HubStatus, screen: Screen) -> Iterator[str]:
    yield from plain.format_pairs(list(_list_status_rows(status)))
    yield from map(one_line, describe_problems(status.forked, status.clock_ahead))
    yield from map(one_line, status.notes)


def render_synced(result: HubSynced, screen: Screen) -> Iterator[str]:
    received = format_count(result.received, "entry", "entries")
    votes = f" and {format_count(result.votes_sent, 'vote')}" if result.votes_sent else ""
    yield f"received {received}, sent {result.sent:,}{votes} in {result.ms / 1_000:.1f} s"
    yield from map(one_line, describe_problems(result.forked, result.clock_ahead, result.votes_refused))
    if result.pending and result.received:
        yield f"{format_count(result.pending, 'text')} not embedded yet: run `cortex embed`, unless a server is running"


def render_admitted(result: AdmittedEntries, screen: Screen) -> Iterator[str]:
    yield from plain.render_fields_except(result, ["unreviewed"])
    if result.unreviewed:
        yield (
            f"warning: this admits {format_count(result.unreviewed, 'change')} to reviewed projects without review,"
            " in your name; to undo them instead, run it again with --skip before the device's next sync"
        )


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
