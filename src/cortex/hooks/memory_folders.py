"""Queues the memory folders of Claude Code and Codex for saving. `documents/notes` has their rules."""

from cortex.documents.notes.folders import are_saved, find_folders, find_root
from cortex.errors import Forbidden
from cortex.hooks import save_queue
from cortex.hooks.events import Event, load_settings
from cortex.hooks.save_queue import QueuedFolders


def queue_changes(event: Event, flags: dict[str, str], *, always: bool) -> QueuedFolders | None:
    """Queue the folders if a file changed since the last save, or if `always` is set. The caller starts the save."""
    memory_folders = find_folders(event.folder, event.host)
    if not memory_folders:
        return None
    try:
        config = load_settings(flags, event.folder)
    except Forbidden:
        return None  # Cortex is off in this folder, which the session start hook reports.
    root = find_root(event.folder)
    if not always and are_saved(config, memory_folders, root):
        return None
    queued = QueuedFolders(folders=memory_folders, root=str(root), flags=save_queue.resolve_flags(event, flags))
    save_queue.enqueue_folders(config.home, queued)
    return queued
