"""Memory folder changes that the background process has not saved yet, but that a new session must see."""

import time
from contextlib import closing
from pathlib import Path

from msgspec import structs

from cortex.documents.notes.changes import FolderChanges, NoteChange, list_changes
from cortex.hooks.recall_from_file import HookFiles
from cortex.hooks.save_queue import QueuedFolders
from cortex.integrations import clients
from cortex.memory.model import Fact
from cortex.memory.prompts.hook_query import HookFacts
from cortex.memory.recall.essentials import order_by_rank
from cortex.sessions.kept import captured
from cortex.settings import Settings
from cortex.settings.project_detection import USER

# The time limit for reading files, newest first. The remaining files reach the session with a later prompt.
UNSAVED_SECONDS = 0.5
UNSAVED_NOTES_MAX = 30


def read_changes(config: Settings, queued: QueuedFolders, client: str) -> FolderChanges:
    others = [folder for folder in queued.folders if folder.client != client]
    config = structs.replace(config, project=queued.flags["project"])
    with closing(HookFiles(config)) as files, files.read_private() as tx:
        return list_changes(tx, config, others, Path(queued.root), deadline=time.monotonic() + UNSAVED_SECONDS)


def apply_changes(found: HookFacts, changes: FolderChanges, project: str) -> HookFacts:
    notes = [_make_fact(change, project) for change in changes.changed[:UNSAVED_NOTES_MAX]]
    outdated = {*(change.fact_id for change in changes.changed), *(fact.id for fact, _ in changes.deleted)}
    current = [fact for fact in found.facts if fact.id not in outdated]
    return structs.replace(found, facts=order_by_rank(notes, current, found.unvouched))


def _make_fact(change: NoteChange, project: str) -> Fact:
    entry = change.entry
    before = change.before
    if before is not None:
        changed = {"content": change.text, "type": entry.note.type, "valid_from": entry.at, "valid_until": None}
        return structs.replace(before, revision=before.revision + 1, **changed)
    return Fact(
        id=change.fact_id,
        project=USER if entry.personal else project,
        content=change.text,
        type=entry.note.type,
        tags=[captured.make_memory_tag(entry.client)],
        source=entry.client,
        confidence="inferred",
        valid_from=entry.at,
        recorded_at=entry.at,
        revision=1,
        actor=clients.get_agent_name(entry.client),
        key=None,
        meta=None,
        thread=None,
        seq=None,
        valid_until=None,
        retired_at=None,
    )
