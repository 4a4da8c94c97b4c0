"""Committing changes to a branch without a worktree. The user's index is not used, and no hook or filter runs."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from cortex.base.system import machine
from cortex.code.commands.scratch import make_scratch_folder
from cortex.code.journal import targets
from cortex.code.journal.staging import read_new_content
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import ReadBlob
from cortex.errors import Conflict, Invalid, OutOfScope, SyncConflict, Unavailable
from cortex.git import paths
from cortex.git.git_layout import read_text
from cortex.git.model import SUBMODULE, PathChange
from cortex.git.program import Git, make_config_arguments

_OPTIONS = {
    "core.hooksPath": os.devnull,
    "core.fsync": "loose-object,reference",
    "core.sparseCheckout": "false",
    "core.splitIndex": "false",
    "core.ignoreStat": "false",
    # Take modes from git's index, so that the temporary folder needs no links or executable bits.
    "core.fileMode": "false",
    "core.symlinks": "false",
    "i18n.commitEncoding": "UTF-8",
}
# During a rebase or bisection, HEAD is detached. These files name the branch that git will return to.
_PENDING_BRANCH_FILES = ("rebase-merge/head-name", "rebase-apply/head-name", "BISECT_START")


def read_branch(git: Git, branch: str) -> str | None:
    """Return a branch's commit, or None if the branch does not exist. Raises Invalid for an unusable name."""
    reference = f"refs/heads/{branch}"
    is_plain = branch.isprintable() and not branch.startswith(("-", "refs/")) and branch not in {"HEAD", "@"}
    if not is_plain or git.run("check-ref-format", "--normalize", reference).strip() != reference:
        raise Invalid(f"invalid branch name {branch!r}")
    if other := git.find_respelled_branch(branch):
        raise Invalid(f"the name {branch} is taken by {other} on this disk", "choose another branch")
    top = f"refs/heads/{branch.partition('/')[0]}"
    for line in git.run("for-each-ref", "--format=%(refname) %(objectname) %(symref)", top).split("\n")[:-1]:
        name, commit, alias = line.split(" ")
        if name == reference and not alias:
            return commit
        if f"{name}/".startswith(f"{reference}/") or reference.startswith(f"{name}/"):
            raise Invalid(f"the name {branch} is taken by {alias or name}", "choose another branch")
    return None


def refuse_checked_out(git: Git, branch: str) -> None:
    """Raise Conflict if the branch is checked out. Moving it would make that worktree's files look like a revert."""
    reference = f"refs/heads/{branch}"
    common = git.folders.common
    for worktree in git.run("worktree", "list", "--porcelain").split("\n\n"):
        first, *details = worktree.split("\n")
        if f"branch {reference}" in details:
            root = first.removeprefix("worktree ")
            raise Conflict(f"the branch {branch} is checked out in {root}", "write to that folder or another branch")
    for folder in (common, *common.glob("worktrees/*")):
        if any(read_text(folder / name) in {reference, branch} for name in _PENDING_BRANCH_FILES):
            raise Conflict(f"the branch {branch} is being rebased or bisected", "finish that first")


def create_commit(
    git: Git,
    parents: Sequence[str],
    changes: Sequence[PathChange],
    read_blob: ReadBlob,
    *,
    authors: Sequence[str],
    message: str,
    as_user: bool = False,
) -> str:
    """Commit `changes` on top of the first parent, without moving any branch.

    The author is git's configured user if `as_user` is set, or else the first of `authors`. The others are co-authors.
    If there is only one parent and nothing changes, return that parent.
    """
    targets.check_paths(changes)
    config = git.read_config()
    with make_scratch_folder() as scratch:
        tree = _write_tree(git, scratch, parents[0] if parents else "--empty", changes, read_blob, config)
    if len(parents) == 1 and git.run("rev-parse", f"{parents[0]}^{{tree}}").strip() == tree:
        return parents[0]
    identities = list(map(_make_identity, authors))
    if as_user and (user := _read_user(config)):
        # Work that no named agent did is recorded under the account name, which is the same person.
        identities = [user, *(one for one in identities if one != _make_identity(machine.get_user_name()))]
    (name, address), *others = dict.fromkeys(identities)
    trailers = "".join(f"\nCo-authored-by: {other} <{email}>" for other, email in others)
    variables = {
        "GIT_AUTHOR_NAME": name,
        "GIT_AUTHOR_EMAIL": address,
        "GIT_COMMITTER_NAME": config.get("user.name") or name,
        "GIT_COMMITTER_EMAIL": config.get("user.email") or address,
    }
    arguments = ["commit-tree", "--no-gpg-sign", *(word for parent in parents for word in ("-p", parent)), tree]
    text = f"{message.strip()}\n{trailers}".rstrip() + "\n"
    return git.run(*make_config_arguments(_OPTIONS), *arguments, stdin=text.encode(), writing=variables).strip()


def move_branch(git: Git, branch: str, expected: str | None, commit: str) -> None:
    """Move a branch to `commit` if it is still at `expected` (None for a new branch). Raises SyncConflict.

    Call this last in the transaction that records the move. At worst, a crash then moves the branch without recording
    it. A retry finds nothing to change.
    """
    refuse_checked_out(git, branch)
    arguments = ("update-ref", "--no-deref", "-m", "cortex", f"refs/heads/{branch}", commit, expected or "")
    try:
        git.run(*make_config_arguments(_OPTIONS), *arguments, writing={})
    except Unavailable:
        if read_branch(git, branch) != expected:
            raise SyncConflict(
                f"the branch {branch} moved during the write; nothing was written", "try again"
            ) from None
        raise


def _write_tree(
    git: Git, scratch: Path, start: str, changes: Sequence[PathChange], read_blob: ReadBlob, config: dict[str, str]
) -> str:
    """Write a git tree through a temporary index, so that git converts line endings as `git add` would."""
    worktree = scratch / "files"
    worktree.mkdir()
    variables = {
        "GIT_DIR": str(git.folders.common),
        "GIT_WORK_TREE": str(worktree),
        "GIT_INDEX_FILE": str(scratch / "index"),
    }

    def run(*arguments: str, records: Sequence[str] = ()) -> list[str]:
        stdin = "".join(f"{record}\0" for record in records).encode()
        options = ("-C", str(worktree), *make_config_arguments(_OPTIONS))
        return git.run(*options, *arguments, stdin=stdin, writing=variables).split("\0")

    run("read-tree", start)
    _refuse_overlaps(run("ls-files", "--stage", "-z")[:-1], changes)
    written = [change for change in changes if change.new]
    names = [change.path for change in written]
    for change in written:
        (worktree / change.path).parent.mkdir(parents=True, exist_ok=True)
        with (worktree / change.path).open("xb") as file:
            file.write(read_new_content(change, read_blob))
    run("update-index", "-z", "--index-info", records=[_format_entry(change) for change in changes])
    filters = run("check-attr", "-z", "--stdin", "filter", records=names)[2::3]
    for path, name in zip(names, filters, strict=True):
        if config.keys() & {f"filter.{name}.clean", f"filter.{name}.process"}:
            raise Invalid(f"{path} needs the git filter {name}", "write to a folder and commit there with git")
    run("update-index", "--add", "-z", "--stdin", records=names)
    return run("write-tree")[0].strip()


def _format_entry(change: PathChange) -> str:
    """Format a line for `--index-info`. It names the old blob, so that git keeps CRLF if that blob has CRLF."""
    entry = change.old or change.new
    assert entry is not None
    return f"{change.new.mode if change.new else 0:o} {entry.blob}\t{change.path}"


def _refuse_overlaps(entries: Sequence[str], changes: Sequence[PathChange]) -> None:
    """Raise if a submodule, file or folder is in the way of a new file, because git would silently drop it."""
    modes = {entry.partition("\t")[2]: int(entry[:6], 8) for entry in entries}
    for change in changes:
        if SUBMODULE in map(modes.get, (change.path, *paths.ancestors(change.path))):
            raise OutOfScope(f"{change.path} belongs to a submodule", "write to a folder and commit there with git")
    after = (modes.keys() - {change.path for change in changes}) | {change.path for change in changes if change.new}
    if both := after.intersection(folder for path in after for folder in paths.ancestors(path)):
        raise SyncConflict(f"{name_some(sorted(both))} would be both a file and a folder", "move or delete one")


def _read_user(config: dict[str, str]) -> tuple[str, str] | None:
    name, email = (config.get(f"author.{field}") or config.get(f"user.{field}") for field in ("name", "email"))
    return (name or machine.get_user_name(), email) if email else None


def _make_identity(agent: str) -> tuple[str, str]:
    """Return a name that git accepts, and an email address in the reserved `.invalid` domain."""
    name = " ".join(re.sub(r"[<>\x00-\x1f]", " ", agent).split()).strip(" .,:;\"'\\") or "agent"
    return name, re.sub(r"[^\w.+-]+", "-", name) + "@cortex.invalid"
