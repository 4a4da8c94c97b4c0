"""A clone's side of the record of what a project follows. The record names a path only by a hash."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Literal

from cortex.base import ids, limits
from cortex.documents.following.import_counts import FollowedRecord, ReadFollowed, UpdateFollowed
from cortex.documents.following.source_run import SourceRun, build_naming
from cortex.documents.imports.documents import FollowedEntry
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import check
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.settings.document_naming import escape_name, get_project_prefix, list_places
from cortex.settings.uploads import HandedSource, ServerUploads, read_uploads

# The entries for discovery. No document's path begins with a slash.
RULES = "/rules"
NOTES = "/notes"
# The entries that say where a document came from: discovery found it, or `--name` gave its name to a path.
FOUND = "/found/{name}"
NAMED = "/named/{name}//{path}"
# The entry for a folder or file that the user left out.
LEFT_OUT = "/left-out/{name}"
# The times of what a source brought along, from an earlier release or the local database. Any other decision wins.
_FOLLOWED_EARLIER = 1
_STOPPED_EARLIER = 2


def find_prefix(source: FollowedSource, root: Path) -> str:
    return get_project_prefix(root, build_naming(source, shared=False))


def list_entry_names(source: FollowedSource) -> list[str]:
    """Name a source's entries. The first says whether the project follows it."""
    root = check.locate_repository(source)
    assert root is not None, "a published source has a repository"
    within = escape_name(Path(source.path).relative_to(root).as_posix())
    names = [f"{within}/" if source.kind == "folder" else within]
    if source.kind == "rules":
        names = [RULES, NOTES] if source.finds_notes else [RULES]
    return [find_prefix(source, root) + name for name in names]


def find_start(state: SourceState, name: str) -> int:
    """Return when the project began to follow an entry, or 0 if it does not."""
    micros, is_followed = state.entries.get(ids.uuid8(name), (0, False))
    return micros if is_followed else 0


def find_stop(state: SourceState, name: str) -> int:
    """Return when the project stopped following an entry, or 0 if it has not."""
    micros, is_followed = state.entries.get(ids.uuid8(name), (0, True))
    return 0 if is_followed else micros


def find_exclusion(state: SourceState, name: str) -> int:
    """Return when a document or a folder above it was left out, or 0. A later discovery does not overrule that."""
    return max(find_start(state, LEFT_OUT.format(name=place)) for place in list_places(name))


async def read_record(run: SourceRun, detail: Literal["entries", "documents"]) -> FollowedRecord:
    """Merge the record into the run's state, and bring back what a restore has lost."""
    record: FollowedRecord = await run.access.call(ReadFollowed(detail=detail, project=run.source.project))
    stored = {entry.id: (entry.micros, entry.is_followed) for entry in record.entries}
    lost = {key: known for key, known in run.state.entries.items() if known[0] > stored.get(key, (0, False))[0]}
    run.state.entries = stored | lost
    run.state.shared_project = record.project
    if record.may_publish and not run.is_preview:
        entries = [FollowedEntry(id=key, micros=micros, is_followed=is_on) for key, (micros, is_on) in lost.items()]
        await write_entries(run, entries)
    return record


async def write_entries(run: SourceRun, entries: Sequence[FollowedEntry]) -> None:
    if record := await _send_entries(run.access, run.source.project, entries):
        run.state.entries = {entry.id: (entry.micros, entry.is_followed) for entry in record.entries}


async def apply_stops(run: SourceRun) -> FollowedRecord:
    """Make the run of a user's own source leave out what the project has stopped following since."""
    record = await read_record(run, "entries")
    state = run.state
    is_discovery = run.source.kind == "rules"
    if is_discovery:
        run.is_stopped = lambda name: find_exclusion(state, name) > 0
    if _is_new_decision(run):
        return record
    own = list_entry_names(run.source)[0]
    is_stopped = find_stop(state, own) > 0
    start = find_start(state, own)
    included_at = 0 if is_discovery else start
    run.is_stopped = lambda name: (
        is_stopped or find_stop(state, name) > start or find_exclusion(state, name) > included_at
    )
    run.has_ended = is_stopped and not is_discovery  # discovery still has private files
    state.files = {name: file for name, file in state.files.items() if file.is_private or not run.is_stopped(name)}
    return record


async def register_source(run: SourceRun, *, is_held: bool) -> None:
    """Tell the project about a user's own source, unless other clones would read its files differently."""
    source = run.source
    shared = {name: file for name, file in run.state.files.items() if not file.is_private}
    if source.kind == "rules":
        await declare_origins(run, (FOUND.format(name=name) for name in shared))
    elif "name" in source.options:
        root = escape_name(str(check.locate_repository(source)))
        paths = {name: Path(file.path) for name, file in shared.items() if Path(file.path).is_relative_to(root)}
        named = (NAMED.format(name=name, path=path.relative_to(root).as_posix()) for name, path in paths.items())
        await declare_origins(run, named)
    if source.options.keys() - {"notes", "allow_secret"}:
        return
    names = list_entry_names(source)
    await declare_origins(run, (LEFT_OUT.format(name=name) for name in source.left_out))
    if _is_new_decision(run):
        await write_entries(run, [FollowedEntry(id=ids.uuid8(name), is_followed=True) for name in names])
    elif not (is_held or _has_withheld(run)):
        entries = [FollowedEntry(id=ids.uuid8(name), is_followed=True, micros=_FOLLOWED_EARLIER) for name in names]
        stopped = map(ids.uuid8, source.excluded)
        entries += [FollowedEntry(id=key, is_followed=False, micros=_STOPPED_EARLIER) for key in stopped]
        await write_entries(run, [entry for entry in entries if entry.id not in run.state.entries])


async def declare_origins(run: SourceRun, names: Iterable[str]) -> None:
    new = [key for key in map(ids.uuid8, names) if key not in run.state.entries]
    await write_entries(run, [FollowedEntry(id=key, is_followed=True) for key in new])


async def stop_following(access: MemoryAccess, project: str, names: Sequence[str], folders: Iterable[str]) -> None:
    entries = [FollowedEntry(id=ids.uuid8(name), is_followed=False) for name in names]
    entries += [FollowedEntry(id=ids.uuid8(LEFT_OUT.format(name=name)), is_followed=True) for name in folders]
    await _send_entries(access, project, entries)


def _is_new_decision(run: SourceRun) -> bool:
    """Check whether the user asked to follow the source. `--replace` only repairs it, if the project has it."""
    return run.is_requested and not (run.replaces and find_start(run.state, list_entry_names(run.source)[0]))


def _has_withheld(run: SourceRun) -> bool:
    """Check whether `connect` was told to keep some of the source's documents from the server."""
    settings = run.access.settings
    if not (run.source.excluded and settings.is_connection):
        return False
    server = read_uploads(settings).get(str(settings.url), ServerUploads())
    return bool(server.sources.get(f"{run.source.kind} {run.source.path}", HandedSource()).withheld)


async def _send_entries(access: MemoryAccess, project: str, entries: Sequence[FollowedEntry]) -> FollowedRecord | None:
    record = None
    for start in range(0, len(entries), limits.IMPORT_FILES_MAX):
        batch = list(entries[start : start + limits.IMPORT_FILES_MAX])
        record = await access.call(UpdateFollowed(entries=batch, project=project))
    return record
