"""Resolution of import specifiers to files, following Node.js and the TypeScript compiler."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from posixpath import basename, dirname, splitext
from typing import NamedTuple

from cortex.code.form import keys
from cortex.code.languages.component_names import TAG_SPECIFIER, read_stem, to_camel_case, to_pascal_case
from cortex.code.languages.javascript.bundlers import BundlerProjects, find_option, list_items, list_literals
from cortex.code.languages.javascript.configuration import (
    JsonObject,
    as_object,
    list_strings,
    match_patterns,
    parse_configuration,
)
from cortex.code.languages.javascript.declarations import DEFAULT_EXPORT
from cortex.code.languages.tree_view import TreeView, count_shared_folders, join_path, list_ancestors

_CONFIGURATIONS_MAX = 16
_PROJECT_FILES = ("tsconfig.json", "jsconfig.json")
_SUFFIXES = (".ts", ".tsx", ".js", ".jsx", ".mts", ".mjs", ".cts", ".cjs", ".d.ts", ".vue")
_SOURCE_SUFFIXES = {".js": (".ts", ".tsx"), ".jsx": (".tsx",), ".mjs": (".mts",), ".cjs": (".cts",)}
_ENTRY_FIELDS = ("source", "module", "main", "types")
_TAG = re.compile(TAG_SPECIFIER.format("(.*)"))
_PACKAGE = re.compile(r"((?:@[^/]+/)?[^/]+)(.*)")
_BUILT_FILE = re.compile(r"(?:\./)?(?:(?:dist|build|lib|out|esm?|cjs|types|src)/)+(.*?)(?:\.d)?(?:\.[cm]?[jt]sx?)?")

_LAZY = "Lazy"
_WORD = re.compile(r"[A-Z]+(?![a-z])\d*|[A-Z]?[^\W_A-Z]+")
_SCRIPT = re.compile(r"(?<!\.d)\.[cm]?[jt]sx?$")
_DEFAULT_COMPONENT_FOLDERS = ("components/global", "components/islands", "components")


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


class _ComponentFolder(NamedTuple):
    path: str
    prefix: str = ""
    # Whether the names of subfolders are part of a component's name.
    uses_path: bool = True


class NuxtProjects:
    """The Nuxt projects of one state of a tree."""

    def __init__(self, tree: TreeView, bundlers: BundlerProjects) -> None:
        self._tree = tree
        self._bundlers = bundlers

    def covers(self, path: str) -> bool:
        return self._find_project(path) is not None

    def find_component(self, path: str, name: str) -> str | None:
        """Find the file of a tag. If several components have its name, the choice is not known."""
        project = self._find_project(path)
        if project is None:
            return None
        files = project.components.get(name) or project.components.get(name.removeprefix(_LAZY), [])
        return files[0] if len(files) == 1 else None

    def list_component_files(self, name: str) -> list[str]:
        return sorted({path for one in self._projects.values() for path in one.components.get(name, ())})

    def list_component_names(self, path: str) -> list[str]:
        names = [one.component_names[path] for one in self._projects.values() if path in one.component_names]
        return [*names, *(_LAZY + name for name in names)]

    def list_exports(self, path: str, name: str) -> list[tuple[str, str]]:
        """List the files that may provide a name to `path`, each with the name under which it would export it."""
        project = self._find_project(path)
        if project is None:
            return []
        scanned = project.server_scripts if project.is_server_file(path) else project.scripts
        named = {*self._tree.files_mentioning(keys.DEFINITION + name), *self._tree.files_mentioning(name)}
        # An index file may provide the name through `export *`, without mentioning it.
        exports = [(file, name) for file in scanned if file in named or basename(file).startswith("index.")]
        defaults = [*(file for file, default in scanned.items() if default == name), self.find_component(path, name)]
        return exports + [(file, DEFAULT_EXPORT) for file in defaults if file]

    def list_default_names(self, path: str) -> list[str]:
        """List the names under which other files use this file's default export without importing it."""
        tables = (table for one in self._projects.values() for table in (one.scripts, one.server_scripts))
        return sorted({*(table[path] for table in tables if path in table), *self.list_component_names(path)})

    def _find_project(self, path: str) -> _Project | None:
        if not self._projects:
            return None
        return next((self._projects[folder] for folder in list_ancestors(path) if folder in self._projects), None)

    @cached_property
    def _projects(self) -> dict[str, _Project]:
        roots = self._bundlers.list_folders("nuxt")
        layers = {root: [root, *self._list_layers(root, roots)] for root in roots}
        # The files of a layer inside a project see everything that the project sees.
        inner = {one for root in roots for one in layers[root] if root in list_ancestors(one)}
        return {root: _Project(self._tree, self._bundlers, layers[root]) for root in roots if root not in inner}

    def _list_layers(self, root: str, roots: list[str]) -> list[str]:
        extends = list_literals(find_option(self._bundlers.read_text(root, "nuxt"), "extends"))
        extended = {join_path(root, folder) for folder in extends}
        return [one for one in roots if one != root and (one in extended or dirname(one) == join_path(root, "layers"))]


class _Project:
    """One application and its layers."""

    def __init__(self, tree: TreeView, bundlers: BundlerProjects, layers: list[str]) -> None:
        self._tree = tree
        self._bundlers = bundlers
        self._layers = layers

    def is_server_file(self, path: str) -> bool:
        return any(path.startswith(join_path(layer, "server") + "/") for layer in self._layers)

    @cached_property
    def component_names(self) -> dict[str, str]:
        folders = [folder for layer in self._layers for folder in self._list_component_folders(layer)]
        folders.sort(key=lambda folder: -len(folder.path))
        names = {}
        for path in self._tree.paths():
            if path.endswith((".vue", ".tsx", ".jsx", ".ts", ".js")):
                for folder in [one for one in folders if path.startswith(one.path + "/")][:1]:
                    names[path] = _name_component(path, folder)
        return names

    @cached_property
    def components(self) -> dict[str, list[str]]:
        files = defaultdict(list)
        for path, name in sorted(self.component_names.items()):
            files[name].append(path)
        # A helper script next to a component often has the same name.
        return {name: [one for one in paths if one.endswith(".vue")] or paths for name, paths in files.items()}

    @cached_property
    def scripts(self) -> dict[str, str]:
        """Map each script whose exports the application can use to the name of its default export."""
        patterns = []
        for layer in self._layers:
            text = self._bundlers.read_text(layer, "nuxt")
            source = self._bundlers.find_nuxt_source_folder(layer)
            options = find_option(text, "imports")
            if find_option(options, "autoImport") == "false":
                return {}
            if find_option(options, "scan") != "false":
                folders = ["composables", "utils", *["stores"] * ("@pinia/nuxt" in text), "~~/shared/utils"]
                folders += ["~~/shared/types", *list_literals(find_option(options, "dirs"))]
                patterns += [_locate(folder, layer, source) for folder in folders]
        return self._scan(patterns)

    @cached_property
    def server_scripts(self) -> dict[str, str]:
        folders = ("server/utils/**", "shared/utils", "shared/types")
        return self._scan([join_path(layer, folder) for layer in self._layers for folder in folders])

    def _scan(self, patterns: list[str]) -> dict[str, str]:
        files: list[str] = []
        for pattern in patterns:
            folder, star, rest = pattern.partition("/*")
            if not star:
                files += [pattern] if self._tree.has_file(pattern) else self._tree.files_in(pattern)
                continue
            nested = [path for path in self._tree.paths() if path.startswith(folder + "/")]
            if "/index" in rest:
                files += [path for path in nested if read_stem(path) == "index"]
            else:
                files += nested if rest.startswith("*") else self._tree.files_in(folder)
        return {path: _name_default_export(path) for path in sorted(files) if _SCRIPT.search(path)}

    def _list_component_folders(self, layer: str) -> Iterator[_ComponentFolder]:
        source = self._bundlers.find_nuxt_source_folder(layer)
        option = find_option(self._bundlers.read_text(layer, "nuxt"), "components")
        listed = find_option(option, "dirs") if option.startswith("{") else option
        if not listed.startswith("[") and option != "false":
            yield from (_ComponentFolder(join_path(source, folder)) for folder in _DEFAULT_COMPONENT_FOLDERS)
        for item in list_items(listed):
            prefix = "".join(list_literals(find_option(item, "prefix")))
            for path in list_literals(find_option(item, "path") if item.startswith("{") else item)[-1:]:
                yield _ComponentFolder(_locate(path, layer, source), prefix, find_option(item, "pathPrefix") != "false")


def _locate(path: str, root: str, source: str) -> str:
    first, _, rest = path.partition("/")
    if first in ("~~", "@@"):
        return join_path(root, rest)
    return join_path(source, rest if first in ("~", "@") else path)


def _name_default_export(path: str) -> str:
    stem = read_stem(path)
    name = to_camel_case(basename(dirname(path)) if stem == "index" else stem)
    return name[:1].lower() + name[1:]


def _name_component(path: str, folder: _ComponentFolder) -> str:
    """Join the folders and the file name, but only once where they overlap: `base/BaseButton.vue` is `BaseButton`."""
    folders = [part for part in path[len(folder.path) + 1 :].split("/")[:-1] if not part.startswith("(")]
    stem = read_stem(path)
    if stem.lower() == "index":
        stem = "" if folder.uses_path else basename(dirname(path))
    outer = _WORD.findall(" ".join([folder.prefix, *folders] if folder.uses_path else [folder.prefix]))
    own = _WORD.findall(stem)
    lowered = [word.lower() for word in own]
    for start in range(len(outer)):
        if [word.lower() for word in outer[start:]] == lowered[: len(outer) - start]:
            outer = outer[:start]
            break
    return to_pascal_case("-".join([*outer, *own]))
