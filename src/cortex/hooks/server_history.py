"""The hooks' part in checking a connected server: they report the last check, and leave the next to another process."""

from contextlib import suppress
from pathlib import Path

from cortex.base.system.invocation import get_current_folder
from cortex.client.history import notices, record
from cortex.hooks import events, save_queue
from cortex.memory.gate.labels import UNVERIFIED_ADVICE
from cortex.memory.prompts.hook_query import HookFacts
from cortex.settings import Settings, get_default_project
from cortex.settings.server_folders import locate_server_folder


def note_heads(settings: Settings, header: str) -> None:
    events.RUN.get().has_heads = True
    with suppress(OSError):  # The check cannot write either, and reports that.
        record.note_heads(locate_server_folder(settings), header)


def mark_facts(settings: Settings, selected: HookFacts) -> HookFacts:
    is_in_doubt = record.read_history(locate_server_folder(settings)).marks_facts
    return notices.mark_facts(selected) if is_in_doubt else selected


def describe_history(settings: Settings) -> tuple[str | None, str | None]:
    """Return the notice for the user, and the advice for the model."""
    history = record.read_history(locate_server_folder(settings))
    return notices.announce_history(settings, history), UNVERIFIED_ADVICE if history.marks_facts else None


def start_check(settings: Settings, flags: dict[str, str], folder: Path) -> None:
    """Check in the background, if the server has just answered. Copies expire even if it never does again."""
    run = events.RUN.get()
    history = record.read_history(locate_server_folder(settings))
    if run.outage is not None:
        from cortex.ops.client import recent_writes  # a server is rarely away

        if not history.awaits_acceptance:
            recent_writes.remove_expired(locate_server_folder(settings))
    elif settings.url in run.admitted and (run.has_heads or history.key):
        from cortex.hooks.background import start_command  # slow to import

        options = [f"--{name}={value}" for name, value in flags.items()]
        start_command(folder, "hook", "--waiting", save_queue.HISTORY, *options)


def check_server(flags: dict[str, str]) -> None:
    """Check the server of the current folder's project. This is the background process."""
    import asyncio  # a hook that only reports needs neither

    from cortex.client.server_checks import check_server_history

    folder = get_current_folder()
    settings = events.load_settings(flags, folder)
    if settings.is_connection:
        asyncio.run(check_server_history(settings, get_default_project(settings, folder)))
