"""Name and module resolution rules for JavaScript and TypeScript."""

from collections.abc import Collection, Sequence

from cortex.code.form import keys
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.javascript.declarations import (
    DECLARED_MODULE_KEY,
    DEFAULT_EXPORT,
    MODULE_EXPORTS,
)
from cortex.code.languages.javascript.module_finder import ModuleFinder
from cortex.code.languages.library import index_results, split_names
from cortex.code.languages.rules import LanguageRules
from cortex.code.languages.tree_view import TreeView

# The methods of arrays and promises that pass their items to a function.
CALLBACK_METHODS = split_names("forEach map flatMap filter find findLast findIndex some every reduce sort then")
_GLOBALS = split_names("""
    AbortController AbortSignal Array ArrayBuffer BigInt Blob Boolean Buffer Bun DataView Date Deno Element Error Event
    File FormData HTMLElement Headers Intl JSON Map Math Number Object Promise RangeError ReadableStream Reflect RegExp
    Request Response Set String Symbol SyntaxError TextDecoder TextEncoder TransformStream TypeError URL
    URLSearchParams Uint8Array WeakMap WeakSet WebSocket WritableStream atob btoa clearInterval clearTimeout console
    crypto decodeURI decodeURIComponent document encodeURI encodeURIComponent fetch isFinite isNaN localStorage
    navigator parseFloat parseInt performance process queueMicrotask requestAnimationFrame require setImmediate
    setInterval setTimeout structuredClone
    after afterAll afterEach before beforeAll beforeEach describe expect it jest test vi
""")
_TYPESCRIPT_SUFFIXES = (".ts", ".tsx", ".mts", ".cts")
# Built-in types that say nothing about a value's class, or that derive it from their arguments.
_DERIVED_TYPES = split_names("Parameters ConstructorParameters ThisParameterType OmitThisParameter Function Object")
# Methods that the language, the browser, React or Angular calls.
_HOOKS = frozenset({"toString", "toJSON", "valueOf", "render", "connectedCallback", "disconnectedCallback"})
_HOOK_PREFIXES = ("[", "componentDid", "componentWill", "shouldComponent", "getDerivedState", "ngOn", "ngAfter")


class JavaScriptRules(LanguageRules):
    """Resolution rules for JavaScript and TypeScript. Each file is a module."""

    family = "javascript"
    items_are_attributes = True
    tracks_outside_types = True
    default_export = DEFAULT_EXPORT
    module_value = MODULE_EXPORTS
    auto_import_modules = ("#imports", "#components")
    global_objects = split_names("window globalThis global")
    global_object_type = "Window"
    outside_name_parts_max = 3
    library_results = index_results(
        {
            "subject": """.bind .filter .slice .sort .toSorted .splice .toReversed .reverse .concat .catch .finally
                Object.freeze Object.assign Promise.resolve Promise.all structuredClone""",
            "element": ".find .findLast .pop .shift .at",
            "item": ".get",
            "elements": ".keys Array.from",
            "values": ".values Object.values",
            "pairs": ".entries Object.entries",
            "mapped": ".map",
            "mapped_flattened": ".flatMap",
            "flattened": ".flat",
            "string": """.join .toString .toLowerCase .toUpperCase .trim .substring .toFixed .padStart .padEnd
                JSON.stringify String""",
            "strings": "string.split str.split Object.keys",
        }
    )
    library_callers = split_names(
        "setTimeout setInterval setImmediate queueMicrotask process.nextTick Promise Array.from .catch .finally"
    ) | {f".{method}" for method in CALLBACK_METHODS}

    def __init__(self, tree: TreeView) -> None:
        super().__init__(tree)
        self._finder = ModuleFinder(tree)

    def find_module(self, path: str, specifier: str) -> str | None:
        file = self._finder.find_file(path, specifier)
        if file is None and self.may_be_inside(specifier):
            return min(self.tree.files_mentioning(DECLARED_MODULE_KEY + specifier), default=None)
        return file

    def may_be_inside(self, specifier: str) -> bool:
        """Check whether a specifier looks like a bundler alias, such as `@/cart` or `components/cart`."""
        first, slash, _ = specifier.partition("/")
        is_folder = bool(slash and self.tree.folders_named(first.removeprefix("@")))
        return is_folder or specifier.startswith((".", "/", "@/", "~", "#", "$", "virtual:"))

    def has_auto_imports(self, path: str) -> bool:
        return self._finder.nuxt.covers(path)

    def list_auto_imports(self, path: str, name: str) -> Sequence[tuple[str, str]]:
        return self._finder.nuxt.list_exports(path, name)

    def list_default_names(self, path: str) -> Sequence[str]:
        return self._finder.nuxt.list_default_names(path)

    def find_defining_files(self, path: str, name: str) -> Sequence[str]:
        """Find the global declarations of a type. Those that only add to a built-in class do not define it."""
        is_wanted = self.is_type_checked(path) and name not in _GLOBALS
        return sorted(self.tree.files_mentioning(keys.GLOBAL_TYPE + name)) if is_wanted else ()

    def is_called_implicitly(self, name: str) -> bool:
        return name in _HOOKS or name.startswith(_HOOK_PREFIXES)

    def global_name(self, name: str) -> str | None:
        """Accept only known globals, because another script on the same page may declare any other name."""
        return name if name in _GLOBALS else None

    def can_access(self, user: str, path: str, name: str, flags: Collection[ScopeFlag]) -> bool:
        return user == path or not name.startswith("#")

    def is_type_checked(self, path: str) -> bool:
        return path.endswith(_TYPESCRIPT_SUFFIXES)

    def is_outside_type(self, name: str) -> bool:
        return name not in _DERIVED_TYPES and not self.tree.files_mentioning(keys.DEFINITION + name)

    def returns_outside_type(self, name: str) -> bool:
        return name.rpartition(".")[2] == "expect" or name.startswith(("document.", "Math.", "string.", "str."))

    def is_library_name(self, name: str) -> bool:
        """Exclude the functions that return any type."""
        return not name.startswith(("JSON.parse", "Reflect.", "require", "jest.", "vi."))

    def import_words(self, path: str) -> Sequence[str]:
        aliases = [word for alias in self._finder.list_aliases(path) for word in keys.import_words(alias)]
        return [*super().import_words(path), *aliases]
