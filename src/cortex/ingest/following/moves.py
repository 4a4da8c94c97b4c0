"""Following a file or folder to the place where git says that it was moved."""

from pathlib import Path
from typing import Literal

from msgspec import structs

from cortex.importers.following import check, checkouts, sources
from cortex.importers.following.sources import FollowedSource
from cortex.ingest.following.branches import read_git
from cortex.ingest.following.source_run import SourceRun
from cortex.settings.document_naming import escape_name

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
    fate, new = _trace(root, commit, start)
    if fate != "moved":
        return fate
    if sources.find_source(run.access.settings, structs.replace(source, path=str(root / new))):
        return "deleted"  # the other source imports the files

    def move(each: FollowedSource) -> FollowedSource:
        if each.id != source.id:
            return each
        excluded = tuple(_rename_document(name, old, new) for name in each.excluded)
        return structs.replace(each, path=str(root / new), moved_from=start, excluded=excluded)

    for name in source.excluded:
        run.state.files.pop(name, None)
    sources.change_sources(run.access.settings, move)
    run.source = move(source)
    return "moved"


def _rename_document(name: str, old: str, new: str) -> str:
    """Replace the folder in a document's name, which may begin with `project:`."""
    return f":{name}".replace(f":{escape_name(old)}/", f":{escape_name(new)}/", 1)[1:]


def _trace(root: Path, commit: str, path: str) -> tuple[Fate, str]:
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
            return "deleted", path
        path = places.pop()
        # The user did not agree to import the other files of an existing folder.
        if places or not path or _exists(root, before, path):
            return "scattered", path
    return "unknown", path


def _list_destinations(listing: str, path: str, former_files: list[str]) -> set[str]:
    """Return the places to which a diff moves a file or folder. The repository's root is ""."""
    renames: dict[str, str] = {}
    added = []
    entries = iter(listing.split("\0")[:-1])
    for status in entries:
        name = next(entries)
        if status == "A":
            added.append(name)
        elif name == path or name.startswith(f"{path}/"):
            renames[name.removeprefix(path)] = next(entries)
        else:
            next(entries)
    if renames:
        kept = {f"/{new}".removesuffix(tail)[1:] for tail, new in renames.items() if f"/{new}".endswith(tail)}
        return kept or {new.rpartition("/")[0] for new in renames.values()}
    # Git does not pair short files that were also edited, so look for a new folder with the same file names.
    tails = [name.removeprefix(path) for name in former_files if name != path]
    places = {name.removesuffix(tails[0]) for name in added if tails and name.endswith(tails[0])}
    return {place for place in places if {place + tail for tail in tails}.issubset(added)}


def _exists(root: Path, commit: str, path: str) -> bool:
    return bool(_list_files(root, commit, path))


def _list_files(root: Path, commit: str, path: str) -> list[str]:
    command = ("ls-tree", "-r", "-z", "--name-only", commit) if commit else ("ls-files", "-z")
    return read_git(root, *command, "--", path).split("\0")[:-1]
