"""Detection of the files and folders that one side of a merge moved."""

import posixpath
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from cortex.base.system.name_folding import fold_name
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.trees.spelling import pair_spellings
from cortex.code.trees.tree import Tree
from cortex.git import paths
from cortex.git.model import PathChange

# The fraction of text that two files must share to count as a rename. This is git's default.
SIMILARITY_MIN = 0.5
# Ignore a line that appears in more added files than this, such as a licence header.
_FILES_WITH_LINE_MAX = 50
_NEAR_TIE = 0.05


def find_renames(old: Tree, new: Tree, changes: Sequence[PathChange]) -> dict[str, str]:
    """Map each deleted file to its new path, if exactly one added file clearly matches it."""
    deleted = [change.path for change in changes if change.new is None]
    added = [change.path for change in changes if change.old is None]
    if not (deleted and added):
        return {}
    renames = _pair_identical(old, new, deleted, added)
    renames |= pair_spellings(sorted({*deleted} - {*renames}), sorted({*added} - {*renames.values()}), fold_name)
    deleted = sorted({*deleted} - {*renames})
    added = sorted({*added} - {*renames.values()})
    if deleted and added:
        renames |= _pair_similar(old, new, deleted, added)
    # An empty or rewritten file counts as renamed only if it moved with its folder.
    folders = find_folder_moves(new, renames)
    unpaired = {*added} - {*renames.values()}
    for path in deleted:
        if path not in renames and (moved := follow_folder_moves(path, folders)) in unpaired:
            renames[path] = moved
            unpaired.remove(moved)
    return renames


def find_folder_moves(new: Tree, renames: Mapping[str, str]) -> dict[str, str]:
    """Map each folder that is gone from `new` to the folder that received most of its moved files."""
    remaining = paths.list_folders(new.files) if renames else set()
    votes: dict[str, Counter[str]] = defaultdict(Counter)
    for source, destination in renames.items():
        for before, after in zip(paths.ancestors(source), paths.ancestors(destination), strict=False):
            if before not in remaining:
                votes[before][after] += 1
            if posixpath.basename(before) != posixpath.basename(after):
                break
    return {
        folder: after
        for folder, counts in votes.items()
        for after, count in counts.most_common(1)
        if count * 2 > counts.total()
    }


def follow_folder_moves(path: str, moves: Mapping[str, str]) -> str:
    folder = next((folder for folder in paths.ancestors(path) if folder in moves), None)
    return path if folder is None else paths.join(moves[folder], path.removeprefix(f"{folder}/"))


def _pair_identical(old: Tree, new: Tree, deleted: list[str], added: list[str]) -> dict[str, str]:
    sources = defaultdict(list)
    destinations = defaultdict(list)
    for path in deleted:
        sources[old.files[path].blob].append(path)
    for path in added:
        destinations[new.files[path].blob].append(path)
    return {
        source_paths[0]: destinations[blob][0]
        for blob, source_paths in sources.items()
        if len(source_paths) == len(destinations[blob]) == 1 and read_available(old, source_paths[0])
    }


def _pair_similar(old: Tree, new: Tree, deleted: list[str], added: list[str]) -> dict[str, str]:
    """Pair files that are each other's clear best match. An index of lines avoids comparing every pair."""
    sizes = {}
    files_by_line = defaultdict(list)
    for path in added:
        lines = _measure_lines(new, path)
        sizes[path] = sum(lines.values())
        for line in lines:
            files_by_line[line].append(path)
    scores: dict[str, dict[str, float]] = defaultdict(dict)
    for source in deleted:
        lines = _measure_lines(old, source)
        shared = Counter[str]()
        for line, length in lines.items():
            if len(holders := files_by_line.get(line, [])) <= _FILES_WITH_LINE_MAX:
                shared.update(dict.fromkeys(holders, length))
        size = sum(lines.values())
        for path, length in shared.items():
            if (score := length / max(size, sizes[path])) >= SIMILARITY_MIN:
                scores[source][path] = scores[path][source] = score
    favourites = {path: _choose_favourite(path, rivals) for path, rivals in scores.items()}
    return {source: best for source in deleted if (best := favourites.get(source)) and favourites[best] == source}


def _choose_favourite(path: str, scores: Mapping[str, float]) -> str | None:
    highest = max(scores.values())
    best = [other for other, score in scores.items() if score >= highest - _NEAR_TIE]
    best = [other for other in best if posixpath.basename(other) == posixpath.basename(path)] or best
    return best[0] if len(best) == 1 else None


def _measure_lines(tree: Tree, path: str) -> dict[int, int]:
    """Map the hash of each distinct line to its length."""
    lines = map(bytes.strip, (read_available(tree, path) or b"").splitlines())
    return {hash(line): len(line) for line in lines if line}
