"""Marker files that tell a client's MCP server about --no-keep, since only the hooks receive that option."""

from collections.abc import Collection

from cortex.errors import Unavailable
from cortex.sessions.activity.record import ActivityRecord, make_project_flag_name


def is_recording(record: ActivityRecord, client: str, project: str) -> bool:
    return not (record.has_flag("off", client) or record.has_flag("off", make_project_flag_name(client, project)))


def apply_hook_option(record: ActivityRecord, client: str, project: str, *, keep: bool) -> None:
    """Pass a hook's --no-keep option on to the client's MCP server. Older `install` versions set no marker."""
    name = make_project_flag_name(client, project)
    if not keep:
        record.set_flag("off", name)
    elif record.has_flag("off", name):
        record.clear_flag("off", name)


def stop_recording(record: ActivityRecord, clients: Collection[str], project: str | None) -> None:
    """Stop recording these clients in one project (None: all), and delete their events. Raises Unavailable."""
    names = [client if project is None else make_project_flag_name(client, project) for client in clients]
    if not all(record.set_flag("off", name) for name in names):
        raise Unavailable(
            f"cannot turn the activity record off: {record.folder} is not writable", "check its permissions"
        )
    try:
        record.remove_events(lambda event: event.client in clients and project in (None, event.project))
    except OSError as error:
        raise Unavailable(f"cannot clear {record.folder}: {error.strerror}", "delete its .jsonl files") from None


def resume_recording(record: ActivityRecord, clients: Collection[str], project: str | None) -> None:
    """Undo `stop_recording`. Raises Unavailable.

    If another project's hooks still use --no-keep, they set their markers again on their next run.
    """
    try:
        for name in record.read_flags("off"):
            client = name.partition(".")[0]
            if client in clients and (project is None or name == make_project_flag_name(client, project)):
                record.clear_flag("off", name)
                record.set_flag("gap", client)  # an open session may have seen facts while recording was off
    except OSError as error:
        raise Unavailable(f"cannot change {record.folder}: {error.strerror}", "check its permissions") from None
