"""Choosing the environments for a command, so that it runs with the packages that its files ask for."""

import re
import shlex
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from cortex.code.commands import environments, interpreters
from cortex.code.commands.model import WorkspaceCommand
from cortex.code.sessions import manifests
from cortex.code.sessions.local_files import LocalFiles, find_local_files
from cortex.code.sessions.manifests import InstalledPackage, InstallRoot
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Conflict
from cortex.git.model import compare_files

_NODE_INSTALL = re.compile(r"\b(p?npm|yarn|bun) (ci|i|install)\b")
_PYTHON_INSTALL = re.compile(r"\b((pip3?|poetry|pdm|pipenv|uv)[ -](install|sync)|uv run(?!.*--no-sync)|[nt]ox(?!\S))\b")
_CONDA_MANIFEST = re.compile(r"(.*/)?(environment[^/]*|conda-lock)\.ya?ml")
_OUTSIDE_ROOT = InstallRoot(PurePosixPath(), is_node=False, is_workspace=False)

_NODE_SUFFIXES = (".js", ".jsx", ".mjs", ".cjs", ".ts", ".tsx", ".mts", ".cts", ".vue", ".svelte", ".astro")
# The group has the imported modules. The other alternatives skip comments and strings.
_PYTHON_IMPORT = re.compile(
    r"^[ \t]*(?:from +(?=[\w.]+ +import\b)|import +)(\w[\w., ]*)"
    r"""|#.*|"{3}(?s:.*?)"{3}|'{3}(?s:.*?)'{3}|"[^"\n]*"|'[^'\n]*'""",
    re.MULTILINE,
)
_NODE_IMPORT = re.compile(
    r"""\b(?:from ?|import ?|(?:import|require)\(\s*)["']((?:@[\w.-]+/)?\w[\w.-]*)(?:/[^"'\s]*)?["']"""
    r"""|//.*|^[ \t]*/?\*.*|"[^"\n]*"|'[^'\n]*'""",
    re.MULTILINE,
)
# A block that handles a failed import. It ends where its indentation does.
_BLOCK_BODY = r".*\n(?:\1[ \t].*\n|[ \t]*\n)*+"
_OPTIONAL_BLOCK = re.compile(
    rf"^([ \t]*)(?:try:{_BLOCK_BODY}\1except(?::|.*(?:ImportError|ModuleNotFoundError|Exception))"
    rf"|(?:try ?\{{|with [\w.]*suppress\(){_BLOCK_BODY})",
    re.MULTILINE,
)
# Files other than manifests that can install a package, such as tox.ini, a Dockerfile or a CI workflow.
_SETUP_FILE = re.compile(
    r"\.(ini|cfg|toml|ya?ml|txt|in|pip|sh|mk|nix)$|(docker|make|just|nox)file[^/]*$|package\.json$", re.IGNORECASE
)
# A program or an argument, but not a folder as in `pytest tests/redis`.
_COMMAND_WORD = re.compile(r"(?:(?<![\w/-])|bin/|scripts/)([\w-]+)(?![\w/-])")
# The dependencies in these folders are not installed with the project's.
_SEPARATE_FOLDERS = {"doc", "docs", "example", "examples"}


class EnvironmentChoice(NamedTuple):
    """The best environments of one install root. `changed` lists the manifests that differ from the target's.

    If they have the wrong packages, `refusal` says so and how to install the right ones.
    """

    root: InstallRoot
    local: LocalFiles
    changed: list[str]
    refusal: Conflict | None = None


def find_tree_files(tree: Tree) -> LocalFiles | None:
    return find_local_files(tree.git) if isinstance(tree, DiskTree) and tree.git else None


def _find_main_files(workspace: Workspace) -> LocalFiles | None:
    # A tree has no git runner until it is scanned, and a job on another tree does not scan the main one.
    git = workspace.trees.git
    return find_local_files(git) if git and workspace.tree().root else None


def choose_check_files(
    folder: Path, workspace: Workspace, target: Tree, session: Tree, command: WorkspaceCommand
) -> tuple[list[LocalFiles], list[str]]:
    """Return the settings and environments to copy to the result in `folder`, and notes. Raises Conflict."""
    main = workspace.tree()
    local = _find_main_files(workspace) if target is main else find_tree_files(target)
    chosen = [local._replace(environments=[])] if local else []
    if target is not main and (local is None or local.environments == _list_linked(local)):
        local = _find_main_files(workspace)  # a command would find these through links or its PATH anyway
    if local is None:
        return chosen, []
    paths = {*target.files, *session.files}
    conda_manifests = list(filter(_CONDA_MANIFEST.fullmatch, paths))
    declaring = [*filter(manifests.is_manifest, paths), *conda_manifests]
    unverified = set(manifests.list_differences(declaring, local.source, folder))
    outside = interpreters.find_python_environment(command.command, command.search_path)
    if outside and any(outside.is_relative_to(tree.root) for tree in (main, target, session) if tree.root):
        outside = None
    edited = [difference.path for difference in compare_files(target.files, session.files)]
    change = CheckedChange(local.source, folder, paths, edited, conda_manifests, command.command)
    notes: list[str] = []
    if outside and not _installs(command, is_node=False):
        _require_outside_install(outside, paths, local.source, folder)
        notes += _require_declared(change, _OUTSIDE_ROOT, [outside], [outside])
    for root, side, changed, refusal in choose_environments(folder, paths, local, session):
        will_install = _installs(command, is_node=root.is_node)
        if refusal and not will_install:
            raise Conflict(f"cannot run the check: {refusal.message}", refusal.hint)
        chosen.append(side)
        if root.is_node or not outside:
            old = [local.source / name for name in side.environments]
            notes += _require_declared(change, root, old, _locate(side), will_install=will_install)
        if refusal and changed:
            continue
        notes += _describe_choice(root, paths, side, local.source)
        if changed and (root.is_node or not outside):
            unverified -= manifests.select_installed(root, changed, local.source, side.source, side.environments)
    if unverified:
        notes.append(
            f"Cortex cannot tell whether the dependency changes in {name_some(sorted(unverified))} were installed. "
            "Unless you or the command installed them, it ran with the old packages: install them and run it again."
        )
    return chosen, notes


def _installs(command: WorkspaceCommand, *, is_node: bool) -> bool:
    pattern = _NODE_INSTALL if is_node else _PYTHON_INSTALL
    return pattern.search(command.command) is not None


def _require_outside_install(environment: Path, paths: Collection[str], before: Path, after: Path) -> None:
    declaring = manifests.list_manifests(_OUTSIDE_ROOT, paths, before, [environment])
    outdated, removed = manifests.compare_install(_OUTSIDE_ROOT, declaring, before, after, [environment])
    if outdated or removed:
        raise Conflict(
            f"cannot run the check: {environment} still has the old {name_some(outdated + removed)}",
            "install the new dependencies in that environment, and uninstall the removed ones",
        )


def _describe_choice(root: InstallRoot, paths: Collection[str], side: LocalFiles, target: Path) -> Iterator[str]:
    if side.source != target:
        used = name_some(side.environments)
        yield f"The check used the session's {used}. Once merged, install the dependencies in {target}."
    declaring = manifests.list_manifests(root, paths, side.source, _locate(side))
    if outdated := _list_outdated(root, declaring, side):
        yield (
            f"{side.source} has another version of {name_some(outdated)} than its manifests ask for, and the command "
            "got that version. If that is not intended, install the dependencies there and run it again."
        )


def require_own_packages(main: Tree, tree: Tree, command: WorkspaceCommand) -> None:
    """Raise Conflict if a command in a worktree would use the main checkout's packages for other dependencies."""
    local = find_tree_files(main) if tree is not main else None
    if local is None or tree.root is None:
        return

    def is_borrowed(name: str) -> bool:
        assert tree.root is not None
        if (tree.root / name).exists():
            return environments.is_linked(tree.root, name)
        if command.name in {"setup", "teardown"} or _installs(command, is_node=name == "node_modules"):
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
        outdated = _list_outdated(root, declaring, ours)
        # The target may have changed its dependencies since the session started.
        pending = _explain_pending(root, declaring, theirs.source, ours) if theirs and not changed else ""
        if (ours.environments and not (changed or outdated or pending)) or not (folder / root.path).is_dir():
            yield EnvironmentChoice(root, ours, [])
            continue
        steps = _explain_unusable(root, declaring, folder, ours, theirs) if theirs else _explain_no_folder(session)
        if theirs and not steps and (changed or not ours.environments or not _list_outdated(root, declaring, theirs)):
            yield EnvironmentChoice(root, theirs, changed)
        elif changed:
            message = f"the files have other dependencies than {ours.source} ({name_some(changed)})"
            closest = theirs if theirs and theirs.environments and not _list_linked(theirs) else ours
            yield EnvironmentChoice(root, closest, changed, Conflict(message, steps))
        elif pending:
            hint = f"{pending}; to keep those packages instead, run `cortex session update`"
            yield EnvironmentChoice(root, ours, [], Conflict("the target's new dependencies are not installed", hint))
        else:
            yield EnvironmentChoice(root, ours, [])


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
    return _explain_pending(root, declaring, ours.source, theirs)


def _explain_pending(root: InstallRoot, declaring: Sequence[str], before: Path, side: LocalFiles) -> str:
    """Return the steps that install the changes from the manifests in `before` to those of `side`, if any remain."""
    outdated, removed = manifests.compare_install(root, declaring, before, side.source, _locate(side))
    install = _explain_install(root, side)
    if removed:  # pip's install removes nothing, and its uninstall leaves indirect dependencies
        names = name_some(side.environments)
        return f"delete {names}, which still has the removed {name_some(removed)}, and {install}"
    return f"{install}, which has another version of {name_some(outdated)}" if outdated else ""


def _list_outdated(root: InstallRoot, declaring: Sequence[str], side: LocalFiles) -> list[str]:
    return manifests.list_outdated(root, declaring, side.source, _locate(side))


def _list_linked(side: LocalFiles) -> list[str]:
    return [name for name in side.environments if environments.is_linked(side.source, name)]


def _locate(side: LocalFiles) -> list[Path]:
    return [side.source / name for name in side.environments]


# Installed packages that no manifest asks for. A check can pass with them, although a new install would lack them. Most
# of them are the user's own tools, so a check is refused only if the change is what leaves a package undeclared.


class CheckedChange(NamedTuple):
    """The folders of the target and of the result. `paths` has the files of both, and `edited` those that differ."""

    before: Path
    after: Path
    paths: Collection[str]
    edited: Collection[str]
    conda_manifests: Sequence[str]
    command: str


def _require_declared(
    change: CheckedChange, root: InstallRoot, old: Sequence[Path], used: Sequence[Path], *, will_install: bool = False
) -> list[str]:
    """Raise Conflict if a change may rely on undeclared packages in `used`. Return a note on any other such packages.

    `old` are the target's environments.
    """
    declaring = _list_declaring(change, root, old)
    if not declaring:
        return []
    old_files = [change.before / path for path in declaring]
    new_files = [change.after / path for path in declaring]
    old_names = _read_declared(old_files, change.command)
    new_names = _read_declared(new_files, change.command)
    packages = manifests.read_packages(root, used, new_files, change.before)
    undeclared = packages.keys() - _list_provided(new_names, packages)
    if not undeclared:
        return []
    dropped: set[str] = set()
    if old != used or manifests.list_differences(declaring, change.before, change.after):
        dropped = undeclared & _list_provided(old_names, manifests.read_packages(root, old, old_files, change.before))
    removed = {word for word in old_names - new_names if word[:1].isalpha()}  # the other words are versions
    place = name_some([str(environment) for environment in used])
    orphans = dropped - _list_needed(undeclared - dropped, packages)
    if removed and orphans and not will_install:
        raise Conflict(
            f"cannot run the check: the dependencies no longer need {name_some(sorted(orphans))}, which {place} has",
            f"declare the ones that the project still uses, and uninstall the rest there: {' '.join(sorted(orphans))}",
        )
    is_outside = old == used and not used[0].is_relative_to(change.before)
    if is_outside and removed - packages.keys():
        # The uninstall erased the only record of what the package needed, so any of these may be its orphan.
        dropped |= {name for name in undeclared if not packages[name].is_requested}
    modules = _map_modules(change, root, packages, undeclared)
    for path, module in _find_new_imports(change, root, modules, dropped):
        name = modules[module]
        raise Conflict(
            f"cannot run the check: {name_some([path])} imports {module}, but the package {name} is not declared",
            f"add {name} to the project's dependencies and install them in the session, or remove the import",
        )
    indirect = {needed for name in undeclared for needed in packages[name].needs if needed != name}
    names = name_some(sorted(undeclared - indirect or undeclared))
    return [f"{place} has packages that no manifest asks for there: {names}. Declare any that the project uses."]


def _list_declaring(change: CheckedChange, root: InstallRoot, old: Sequence[Path]) -> list[str]:
    declaring = {
        *manifests.list_manifests(root, change.paths, change.before, old),
        *manifests.list_manifests(root, change.paths, change.after, []),
    }
    if not root.is_node:  # a lock file may be stale, and Poetry's also names the packages of unused extras
        declaring = {path for path in (*declaring, *change.conda_manifests) if not path.endswith(".lock")}
    return sorted(path for path in declaring if _applies_to(path, str(root.path)))


def _applies_to(declaring: str, path: str) -> bool:
    top = declaring.partition("/")[0]
    return top not in _SEPARATE_FOLDERS or top == path.partition("/")[0]


def _read_declared(files: Sequence[Path], command: str) -> set[str]:
    words = _COMMAND_WORD.findall(manifests.normalize_name(command))
    return set(words).union(*map(manifests.read_names, files))


def _list_provided(declared: set[str], packages: Mapping[str, InstalledPackage]) -> set[str]:
    return _list_needed(declared | {name for name in packages if packages[name].is_implied}, packages)


def _list_needed(names: Iterable[str], packages: Mapping[str, InstalledPackage]) -> set[str]:
    """Return `names` and everything that they need, directly or indirectly."""
    needed: set[str] = set()
    pending = set(names)
    while pending:
        name = pending.pop()
        needed.add(name)
        if name in packages:
            pending |= packages[name].needs - needed
    return needed


def _map_modules(
    change: CheckedChange, root: InstallRoot, packages: Mapping[str, InstalledPackage], undeclared: set[str]
) -> dict[str, str]:
    """Map each module that only an undeclared package provides to that package."""
    if root.is_node:
        return {name: name for name in undeclared}
    available = set(sys.stdlib_module_names).union(*(packages[name].modules for name in packages.keys() - undeclared))
    sources = [PurePosixPath(path) for path in change.paths if path.endswith(".py")]
    for module in {*sources, *(parent for source in sources for parent in source.parents)}:
        if f"{module.parent}/__init__.py" not in change.paths:
            available.add(module.stem)
    return {module: name for name in sorted(undeclared) for module in packages[name].modules - available}


def _find_new_imports(
    change: CheckedChange, root: InstallRoot, modules: Mapping[str, str], dropped: set[str]
) -> Iterator[tuple[str, str]]:
    """Yield a file and a module for each undeclared import, unless the target has the same fault."""
    importers = _find_importers(change.after, change.paths if dropped else change.edited, root, modules)
    if not importers:
        return
    established = _find_importers(change.before, change.paths, root, modules)
    for (top, name), importer in importers.items():
        is_established = any(other == name and _applies_to(folder, top) for folder, other in established)
        if (name in dropped or not is_established) and not _is_used_by_script(change, name, top):
            yield importer


def _find_importers(
    folder: Path, paths: Iterable[str], root: InstallRoot, modules: Mapping[str, str]
) -> dict[tuple[str, str], tuple[str, str]]:
    """Map each top-level folder and package to the file and the module of the first import there."""
    suffixes = _NODE_SUFFIXES if root.is_node else ".py"
    importers: dict[tuple[str, str], tuple[str, str]] = {}
    for path in sorted(paths):
        if path.endswith(suffixes) and PurePosixPath(path).is_relative_to(root.path) and (folder / path).is_file():
            for module in _list_imports(manifests.read_file(folder / path), is_node=root.is_node):
                if module in modules:
                    importers.setdefault((path.partition("/")[0], modules[module]), (path, module))
    return importers


def _list_imports(source: str, *, is_node: bool) -> Iterator[str]:
    """Yield the top-level modules that a file imports, except those that may be optional."""
    if "# /// script\n" in source:  # such a script declares its own dependencies (PEP 723)
        return
    pattern = _NODE_IMPORT if is_node else _PYTHON_IMPORT
    for names in filter(None, pattern.findall(_OPTIONAL_BLOCK.sub("", source))):
        if is_node:
            yield names
        else:
            yield from re.findall(r"(?:^|, *)(\w+)", names.partition(" import")[0])


def _is_used_by_script(change: CheckedChange, name: str, folder: str) -> bool:
    """Check whether a file such as tox.ini or a Makefile installs a package or runs it."""
    spellings = re.escape(name).replace(r"\-", "[-_.]")
    listed = rf"""^[ \t"']*{spellings} *([<>=~\[;#"'\\]|$)"""
    installed = rf"^[^#\n]*\b(install|add|deps|dependencies)\b[^#\n]{{0,500}}(?<![\w-]){spellings}(?![\w-])"
    executed = rf"(^\t@?|bin/| -m ){spellings}(?!\S)"
    pattern = re.compile(f"{listed}|{installed}|{executed}", re.MULTILINE | re.IGNORECASE)
    scripts = (change.after / path for path in change.paths if _SETUP_FILE.search(path) and _applies_to(path, folder))
    return any(pattern.search(manifests.read_file(script)) for script in scripts if script.is_file())
