"""The clients on this machine: which are installed, and when each last used Cortex."""

from collections.abc import Iterable
from datetime import UTC, datetime

from cortex.base import times
from cortex.sessions.activity.installed import list_enabled_plugins, list_installed
from cortex.sessions.activity.record import ActivityRecord
from cortex.sessions.ops.activity.model import ClientActivity
from cortex.settings import Settings


def list_clients(settings: Settings) -> list[ClientActivity]:
    record = ActivityRecord.locate(settings)
    installed = list_installed(settings) | list_enabled_plugins().keys()
    try:
        used, off = record.read_flags("used"), set(record.read_flags("off"))
    except OSError:  # `status` must still work. The command that lists sessions reports this error.
        used, off = {}, set()
    return sort_clients(
        ClientActivity(
            name=name,
            installed=name in installed,
            last_used_at=times.to_stored(datetime.fromtimestamp(used[name], UTC)) if name in used else None,
            # This is the global opt-out. Per-project ones have other names.
            keeps_sessions=name not in off,
        )
        for name in installed | used.keys()
    )


def sort_clients(clients: Iterable[ClientActivity]) -> list[ClientActivity]:
    by_name = sorted(clients, key=lambda client: client.name)
    return sorted(by_name, key=lambda client: client.last_used_at or "", reverse=True)
