"""Following a file or folder to the place where git or the user says that it was moved."""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Literal

from msgspec import structs

from cortex.documents.following.source_run import SourceRun, build_naming, read_git
from cortex.documents.formats import files
from cortex.documents.watchlist import check, checkouts, sources
from cortex.documents.watchlist.sources import FollowedFile, FollowedSource
from cortex.documents.watchlist.stamps import UNSETTLED, Stamps
from cortex.settings import Settings
from cortex.settings.document_naming import escape_name, get_project_prefix

# The number of moves in a row that are followed at once.
MOVES_MAX = 10

# `scattered`: its files went to several places, or into a folder that has other files. `unknown`: git knows nothing.
Fate = Literal["moved", "deleted", "scattered", "unknown"]


def follow_move(run: SourceRun, commit: str) -> Fate:
    """Find out what became of a source's path, and update the source if it moved. Without `commit`, use the index."""
    source = run.source
    root = check.locate_repository(source)
    if root is None or Path(source.path) == root:
        return "unknown"
    run.stamps.add_file(checkouts.locate_git_folders(root)[0] / "index")
    if checkouts.run_git(root, "rev-parse", "--verify", commit or "HEAD") is None:  # there is no commit yet
        return "unknown"
    old = Path(source.path).relative_to(root).as_posix()
    if _exists(root, commit, old):
        return "unknown"
    was_committed = read_git(root, "rev-list", "-1", commit or "HEAD", "--", old)
    start = old if was_committed else source.moved_from or old
    fate, new = trace_path(root, commit, start)
    if fate != "moved":
        return fate
    if sources.find_source(run.access.settings, structs.replace(source, path=str(root / new))):
        return "deleted"  # the other source imports the files

    def move(each: FollowedSource) -> FollowedSource:
        excluded = tuple(_rename_document(name, old, new) for name in each.excluded)
        left_out = tuple(_rename_document(name, old, new) for name in each.left_out)
        return structs.replace(each, path=str(root / new), moved_from=start, excluded=excluded, left_out=left_out)

    for name in source.excluded:
        run.state.files.pop(name, None)
    sources.update_source(run.access.settings, source.id, move)
    run.source = move(source)
    return "moved"


def trace_left_out(source: FollowedSource, commit: str) -> tuple[str, ...]:
    """Return the places that a source leaves out, and those to which git has moved them."""
    root = check.locate_repository(source)
    if root is None or not source.left_out:
        return source.left_out
    prefix = get_project_prefix(root, build_naming(source, shared=False))
    places = [name.removeprefix(prefix) for name in source.left_out]
    return tuple(sorted({*source.left_out, *(prefix + new for new in list_new_places(root, commit, places))}))


def list_new_places(root: Path, commit: str, places: Iterable[str]) -> list[str]:
    if checkouts.run_git(root, "rev-parse", "--verify", commit or "HEAD") is None:  # there is no commit yet
        return []
    traced = (trace_path(root, commit, place) for place in places)
    return [escape_name(new) for fate, new in traced if fate == "moved"]


def find_former_source(settings: Settings, new: FollowedSource) -> FollowedSource | None:
    """Return the followed folder that was moved to the path of `new`, if there is one."""
    for old in sources.list_sources(settings):
        is_alike = old.project == new.project and old.options.get("private") == new.options.get("private")
        if not (is_alike and old.kind == new.kind == "folder" and files.is_missing(Path(old.path))):
            continue
        state = sources.read_state(settings, old)
        if old.repository:
            is_same_place = old.repository == new.repository and not state.commit
        else:
            is_same_place = old.inode == new.inode != 0
        moved = [_move_file(file, old, new) for file in state.files.values()]
        present = [file for file in moved if os.access(file.path, os.F_OK)]
        # File names alone prove nothing, because the missing folder may be on a disk that is not mounted.
        has_same_file = any(Stamps().add_file(file.path) == file.stamp != UNSETTLED for file in present)
        if (is_same_place or has_same_file) and 2 * len(present) >= len(moved) > 0:
            return old
    return None


def list_missing_files(settings: Settings, project: str) -> list[FollowedSource]:
    """List a project's individually followed files that are no longer at their paths."""
    own = (each for each in sources.list_sources(settings) if each.kind == "file" and each.project == project)
    return [each for each in own if files.is_missing(Path(each.path))]


def identify_file(path: str) -> str:
    """Return the attributes that a file keeps when it is renamed, or "" if it is missing."""
    try:
        status = Path(path).stat()
    except OSError:
        return ""
    return f"{status.st_ino}:{status.st_size}:{status.st_mtime_ns}"


def drop_former_file(settings: Settings, new: FollowedSource) -> None:
    """Stop following the path from which a file was moved, once its document has ended."""
    for old in list_missing_files(settings, new.project):
        state = sources.read_state(settings, old)
        if state.file_identity == identify_file(new.path) != "" and not (state.files or old.exposed):
            sources.remove_source(settings, old)


def move_source(settings: Settings, old: FollowedSource, new: FollowedSource) -> None:
    """Hand a source's documents over to `new`, whose import then continues them. The caller holds the source's lock."""
    state = sources.read_state(settings, old)
    state.files = {name: _move_file(file, old, new) for name, file in state.files.items()}
    sources.write_state(settings, old, state)
    sources.update_source(settings, old.id, lambda _: structs.replace(new, id=old.id, exposed=old.exposed))


def _move_file(file: FollowedFile, old: FollowedSource, new: FollowedSource) -> FollowedFile:
    path = Path(file.path)
    if not path.is_relative_to(old.path):
        return file
    return structs.replace(file, path=str(new.path / path.relative_to(old.path)))


def _rename_document(name: str, old: str, new: str) -> str:
    """Replace the folder in a document's name, which may begin with `project:`."""
    return f":{name}".replace(f":{escape_name(old)}/", f":{escape_name(new)}/", 1)[1:]


def trace_path(root: Path, commit: str, path: str) -> tuple[Fate, str]:
    for _ in range(MOVES_MAX):
        if _exists(root, commit, path):
            return "moved", path
        if not commit and _exists(root, "HEAD", path):
            before = "HEAD"
            changes = ("diff-index", "--cached", before)
        elif last := read_git(root, "rev-list", "-1", commit or "HEAD", "--", path).strip():
            before = f"{last}^"
            changes = ("diff-tree", before, last)
        else:
            break
        listing = read_git(root, *changes, "-r", "-M", "-z", "--name-status", "--diff-filter=AR")
        places = _list_destinations(listing, path, _list_files(root, before, path))
        if not places:
            return "unknown" if _has_reappeared(root, before, path) else "deleted", path
        path = places.pop()
        # The user did not agree to import the other files of an existing folder.
        if places or not path or _exists(root, before, path):
            return "scattered", path
    return "unknown", path


def _list_destinations(listing: str, path: str, former_files: list[str]) -> set[str]:
    """Return the places to which a diff moves a file or folder. The repository's root is ""."""
    renames: dict[str, str] = {}
    added = set()
    entries = iter(listing.split("\0")[:-1])
    for status in entries:
        name = next(entries)
        if status == "A":
            added.add(name)
        elif name == path or name.startswith(f"{path}/"):
            renames[name.removeprefix(path)] = next(entries)
        else:
            next(entries)
    if renames:
        kept = {f"/{new}".removesuffix(tail)[1:] for tail, new in renames.items() if f"/{new}".endswith(tail)}
        return kept or {new.rpartition("/")[0] for new in renames.values()}
    # Git does not pair short files that were also edited, so look for a new folder with the same file names.
    return _find_folders(path, former_files, added)


def _has_reappeared(root: Path, before: str, path: str) -> bool:
    """Check whether a deleted folder's files are in a new one. After `mv`, `git commit -a` records only a deletion."""
    present = read_git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")[:-1]
    added = set(present).difference(_list_files(root, before, "."))
    return bool(_find_folders(path, _list_files(root, before, path), added))


def _find_folders(path: str, former_files: list[str], added: set[str]) -> set[str]:
    tails = [name.removeprefix(path) for name in former_files if name != path]
    places = {name.removesuffix(tails[0]) for name in added if tails and name.endswith(tails[0])}
    return {place for place in places if {place + tail for tail in tails}.issubset(added)}


def _exists(root: Path, commit: str, path: str) -> bool:
    return bool(_list_files(root, commit, path))


def _list_files(root: Path, commit: str, path: str) -> list[str]:
    command = ("ls-tree", "-r", "-z", "--name-only", commit) if commit else ("ls-files", "-z")
    return read_git(root, *command, "--", path).split("\0")[:-1]
