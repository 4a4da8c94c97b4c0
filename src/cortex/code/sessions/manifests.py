"""The dependencies that Python and Node.js manifests declare, and the installed packages that contradict them."""

import ast
import json
import operator
import os
import posixpath
import re
import tomllib
import warnings
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from cortex.base.system import files
from cortex.code.commands import environments
from cortex.code.merge.lock_files import advise_on_lock_file
from cortex.git.blobs import CONTENT_BYTES_MAX
from cortex.git.git_layout import find_git_folders, real_path

# The first group is the project's folder.
_NODE_MANIFEST = re.compile(
    r"(|.*?/)((package|package-lock|npm-shrinkwrap)\.json|pnpm-(lock|workspace)\.yaml|yarn\.lock|bun\.lockb?"
    r"|patches/.*\.patch)"
)
_PYTHON_MANIFEST = re.compile(
    r"(|.*?/)(pyproject\.toml|setup\.(py|cfg)|Pipfile|(uv|poetry|pdm|Pipfile)\.lock|pylock[^/]*\.toml"
    r"|[^/]*(requirements|constraints)[^/]*\.(txt|in)|requirements/.*\.(txt|in))"
)
# These files also have scripts and the settings of tools, which need no install.
_DEPENDENCY_FIELDS = {
    "package.json": "dependencies devDependencies optionalDependencies peerDependencies overrides resolutions "
    "workspaces catalog catalogs patchedDependencies pnpm.overrides pnpm.patchedDependencies pnpm.packageExtensions",
    "pyproject.toml": "project.dependencies project.optional-dependencies dependency-groups tool.uv.dev-dependencies "
    "tool.uv.sources tool.uv.workspace tool.uv.override-dependencies tool.uv.constraint-dependencies "
    "tool.poetry.dependencies tool.poetry.dev-dependencies tool.poetry.group tool.pdm.dev-dependencies",
    "Pipfile": "packages dev-packages",
}
_SETUP_METADATA = re.compile(r"_*(version|(long_)?description|author\w*|url|license|keywords|classifiers)_*")
_SETUP_OPTIONS = re.compile(r"^\[options.*(?:\n(?!\[).*)*", re.MULTILINE)
_COMMENT = re.compile(r"(?<!\S)#.*")
# A release changes the project's own version in uv.lock and bun.lock, which needs no install.
_OWN_VERSION = re.compile(r'^version = .*\n(?=source = \{ (editable|virtual) )|^ {6}"version": .*\n', re.MULTILINE)
# A requirement with a marker does not match, since it may not apply to this machine.
_REQUIREMENT = re.compile(r"^([\w.-]+)(?:\[.*\])? *\(?([<>=~][<>=~\d., ]+)\)? *\\?$", re.MULTILINE)
_REQUIRES_DIST = re.compile(r"^Requires-Dist: ([\w.-]+)(\[.*?\])?[^;\n]*;?(.*)", re.MULTILINE)
_EXTRA = re.compile(r"extra == .([\w.-]+)")
_PYTHON_VERSION = re.compile(r"^(?:version\w* = |python)(\d\.\d+)(\.\d+)?", re.MULTILINE)
_RECORDED_MODULE = re.compile(r"^(\w+)[/.]", re.MULTILINE)
_VERSIONED_MODULE = re.compile(r"""(?:^  '?/?|\[")((?:@[\w.-]+/)?[\w.-]+)[@/](\d[^\s"':(_]*)""", re.MULTILINE)
_LOCKED_MODULES = {
    "pnpm-lock.yaml": _VERSIONED_MODULE,
    "bun.lock": _VERSIONED_MODULE,
    "yarn.lock": re.compile(r'^"?(@?[^@\s]+)@.*:\n  version:? "?([^"\s]+)', re.MULTILINE),
}
_MODULE_FIELDS = ("dependencies", "optionalDependencies", "peerDependencies")
# A new virtual environment may have these without being asked.
_SEED_PACKAGES = {"pip", "setuptools", "wheel"}
# An extra can ask for an extra of another package.
_EXTRAS_DEPTH_MAX = 4
_RELEASE = r"\d{1,20}(?:\.\d{1,20})*"
_BOUND = re.compile(rf"(==|[<>]=?|~=?|\^|) *({_RELEASE})")
_COMPARISONS = {"==": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


class InstallRoot(NamedTuple):
    """A folder in which one install creates environments. A package manager's workspace can have several."""

    path: PurePosixPath
    is_node: bool
    is_workspace: bool


class InstalledPackage(NamedTuple):
    needs: set[str]
    # The top-level modules of a Python package.
    modules: set[str]
    # True if pip installed it by name. uv marks every package as requested, so its mark does not count.
    is_requested: bool = False
    # True if it belongs in the environment even if no manifest has its name, such as pip or the project itself.
    is_implied: bool = False


def is_manifest(path: str) -> bool:
    return bool(_NODE_MANIFEST.fullmatch(path) or _PYTHON_MANIFEST.fullmatch(path))


def find_install_root(folder: Path, environment: PurePosixPath) -> InstallRoot:
    is_node = environment.name == "node_modules"
    for parent in environment.parents:
        place = folder / parent
        is_workspace: object
        if is_node:
            is_workspace = _read_fields(place / "package.json", "workspaces") or read_file(
                place / "pnpm-workspace.yaml"
            )
        else:
            is_workspace = _read_fields(place / "pyproject.toml", "tool.uv.workspace")
        if is_workspace:
            return InstallRoot(parent, is_node, is_workspace=True)
    return InstallRoot(environment.parent, is_node, is_workspace=False)


def list_manifests(root: InstallRoot, paths: Collection[str], folder: Path, installed: Sequence[Path]) -> list[str]:
    """List the manifests of a root, whose environments in the worktree `folder` are `installed`.

    A subfolder's manifests count in a workspace, if the root uses that subfolder, or if a Python root declares nothing.
    """
    pattern = _NODE_MANIFEST if root.is_node else _PYTHON_MANIFEST
    prefix = f"{root.path}/".removeprefix("./")
    projects = defaultdict(list)
    for path in paths:
        if path.startswith(prefix) and (match := pattern.fullmatch(path, len(prefix))):
            projects[match[1]].append(path)
    manifests = projects.pop("", [])
    declared = [_read_dependencies(folder / path) for path in manifests]
    mentioned = {posixpath.normpath(word) for word in re.findall(r"[\w.-]*/[\w./-]+", str(declared))}
    covers_all = root.is_workspace or not (root.is_node or any(declared))
    for project, nested in projects.items():
        names = {project.removesuffix("/"), *(path.removeprefix(prefix) for path in nested)}
        is_installed = (environments.loads_code_from(one, folder / prefix / project) for one in installed)
        if covers_all or names & mentioned or any(is_installed):
            manifests += nested
    return manifests


def list_differences(manifests: Sequence[str], first: Path, second: Path) -> list[str]:
    return sorted(path for path in manifests if _read_dependencies(first / path) != _read_dependencies(second / path))


def list_outdated(root: InstallRoot, manifests: Sequence[str], folder: Path, installed: Sequence[Path]) -> list[str]:
    """List the installed packages that a worktree's manifests rule out. A missing package fails a check by itself."""
    outdated: set[str] = set()
    versions = _read_distributions(installed)
    for path in manifests:
        file = folder / path
        with suppress(AttributeError, KeyError, TypeError):  # a file in an unknown format requires nothing
            if root.is_node:
                outdated.update(_find_outdated_modules(file, folder / root.path))
                continue
            required = _read_main_requirements(file)
            # A file such as requirements-docs.txt may be meant for another environment.
            is_main = file.parent == folder / root.path and (file.suffix != ".txt" or file.stem == "requirements")
            if is_main or all(name in versions for name, _ in required):
                outdated.update(_find_unsatisfied(required, versions))
    return sorted(outdated)


def compare_install(
    root: InstallRoot, manifests: Sequence[str], before: Path, after: Path, installed: Sequence[Path]
) -> tuple[list[str], list[str]]:
    """Return the packages whose version changed without an install, and the removed ones that are still installed.

    Packages that are declared alike in `before` and `after` do not count. The user may override them on purpose.
    """
    changed = list_differences(manifests, before, after)
    if not changed:
        return [], []
    old, new = ({entry for path in changed for entry in _read_entries(top / path)} for top in (before, after))
    versions = _read_versions(root, installed)
    outdated = {name for name, _ in old ^ new}.intersection(
        list_outdated(root, manifests if root.is_node else changed, after, installed)
    )
    removed = {name for path in changed for name in read_names(before / path) - read_names(after / path)}
    # A lock file that has not been regenerated still lists a removed package.
    direct = [after / path for path in manifests if not advise_on_lock_file(path)]
    removed.difference_update(*map(read_names, direct))
    if root.is_node:
        for lock in (path for path in changed if Path(path).name in _LOCKED_MODULES):
            locked = _read_entries(after / lock)
            stale = {
                name for name, version in _read_entries(before / lock) - locked if version in versions.get(name, ())
            }
            outdated |= stale & dict(locked).keys()
    else:
        # This adds optional dependencies. A lock file's new version may be for another platform.
        added = (new - old) & _find_requirements(list(map(_read_dependencies, direct)))
        overrides = _read_fields(after / root.path / "pyproject.toml", "tool.uv.override-dependencies")
        outdated |= _find_unsatisfied(added, versions) - dict(_find_requirements(overrides)).keys()
        removed -= _SEED_PACKAGES
    removed.difference_update(*_read_needs(root, installed, direct, before).values())
    return sorted(outdated), sorted(name for name in removed if any(versions.get(name, ())))


def select_installed(root: InstallRoot, changed: list[str], before: Path, after: Path, names: list[str]) -> set[str]:
    """Return the manifests whose change shows in the environments `names`. A patch or a git revision does not."""
    old, new = (_read_versions(root, [top / name for name in names]) for top in (before, after))
    different = {name for name in {*old, *new} if old.get(name) != new.get(name)}
    selected = set()
    for path in changed:
        packages = read_names(before / path) ^ read_names(after / path)
        packages.update(name for name, _ in _read_entries(before / path) ^ _read_entries(after / path))
        if packages & different and Path(path).suffix not in {".patch", ".lockb"}:
            selected.add(path)
    return selected


def read_packages(
    root: InstallRoot, installed: Sequence[Path], manifests: Sequence[Path], checkout: Path
) -> dict[str, InstalledPackage]:
    needs = _read_needs(root, installed, manifests, checkout)
    if root.is_node:
        return {name: InstalledPackage(needed, set()) for name, needed in needs.items()}
    # Conda has its own names for packages, such as pytorch for torch.
    has_conda_manifest = any(file.suffix in {".yml", ".yaml"} for file in manifests)
    words = set().union(*map(read_names, manifests))
    packages = {}
    for record in _list_records(installed):
        name = _name_distribution(record)
        installer = read_file(record / "INSTALLER").strip()
        library = _find_library(record, checkout)
        # A requirement such as `-e ../lib` names only the folder.
        is_wanted_source = normalize_name(library.name) in words if library else _is_from_source(record)
        packages[name] = InstalledPackage(
            needs[name],
            set(_RECORDED_MODULE.findall(read_file(record / "RECORD"))),
            is_requested=installer == "pip" and (record / "REQUESTED").exists(),
            is_implied=name in _SEED_PACKAGES or is_wanted_source or (installer == "conda" and has_conda_manifest),
        )
    return packages


def _read_versions(root: InstallRoot, installed: Sequence[Path]) -> dict[str, set[str]]:
    if not root.is_node:
        return _read_distributions(installed)
    versions = defaultdict(set)
    for module in _list_modules(installed):
        versions[_name_module(module)].add(str(_read_module_version(module)))
    return versions


def _list_modules(installed: Sequence[Path]) -> set[Path]:
    """Find the packages that code can load. The stores of pnpm and Bun also keep packages that nothing links to."""
    modules = set()
    pending = set(installed)
    visited = set()
    while pending:
        folder = pending.pop()
        visited.add(folder)
        for module in map(real_path, (*folder.glob("[!.@]*"), *folder.glob("@*/*"))):
            if siblings := next((parent for parent in module.parents if parent.name == "node_modules"), None):
                modules.add(module)
                pending |= {siblings, module / "node_modules"} - visited
    return modules


def _name_module(module: Path) -> str:
    return module.as_posix().rpartition("node_modules/")[2]


def _name_distribution(record: Path) -> str:
    return normalize_name(record.stem.rpartition("-")[0])


def _read_needs(
    root: InstallRoot, installed: Sequence[Path], manifests: Sequence[Path], checkout: Path
) -> dict[str, set[str]]:
    """Return the packages that each installed package needs, either always or for an extra that is asked for."""
    needs: dict[str, set[str]] = defaultdict(set)
    if root.is_node:
        for module in _list_modules(installed):
            needs[_name_module(module)].update(name for name, _ in _read_ranges(module / "package.json"))
        return needs
    asked = [normalize_name(read_file(file)) for file in manifests]
    requirements = [
        (_name_distribution(record), *requirement)
        for record in _list_records(installed)
        # The project's own record may be older than its manifests.
        if not _is_from_source(record) or _find_library(record, checkout)
        for requirement in _read_requirements(record)
    ]
    for _ in range(_EXTRAS_DEPTH_MAX):
        text = "\n".join(asked)
        for owner, name, extras, condition in requirements:
            if not condition or (
                owner in text and re.search(rf"{re.escape(owner)}( *|.*extras *= *)\[[^]]*{condition}", text)
            ):
                needs[owner].add(name)
                asked.append(name + extras)
    return needs


def _read_requirements(record: Path) -> Iterator[tuple[str, ...]]:
    """Yield the name and extras of each requirement that applies here, and the extra that asks for it, if any."""
    from packaging.markers import Marker  # slow to import, and only a check needs it

    # The record is in Lib/site-packages on Windows, and elsewhere in lib/pythonX.Y/site-packages.
    hints = [*(read_file(folder / "pyvenv.cfg") for folder in record.parents[2:4]), record.parents[1].name]
    interpreter = {}
    if version := _PYTHON_VERSION.search("\n".join(hints)):
        interpreter = {"python_version": version[1], "python_full_version": "".join(version.groups(""))}
    for name, extras, marker in _REQUIRES_DIST.findall(read_file(record / "METADATA")):
        for extra in _EXTRA.findall(marker) or [""]:
            with suppress(KeyError, ValueError):  # an invalid marker excludes nothing
                if marker and not Marker(marker).evaluate({**interpreter, "extra": extra}):
                    continue
            yield tuple(map(normalize_name, (name, extras, extra)))


def _read_entries(file: Path) -> set[tuple[str, str]]:
    """Return each package in a manifest or a lock file with its version or range."""
    if pattern := _LOCKED_MODULES.get(file.name):
        return set(pattern.findall(read_file(file)))
    if file.name == "package.json":
        return _read_ranges(file, "devDependencies")
    with suppress(AttributeError, KeyError, TypeError):  # a file in an unknown format requires nothing
        if file.suffix == ".json":
            locked = _parse(file)["packages"].items()
            return {(path.rpartition("node_modules/")[2], f"{entry.get('version')} {path}") for path, entry in locked}
        return _read_main_requirements(file) | _find_requirements(_read_dependencies(file))
    return set()


def _read_ranges(file: Path, *more_fields: str) -> set[tuple[str, str]]:
    tables = _read_fields(file, *_MODULE_FIELDS, *more_fields).values()
    return {(name, str(spec)) for table in tables if isinstance(table, dict) for name, spec in table.items()}


def read_names(file: Path) -> set[str]:
    """Return the names of a manifest's packages. Python has many formats, so there every word counts."""
    if _NODE_MANIFEST.fullmatch(file.name):
        return {name for name, _ in _read_entries(file)}
    return set(re.findall(r"[\w-]+", normalize_name(str(_read_dependencies(file)))))


def _read_dependencies(file: Path) -> object:
    if fields := _DEPENDENCY_FIELDS.get(file.name):
        return _read_fields(file, *fields.split())
    if file.suffix == ".json" and isinstance(packages := _parse(file).get("packages"), dict):
        return {path: package for path, package in packages.items() if "node_modules/" in path}
    if file.suffix == ".json":
        return _read_fields(file, "dependencies")
    if file.name == "setup.py":
        return _read_setup_script(file)
    if file.name == "setup.cfg":
        return "".join(_SETUP_OPTIONS.findall(read_file(file))).split()
    if file.suffix in {".txt", ".in"}:
        return sorted(filter(None, (line.strip(" \t\\") for line in _COMMENT.sub("", read_file(file)).split("\n"))))
    return _OWN_VERSION.sub("", read_file(file))


def _read_setup_script(file: Path) -> list[str]:
    """Return the lines of a setup.py without its comments and metadata. Any other code may compute dependencies."""
    try:
        with warnings.catch_warnings(action="ignore"):
            module = ast.parse(read_file(file))
        for node in ast.walk(module):
            if isinstance(node, ast.keyword | ast.Assign):
                name = node.arg if isinstance(node, ast.keyword) else ast.unparse(node.targets[0])
                if _SETUP_METADATA.fullmatch(str(name).lower()):
                    node.value = ast.Constant(None)
        return ast.unparse(module).splitlines()
    except SyntaxError, ValueError, RecursionError:
        return read_file(file).splitlines()


def _find_outdated_modules(file: Path, root: Path) -> Iterator[str]:
    # A project that changed its package manager may still have the other one's lock file.
    is_from_npm = (root / "node_modules/.package-lock.json").exists()
    lock = "" if is_from_npm else "".join(read_file(root / name) for name in _LOCKED_MODULES)
    if file.name == "package.json":
        yield from _find_outdated_direct(file, root, lock)
    elif file.suffix == ".json" and not lock:
        packages = _parse(file)["packages"]
        for path, package in packages.items():
            is_pinned = "node_modules/" in path and "version" in package and ".." not in path and not Path(path).anchor
            if is_pinned and _read_module_version(file.parent / path) not in {None, package["version"]}:
                yield path.rpartition("node_modules/")[2]
        # An install copies each range into the lock file, and takes removed dependencies out of it.
        declared = _read_direct(_parse(file.with_name("package.json")))
        for name, spec in _read_direct(packages[""]).items():
            if declared.get(name) != spec and _read_module_version(file.parent / "node_modules" / name):
                yield name


def _find_outdated_direct(file: Path, root: Path, lock: str) -> Iterator[str]:
    """Compare the dependencies in a package.json with their ranges, and with a lock file of Yarn, pnpm or Bun."""
    overrides = _read_fields(root / "package.json", "overrides", "resolutions", "pnpm.overrides")
    settings = f"{overrides} {read_file(root / 'pnpm-workspace.yaml')}"
    package = _parse(file)
    # A fixture or an example is not linked into node_modules, and does not use the root's packages.
    is_member = (root / "node_modules" / package.get("name", "")).is_symlink()
    for name, spec in _read_direct(package).items():
        version = _read_module_version(file.parent / "node_modules" / name)
        if version is None and is_member:
            version = _read_module_version(root / "node_modules" / name)
        if version is None or name in settings or not _BOUND.match(spec):
            continue
        is_locked = any(f"{posixpath.basename(name)}{joint}{version}" in lock for joint in ("@", "@npm:", "-", "/"))
        if not _satisfies(version, spec) or (name in lock and not is_locked):
            yield name


def _read_direct(package: dict[str, Any]) -> dict[str, str]:
    return {**package.get("dependencies", {}), **package.get("devDependencies", {})}


def _read_module_version(module: Path) -> str | None:
    """Return an installed package's version. A link to source code, as from `npm link`, is never outdated."""
    return _parse(module / "package.json").get("version") if "node_modules" in real_path(module).parts else None


def _read_main_requirements(file: Path) -> set[tuple[str, str]]:
    """Return the names and version ranges that a plain install from a Python manifest satisfies."""
    if file.suffix == ".txt":
        return _find_requirements(_read_dependencies(file))
    if file.name == "pyproject.toml":
        return _find_requirements(_read_fields(file, "project.dependencies", "tool.uv.override-dependencies"))
    document = _parse(file)
    if file.name == "Pipfile.lock":
        entries = document.get("develop", {}) | document["default"]
        return {(normalize_name(name), entry.get("version", "")) for name, entry in entries.items()}
    packages = document.get("package") or document.get("packages", [])
    return {(normalize_name(entry["name"]), f"=={entry['version']}") for entry in packages if "version" in entry}


def _find_requirements(declared: object) -> set[tuple[str, str]]:
    """Find the strings such as `name>=1.2` in nested lists and tables."""
    return {(normalize_name(name), spec) for name, spec in _REQUIREMENT.findall(re.sub("[\"']", "\n", str(declared)))}


def _read_distributions(installed: Sequence[Path]) -> dict[str, set[str]]:
    """Return the versions in Python environments. A project installed from its folder has the empty version."""
    versions = defaultdict(set)
    for record in _list_records(installed):
        name, version = record.stem.rsplit("-", 1)
        versions[normalize_name(name)].add("" if _is_from_source(record) else version.partition("+")[0])
    return versions


def _list_records(installed: Sequence[Path]) -> Iterator[Path]:
    for environment in installed:
        for packages in environments.list_site_packages(environment):
            yield from packages.glob("*-*.dist-info")


def _is_from_source(record: Path) -> bool:
    # Conda's packages name the folder in which they were built.
    return "dir_info" in _parse(record / "direct_url.json") and read_file(record / "INSTALLER").strip() != "conda"


def _find_library(record: Path, checkout: Path) -> Path | None:
    """Return the folder that a package was installed from, if it exists outside the repository of `checkout`."""
    folder = next(environments.find_file_urls(read_file(record / "direct_url.json")), None)
    if folder is None or not _is_from_source(record) or not os.access(folder, os.X_OK):
        return None
    return folder if _find_repository(folder) != _find_repository(checkout) else None


def _find_repository(folder: Path) -> Path | None:
    return next((git.common for git in map(find_git_folders, (folder, *folder.parents)) if git), None)


def _find_unsatisfied(required: set[tuple[str, str]], versions: dict[str, set[str]]) -> set[str]:
    """Return the packages that match none of their ranges. A lock file can have one range for each platform."""
    satisfied = {name for name, spec in required for version in versions.get(name, ()) if _satisfies(version, spec)}
    return {name for name, _ in required if name in versions} - satisfied


def _satisfies(version: str, spec: str) -> bool:
    """Check a version against a range of pip or npm. Only exact pins apply to pre-releases, and other forms pass."""
    if not re.fullmatch(_RELEASE, version) or _BOUND.sub("", spec).strip(", "):
        is_exact = re.fullmatch(r"==[\w.]+", spec) is not None
        return not (version and is_exact) or spec == f"=={version}"
    for sign, bound in _BOUND.findall(spec):
        pairs = zip_longest(map(int, version.split(".")), map(int, bound.split(".")), fillvalue=0)
        actual, wanted = zip(*pairs, strict=True)
        length = bound.count(".") + 1
        significant = next((place for place, number in enumerate(wanted, 1) if number), length)
        fixed = {"": length, "^": significant, "~": min(length, 2), "~=": length - 1}.get(sign, 0)
        if actual[:fixed] != wanted[:fixed] or not _COMPARISONS.get(sign, operator.ge)(actual, wanted):
            return False
    return True


def normalize_name(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _read_fields(file: Path, *fields: str) -> dict[str, object]:
    """Return the dotted fields that have a value in a file."""
    document = _parse(file)
    values = {}
    for field in fields:
        value: object = document
        for key in field.split("."):
            value = value.get(key) if isinstance(value, dict) else None
        if value:
            values[field] = value
    return values


def _parse(file: Path) -> dict[str, Any]:
    """Parse JSON or TOML. An invalid file declares no dependencies."""
    is_json = file.suffix == ".json" or file.name == "Pipfile.lock"
    try:
        document = json.loads(read_file(file)) if is_json else tomllib.loads(read_file(file))
    except ValueError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}


def read_file(file: Path) -> str:
    try:
        content = files.read_start(file, CONTENT_BYTES_MAX)
    except FileNotFoundError, NotADirectoryError:
        return ""
    return content.decode("utf-8-sig", "surrogateescape").replace("\r\n", "\n")
