"""The check that runs before every briefing and search: which followed sources must be imported again."""

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import structs

from cortex.base.letter_case import fold_case
from cortex.base.system import files
from cortex.documents.watchlist import sources
from cortex.documents.watchlist.sources import FollowedSource
from cortex.documents.watchlist.stamps import STAMPS_VERSION as STAMPS_VERSION  # noqa: PLC0414 - imports record it
from cortex.documents.watchlist.stamps import Stamps
from cortex.errors import Unavailable
from cortex.settings import Settings, holds_projects
from cortex.settings.project_detection import USER


def list_changed_sources(settings: Settings, projects: Collection[str] | None) -> list[FollowedSource]:
    """Return the changed sources of these projects (None means all).

    The clients' notes are left to the hooks, since an option of the hooks is the user's consent to read them.
    """
    try:
        listed = select_sources(sources.list_sources(settings), projects)
    except Unavailable:  # `document list` and `doctor` report a damaged list
        return []
    changed = [source for source in listed if source.kind != "notes" and not is_current(settings, source)]
    return [source for source in changed if holds_projects(settings, source.project)]


def select_due(settings: Settings, changed: list[FollowedSource], folder: Path | None) -> list[FollowedSource]:
    """Return the changed sources that this process can import now, for a caller in `folder`."""
    if not (changed and is_writable(settings)):
        return []
    try:
        located = [_follow_move(settings, source, folder) for source in changed]
    except Unavailable:  # the list cannot be written, so the sources stay changed
        return []
    return [source for source in located if explain_pause(source) is None]


def list_due_sources(settings: Settings, projects: Collection[str] | None, folder: Path | None) -> list[FollowedSource]:
    return select_due(settings, list_changed_sources(settings, projects), folder)


def select_sources(listed: list[FollowedSource], projects: Collection[str] | None) -> list[FollowedSource]:
    wanted = None if projects is None else {fold_case(name) for name in projects}
    return [source for source in listed if wanted is None or fold_case(source.project) in wanted]


def is_current(settings: Settings, source: FollowedSource, *, may_be_expired: bool = False) -> bool:
    """Check whether a source is unchanged since `mark_current`, and not due for a retry or after an upgrade."""
    stamps = sources.read_record(sources.locate_record(settings, source, "stamps"), Stamps)
    if stamps is None:
        return False
    if not may_be_expired and (stamps.version != STAMPS_VERSION or stamps.are_expired()):
        return False
    folders = dict(stamps.folders)
    if not stamps.are_current():
        return False
    if stamps.folders != folders:  # spare the next check from listing these folders
        with suppress(OSError):
            _write_stamps(settings, source, stamps)
    return True


def mark_current(settings: Settings, source: FollowedSource, stamps: Stamps) -> None:
    stamps.version = STAMPS_VERSION
    _write_stamps(settings, source, stamps)


def ask_for_check(settings: Settings, source: FollowedSource) -> None:
    """Make a source due as for a retry, so that no hook waits for its import."""
    if stamps := sources.read_record(sources.locate_record(settings, source, "stamps"), Stamps):
        stamps.expire_after(-1)
        with suppress(OSError):
            _write_stamps(settings, source, stamps)


def _write_stamps(settings: Settings, source: FollowedSource, stamps: Stamps) -> None:
    files.replace_atomically(sources.locate_record(settings, source, "stamps"), msgspec.msgpack.encode(stamps))


def is_writable(settings: Settings) -> bool:
    if not os.access(sources.locate_folder(settings), os.W_OK):
        return False
    return all(os.access(path, os.W_OK) or not os.access(path, os.F_OK) for path in settings.place.shared_files)


def explain_pause(source: FollowedSource) -> str | None:
    """Return why a source's files must not be read now, or None. Its facts stay as they are meanwhile."""
    folder = locate_container(source)
    try:
        with os.scandir(folder) as entries:
            is_empty = next(entries, None) is None
        if is_empty and source.inode not in {0, folder.stat().st_ino}:
            return "its folder was replaced by an empty one, so its disk may not be mounted"
    except OSError as error:
        return f"its folder cannot be read ({error.strerror})"
    if (root := locate_repository(source)) is None:
        return None
    from cortex.documents.watchlist import checkouts  # not needed while nothing changes

    # The state of the working tree does not matter to a source that never reads it.
    if source.kind != "project" and (reason := checkouts.explain_unreadable(root, source.branch)):
        return reason
    if source.clone_project:
        known = {fold_case(source.clone_project), fold_case(source.project)}
        is_renamed = fold_case(checkouts.detect_project(folder)) not in known
        if is_renamed and checkouts.identify_clone(folder) != source.clone_identity:
            return "its folder now holds another repository"
    return None


def locate_container(source: FollowedSource) -> Path:
    """Return the folder that must be present for a missing file to count as deleted."""
    return Path(source.repository or (Path(source.path).parent if source.kind == "file" else source.path))


def locate_repository(source: FollowedSource) -> Path | None:
    return Path(source.repository or source.base) if source.repository or _has_become_repository(source) else None


def _has_become_repository(source: FollowedSource) -> bool:
    """Check whether `git init` was run in the project's folder after following began."""
    if source.kind in {"team", "notes"} or source.project == USER or not source.base:
        return False
    return Path(source.path).is_relative_to(source.base) and os.access(Path(source.base, ".git", "HEAD"), os.F_OK)


def _follow_move(settings: Settings, source: FollowedSource, folder: Path | None) -> FollowedSource:
    """Update the paths of a source if the caller is in its project's folder, and that folder was moved."""
    if folder is None or source.identity is None or os.access(source.base, os.F_OK):
        return source
    from cortex.base.system.folder_identity import identify_folder  # folders rarely move

    here = folder.resolve()
    base = next((place for place in (here, *here.parents) if identify_folder(place) == source.identity), None)
    if base is None or not source.identity[1]:  # without a creation time, a new folder may have the same identity
        return source

    def move(path: str) -> str:
        return str(base / Path(path).relative_to(source.base)) if Path(path).is_relative_to(source.base) else path

    moved = structs.replace(source, path=move(source.path), repository=move(source.repository), base=str(base))
    sources.update_source(settings, source.id, lambda _: moved)
    return moved
