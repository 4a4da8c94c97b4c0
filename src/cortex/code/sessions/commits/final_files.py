"""The files of the last commit: the result of a merge, without the target's uncommitted work."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from cortex.code.merge.worktree.drafts import make_tree, read_shareable
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.sessions.commits.scratch_repository import Entries
from cortex.code.sessions.commits.versions import VersionMerger
from cortex.code.sessions.planning import MergePlan
from cortex.code.sessions.selection import is_copy_of_target
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.errors import Conflict
from cortex.git.model import LINK, FileEntry, PathChange, compare_files


class CommitTrees(NamedTuple):
    """The commit that the new ones follow, the commit below the session's base, and the session's last commit."""

    start: Tree
    base: Tree
    tip: Tree


class StoredSides(NamedTuple):
    """The files that a merge concerns, as git would store them. The renames map old paths to new ones."""

    base: Entries
    # The base without the uncommitted work in it.
    committed: Entries
    # The base with the session's edits that the target already got.
    shared: Entries
    session: Entries
    target: Entries
    result: Entries
    session_renames: dict[str, str]
    target_renames: dict[str, str]
    # The paths that files with uncommitted work have only in some of the session's commits, mapped to the base's.
    temporary_paths: dict[str, str]


def store_sides(
    merger: VersionMerger,
    plan: MergePlan,
    checkout: DiskTree,
    commits: CommitTrees,
    committed: Tree,
    history: Sequence[PathChange],
    opaque: Collection[str],
) -> StoredSides:
    """Convert the files that the session or the merge changes, and those in `history`, except the `opaque` ones."""
    base = plan.trees.base
    start = commits.start
    own = compare_files(base.files, plan.offered.files)
    paths = {change.path for change in (*history, *own, *plan.changes)}
    temporary_paths = _find_temporary_paths(plan, committed, history)
    paths.update(temporary_paths.values(), _list_newly_tracked(plan, start))
    shared = plan.base
    edited = compare_files(shared.files, plan.offered.files)
    is_any_gone = any(change.old and change.path not in start.files for change in edited)
    target_renames = find_renames(shared, start, compare_files(shared.files, start.files)) if is_any_gone else {}
    paths.update(change.path for change in edited)
    paths.update(change.path for change in compare_files(commits.base.files, committed.files))
    paths.update(new for old, new in target_renames.items() if old in paths)
    paths.difference_update(opaque)
    attribute_files = [change.path for change in plan.changes if change.path.endswith(".gitattributes")]
    attributes = merger.store(plan.result, attribute_files, commits)
    target = merger.store(plan.target, paths, commits)
    target |= {path: start.files.get(path) for path in paths if not target[path] and checkout.is_hidden(path)}
    tracked = merger.store(plan.trees.tree, _list_newly_tracked(plan, start), commits, attributes)
    result = merger.store(plan.result, paths & {change.path for change in plan.changes}, commits, attributes)
    offered = merger.store(plan.offered, paths, commits, attributes) | tracked
    result = target | result | tracked
    if checkout.walker.repositories[""].config.get("core.filemode") == "false":
        offered = _take_committed_modes(offered, commits)
        result = _take_committed_modes(result, commits)
    stored_base = merger.store(base, paths, commits)
    advanced = [path for path in paths if plan.base.files.get(path) != base.files.get(path)]
    return StoredSides(
        base=stored_base,
        committed=merger.store(committed, paths, commits),
        shared=stored_base | merger.store(plan.base, advanced, commits),
        session=offered,
        target=target,
        result=result,
        session_renames=find_renames(base, plan.offered, own),
        target_renames=target_renames,
        temporary_paths={path: origin for path, origin in temporary_paths.items() if origin in paths},
    )


def _find_temporary_paths(plan: MergePlan, committed: Tree, history: Sequence[PathChange]) -> dict[str, str]:
    """Find the moves and copies of files with uncommitted work that the session's last state no longer shows."""
    base = plan.trees.base
    copied = [PathChange(one.path, one.new, None) for one in compare_files(committed.files, base.files) if one.new]
    origins: dict[str, str] = {}
    for change in history:
        if not copied or change.old or change.path in base.files or change.path in plan.offered.files:
            continue
        version = make_tree(base, change)
        origins.update((new, old) for old, new in find_renames(base, version, [*copied, change]).items())
    return origins


def _take_committed_modes(entries: dict[str, FileEntry | None], commits: CommitTrees) -> dict[str, FileEntry | None]:
    """Apply the executable bits that the session committed, since files on this disk do not show them."""
    changed = {
        path: FileEntry(entry.blob, last.mode)
        for path, entry in entries.items()
        if entry and (last := commits.tip.files.get(path)) and LINK not in {entry.mode, last.mode}
        if last.mode != commits.base.files.get(path, FileEntry("")).mode
    }
    return entries | changed


def _list_newly_tracked(plan: MergePlan, start: Tree) -> list[str]:
    """Return the files that the session added to git, and that need no write because the target has an ignored copy."""
    return [
        path
        for path in plan.added_to_git
        if not any(path in tree.files for tree in (plan.offered, plan.trees.base, start))
        if is_copy_of_target(plan.trees, path) and read_shareable(plan.trees.tree, path) is not None
    ]


def compute_final_files(
    merger: VersionMerger, plan: MergePlan, sides: StoredSides, start: Tree, undecided: Collection[str]
) -> dict[str, FileEntry | None]:
    """Return the final version of each file. `undecided` files have an open conflict with uncommitted work.

    Raises Conflict if the session's change to a file cannot be separated from the target's uncommitted work.
    """
    dirty = {path for path, entry in sides.target.items() if entry != start.files.get(path)}
    declined = {one.path for one in plan.decisions.applied if one.choice not in {"theirs", "accept"}}
    moved_by_session = {new: old for old, new in sides.session_renames.items() if old in sides.base}
    moved_by_target = {new: old for old, new in sides.target_renames.items() if old in sides.base}
    final = dict(sides.result)
    entangled = []
    for path in sorted(final):
        origin = moved_by_session.get(path) or moved_by_target.get(path) or path
        in_target = sides.target_renames.get(origin, origin) if path in moved_by_session else path
        if dirty.isdisjoint({path, in_target}):
            continue
        committed = start.files.get(in_target)
        if sides.result.get(sides.session_renames.get(path, "")) and not sides.result[path]:
            continue  # the session moved the file, and its new path is handled on its own
        own = sides.shared[origin], committed, sides.session[sides.session_renames.get(origin, origin)]
        planned = sides.target[in_target], committed, sides.result[path]
        # Apply the session's own change to the commit. If a decision altered that change, apply the planned one.
        ways = [own] * declined.isdisjoint({path, origin}) + [planned] * (path not in undecided)
        merged = next((one for way in ways if (one := merger.merge(path, *way)).is_clean), None)
        final[path] = merged.entry if merged else None
        entangled += [] if merged else [in_target]
    if entangled:
        raise make_entangled_error(entangled, "uncommitted")
    return final


def make_entangled_error(paths: list[str], kind: str) -> Conflict:
    return Conflict(
        f"cannot commit: the session's changes to {name_some(paths)} overlap {kind} work of the target",
        "commit that work in the target first, or merge without commits (--no-commit); nothing was changed",
    )
