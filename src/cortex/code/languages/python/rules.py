"""Python's rules for finding modules, and the behavior of its built-in functions."""

import builtins
import posixpath
import sys
from collections.abc import Sequence

from cortex.code.form import keys
from cortex.code.languages.rules import LanguageRules, LibraryResult
from cortex.code.languages.tree_view import TreeView

_BUILTINS = frozenset(dir(builtins)) - {"_"} | {"exit", "quit", "help"}
_CACHED_MODULES_MAX = 5_000
# A stub is used only if there is no source file.
_MODULE_ENDINGS = ("/__init__.py", ".py", "/__init__.pyi", ".pyi")
_SOURCE_FOLDERS = ("src", "lib", "python")
_LITERAL_TYPES = {"int": "Num", "float": "Num"}

_RESULTS: dict[LibraryResult, str] = {
    "subject": "<builtin>.list <builtin>.tuple <builtin>.iter <builtin>.staticmethod <builtin>.classmethod .copy "
    "copy.copy copy.deepcopy functools.partial functools.update_wrapper dataclasses.replace asyncio.run",
    "last_argument": "<builtin>.filter typing.cast",
    "element": "<builtin>.next <builtin>.anext <builtin>.min <builtin>.max random.choice .popleft",
    "item": ".get .pop .setdefault",
    "elements": "<builtin>.sorted <builtin>.reversed <builtin>.set <builtin>.frozenset .keys",
    "values": ".values",
    "pairs": ".items",
    "numbered": "<builtin>.enumerate",
    "zipped": "<builtin>.zip",
    "mapped": "<builtin>.map",
    "dictionary": "<builtin>.dict",
    "attribute": "<builtin>.getattr",
    "type": "<builtin>.type",
    "super": "<builtin>.super",
    "string": "<builtin>.str <builtin>.repr <**PyStr**>.join <**PyStr**>.format <**PyStr**>.strip <**PyStr**>.lower "
    "<**PyStr**>.upper <**PyStr**>.replace",
    "number": "<builtin>.int <builtin>.float <builtin>.len",
}


class PythonRules(LanguageRules):
    """Python's resolution rules. A module id is a file path, or a namespace package's folder plus a slash."""

    family = "python"
    constructors = ("__init__", "__new__")
    own_class_names = frozenset({"cls", "type", "__class__"})
    binds_functions = True
    type_tests = frozenset({"isinstance", "issubclass", "super", "cast"})
    hoisting = False
    export_list = "__all__"
    wildcards_rebind = True
    has_extensions = False
    protocols = {
        "call": ("__call__",),
        "subscript": ("__getitem__",),
        "iterate": ("__iter__", "__aiter__"),
        "next": ("__next__", "__anext__"),
        "enter": ("__enter__", "__aenter__"),
        "exit": ("__exit__", "__aexit__"),
    }
    vague_types = frozenset({"<builtin>.object", "<builtin>.type", "<builtin>.callable", "abc.ABC"}) | {
        f"{module}.{name}"
        for module in ("typing", "typing_extensions")
        for name in ("Any", "Generic", "Protocol", "TypeVar", "NewType")
    }
    library_results = {name: result for result, names in _RESULTS.items() for name in names.split()}
    library_callers = frozenset({"functools.reduce", ".sort", ".map"}) | {
        f"<builtin>.{name}" for name in ("map", "filter", "sorted", "min", "max")
    }

    def __init__(self, tree: TreeView) -> None:
        super().__init__(tree)
        self._modules: dict[tuple[str, str], str | None] = {}

    def find_module(self, path: str, specifier: str) -> str | None:
        folder = posixpath.dirname(path)
        dotted = specifier.lstrip(".")
        if dots := len(specifier) - len(dotted):
            for _ in range(dots - 1):
                folder = posixpath.dirname(folder)
            return self._find_below(folder, dotted)
        while folder and self._is_package(folder):
            folder = posixpath.dirname(folder)
        if (folder, dotted) not in self._modules:
            if len(self._modules) >= _CACHED_MODULES_MAX:
                self._modules.clear()
            self._modules[folder, dotted] = self._find_absolute(folder, dotted)
        return self._modules[folder, dotted]

    def _find_absolute(self, own_root: str, dotted: str) -> str | None:
        """Try the importer's own root, the folders above it, and then any folder that holds the top package."""
        top = dotted.partition(".")[0]
        if top in sys.stdlib_module_names:
            shadow = self._find_below(own_root, dotted) or self._find_below("", dotted)
            return None if shadow is None or shadow.endswith("/") else shadow
        above = [own_root]
        while above[-1]:
            above.append(posixpath.dirname(above[-1]))
        roots = [
            posixpath.join(folder, inner).rstrip("/")
            for folder in above
            if folder in (own_root, "") or not self._is_package(folder)
            for inner in ("", *_SOURCE_FOLDERS)
        ]
        nearby = [module for root in roots if (module := self._find_below(root, dotted))]
        if nearby and not nearby[0].endswith("/"):
            return nearby[0]
        elsewhere = [self._find_below(root, dotted) for root in self._list_roots(top)]
        files = [module for module in (*nearby, *elsewhere) if module and not module.endswith("/")]
        return next(iter(files or nearby), None)

    def _list_roots(self, package: str) -> list[str]:
        parents = [posixpath.dirname(folder) for folder in self.tree.folders_named(package)]
        return sorted((one for one in parents if not self._is_package(one)), key=lambda one: (one.count("/"), one))

    def _is_package(self, folder: str) -> bool:
        return self.tree.has_file(f"{folder}/__init__.py") or self.tree.has_file(f"{folder}/__init__.pyi")

    def _find_below(self, root: str, dotted: str) -> str | None:
        base = posixpath.join(root, dotted.replace(".", "/")).rstrip("/")
        for ending in _MODULE_ENDINGS:
            if (dotted or ending.startswith("/")) and self.tree.has_file(path := (base + ending).lstrip("/")):
                return path
        return base + "/" if not base or self.tree.has_folder(base) else None

    def may_be_inside(self, specifier: str) -> bool:
        """If the root is a package, accept any name for it, since its name is unknown: `x.cart` may be `./cart.py`."""
        top, _, rest = specifier.partition(".")
        is_candidate = rest and top not in sys.stdlib_module_names and self.tree.has_file("__init__.py")
        return bool(is_candidate and self._find_below("", rest))

    def module_files(self, module: str) -> Sequence[str]:
        return () if module.endswith("/") else (module,)

    def find_submodule(self, module: str, name: str) -> str | None:
        folder, _, file = module.rpartition("/")
        if file:
            return self._find_below(folder, name) if file.startswith("__init__.") else None
        # A namespace package may have portions under several roots.
        package = posixpath.basename(folder)
        portions = [folder, *[posixpath.join(root, package) for root in self._list_roots(package)]]
        return next((found for portion in portions if (found := self._find_below(portion, name))), None)

    def global_name(self, name: str) -> str | None:
        return f"<builtin>.{name}" if name in _BUILTINS else None

    def literal_type_name(self, type_name: str) -> str:
        return f"<**Py{_LITERAL_TYPES.get(type_name, type_name.title())}**>"

    def is_called_implicitly(self, name: str) -> bool:
        return name.startswith("__") and name.endswith("__") and name not in self.constructors

    def import_words(self, path: str) -> Sequence[str]:
        word = keys.import_words(self.module_name(path))[-1]
        return (word, "") if posixpath.basename(path).startswith("__init__.") else (word,)

    def module_name(self, path: str) -> str:
        return super().module_name(path).removesuffix(".__init__")
