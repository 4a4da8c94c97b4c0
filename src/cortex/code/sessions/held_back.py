"""The edits that a merge left out of its commits, found by comparing the session's commit with the delivered one.

This serves merges by earlier versions of Cortex, which did not store the snapshot `delivered`.
"""

from functools import partial

from cortex.code.merge.diff import diff_three, split_lines
from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.drafts import DraftTree, read_available
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.model import SessionMergeRecord
from cortex.code.sessions.history import find_shared_commit
from cortex.code.sessions.line_merges import includes_lines
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import compare_files


def rebuild_delivered(workspace: Workspace, merge: SessionMergeRecord) -> Tree:
    """Return the session's commit of a merge, without the edits that the target's commit lacks."""
    git = workspace.trees.git
    assert git is not None
    # Git may have pruned the delivered commit after a rebase.
    copy = git.find_commit(str(merge.commit)) or git.find_commit(f"refs/heads/{merge.branch}")
    shared = find_shared_commit(git, merge.merged_commit, copy) if copy else None
    start, aimed, own = map(workspace.trees.open_commit, (shared, copy, merge.merged_commit))
    changes = compare_files(start.files, own.files)
    differing = [change for change in changes if change.new != aimed.files.get(change.path)]
    if not differing:
        return own
    origins = {new: old for old, new in find_renames(start, own, changes).items()}
    places = find_renames(own, aimed, compare_files(own.files, aimed.files))
    delivered = DraftTree(own)
    for change in differing:
        origin = origins.get(change.path, change.path)
        place = places.get(change.path, change.path)
        original = start.files.get(origin)
        if change.new is None or place not in aimed.files or (origin == place != change.path):
            delivered.take_files(start, [change.path])
        elif original and original == aimed.files[place]:
            delivered.put_file(change.path, original, partial(start.read, origin))
        else:
            base = read_available(start, origin) if original else b""
            ours = read_available(aimed, place)
            theirs = read_available(own, change.path)
            if base is not None and ours is not None and theirs is not None:
                content = _keep_common_edits(Three(base, ours, theirs))
                delivered.replace_content(change.path, content, workspace.trees.algorithm)
    return delivered


def _keep_common_edits(texts: Three[bytes]) -> bytes:
    """Return `theirs` without the edits that `ours` lacks."""
    if includes_lines(texts, may_border=True):
        return texts.theirs
    lines = texts.map(split_lines)
    kept: list[bytes] = []
    for chunk in diff_three(lines):
        base, ours, theirs = chunk.cut(lines)
        if chunk.kind == "theirs":
            kept += base
        elif chunk.kind == "conflict":
            kept += _keep_common_lines(base, ours, theirs)
        else:
            kept += theirs
    return b"\n".join(kept)


def _keep_common_lines(base: list[bytes], ours: list[bytes], theirs: list[bytes]) -> list[bytes]:
    known = {*base, *theirs}
    common = [line for line in ours if line in known]
    # If both sides replaced the same lines, the merge delivered their resolution.
    return theirs if base and not common else common
