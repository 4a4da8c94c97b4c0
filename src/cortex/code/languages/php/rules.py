"""Name resolution rules for PHP. Names resolve by namespace, regardless of a file's location or how it is loaded."""

from cortex.code.languages.library import index_results, split_names
from cortex.code.languages.rules import LanguageRules
from cortex.code.languages.tree_view import join_path, list_ancestors

# Methods that the language calls through its own interfaces.
_STANDARD_METHODS = split_names(
    "count getIterator jsonSerialize offsetExists offsetGet offsetSet offsetUnset current key next rewind valid"
)


class PhpRules(LanguageRules):
    """Resolution rules for PHP. A module is a file that is included by its path."""

    family = "php"
    constructors = ("__construct",)
    shared_namespaces = True
    protocols = {"call": ("__invoke",), "subscript": ("offsetGet",), "iterate": ("getIterator",)}
    vague_types = frozenset({"Closure", "stdClass", "Throwable"})
    library_results = index_results(
        {
            "subject": "array_filter array_reverse array_slice array_unique Closure.fromCallable",
            "values": "array_values",
            "element": "array_pop array_shift reset end current",
            "mapped": "array_map",
        }
    )
    library_callers = split_names("""
        array_map array_filter array_reduce array_walk usort uasort uksort call_user_func call_user_func_array
        preg_replace_callback
    """)

    def find_module(self, path: str, specifier: str) -> str | None:
        if "/" not in specifier:
            return None
        files = (join_path(folder, specifier) for folder in list_ancestors(path))
        return next(filter(self.tree.has_file, files), None)

    def global_name(self, name: str) -> str | None:
        return None if name.startswith("$") else name

    def is_called_implicitly(self, name: str) -> bool:
        return name in _STANDARD_METHODS or (name.startswith("__") and name not in self.constructors)
