"""The dependencies that Python and Node.js manifests declare, and the installed packages that contradict them."""

import ast
import json
import operator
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
from cortex.code.trees.blobs import CONTENT_BYTES_MAX
from cortex.code.trees.git_layout import real_path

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
_RELEASE = r"\d{1,20}(?:\.\d{1,20})*"
_BOUND = re.compile(rf"(==|[<>]=?|~=?|\^|) *({_RELEASE})")
_COMPARISONS = {"==": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


class InstallRoot(NamedTuple):
    """A folder in which one install creates environments. A package manager's workspace can have several."""

    path: PurePosixPath
    is_node: bool
    is_workspace: bool


def is_manifest(path: str) -> bool:
    return bool(_NODE_MANIFEST.fullmatch(path) or _PYTHON_MANIFEST.fullmatch(path))


def find_install_root(folder: Path, environment: PurePosixPath) -> InstallRoot:
    is_node = environment.name == "node_modules"
    for parent in environment.parents:
        place = folder / parent
        is_workspace: object
        if is_node:
            is_workspace = _read_fields(place / "package.json", "workspaces") or _read(place / "pnpm-workspace.yaml")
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


def list_uninstalled(manifests: Sequence[str], before: Path, after: Path, installed: Sequence[Path]) -> list[str]:
    """List the Python packages whose requirement changed without an install, including optional ones."""
    old, new = (_find_requirements([_read_dependencies(top / path) for path in manifests]) for top in (before, after))
    return sorted(_find_unsatisfied(new - old, _read_distributions(installed)))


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
        return "".join(_SETUP_OPTIONS.findall(_read(file))).split()
    if file.suffix in {".txt", ".in"}:
        return sorted(filter(None, (line.strip(" \t\\") for line in _COMMENT.sub("", _read(file)).split("\n"))))
    return _OWN_VERSION.sub("", _read(file))


def _read_setup_script(file: Path) -> list[str]:
    """Return the lines of a setup.py without its comments and metadata. Any other code may compute dependencies."""
    try:
        with warnings.catch_warnings(action="ignore"):
            module = ast.parse(_read(file))
        for node in ast.walk(module):
            if isinstance(node, ast.keyword | ast.Assign):
                name = node.arg if isinstance(node, ast.keyword) else ast.unparse(node.targets[0])
                if _SETUP_METADATA.fullmatch(str(name).lower()):
                    node.value = ast.Constant(None)
        return ast.unparse(module).splitlines()
    except (SyntaxError, ValueError, RecursionError):
        return _read(file).splitlines()


def _find_outdated_modules(file: Path, root: Path) -> Iterator[str]:
    # A project that changed its package manager may still have the other one's lock file.
    is_from_npm = (root / "node_modules/.package-lock.json").exists()
    lock = "" if is_from_npm else "".join(_read(root / name) for name in ("pnpm-lock.yaml", "yarn.lock", "bun.lock"))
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
    settings = f"{overrides} {_read(root / 'pnpm-workspace.yaml')}"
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
        return {(_normalize(name), entry.get("version", "")) for name, entry in entries.items()}
    packages = document.get("package") or document.get("packages", [])
    return {(_normalize(entry["name"]), f"=={entry['version']}") for entry in packages if "version" in entry}


def _find_requirements(declared: object) -> set[tuple[str, str]]:
    """Find the strings such as `name>=1.2` in nested lists and tables."""
    return {(_normalize(name), spec) for name, spec in _REQUIREMENT.findall(re.sub("[\"']", "\n", str(declared)))}


def _read_distributions(installed: Sequence[Path]) -> dict[str, set[str]]:
    """Return the versions in Python environments. A project installed from its folder has the empty version."""
    versions = defaultdict(set)
    for environment in installed:
        for packages in environments.list_site_packages(environment):
            for record in packages.glob("*-*.dist-info"):
                name, version = record.stem.rsplit("-", 1)
                is_source = "dir_info" in _parse(record / "direct_url.json")
                versions[_normalize(name)].add("" if is_source else version.partition("+")[0])
    return versions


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


def _normalize(name: str) -> str:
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
        document = json.loads(_read(file)) if is_json else tomllib.loads(_read(file))
    except (ValueError, RecursionError):
        return {}
    return document if isinstance(document, dict) else {}


def _read(file: Path) -> str:
    try:
        content = files.read_start(file, CONTENT_BYTES_MAX)
    except (FileNotFoundError, NotADirectoryError):
        return ""
    return content.decode("utf-8-sig", "surrogateescape").replace("\r\n", "\n")
