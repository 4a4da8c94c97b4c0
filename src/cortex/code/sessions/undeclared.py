"""Installed packages that no manifest asks for. A check can pass with them, although a new install would lack them.

Most of them are the user's own tools, so a check is refused only if the change is what leaves a package undeclared.
"""

import re
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from cortex.code.sessions import manifests
from cortex.code.sessions.manifests import InstalledPackage, InstallRoot
from cortex.code.trees.model import name_some
from cortex.errors import Conflict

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


class CheckedChange(NamedTuple):
    """The folders of the target and of the result. `paths` has the files of both, and `edited` those that differ."""

    before: Path
    after: Path
    paths: Collection[str]
    edited: Collection[str]
    conda_manifests: Sequence[str]
    command: str


def require_declared(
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
