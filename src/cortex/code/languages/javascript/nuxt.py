"""The components and functions that Nuxt imports automatically."""

import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from posixpath import basename, dirname
from typing import NamedTuple

from cortex.code.form import keys
from cortex.code.languages.component_names import read_stem, to_camel_case, to_pascal_case
from cortex.code.languages.javascript.bundlers import BundlerProjects, find_option, list_items, list_literals
from cortex.code.languages.javascript.declarations import DEFAULT_EXPORT
from cortex.code.languages.paths import join_path, list_ancestors
from cortex.code.languages.tree_view import TreeView

_LAZY = "Lazy"
_WORD = re.compile(r"[A-Z]+(?![a-z])\d*|[A-Z]?[^\W_A-Z]+")
_SCRIPT = re.compile(r"(?<!\.d)\.[cm]?[jt]sx?$")
_DEFAULT_COMPONENT_FOLDERS = ("components/global", "components/islands", "components")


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
