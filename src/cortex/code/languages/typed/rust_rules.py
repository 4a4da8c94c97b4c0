"""Lookup of Rust's crates and modules. A module id is the path of its file."""

import posixpath
import re
import tomllib
from collections.abc import Collection, Sequence
from functools import cached_property
from itertools import compress

import msgspec

from cortex.code.form import keys
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.tree_view import TreeView, join_path, list_ancestors
from cortex.code.languages.typed import rust_library
from cortex.code.languages.typed.rules import TypedRules, find_nearest

# The key of the files that load code from an unusual place.
MOVES_CODE = "#path"
_ROOT_FILES = ("lib.rs", "main.rs")
# Each file directly in one of these folders of a package is a crate, unless the manifest turns that off.
_TARGET_FOLDERS = ("tests", "examples", "benches", "src/bin")


class _Target(msgspec.Struct, frozen=True):
    name: str = ""
    path: str = ""
    package: str = ""
    autotests: bool = True
    autoexamples: bool = True
    autobenches: bool = True
    autobins: bool = True


class _Dependencies(msgspec.Struct, rename="kebab"):
    dependencies: dict[str, _Target | str] = {}
    dev_dependencies: dict[str, _Target | str] = {}
    build_dependencies: dict[str, _Target | str] = {}


class _Manifest(_Dependencies):
    package: _Target = _Target()
    lib: _Target = _Target()
    bin: list[_Target] = []
    test: list[_Target] = []
    example: list[_Target] = []
    bench: list[_Target] = []
    target: dict[str, _Dependencies] = {}
    workspace: _Dependencies | None = None


class RustRules(TypedRules):
    """Rust's resolution rules. Modules are found from Cargo's file layout. Crates are found from the manifests."""

    family = "rust"
    library = rust_library.LIBRARY
    constructors = ()
    implicit_receiver = False
    inherits_overloads = False
    shared_namespaces = False
    exports_wildcards = True
    member_separator = "::"
    extends_aliases = True
    pointer_overloads = frozenset({"from", "try_from"})
    merges_wildcards = True

    def __init__(self, tree: TreeView) -> None:
        super().__init__(tree)
        self._roots: dict[str, str] = {}
        self._packages: dict[str, str | None] = {}
        self._dependencies: dict[str, dict[str, str]] = {}
        self._reachable: dict[str, set[str] | None] = {}

    def global_name(self, name: str) -> str | None:
        """Treat an unbound type or constant as unknown, because a macro of the tree may have generated it."""
        if name in rust_library.PRELUDE or name in self._dependency_names:
            return name
        return super().global_name(name) if name[:1].islower() else None

    def is_called_implicitly(self, name: str) -> bool:
        """In Rust, a method's trait decides this, not its name."""
        return False

    def accepts_type(self, declared: str, passed: str) -> bool:
        """Accept a type of another crate anywhere, because it may be an alias or implement `Deref`."""
        is_known = passed in rust_library.PRELUDE or passed in rust_library.FAMILIES or not passed[:1].isupper()
        return not is_known or super().accepts_type(declared, passed)

    def can_name(self, user: str, path: str, flags: Collection[ScopeFlag]) -> bool:
        """Check whether code in the file `user` may call a function of the file `path`."""
        if user == path or "override" in flags:
            return True
        package = self._find_package(path)
        user_package = self._find_package(user)
        if package is None or user_package is None or not self._irregular_packages.isdisjoint((package, user_package)):
            return True
        folder = self._find_target_folder(package, path)
        if package != user_package:
            reachable = self._list_reachable(user_package)
            is_public = not folder and "private" not in flags and "internal" not in flags
            return is_public and (reachable is None or package in reachable)
        if folder and folder != self._find_target_folder(package, user):
            return False
        return "private" not in flags or user.startswith(posixpath.join(self._get_children_folder(path), ""))

    def _find_package(self, path: str) -> str | None:
        if path not in self._packages:
            folder = next((folder for folder in list_ancestors(path) if folder in self._manifests), None)
            self._packages[path] = folder if folder is not None and self._manifests[folder].package.name else None
        return self._packages[path]

    def _find_target_folder(self, package: str, path: str) -> str:
        """Find the folder of tests, examples or programs that a file is in. No library can depend on those."""
        inner = path.removeprefix(package).lstrip("/")
        library = self._manifests[package].lib.path
        return next((one for one in _TARGET_FOLDERS if inner.startswith(one + "/") and one not in library), "")

    def _list_dependencies(self, package: str) -> dict[str, str]:
        """Map the names under which a package imports its dependencies to their package names."""
        if package not in self._dependencies:
            manifest = self._manifests[package]
            names = {}
            outer = [self._manifests.get(one) for one in list_ancestors(posixpath.join(package, "Cargo.toml"))]
            shared = next((one.workspace.dependencies for one in outer if one and one.workspace), {})
            for table in (manifest, *manifest.target.values()):
                for name, entry in (table.build_dependencies | table.dev_dependencies | table.dependencies).items():
                    renames = [one.package for one in (entry, shared.get(name)) if isinstance(one, _Target)]
                    names[name.replace("-", "_")] = next(filter(None, renames), name)
            self._dependencies[package] = names
        return self._dependencies[package]

    def _list_reachable(self, package: str) -> set[str] | None:
        """List the packages that a package depends on, at any depth. Return None if a manifest is invalid."""
        if package not in self._reachable:
            found = [package]
            for one in found:
                names = self._list_dependencies(one).values()
                found += {other for name in names for other in self._packages_by_name.get(name, ())}.difference(found)
            is_complete = all(one.package.name or one.workspace for one in self._manifests.values())
            self._reachable[package] = set(found) if is_complete else None
        return self._reachable[package]

    @cached_property
    def _dependency_names(self) -> set[str]:
        return {name for package in self._manifests for name in self._list_dependencies(package)}

    @cached_property
    def _packages_by_name(self) -> dict[str, list[str]]:
        folders: dict[str, list[str]] = {}
        for folder, manifest in self._manifests.items():
            folders.setdefault(manifest.package.name, []).append(folder)
        return folders

    @cached_property
    def _irregular_packages(self) -> set[str | None]:
        """The packages that use `#[path]` or `include!`, so that their folders do not show their modules."""
        return set(map(self._find_package, self.tree.files_mentioning(MOVES_CODE)))

    def find_module(self, path: str, specifier: str) -> str | None:
        if specifier.endswith(".rs"):
            return self._find_file(join_path(posixpath.dirname(path), specifier))
        if not specifier:
            # In the 2015 edition, a leading `::` names the crate's root.
            return self._find_root(path)
        head, *rest = specifier.removeprefix("::").split("::")
        module = self._follow_segment(path, head)
        library = self.find_global_module(path, head)
        is_crate = library is not None or self._is_dependency(path, head)
        if module is None or specifier.startswith("::") or (is_crate and not self._declares_module(path, head)):
            module = library
        if module is None and head not in rust_library.STANDARD_CRATES and not self._is_dependency(path, head):
            # In the 2015 edition, an import starts at the crate's root.
            module = self._follow_segment(self._find_root(path), head)
        for segment in rest:
            module = module and self._follow_segment(module, segment)
        # A module declared inside an inline module has a parent folder but no parent file.
        return module or (self.find_submodule(path, "/".join(rest)) if head == "self" else None)

    def _declares_module(self, path: str, name: str) -> bool:
        declaration = rf"\bmod\s+(r#)?{re.escape(name)}\b".encode(errors="replace")
        return re.search(declaration, self.tree.read_file(path) or b"") is not None

    def _is_dependency(self, path: str, name: str) -> bool:
        package = self._find_package(path)
        return package is not None and name in self._list_dependencies(package)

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
        if (package := self._find_package(path)) is not None:
            name = self._list_dependencies(package).get(name, name).replace("-", "_")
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
                return next((root for root in roots[:-1] if self._declares_module(root, top)), roots[-1])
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
            join_path(folder, target.path or f"{default}/{target.name}.rs")
            for folder, one in self._manifests.items()
            for default, targets in zip(
                _TARGET_FOLDERS, (one.test, one.example, one.bench, [one.lib, *one.bin]), strict=True
            )
            for target in targets
        }

    @cached_property
    def _target_folders(self) -> set[str]:
        folders = set()
        for folder, manifest in self._manifests.items():
            package = manifest.package
            switches = (package.autotests, package.autoexamples, package.autobenches, package.autobins)
            folders |= {posixpath.join(folder, target) for target in compress(_TARGET_FOLDERS, switches)}
        return folders


def _read_manifest(text: bytes) -> _Manifest:
    try:
        return msgspec.convert(tomllib.loads(text.decode(errors="replace")), _Manifest)
    except ValueError, RecursionError, msgspec.ValidationError:
        # The manifest may be mid-edit. Until it parses again, the crate is named after its folder.
        return _Manifest()
