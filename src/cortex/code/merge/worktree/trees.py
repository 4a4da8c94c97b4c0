"""The merge of three trees, which matches files across renames and chooses the final path of each."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from cortex.code.merge.results import Side
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.contents import ContentMerger, MergedContent
from cortex.code.merge.worktree.drafts import DraftTree
from cortex.code.merge.worktree.renames import find_folder_moves, find_renames, follow_folder_moves
from cortex.code.trees.spelling import FoldedPaths
from cortex.code.trees.tree import Tree
from cortex.git import paths
from cortex.git.model import compare_files

OTHER_SIDE: dict[Side, Side] = {"ours": "theirs", "theirs": "ours"}


@dataclass
class TrackedFile:
    """A file that a side changed, with its path in each tree. `path` is None if the merged tree does not have it."""

    places: Three[str | None]
    path: str | None = None
    content: MergedContent | None = None
    is_conflicted: bool = False
    was_displaced: bool = False

    def list_paths(self) -> set[str]:
        return {path for path in (*self.places, self.path) if path}


class MergedTree(NamedTuple):
    """The result, which is provisional while a conflict is open, and the files that went into it."""

    tree: DraftTree
    files: list[TrackedFile]


def merge_trees(merger: ContentMerger) -> MergedTree:
    trees = merger.trees
    decisions = merger.decisions
    changes = {side: compare_files(trees.base.files, trees.get(side).files) for side in OTHER_SIDE}
    renames = {side: find_renames(trees.base, trees.get(side), changes[side]) for side in OTHER_SIDE}
    moves = {side: find_folder_moves(trees.get(side), renames[side]) for side in OTHER_SIDE}
    changed = sorted({change.path for side in OTHER_SIDE for change in changes[side]})
    files = list(_track_files(trees, changed, renames))
    for file in files:
        open_before = len(decisions.open)
        _merge_file(merger, file)
        _follow_folder(merger, file, moves)
        file.is_conflicted = len(decisions.open) > open_before
    while clashes := _find_clashes(merger, files):
        for path, rivals in clashes.items():
            _resolve_clash(merger, path, rivals)
    result = DraftTree(trees.ours)
    for path in changed:
        result.remove_file(path)
    for file in files:
        if file.path and file.content:
            result.put_file(file.path, *file.content)
    return MergedTree(result, files)


def overwrite_tree(trees: Three[Tree]) -> tuple[DraftTree, list[str]]:
    """Overwrite ours with every file that theirs changed. Also return the paths where our changes are lost."""
    changed = {change.path for change in compare_files(trees.base.files, trees.theirs.files)}
    written = changed & trees.theirs.files.keys()
    fold = trees.ours.fold
    taken = FoldedPaths(written | paths.list_folders(written), fold)
    parents = FoldedPaths(written, fold)
    changed.update(path for path in trees.ours.files if path in taken or paths.is_below(path, parents))
    result = DraftTree(trees.ours)
    result.take_files(trees.theirs, changed)
    base, ours, theirs = (tree.files for tree in trees)
    return result, sorted(path for path in changed if ours.get(path) not in {base.get(path), theirs.get(path)})


def _track_files(
    trees: Three[Tree], changed: list[str], renames: Mapping[Side, dict[str, str]]
) -> Iterator[TrackedFile]:
    destinations = {side: set(renames[side].values()) for side in OTHER_SIDE}

    def find_place(path: str, side: Side) -> str | None:
        return path if path in trees.get(side).files and path not in destinations[side] else renames[side].get(path)

    for path in changed:
        places = Three(path if path in trees.base.files else None, find_place(path, "ours"), find_place(path, "theirs"))
        if any(places):
            yield TrackedFile(places)


def _merge_file(merger: ContentMerger, file: TrackedFile) -> None:
    places = file.places
    if places.ours and places.theirs:
        reason = f"ours moved {places.base} to {places.ours}, and theirs to {places.theirs}"
        file.path = places.merge_trivially() or places.get(merger.choose_side(places, "both_renamed", reason))
        file.content = merger.merge(file.path or places.ours, places)
    elif places.ours or places.theirs:
        keeper: Side = "ours" if places.ours else "theirs"
        if places.base is None or _survives_deletion(merger, places, keeper):
            file.path, file.content = places.get(keeper), merger.take_side(places, keeper)


def _survives_deletion(merger: ContentMerger, places: Three[str | None], keeper: Side) -> bool:
    entries = merger.list_entries(places)
    deletion = f"{OTHER_SIDE[keeper]} deleted {places.base}, and {keeper}"
    if places.get(keeper) != places.base:
        reason = f"{deletion} moved it to {places.get(keeper)}"
        return keeper == merger.choose_side(places, "deleted_and_renamed", reason)
    if entries.get(keeper) != entries.base:
        return keeper == merger.choose_side(places, "deleted_and_changed", f"{deletion} changed it")
    return False


def _follow_folder(merger: ContentMerger, file: TrackedFile, moves: Mapping[Side, dict[str, str]]) -> None:
    """Propose moving a new file whose folder the other side moved. Only propose it, as code may name the folder."""
    if file.path is None or file.places.count(file.path) != 1:
        return
    mover: Side = "theirs" if file.path == file.places.ours else "ours"
    moved = follow_folder_moves(file.path, moves[mover])
    if moved != file.path and moved not in merger.trees.base.files:
        reason = f"{OTHER_SIDE[mover]} put the file into a folder that {mover} moved; the proposal is its new path"
        resolution = merger.decisions.decide(
            file.path, "folder_moved", reason, moved, proposal=moved, choices=("ours", "theirs", "proposal")
        )
        if resolution and resolution.choice in {mover, "proposal"}:
            file.path = moved


def _find_clashes(merger: ContentMerger, files: list[TrackedFile]) -> dict[str, list[TrackedFile]]:
    """Return the paths that several files would occupy on this disk, or that would be both a file and a folder."""
    fold = merger.fold or str
    taken = {fold(file.path): file.path for file in files if file.path}
    groups = defaultdict(list)
    for file in files:
        if file.path:
            place = fold(file.path)
            groups[taken[min(filter(taken.__contains__, paths.ancestors(place)), default=place)]].append(file)
    return {
        path: rivals
        for path, rivals in groups.items()
        if len({(file.path, file.content and file.content.entry) for file in rivals}) > 1
        and not _are_twins_of_one_side(rivals)
    }


def _are_twins_of_one_side(rivals: list[TrackedFile]) -> bool:
    """Check whether one side already has all these paths, as git allows. Choosing a side would not separate them."""
    return any(all(file.path == file.places.get(side) for file in rivals) for side in OTHER_SIDE)


def _resolve_clash(merger: ContentMerger, path: str, rivals: list[TrackedFile]) -> None:
    """Move each file to its path on the winning side. Drop a file that loses twice, so that the caller's loop ends."""
    if all(file.path == path for file in rivals):
        kind = "same_path"
        reason = "each side put a different file at this path"
    elif merger.fold and len({merger.fold(str(file.path)) for file in rivals}) == 1:
        names = " and ".join(sorted({str(file.path) for file in rivals}))
        kind = "same_path"
        reason = f"{names} would be one file on this disk; keep one, or rename one in the session"
    else:
        owner: Side = "ours" if path in merger.trees.ours.files else "theirs"
        kind = "file_and_folder"
        reason = f"{owner} has a file here, and {OTHER_SIDE[owner]} a folder"
    subject = [(file.places, merger.list_entries(file.places)) for file in rivals]
    resolution = merger.decisions.decide(path, kind, reason, subject)
    for file in rivals:
        file.is_conflicted |= resolution is None
        place = file.places.theirs if resolution and resolution.choice == "theirs" else file.places.ours
        if place != file.path:
            file.path = None if file.was_displaced else place
            file.was_displaced = True
