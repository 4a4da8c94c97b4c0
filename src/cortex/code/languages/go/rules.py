"""Go's rules for resolving imports to folders, and for which files in a folder share a package."""

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from functools import cached_property
from posixpath import dirname

from cortex.code.form import keys
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.library import index_results, split_names
from cortex.code.languages.rules import LanguageRules
from cortex.code.languages.tree_view import count_shared_folders, join_path, list_ancestors
from cortex.code.syntax.decoding import decode_source

# The keys under which the index finds a file by its package clause.
PACKAGE_KEY = "package "
EXTERNAL_TEST_KEY = PACKAGE_KEY + "_test"

_WITH_TESTS = "with tests"
_EXTERNAL_TESTS = "external tests"
_MODULE = re.compile(r'^[ \t]*module[ \t]+"?([^\s"]+)', re.MULTILINE)
_REPLACEMENT = re.compile(r"^[ \t]*(?:replace[ \t]+)?(\S+)(?:[ \t]+v\S+)?[ \t]+=>[ \t]+(\.\S*)", re.MULTILINE)
# Methods that the standard library calls through its own interfaces.
_STANDARD_METHODS = split_names("""
    Error Unwrap Is As String GoString Format Read Write Close Len Less Swap Push Pop ServeHTTP RoundTrip Scan Value Set
    MarshalJSON UnmarshalJSON MarshalText UnmarshalText MarshalYAML UnmarshalYAML
""")
_GENERIC_PACKAGES = split_names("cmp iter maps slices unique weak")
_GENERIC_FUNCTIONS = ("AsType", "OnceValue", "TypeAssert")


class GoRules(LanguageRules):
    """Go's resolution rules. A module id is a package's folder, a slash, and a suffix that selects test files."""

    family = "go"
    constructors = ()
    static_types = True
    checks_argument_count = True
    spreads_results = True
    tracks_outside_types = True
    nearest_base_wins = True
    exports_wildcards = False
    items_are_attributes = True
    vague_types = frozenset({"any", "comparable", "error"})
    library_results = index_results(
        {"subject": "append slices.Clone maps.Clone", "elements": "maps.Keys slices.Collect", "values": "maps.Values"}
    )
    library_callers = split_names("""
        sort.Slice sort.SliceStable sort.Search slices.SortFunc slices.IndexFunc slices.ContainsFunc sync.Once.Do
        testing.T.Run testing.B.Run path/filepath.Walk path/filepath.WalkDir
    """)

    def find_module(self, path: str, specifier: str) -> str | None:
        folder = self._find_folder(path, specifier)
        if folder is None or not self.tree.has_folder(folder):
            return None
        return f"{folder}/{_WITH_TESTS if folder == dirname(path) else ''}"

    def may_be_inside(self, specifier: str) -> bool:
        """Without a go.mod, guess by folder name, because the tree's own import path is unknown."""
        return not self._roots and bool(self.tree.folders_named(specifier.rpartition("/")[2]))

    def module_files(self, module: str) -> Sequence[str]:
        folder, _, tests = module.rpartition("/")
        files = sorted(path for path in self.tree.files_in(folder) if path.endswith(".go"))
        if not tests:
            return [path for path in files if not path.endswith("_test.go")]
        return [path for path in files if (path in self._external_tests) == (tests == _EXTERNAL_TESTS)]

    def list_implicit_modules(self, path: str) -> Sequence[str]:
        if not path.endswith("_test.go"):
            return [f"{dirname(path)}/"]
        return [f"{dirname(path)}/{_EXTERNAL_TESTS if path in self._external_tests else _WITH_TESTS}"]

    def find_global_module(self, path: str, name: str) -> str | None:
        """Find an imported package whose name differs from its folder's."""
        packages = {dirname(file): file for file in sorted(self.tree.files_mentioning(PACKAGE_KEY + name))}
        for folder, file in packages.items():
            for import_path in self._list_import_paths(file):
                if all(path in self.tree.files_mentioning(keys.IMPORT + one) for one in keys.import_words(import_path)):
                    return f"{folder}/"
        return None

    def import_words(self, path: str) -> Sequence[str]:
        return [keys.import_words(import_path)[-1] for import_path in (dirname(path), *self._list_import_paths(path))]

    def is_outside_class(self, name: str) -> bool:
        return False

    def is_called_implicitly(self, name: str) -> bool:
        return name in _STANDARD_METHODS

    def can_access(self, user: str, path: str, name: str, flags: Collection[ScopeFlag]) -> bool:
        return name[:1].isupper() or dirname(user) == dirname(path)

    def may_extend(self, path: str, type_path: str) -> bool:
        return dirname(path) == dirname(type_path)

    def returns_outside_type(self, name: str) -> bool:
        """Accept the functions of the standard library, except those that are generic."""
        package, dot, member = name.partition(".")
        is_standard_function = dot and member.isidentifier() and package not in _GENERIC_PACKAGES
        return bool(is_standard_function) and not member.startswith(_GENERIC_FUNCTIONS)

    def may_be_generic(self, name: str) -> bool:
        """Only functions have type parameters. Their names have one part after the package, and methods have more."""
        return sum(part[:1].isupper() for part in name.rpartition("/")[2].split(".")) == 1

    def _find_folder(self, path: str, specifier: str) -> str | None:
        if specifier.startswith("."):
            return join_path(dirname(path), specifier)
        for prefix in (specifier, *list_ancestors(specifier)):
            if roots := self._roots.get(prefix):
                root = max(roots, key=lambda folder: count_shared_folders(path, folder + "/"))
                return join_path(root, specifier.removeprefix(prefix).lstrip("/"))
        return None

    def _list_import_paths(self, path: str) -> list[str]:
        ancestors = set(list_ancestors(path))
        return [
            join_path(name, dirname(path).removeprefix(root).lstrip("/"))
            for name, roots in self._roots.items()
            for root in roots
            if root in ancestors
        ]

    @cached_property
    def _roots(self) -> dict[str, list[str]]:
        roots = defaultdict(list)
        for path in sorted(self.tree.files_named("go.mod")):
            text = decode_source(self.tree.read_file(path) or b"")
            for name in _MODULE.findall(text):
                roots[name].append(dirname(path))
            for name, folder in _REPLACEMENT.findall(text):
                roots[name].append(join_path(dirname(path), folder))
        return roots

    @cached_property
    def _external_tests(self) -> frozenset[str]:
        return frozenset(self.tree.files_mentioning(EXTERNAL_TEST_KEY))
