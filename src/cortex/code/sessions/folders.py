"""Creating, filling and removing the git worktrees of sessions."""

import filecmp
import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Literal

from cortex.base.quoting import quote
from cortex.base.system.name_folding import find_fold
from cortex.code.commands import runs, scratch
from cortex.code.commands.environments import is_environment, list_hand_edits
from cortex.code.context import JobContext
from cortex.code.journal.index_spelling import pair_renamed, rename_entries
from cortex.code.model import CodeSession, WorkspaceRecord
from cortex.code.sessions import sides
from cortex.code.sessions.unfinished import find_unfinished_command, list_unmerged
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.spelling import FoldedPaths
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.access import use_workspace
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Forbidden, NotFound, Unavailable
from cortex.git import paths
from cortex.git.git_layout import find_git_folders
from cortex.git.model import compare_files
from cortex.git.program import Git

_CACHE_FOLDERS = {"__pycache__", ".pytest_cache", ".mypy_cache", ".ruff_cache"}
_UNSAVED_FILES_MAX = 3
# Disable the repository's hooks, and check out large trees on all cores.
_GIT_OPTIONS = ("-c", f"core.hooksPath={os.devnull}", "-c", "checkout.workers=0")

_OUTPUT_CHARS_MAX = 300


def add_worktree(git: Git, folder: Path, branch: str, commit: str) -> None:
    # A merge finds rewritten commits in the reflogs. Git appends to an existing reflog, whatever the user's setting.
    git.run(
        *_GIT_OPTIONS,
        "-c",
        "core.logAllRefUpdates=true",
        "worktree",
        "add",
        "--quiet",
        "-b",
        branch,
        str(folder),
        commit,
    )
    if find_git_folders(folder) is None:
        raise Unavailable(f"git could not create a worktree in {folder}", "run `git worktree add` to see the error")


def remove_worktree(git: Git, folder: Path) -> None:
    git.run(*_GIT_OPTIONS, "worktree", "remove", "--force", str(folder), writing={})


def delete_spare_branch(git: Git, branch: str) -> bool:
    """Delete a branch if other references contain all its commits. Return whether the branch is gone."""
    reference = f"refs/heads/{branch}"
    if (commit := git.find_commit(reference)) and _list_references(git, commit) - {reference}:
        delete_branch(git, branch)
    return git.find_commit(reference) is None


def delete_branch(git: Git, branch: str) -> None:
    git.run(*_GIT_OPTIONS, "branch", "--quiet", "-D", branch, writing={})


def copy_uncommitted(origin: Tree, committed: Tree, folder: Path, submodules: set[str]) -> None:
    """Turn a fresh checkout of `committed` into a byte-for-byte copy of `origin`. Raises OSError and Unavailable."""
    changes = [
        change
        for change in compare_files(committed.files, origin.files)
        if not paths.is_below(change.path, submodules)
        and (change.new or not (isinstance(origin, DiskTree) and origin.is_hidden(change.path)))
    ]
    if (fold := find_fold(folder)) and (git_folders := find_git_folders(folder)):
        deleted = [one.path for one in changes if not one.new]
        added = [one.path for one in changes if not one.old]
        rename_entries(Git(folder, git_folders), pair_renamed(deleted, added, fold))
    for path in (change.path for change in changes if change.old):
        (folder / path).unlink(missing_ok=True)
        with suppress(OSError):  # the folder is not empty
            os.removedirs((folder / path).parent)
    oversized = scratch.export_files(folder, {change.path: change.new for change in changes if change.new}, origin.read)
    for path in oversized if origin.root else ():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(f"{origin.root}/{path}", folder / path)


def have_same_content(one: Path, other: Path) -> bool:
    try:
        filecmp.clear_cache()
        return filecmp.cmp(one, other, shallow=False)
    except OSError:
        return False


def find_reason_to_keep(
    workspace: Workspace, session: CodeSession, tree: DiskTree, merged_commit: str | None = None
) -> str | None:
    """Return the reason why an ended session's folder must not be removed, or None if all its content has a copy."""
    git = tree.git
    if git is None:
        return "git cannot be run there"
    if find_unfinished_command(tree) or list_unmerged(tree):
        return "a git merge or rebase is unfinished there"
    if (git.folders.private / "modules").exists():
        return "its submodules may have commits of their own"
    branch, commit = tree.head
    if commit and commit != merged_commit and not branch and not _list_references(git, commit):
        return f"its commit {commit[:8]} is on no branch"
    if staged := _list_only_staged(git, tree, workspace.trees.open_commit(commit)):
        return f"git's index has the only copy of a version of {name_some(staged)}"
    last = sides.open_own_tree(workspace, session)
    changed = {change.path for change in workspace.changes(tree, last)}
    saved = {".git", *(path for path in tree.files if path not in changed and _has_content(workspace, last, path))}
    originals = {workspace.trees.root, workspace.trees.root / session.target}
    unsaved = list(islice(_list_unsaved(tree.root, "", FoldedPaths(saved, tree.fold), originals), _UNSAVED_FILES_MAX))
    return f"it has files with no other copy, such as {name_some(unsaved)}" if unsaved else None


def _has_content(workspace: Workspace, last: Tree, path: str) -> bool:
    """Check whether the checked-out commit or the workspace database still has a snapshot file's content."""
    entry = last.files[path]
    is_committed = workspace.trees.open_commit(last.head.commit).files.get(path) == entry
    return is_committed or workspace.trees.read_blob(entry.blob) is not None


def _list_references(git: Git, commit: str) -> set[str]:
    lasting = ("refs/heads", "refs/tags", "refs/remotes")
    return set(git.run("for-each-ref", "--count=2", "--format=%(refname)", "--contains", commit, *lasting).split())


def _list_only_staged(git: Git, tree: DiskTree, committed: Tree) -> list[str]:
    fields = git.run("diff-index", "--cached", "--diff-filter=AMT", "-z", "HEAD", "--").split("\0")[:-1]
    staged = {path: details.split()[3] for details, path in zip(fields[::2], fields[1::2], strict=True)}
    differing = {path: blob for path, blob in staged.items() if path not in tree.files or tree.files[path].blob != blob}
    known = {entry.blob for entry in committed.files.values()} if differing else set()  # as after `git mv` and an edit
    return [path for path, blob in differing.items() if blob not in known]


def _list_unsaved(root: Path, folder: str, saved: FoldedPaths, originals: set[Path]) -> Iterator[str]:
    """Yield the files that are not saved, cached, installed or identical to an original. Include ignored files."""
    is_installed = bool(folder) and is_environment(root / folder)
    for file in list_hand_edits(root / folder) if is_installed else sorted((root / folder).iterdir()):
        path = file.relative_to(root).as_posix()
        if path in saved:
            continue
        if file.is_symlink():
            if not any(file.readlink() == original / path for original in originals):
                yield paths.printable(path)
        elif file.is_dir():
            is_cache = file.name in _CACHE_FOLDERS or file.suffix == ".egg-info"
            yield from () if is_cache else _list_unsaved(root, path, saved, originals)
        elif not any(have_same_content(file, original / path) for original in originals):
            yield paths.printable(path)


def list_variables(session: CodeSession) -> dict[str, str]:
    """Return the environment variables for a command. The id is unique, so scripts can derive ports from it."""
    return {"SESSION_NAME": session.name, "SESSION_ID": str(session.id)}


def run_folder_script(
    ctx: JobContext, record: WorkspaceRecord, session: CodeSession, name: Literal["setup", "teardown"]
) -> list[str]:
    assert session.folder is not None
    try:
        with use_workspace(ctx, record) as workspace:
            command = runs.get_command(workspace.work_db, ctx.caller, name)
        place = runs.RunPlace(Path(session.folder), session.name, "")
        run = runs.run_command(ctx, record, command, place, list_variables(session))
    except NotFound:
        return []
    except (Forbidden, Unavailable) as error:
        return [f"The command {name} was not run: {error.message}."]
    return [f"The command {name} " + ("succeeded." if run.ok else f"failed: {quote(run.output[-_OUTPUT_CHARS_MAX:])}")]
