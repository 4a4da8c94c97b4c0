"""The effect of new commits on the target's files and git index, which also hold the user's own work."""

import os
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cortex.code.commands.scratch import export_files
from cortex.code.journal import targets
from cortex.code.journal.branch_moves import read_index
from cortex.code.journal.large_files import LargeFile, read_stamp, sync_file
from cortex.code.merge.worktree.drafts import DraftTree
from cortex.code.sessions.commits.final_files import make_entangled_error
from cortex.code.sessions.commits.scratch_repository import Entries, ScratchRepository
from cortex.code.sessions.commits.versions import VersionMerger
from cortex.code.sessions.folders import have_same_content
from cortex.code.sessions.passed_paths import select_uncommitted
from cortex.code.sessions.planning import MergePlan
from cortex.code.sessions.sides import list_sparse_files
from cortex.code.sessions.submodules import has_submodule
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.disk import check_destinations
from cortex.errors import Conflict, TooLarge
from cortex.git import paths
from cortex.git.blobs import hash_blob
from cortex.git.model import SUBMODULE, FileEntry, PathChange, compare_files
from cortex.git.program import GitHead

REFRESH_INDEX = ("-c", f"core.hooksPath={os.devnull}", "update-index", "-q", "--unmerged", "--refresh")


class HookEdit(NamedTuple):
    """A file that the commits have in another version than planned, because of a hook or of git's replay."""

    path: str
    planned: FileEntry | None
    committed: FileEntry | None


def build_pulled_tree(
    workspace: Workspace, repository: ScratchRepository, checkout: DiskTree, pulled: str
) -> Tree | None:
    """Return the checkout as a fast-forward would leave it, or None if uncommitted or huge files are in the way."""
    changes = repository.list_changes(checkout.head.commit, pulled)
    changes = [one for one in changes if not has_submodule(one.old, one.new)]
    dirty = {change.path for change in workspace.changes(checkout)}
    if any(
        one.path in dirty
        or paths.printable(one.path) != one.path
        or (one.path not in checkout.files and targets.read_status(checkout.root / one.path))
        for one in changes
    ):
        return None
    tree = DraftTree(checkout)
    tree.root, tree.head = checkout.root, GitHead(checkout.head.branch, pulled)
    visible = {one.path: one.new for one in changes if one.path in checkout.files or not checkout.is_hidden(one.path)}
    return None if _put_stored(repository, tree, visible, pulled) else tree


def aim_plan(plan: MergePlan, checkout: DiskTree) -> MergePlan:
    """Turn a plan for a stand-in of the checkout into one for the checkout itself."""
    if plan.target is checkout:
        return plan
    return plan._replace(
        trees=plan.trees._replace(target=checkout),
        target=checkout,
        target_revision=checkout.revision,
        changes=compare_files(checkout.files, plan.result.files),
    )


def dismiss_uncommitted_conflicts(workspace: Workspace, plan: MergePlan, checkout: DiskTree) -> set[str]:
    """Drop the conflicts in files with uncommitted work, which a new branch does not get, and return those files."""
    dirty = {change.path for change in workspace.changes(checkout)} if plan.decisions.open else set()
    dismissed = [
        conflict
        for conflict in plan.decisions.open
        if conflict.path in dirty and "theirs" in conflict.choices and conflict.kind not in {"unconfirmed", "manual"}
    ]
    plan.decisions.open[:] = [conflict for conflict in plan.decisions.open if conflict not in dismissed]
    return {conflict.path for conflict in dismissed}


def add_hook_edits(
    merger: VersionMerger, repository: ScratchRepository, plan: MergePlan, edits: list[HookEdit], tip: str | None
) -> MergePlan:
    """Apply the changes of git and its hooks to the result too, so that the checkout matches the commits."""
    checkout = plan.target
    assert isinstance(checkout, DiskTree)
    edits = [edit for edit in edits if edit.path in plan.result.files or not checkout.is_hidden(edit.path)]
    current = merger.store(plan.result, [edit.path for edit in edits], [])
    merged = {edit.path: merger.merge(edit.path, edit.planned, current[edit.path], edit.committed) for edit in edits}
    if clashing := [path for path, version in merged.items() if not version.is_clean]:
        raise Conflict(
            f"cannot commit: git or a hook changed {name_some(clashing)}, where the target has uncommitted work",
            "commit or stash that work first; nothing was changed",
        )
    result = DraftTree(plan.result)
    if oversized := _put_stored(repository, result, {path: version.entry for path, version in merged.items()}, tip):
        raise TooLarge(f"cannot commit: a git hook wrote {name_some(oversized)}, which is too large to merge")
    return plan._replace(result=result, changes=compare_files(checkout.files, result.files))


def export_commit(repository: ScratchRepository, plan: MergePlan, tip: str, folder: Path) -> list[str]:
    """Check out a commit in `folder`, with the submodules that are on this machine. Return the paths left out."""
    files = {change.path: change.new for change in repository.list_changes(None, tip) if change.new}
    sparse = list_sparse_files(plan.target) - plan.result.files.keys()
    repository.export_files(tip, files.keys() - sparse, folder)
    worktrees = [tree.git for tree in (plan.target, plan.trees.tree) if isinstance(tree, DiskTree) and tree.git]
    left_out = []
    for path, entry in files.items():
        if entry.mode != SUBMODULE or path in sparse:
            continue
        clones = (git.open_submodule(path) for git in worktrees)
        clone = next((one for one in clones if one and one.find_commit(entry.blob)), None)
        if clone is None:
            left_out.append(path)
            continue
        with closing(clone):
            inner = Tree("", path, "commit", clone.read_blob)
            inner.replace_files({f"{path}/{name}": one for name, one in clone.list_commit(entry.blob).items()})
            left_out += export_files(folder, inner.files, inner.read)
    return left_out


def stage_large_files(
    workspace: Workspace, repository: ScratchRepository, plan: MergePlan, changes: list[PathChange], tip: str
) -> list[LargeFile]:
    """Check out large files in the scratch folder. Raises Conflict if they would replace uncommitted work."""
    checkout = plan.target
    assert isinstance(checkout, DiskTree)
    changes = [one for one in changes if one.path in checkout.files or not checkout.is_hidden(one.path)]
    if not changes:
        return []
    root = checkout.root
    check_destinations(workspace, root, changes)
    stamps = {change.path: read_stamp(root, change.path) for change in changes}
    # This comes after the stamps, so that no edit goes unnoticed by both.
    entangled = {
        path
        for path in stamps.keys() & checkout.files.keys()
        if targets.read_file(root, path, checkout.algorithm)[0] != checkout.files[path]
    }
    entangled |= select_uncommitted(workspace, checkout, stamps)
    folder = repository.folder / "large"
    repository.export_files(tip, (change.path for change in changes if change.new), folder)
    files = []
    for change in changes:
        path = change.path
        if change.new:
            sync_file(folder / path)
        is_blocked = change.old is None and targets.find_obstacle(root, path, ())
        if is_blocked and not have_same_content(root / path, folder / path):
            entangled.add(path)
        files.append(LargeFile(path, str(folder / path) if change.new else None, stamps[path]))
    if entangled:
        raise make_entangled_error(sorted(entangled), "uncommitted")
    return files


def plan_index(merger: VersionMerger, repository: ScratchRepository, old: str | None, new: str) -> list[PathChange]:
    """Return the changes to git's index that keep the user's staged work on top of the new commits."""
    index = read_index(repository.origin)
    changes = []
    entangled = []
    for change in repository.list_changes(old, new):
        staged = index[change.path][1] if change.path in index else None
        merged = merger.merge(change.path, change.old, staged, change.new)
        entangled += [] if merged.is_clean else [change.path]
        changes.append(PathChange(change.path, staged, merged.entry))
    remaining = (index.keys() - {one.path for one in changes}) | {one.path for one in changes if one.new}
    # Git would silently drop a staged file that is in the way of a new folder, and the reverse.
    entangled += sorted(remaining.intersection(folder for path in remaining for folder in paths.ancestors(path)))
    if entangled:
        raise make_entangled_error(entangled, "staged")
    return changes


def _put_stored(repository: ScratchRepository, tree: DraftTree, entries: Entries, commit: str | None) -> list[str]:
    """Put stored versions into a tree as git would check them out. Return the files that are too large."""
    present = {path: entry for path, entry in entries.items() if entry}
    for path in entries.keys() - present.keys():
        tree.remove_file(path)
    contents = repository.load_files(present, commit)
    for path, content in contents.items():
        if content is not None:
            entry = FileEntry(hash_blob(content, repository.algorithm), present[path].mode)
            tree.put_file(path, entry, partial(bytes, content))
    return [path for path, content in contents.items() if content is None]
