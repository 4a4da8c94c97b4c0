"""Memory folder changes that the background process has not saved yet, but that a new session must see."""

import time
from contextlib import closing
from pathlib import Path

from msgspec import structs

from cortex.integrations import clients
from cortex.integrations.hooks.memory_changes import FolderChanges, NoteChange, compare_folders
from cortex.integrations.hooks.recall_from_file import HookFiles
from cortex.integrations.hooks.save_queue import QueuedFolders
from cortex.memory import captured
from cortex.memory.model import Fact
from cortex.memory.private_facts import merge_facts
from cortex.memory.prompts.selection import HookFacts
from cortex.settings import Settings
from cortex.settings.project_detection import USER

# The time limit for reading files, newest first. The remaining files reach the session with a later prompt.
UNSAVED_SECONDS = 0.5
UNSAVED_NOTES_MAX = 30


def read_changes(config: Settings, queued: QueuedFolders, client: str) -> FolderChanges:
    others = [folder for folder in queued.folders if folder.client != client]
    with closing(HookFiles(config)) as files, files.read_private() as tx:
        return compare_folders(tx, others, Path(queued.root), deadline=time.monotonic() + UNSAVED_SECONDS)


def apply_changes(found: HookFacts, changes: FolderChanges, project: str) -> HookFacts:
    notes = [_make_fact(change, project) for change in changes.changed[:UNSAVED_NOTES_MAX]]
    outdated = {*(change.note.id for change in changes.changed), *(fact.id for fact, _ in changes.deleted)}
    current = [fact for fact in found.facts if fact.id not in outdated]
    return structs.replace(found, facts=merge_facts(current, notes, apart=found.unvouched, by_type=True))


def _make_fact(change: NoteChange, project: str) -> Fact:
    note, before = change.note, change.before
    if before is not None:
        changed = {"content": note.text, "type": note.type, "valid_from": change.at, "valid_until": None}
        return structs.replace(before, revision=before.revision + 1, **changed)
    return Fact(
        id=note.id,
        project=USER if change.personal else project,
        content=note.text,
        type=note.type,
        tags=[captured.make_memory_tag(change.client)],
        source=change.client,
        confidence="inferred",
        valid_from=change.at,
        recorded_at=change.at,
        revision=1,
        actor=clients.get_agent_name(change.client),
        key=None,
        meta=None,
        thread=None,
        seq=None,
        valid_until=None,
        retired_at=None,
    )
