"""The followed files after a restore: which are followed, and that all of them are read again."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.backup.later_changes import LaterChanges
from cortex.backup.staging import Staging
from cortex.base.system import file_lock
from cortex.db.connect import query_value
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedFile, FollowedSource, SourceState
from cortex.settings import Settings, state_files
from cortex.settings.connections import apply_connection, list_connections

IMPORT_WAIT_SECONDS = 60
# Each lock takes a file descriptor, and macOS allows only 256.
SOURCES_LOCKED_MAX = 128
_LIST = "sources.json"
_ADVICE = "run `cortex import PATH --follow`"


def lock_sources(staging: Staging, settings: Settings) -> None:
    """Wait for the running imports, which would otherwise record files as imported into the restored database."""
    folders = {sources.locate_folder(settings), *_list_connected_folders(settings)}
    for path in sorted(path for folder in folders for path in folder.glob("*.lock"))[:SOURCES_LOCKED_MAX]:
        if path.with_suffix(".json").name != _LIST:
            with suppress(FileNotFoundError):
                lock = staging.stack.enter_context(path.open("rb+"))
                staging.stack.enter_context(file_lock.hold_lock(lock.fileno(), path, seconds=IMPORT_WAIT_SECONDS))


def _list_connected_folders(settings: Settings) -> set[Path]:
    """Return the lists of the connected servers. Their private files feed the restored private database."""
    return {sources.locate_folder(apply_connection(settings, each)) for each in list_connections(settings)}


def stage_following(
    staging: Staging, settings: Settings, entries: Mapping[str, bytes] | None, later: LaterChanges
) -> list[str]:
    """Stage a backup's state files, and return notes for the user. Without `entries`, no source is added."""
    saved = {state_files.locate_entry(settings, name): content for name, content in (entries or {}).items()}
    own = sources.locate_folder(settings)
    connected = _list_connected_folders(settings)
    folders = {own, *connected, *(path.parent for path in saved if path.name == _LIST)}
    for path, content in saved.items():
        if path.parent not in folders and not path.exists():
            staging.add_content(path, content)
    notes = list(_stage_folder(staging, own, saved, later))
    for folder in sorted(folders - {own}):
        if folder in connected or (settings.url is None and not folder.exists()):  # the lists for servers
            notes += _stage_folder(staging, folder, saved, later)
    if later.has_foreign_hashes:
        notes.append(
            "forgotten lines cannot be recognized without the old signing key, so an import can bring them back;"
            f" copy that key to {settings.node_key_path} and restore again, or delete those lines from their files"
        )
    backup = later.shared.backup
    is_new_machine = later.shared.is_restored and later.shared.is_gone
    if entries == {} and is_new_machine and backup is not None and query_value(backup, "SELECT 1 FROM import_run"):
        notes.append(f"the backup lists no followed files; to follow a file of `cortex document list`, {_ADVICE}")
    return notes


def _stage_folder(staging: Staging, folder: Path, saved: Mapping[Path, bytes], later: LaterChanges) -> Iterator[str]:
    """Stage one list. The list on this machine is newer than the backup's, unless it belongs to another memory."""
    current = _decode_list(_read_file(folder / _LIST))
    side = later.shared if later.shared.is_restored else later.private
    in_backup = _decode_list(saved.get(folder / _LIST, b"[]"))
    former_names = later.former_projects
    if later.may_lack_renames or later.may_lack_private_renames:  # only the two lists still show them
        projects = {one.id: one.project for one in in_backup or ()}
        former_names = former_names | {one.project: projects[one.id] for one in current or () if one.id in projects}
    listed = [structs.replace(one, project=former_names.get(one.project, one.project)) for one in current or ()]
    moved = later.map_moved_documents() if listed else {}
    for source in listed:
        path = folder / f"{source.id}.state"
        known = _decode_files(saved.get(path)) | _decode_files(_read_file(path))
        # A source ends only the documents that it knows, and the backup has a moved file under its old name.
        earlier = {old: file for name, file in known.items() for old in moved.get(name, ())}
        _stage_state(staging, path, earlier | known)
    known_ids = {one.id for one in listed}
    known_places = {(one.kind, one.path, one.project) for one in listed}
    if in_backup is None:
        yield f"the backup's list of followed files is damaged; {_ADVICE} for each"
    for source in in_backup or ():
        if source.id in known_ids or (source.kind, source.path, source.project) in known_places:
            continue
        if current is not None and not side.is_other_memory:
            yield f"not following {source.path}, which this machine's list does not have; to follow it, {_ADVICE}"
            continue
        if later.has_foreign_hashes:
            yield f"not following {source.path}, which may still have forgotten lines; to follow it anyway, {_ADVICE}"
            continue
        listed.append(source)
        path = folder / f"{source.id}.state"
        yield from _adopt_source(staging, source, path, _decode_files(saved.get(path)))
    if listed and listed != current:
        staging.add_content(folder / _LIST, msgspec.json.encode(listed))


def _adopt_source(
    staging: Staging, source: FollowedSource, path: Path, known: dict[str, FollowedFile]
) -> Iterator[str]:
    """Follow a source of another machine. A file that was not copied here does not count as deleted."""
    present = {name: file for name, file in known.items() if os.access(file.path, os.F_OK)}
    reason = check.explain_pause(source) if os.access(source.path, os.F_OK) else "it does not exist here"
    is_paused = not os.access(check.locate_container(source), os.F_OK)
    _stage_state(staging, path, known if is_paused else present)
    if reason is not None:
        yield f"cannot follow {source.path}: {reason}; its facts are kept; if it has moved, {_ADVICE}"
        return
    yield f"following {source.path} again"
    for name, file in known.items():
        if name not in present and source.kind != "file":
            yield f"cannot follow {file.path}: it does not exist here; its facts are kept"


def _stage_state(staging: Staging, path: Path, known: dict[str, FollowedFile]) -> None:
    unstamped = {name: structs.replace(file, stamp=0) for name, file in known.items()}
    before = sources.read_record(path, SourceState) or SourceState()
    state = SourceState(unstamped, commit=before.commit, retired=before.retired)  # the clone is not restored
    staging.add_content(path, msgspec.msgpack.encode(state))
    staging.add_file(path.with_suffix(".stamps"), None)


def _read_file(path: Path) -> bytes | None:
    return path.read_bytes() if path.exists() else None


def _decode_list(content: bytes | None) -> list[FollowedSource] | None:
    """Return None for a missing or damaged list. An id becomes a file name, so it must not contain a path."""
    with suppress(ValueError, msgspec.DecodeError):
        listed = msgspec.json.decode(content or b"", type=list[FollowedSource])
        if all(source.id.isalnum() for source in listed):
            return listed
    return None


def _decode_files(content: bytes | None) -> dict[str, FollowedFile]:
    with suppress(ValueError, msgspec.DecodeError):
        return msgspec.msgpack.decode(content or b"", type=SourceState).files
    return {}
