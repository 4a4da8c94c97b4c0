"""Lookup of Rust's crates and modules. A module id is the path of its file."""

import posixpath
import re
import tomllib
from collections.abc import Sequence
from functools import cached_property

import msgspec

from cortex.code.form import keys
from cortex.code.languages.paths import join_path, list_ancestors
from cortex.code.languages.tree_view import TreeView
from cortex.code.languages.typed import libraries
from cortex.code.languages.typed.rules import TypedRules, find_nearest

_ROOT_FILES = ("lib.rs", "main.rs")
# Each file directly in one of these folders of a package is a crate.
_TARGET_FOLDERS = ("tests", "examples", "benches", "src/bin")


class _Target(msgspec.Struct, frozen=True):
    name: str = ""
    path: str = ""
    package: str = ""


class _Manifest(msgspec.Struct):
    package: _Target = _Target()
    lib: _Target = _Target()
    bin: list[_Target] = []
    dependencies: dict[str, _Target | str] = {}


class RustRules(TypedRules):
    """Rust's resolution rules. Modules are found from Cargo's file layout. Crates are found from the manifests."""

    family = "rust"
    library = libraries.RUST
    constructors = ()
    implicit_receiver = False
    inherits_overloads = False
    shared_namespaces = False
    exports_wildcards = True
    member_separator = "::"
    implicit_methods = frozenset(
        {"fmt", "drop", "deref", "deref_mut", "from", "try_from", "from_str", "from_iter", "default", "next"}
        | {"into_iter", "eq", "cmp", "partial_cmp", "hash", "poll", "serialize", "deserialize"}
    )

    def __init__(self, tree: TreeView) -> None:
        super().__init__(tree)
        self._roots: dict[str, str] = {}

    def find_module(self, path: str, specifier: str) -> str | None:
        if specifier.endswith(".rs"):
            return self._find_file(join_path(posixpath.dirname(path), specifier))
        head, *rest = specifier.split("::")
        module = self._follow_segment(path, head) or self.find_global_module(path, head)
        for segment in rest:
            module = module and self._follow_segment(module, segment)
        # A module declared inside an inline module has a parent folder but no parent file.
        return module or (self.find_submodule(path, "/".join(rest)) if head == "self" else None)

    def _follow_segment(self, module: str, segment: str) -> str | None:
        match segment:
            case "self":
                return module
            case "crate":
                return self._find_root(module)
            case "super":
                folder = posixpath.dirname(self._get_children_folder(module))
                return self._find_file(f"{folder}.rs", f"{folder}/mod.rs") or self._find_root(module)
        child = self.find_submodule(module, segment)
        return None if child == module else child

    def find_submodule(self, module: str, name: str) -> str | None:
        stem = posixpath.join(self._get_children_folder(module), name.removeprefix("r#"))
        return self._find_file(f"{stem}.rs", f"{stem}/mod.rs")

    def find_global_module(self, path: str, name: str) -> str | None:
        manifest = next((self._manifests[folder] for folder in list_ancestors(path) if folder in self._manifests), None)
        dependency = manifest and (manifest.dependencies.get(name) or manifest.dependencies.get(name.replace("_", "-")))
        if isinstance(dependency, _Target) and dependency.package:
            name = dependency.package.replace("-", "_")
        return find_nearest(path, self._libraries.get(name, []))

    def find_defining_files(self, path: str, name: str) -> Sequence[str]:
        """Find a macro's file, since macros need no import. That file binds `name!` as an alias of `name`."""
        if not name.endswith("!"):
            return []
        defining = set(self.tree.files_mentioning(keys.DEFINITION + name[:-1]))
        nearest = find_nearest(path, list(defining.intersection(self.tree.files_mentioning(keys.ALIAS + name[:-1]))))
        return [nearest] if nearest else []

    def import_words(self, path: str) -> Sequence[str]:
        crates = [name for name, roots in self._libraries.items() if path in roots]
        return [*super().import_words(path), *crates, "super", *(["crate"] if self._is_root(path) else [])]

    def _find_file(self, *candidates: str) -> str | None:
        return next(filter(self.tree.has_file, candidates), None)

    def _get_children_folder(self, module: str) -> str:
        folder, name = posixpath.split(module)
        return folder if name == "mod.rs" or self._is_root(module) else module.removesuffix(".rs")

    def _is_root(self, path: str) -> bool:
        folder, name = posixpath.split(path)
        return name in _ROOT_FILES or path in self._declared_roots or folder in self._target_folders

    def _find_root(self, path: str) -> str:
        if path not in self._roots:
            self._roots[path] = path if self._is_root(path) else self._search_root(path)
        return self._roots[path]

    def _search_root(self, path: str) -> str:
        """Find a file's crate root. If a folder has several, use the one that declares the file's top module."""
        for folder in list_ancestors(path):
            if roots := sorted(
                file for file in self.tree.files_in(folder) if file.endswith(".rs") and self._is_root(file)
            ):
                top = path.removeprefix(folder).lstrip("/").partition("/")[0].removesuffix(".rs")
                declaration = re.compile(rf"\bmod\s+{re.escape(top)}\b".encode(errors="replace"))
                return next(
                    (root for root in roots[:-1] if declaration.search(self.tree.read_file(root) or b"")), roots[-1]
                )
        return path

    @cached_property
    def _manifests(self) -> dict[str, _Manifest]:
        return {
            posixpath.dirname(path): _read_manifest(self.tree.read_file(path) or b"")
            for path in sorted(self.tree.files_named("Cargo.toml"))
        }

    @cached_property
    def _libraries(self) -> dict[str, list[str]]:
        roots: dict[str, list[str]] = {}
        for folder, manifest in self._manifests.items():
            name = manifest.lib.name or manifest.package.name or posixpath.basename(folder)
            if root := self._find_file(join_path(folder, manifest.lib.path or "src/lib.rs")):
                roots.setdefault(name.replace("-", "_"), []).append(root)
        return roots

    @cached_property
    def _declared_roots(self) -> set[str]:
        return {
            join_path(folder, target.path)
            for folder, manifest in self._manifests.items()
            for target in (manifest.lib, *manifest.bin)
        }

    @cached_property
    def _target_folders(self) -> set[str]:
        return {posixpath.join(folder, target) for folder in self._manifests for target in _TARGET_FOLDERS}


def _read_manifest(text: bytes) -> _Manifest:
    try:
        return msgspec.convert(tomllib.loads(text.decode(errors="replace")), _Manifest)
    except (ValueError, RecursionError, msgspec.ValidationError):
        # The manifest may be mid-edit. Until it parses again, the crate is named after its folder.
        return _Manifest()
