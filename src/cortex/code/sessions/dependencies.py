"""Choosing the environments for a command, so that it runs with the packages that its files ask for."""

import shlex
from collections.abc import Collection, Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from cortex.code.commands import environments
from cortex.code.commands.model import WorkspaceCommand
from cortex.code.sessions import manifests
from cortex.code.sessions.local_files import LocalFiles, find_local_files
from cortex.code.sessions.manifests import InstallRoot
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.errors import Conflict


class EnvironmentChoice(NamedTuple):
    """The best environments of one install root. `changed` lists the manifests that differ from the target's.

    If they have the wrong packages, `refusal` says so and how to install the right ones.
    """

    local: LocalFiles
    changed: list[str]
    refusal: Conflict | None = None


def find_tree_files(tree: Tree) -> LocalFiles | None:
    return find_local_files(tree.git) if isinstance(tree, DiskTree) and tree.git else None


def choose_check_files(folder: Path, main: Tree, target: Tree, session: Tree) -> tuple[list[LocalFiles], list[str]]:
    """Return the settings and environments to copy to the result in `folder`, and notes. Raises Conflict."""
    local = find_tree_files(target)
    chosen = [local._replace(environments=[])] if local else []
    if target is not main and (local is None or local.environments == _list_linked(local)):
        local = find_tree_files(main)  # a command would find these through links or its PATH anyway
    if local is None:
        return chosen, []
    notes = []
    for choice in choose_environments(folder, {*target.files, *session.files}, local, session):
        if choice.refusal:
            raise Conflict(f"cannot run the check: {choice.refusal.message}", choice.refusal.hint)
        chosen.append(choice.local)
        if choice.local.source != local.source:
            used = name_some(choice.local.environments)
            notes.append(
                f"The check used the session's {used}. Once merged, install the dependencies in {local.source}."
            )
    return chosen, notes


def require_own_packages(main: Tree, tree: Tree, command: WorkspaceCommand) -> None:
    """Raise Conflict if a command in a worktree would use the main checkout's packages for other dependencies."""
    local = find_tree_files(main) if tree is not main else None
    if local is None or tree.root is None:
        return

    def is_borrowed(name: str) -> bool:
        assert tree.root is not None
        if (tree.root / name).exists():
            return environments.is_linked(tree.root, name)
        if command.name in {"setup", "teardown"}:
            return False
        if name == "node_modules":  # Node.js searches the parent folders
            return tree.root.is_relative_to(local.source)
        return str(local.source / name) in command.search_path + command.command

    borrowed = set(filter(is_borrowed, local.environments))
    if not borrowed:
        return
    for choice in choose_environments(tree.root, {*main.files, *tree.files}, local, tree):
        if choice.changed and choice.refusal and borrowed.intersection(choice.local.environments):
            raise Conflict(f"cannot run {command.name}: {choice.refusal.message}", choice.refusal.hint)


def choose_environments(
    folder: Path, paths: Collection[str], local: LocalFiles, session: Tree
) -> Iterator[EnvironmentChoice]:
    """Choose between the target's environments, `local`, and the session's, for the files `paths` in `folder`."""
    own = find_tree_files(session)
    names = local.environments + (own.environments if own else [])
    roots = {name: manifests.find_install_root(folder, PurePosixPath(name)) for name in names}

    def select(side: LocalFiles, root: InstallRoot) -> LocalFiles:
        return side._replace(settings=[], environments=[name for name in side.environments if roots[name] == root])

    for root in dict.fromkeys(roots.values()):
        ours = select(local, root)
        theirs = select(own, root) if own else None
        declaring = manifests.list_manifests(root, paths, ours.source, _locate(ours))
        changed = manifests.list_differences(declaring, ours.source, folder)
        outdated = manifests.list_outdated(root, declaring, ours.source, _locate(ours))
        if (ours.environments and not (changed or outdated)) or not (folder / root.path).is_dir():
            yield EnvironmentChoice(ours, [])
            continue
        steps = _explain_unusable(root, declaring, folder, ours, theirs) if theirs else _explain_no_folder(session)
        if theirs and not steps:
            yield EnvironmentChoice(theirs, changed)
        elif changed:
            message = f"the files have other dependencies than {ours.source} ({name_some(changed)})"
            closest = theirs if theirs and theirs.environments and not _list_linked(theirs) else ours
            yield EnvironmentChoice(closest, changed, Conflict(message, steps))
        elif outdated:
            message = f"{ours.source} has another version of {name_some(outdated)} than its manifests ask for"
            yield EnvironmentChoice(ours, [], Conflict(message, _explain_install(root, ours)))


def _explain_no_folder(tree: Tree) -> str:
    if tree.kind == "commit":
        steps = f"`cortex session start NAME --tree {tree.head.commit}`"
    else:
        steps = f"`cortex session start NAME` and `cortex flush run {shlex.quote(tree.name)} --to NAME`"
    return f"continue in a session with a folder: run {steps}, then install the dependencies there"


def _explain_install(root: InstallRoot, side: LocalFiles) -> str:
    install = f"install the dependencies in {side.source / root.path}"
    if linked := _list_linked(side):
        return f"delete the linked {name_some(linked)} in the session, then {install}"
    return install


def _explain_unusable(
    root: InstallRoot, declaring: list[str], folder: Path, ours: LocalFiles, theirs: LocalFiles
) -> str:
    """Return the steps after which a check can use the session's environments, or nothing if it can now."""
    install = _explain_install(root, theirs)
    if manifests.list_differences(declaring, theirs.source, folder):
        return f"commit any edits of those files in the target, run `cortex session update`, and {install}"
    if _list_linked(theirs) or not theirs.environments:
        return install
    # A command finds a Python environment by its path.
    if not root.is_node and (missing := sorted(set(ours.environments) - set(theirs.environments))):
        return f"{install}, as {name_some(missing)}"
    outdated = manifests.list_outdated(root, declaring, theirs.source, _locate(theirs))
    if not (outdated or root.is_node):
        outdated = manifests.list_uninstalled(declaring, ours.source, theirs.source, _locate(theirs))
    return f"{install}, which has another version of {name_some(outdated)}" if outdated else ""


def _list_linked(side: LocalFiles) -> list[str]:
    return [name for name in side.environments if environments.is_linked(side.source, name)]


def _locate(side: LocalFiles) -> list[Path]:
    return [side.source / name for name in side.environments]
