"""Signs that git stopped at a conflict in a folder: its state files, unmerged entries, and conflict markers."""

import re
from collections import defaultdict
from collections.abc import Sequence

from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.sessions.sides import SessionSides
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.errors import Conflict
from cortex.git.model import PathChange

# The files and folders that git has while a command waits for the user.
_COMMANDS_BY_STATE_FILE = {
    "rebase-apply/applying": "am",
    "rebase-apply": "rebase",
    "rebase-merge": "rebase",
    "MERGE_HEAD": "merge",
    "CHERRY_PICK_HEAD": "cherry-pick",
    "REVERT_HEAD": "revert",
    "sequencer": "cherry-pick or revert",
    "BISECT_LOG": "bisect",
}
_MARKER = re.compile(rb"^(?:\xef\xbb\xbf)?(<{7,}|={7,}|>{7,})( [^\n]*)?\r?$", re.MULTILINE)
_DEFAULT_MARKER_LENGTH = 7


def find_unfinished_command(tree: Tree) -> str | None:
    if not isinstance(tree, DiskTree) or tree.git_folders is None:
        return None
    private = tree.git_folders.private
    return next((command for name, command in _COMMANDS_BY_STATE_FILE.items() if (private / name).exists()), None)


def list_unmerged(tree: Tree) -> list[str]:
    """Return the paths with a conflict in git's index. `stash pop` and `--autostash` leave no other trace of one."""
    git = tree.git if isinstance(tree, DiskTree) else None
    entries = git.run("ls-files", "--unmerged", "-z").split("\0")[:-1] if git else []
    return sorted({entry.partition("\t")[2] for entry in entries})


def require_finished(tree: Tree, action: str) -> None:
    """Raise Conflict if a git operation is unfinished in a worktree. `action` is `merge` or `flush`."""
    if command := find_unfinished_command(tree):
        raise Conflict(f"cannot {action}: a git {command} is unfinished in {tree.root}", "finish or abort it first")
    if unmerged := list_unmerged(tree):
        raise Conflict(
            f"cannot {action}: git has unresolved conflicts in {name_some(unmerged)}",
            f"resolve them in {tree.root}, run `git add` on the files, then {action} again",
        )


def check_markers(trees: SessionSides, changes: Sequence[PathChange], decisions: MergeDecisions) -> None:
    """Add a conflict for each file that has more conflict markers than it had in the base or has in the target."""
    base, tree, target = trees
    marked = {change.path: lines for change in changes if (lines := _find_markers(tree, change.path))}
    if not marked:
        return
    old_paths = {new: old for old, new in find_renames(base, tree, changes).items()}
    known_blobs = {entry.blob for entry in base.files.values()}
    for path, lines in marked.items():
        earlier = [_find_markers(side, old_paths.get(path, path)) for side in (base, target) if side]
        if len(lines) > max(map(len, earlier)) and tree.files[path].blob not in known_blobs:
            reason = (
                "the file has unresolved conflict markers; remove them in the session, or accept if they are intended"
            )
            decisions.decide(path, "markers", reason, tree.files[path], line=lines[0], choices=("accept",))


def _find_markers(tree: Tree, path: str) -> list[int]:
    """Return the numbers of the lines that open or close a conflict.

    A marker in git's default form counts on its own, since half a conflict may remain. Markers of another length count
    only if the file has all three kinds in that length, since such rows are also used as decoration.
    """
    content = read_available(tree, path) or b""
    if b"<<<<<<<" not in content and b">>>>>>>" not in content:
        return []
    matches = list(_MARKER.finditer(content))
    kinds = defaultdict(set)
    lines = []
    for match in matches:
        kinds[len(match[1])].add(match[1])
    line = 1
    position = 0
    for match in matches:
        line = line + content.count(b"\n", position, match.start())
        position = match.start()
        is_default = len(match[1]) == _DEFAULT_MARKER_LENGTH and match[2] is not None
        if not match[1].startswith(b"=") and (is_default or len(kinds[len(match[1])]) == len("<=>")):
            lines.append(line)
    return lines
