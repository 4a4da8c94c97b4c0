"""Resolution of import specifiers to files, following Node.js and the TypeScript compiler."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from posixpath import dirname, splitext

from cortex.code.languages.component_names import TAG_SPECIFIER
from cortex.code.languages.javascript.bundlers import BundlerProjects
from cortex.code.languages.javascript.configuration import (
    JsonObject,
    as_object,
    list_strings,
    match_patterns,
    parse_configuration,
)
from cortex.code.languages.javascript.nuxt import NuxtProjects
from cortex.code.languages.paths import count_shared_folders, join_path, list_ancestors
from cortex.code.languages.tree_view import TreeView

_CONFIGURATIONS_MAX = 16
_PROJECT_FILES = ("tsconfig.json", "jsconfig.json")
_SUFFIXES = (".ts", ".tsx", ".js", ".jsx", ".mts", ".mjs", ".cts", ".cjs", ".d.ts", ".vue")
_SOURCE_SUFFIXES = {".js": (".ts", ".tsx"), ".jsx": (".tsx",), ".mjs": (".mts",), ".cjs": (".cts",)}
_ENTRY_FIELDS = ("source", "module", "main", "types")
_TAG = re.compile(TAG_SPECIFIER.format("(.*)"))
_PACKAGE = re.compile(r"((?:@[^/]+/)?[^/]+)(.*)")
_BUILT_FILE = re.compile(r"(?:\./)?(?:(?:dist|build|lib|out|esm?|cjs|types|src)/)+(.*?)(?:\.d)?(?:\.[cm]?[jt]sx?)?")


class ModuleFinder:
    """A resolver of import specifiers for one state of a tree."""

    def __init__(self, tree: TreeView) -> None:
        self._tree = tree
        self._configurations: dict[str, JsonObject] = {}
        self._bundlers = BundlerProjects(tree)
        self.nuxt = NuxtProjects(tree, self._bundlers)

    def find_file(self, path: str, specifier: str) -> str | None:
        if tag := _TAG.fullmatch(specifier):
            return self.nuxt.find_component(path, tag[1])
        return self._find_first(self._list_targets(path, specifier.partition("?")[0]))

    def list_aliases(self, path: str) -> list[str]:
        """List the specifiers that resolve to a file but do not contain its name, such as the name of its package."""
        return [*self._aliases.get(path, ()), *map(TAG_SPECIFIER.format, self.nuxt.list_component_names(path))]

    def _list_targets(self, path: str, specifier: str) -> Iterator[str]:
        if specifier.partition("/")[0] in (".", ".."):
            target = join_path(dirname(path), specifier)
            if not specifier.endswith((".", "/")):
                yield target
            yield from self._list_entries(target, ".")
            return
        yield from self._list_project_targets(path, specifier)
        if specifier.startswith("#") and (manifest := self._find_nearest(path, "package.json")):
            targets = match_patterns(as_object(self._read(manifest).get("imports")), specifier)
            yield from _list_sources(dirname(manifest), targets)
        elif package := self._find_package(path, specifier):
            yield from self._list_entries(*package)
        yield from self._bundlers.list_targets(path, specifier)

    def _list_project_targets(self, path: str, specifier: str) -> Iterator[str]:
        project = self._find_nearest(path, *_PROJECT_FILES)
        if project is None:
            return
        folder, base_url = self._find_option(project, "baseUrl")
        base = join_path(folder, base_url) if isinstance(base_url, str) else None
        folder, patterns = self._find_option(project, "paths")
        for target in match_patterns(as_object(patterns), specifier):
            if target.startswith("${configDir}/"):
                yield join_path(dirname(project), target.partition("/")[2])
            else:
                yield join_path(folder if base is None else base, target)
        if base is not None:
            yield join_path(base, specifier)

    def _find_option(self, project: str, name: str) -> tuple[str, object]:
        """Find a compiler option. Return the folder of the file that sets it, and its value."""
        # A project file may contain only references to others, such as a tsconfig.app.json in the same folder.
        parts = [join_path(dirname(project), part) for part in list_strings(self._read(project).get("references"))]
        pending = [*(part for part in reversed(parts) if dirname(part) == dirname(project)), project]
        for _ in range(_CONFIGURATIONS_MAX):
            if not pending:
                break
            path = pending.pop()
            options = as_object(self._read(path).get("compilerOptions"))
            if name in options:
                return dirname(path), options[name]
            pending += [self._find_extended(path, base) for base in list_strings(self._read(path).get("extends"))]
        return "", None

    def _find_extended(self, path: str, specifier: str) -> str:
        package = None if specifier.startswith(".") else self._find_package(path, specifier)
        target = join_path(*package) if package else join_path(dirname(path), specifier)
        return next(filter(self._tree.has_file, (target, target + ".json")), join_path(target, "tsconfig.json"))

    def _find_package(self, path: str, specifier: str) -> tuple[str, str] | None:
        """Find the nearest package in the tree that a specifier names. Return its folder and the subpath."""
        parts = _PACKAGE.match(specifier)
        if parts is None or parts[1] not in self._packages:
            return None
        manifest = max(self._packages[parts[1]], key=lambda other: count_shared_folders(path, other))
        return dirname(manifest), "." + parts[2]

    def _list_entries(self, folder: str, subpath: str) -> Iterator[str]:
        manifest = self._read(join_path(folder, "package.json"))
        exports = manifest.get("exports")
        has_subpaths = any(key.startswith(".") for key in as_object(exports))
        targets = match_patterns(as_object(exports) if has_subpaths else {".": exports}, subpath)
        if subpath == ".":
            targets += list_strings([manifest.get(field) for field in _ENTRY_FIELDS])
            subpath = "index"
        return _list_sources(folder, [*targets, subpath, f"src/{subpath}"])

    def _find_first(self, targets: Iterable[str]) -> str | None:
        for target in targets:
            stem, suffix = splitext(target)
            candidates = [stem + source for source in _SOURCE_SUFFIXES.get(suffix, ())]
            candidates.append(target)
            candidates += [base + added for base in (target, join_path(target, "index")) for added in _SUFFIXES]
            if suffix == ".js":
                candidates += [stem + ".jsx", stem + ".d.ts"]
            if file := next(filter(self._tree.has_file, candidates), None):
                return file
        return None

    def _find_nearest(self, path: str, *names: str) -> str | None:
        candidates = (join_path(folder, name) for folder in list_ancestors(path) for name in names)
        return next(filter(self._tree.has_file, candidates), None)

    def _read(self, path: str) -> JsonObject:
        if path not in self._configurations:
            data = self._tree.read_file(path) if self._tree.has_file(path) else None
            self._configurations[path] = parse_configuration(data)
        return self._configurations[path]

    @cached_property
    def _packages(self) -> dict[str, list[str]]:
        packages = defaultdict(list)
        for manifest in sorted(self._tree.files_named("package.json")):
            if isinstance(name := self._read(manifest).get("name"), str):
                packages[name].append(manifest)
        return packages

    @cached_property
    def _aliases(self) -> dict[str, list[str]]:
        aliases = defaultdict(list)
        for path, specifier in self._list_declared_specifiers():
            if "*" not in specifier and (target := self.find_file(path, specifier)):
                aliases[target].append(dirname(path) if specifier == "." else specifier)
        return aliases

    def _list_declared_specifiers(self) -> Iterator[tuple[str, str]]:
        for path in sorted(self._tree.files_named("package.json")):
            manifest = self._read(path)
            subpaths = [key[1:] for key in as_object(manifest.get("exports")) if key.startswith("./")]
            names = [name + subpath for name in list_strings(manifest.get("name")) for subpath in ("", *subpaths)]
            yield from ((path, specifier) for specifier in (".", *names, *as_object(manifest.get("imports"))))
        for name in _PROJECT_FILES:
            for path in sorted(self._tree.files_named(name)):
                yield from ((path, specifier) for specifier in as_object(self._find_option(path, "paths")[1]))
        yield from self._bundlers.list_aliases()


def _list_sources(folder: str, targets: Iterable[str]) -> Iterator[str]:
    """Yield a package's targets, each preceded by its likely source, such as `src/a` for `dist/a.js`."""
    for target in targets:
        if built := _BUILT_FILE.fullmatch(target):
            yield join_path(folder, "src", built[1])
        yield join_path(folder, target)
