"""Selection of the session changes that a merge or flush can apply."""

from collections.abc import Sequence
from typing import NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.sessions.folders import have_same_content
from cortex.code.sessions.sides import SessionSides, is_listed_file
from cortex.code.sessions.tracking import is_tracked
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import PathChange


class SelectedChanges(NamedTuple):
    """A session's changes, grouped by how they are handled. Changes that the target already has are omitted."""

    carried: list[PathChange]
    # Changes to secrets files that git does not track. Merging them would overwrite the target's only copy.
    secrets: list[PathChange]
    unreadable: list[PathChange]
    # New paths in the session's git index, which the target has to track even if it ignores them.
    added_to_git: list[str]


def select_changes(workspace: Workspace, trees: SessionSides, changes: Sequence[PathChange]) -> SelectedChanges:
    selected = SelectedChanges([], [], [], [])
    base, tree, target = trees
    moved = {one.old.blob for one in changes if one.old and not one.new and is_tracked(workspace, base, one.path)}
    for change in changes:
        path = change.path
        is_in_target = target is not None and change.path in target.files
        content = read_available(tree, path) if change.new else b""
        is_secret = is_secret_file(path, (content if change.new else read_available(target or base, path)) or b"")
        is_forced = change.new is not None and not is_in_target and is_tracked(workspace, tree, path)
        if is_forced:
            selected.added_to_git.append(path)
        is_private = (
            is_secret
            and not (change.new and change.new.blob in moved)
            and not any(is_tracked(workspace, side, path) for side in trees if side)
        )
        if (is_private or is_forced or content is None) and is_copy_of_target(trees, path):
            continue
        if is_private and (change.new or is_in_target):
            selected.secrets.append(change)
        else:
            (selected.unreadable if content is None else selected.carried).append(change)
    return selected


def is_copy_of_target(trees: SessionSides, path: str) -> bool:
    """Check whether a file on disk equals the target's. Copies of ignored or oversized files are not in the base."""
    own = trees.tree.root
    target = trees.target
    if not (own and target and target.root):
        return False
    # After a rename by case, the new name opens the target's old file.
    return (target.fold is None or is_listed_file(target, path)) and have_same_content(own / path, target.root / path)
