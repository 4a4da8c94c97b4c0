"""The base class for a language's resolution rules: module lookup, and the behavior of names and calls."""

import posixpath
from collections.abc import Collection, Mapping, Sequence
from typing import ClassVar, Literal

from cortex.code.form import keys
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.tree_view import TreeView

# The result of a library function. "Subject" means a method's receiver, or a function's first argument.
LibraryResult = Literal[
    "subject",  # the subject itself: `clone`, `unwrap`, `filter`, `bind`
    "last_argument",
    "element",  # an element from iterating the subject: `next`
    "item",  # the subject's item for the key in the next argument, or the default argument: `get`, `pop`
    "elements",  # a list of the subject's elements: `sorted`, `keys`
    "values",  # a list of a mapping's values
    "pairs",  # a list of a mapping's keys and values
    "numbered",  # a list of numbers and elements: `enumerate`
    "zipped",  # a list of tuples with an element of each argument
    "arguments",  # a list of the arguments: `List.of`
    "mapped",  # a list of the results of the function argument: `map`
    "attribute",  # the subject's member that the next argument names: `getattr`
    "type",  # the class of the subject
    "super",  # the receiver, with members looked up in the subject's bases
    "dictionary",  # a mapping of the subject's items and the keyword arguments
    "one_element",  # like `element`, whatever the other arguments are
    "one_value",  # any item of a sequence or value of a mapping
    "keys",  # a list of the keys of a mapping whose iteration yields entries
    "first",  # the first item of a pair
    "second",
    "flat_mapped",  # like `mapped`, but flattened
    "flattened",  # a list of the subject's elements, and of the elements of those that are lists
    "mapped_flattened",  # `mapped` and then `flattened`
    "guarded",  # a container of the subject: `lock`
    "iterator",  # a pointer to an element
    "pointee",  # the target of a smart pointer or iterator; for other values, the subject itself
    "string",
    "number",
    "boolean",
    "character",
    "long",
    "double",
    "promoted",  # the subject as an operand of arithmetic
    "class",  # a description of the subject's class: `getClass`
    "array",  # an array of the subject's elements
    "cursor",  # an `Iterator` over the subject's elements
    "stream",  # a `Stream` of the subject's elements
    "strings",  # a list of strings: `split`
]

# Costs of passing an argument to a parameter. The same type costs 0, and a base class its distance in the hierarchy.
CONVERSION = 20
UNDECIDED = 30
MISMATCH = 1_000

# How to interpret a generic library type's arguments. A `wrapper` is treated as its first argument. For a `function`,
# the last argument is the result. For a `consumer`, all arguments are parameters.
LibraryShape = Literal["wrapper", "pointer", "list", "map", "tuple", "function", "consumer"]


class LanguageRules:
    """Default rules, which each language overrides. An instance covers one state of one tree, so it may cache.

    A module id is a string that the language chooses. By default it is a file path, or a folder path plus a slash.
    """

    # Languages of one family can call each other.
    family: ClassVar[str] = ""
    # The names under which a class binds its constructors.
    constructors: ClassVar[tuple[str, ...]] = ("constructor",)
    # The names through which a method can access its receiver's class.
    own_class_names: ClassVar[frozenset[str]] = frozenset()
    # Any function stored on a class receives the instance as its first argument, wherever it was defined.
    binds_functions: ClassVar[bool] = False
    # Functions that take a class and never instantiate it.
    type_tests: ClassVar[frozenset[str]] = frozenset()
    # A bare name in a method may be a member of the enclosing classes or of their bases.
    implicit_receiver: ClassVar[bool] = False
    # A bare name may also be an extension function of the enclosing classes.
    implicit_extensions: ClassVar[bool] = False
    # Functions can share a name, and a call selects one by the number and types of its arguments.
    overloads: ClassVar[bool] = False
    # A call with the wrong number of arguments does not compile.
    checks_argument_count: ClassVar[bool] = False
    # A call whose only argument is another call may pass all of that call's results.
    spreads_results: ClassVar[bool] = False
    # A method that overrides another has that method's parameter defaults.
    inherits_defaults: ClassVar[bool] = False
    # The result of a library call counts as external if the call involves no type of the tree. See `foreign.py`.
    tracks_outside_types: ClassVar[bool] = False
    # `rate_conversion` returns MISMATCH only if the call cannot compile.
    checks_argument_types: ClassVar[bool] = False
    # A class has only the methods that it and its bases declare, and a bare name in a call means a method.
    has_closed_classes: ClassVar[bool] = False
    # If several bases have a member, the nearest in the hierarchy wins, regardless of declaration order.
    nearest_base_wins: ClassVar[bool] = False
    # The lowering may use `extension`. If False, the resolver skips searching for extensions of each class.
    has_extensions: ClassVar[bool] = True
    # An extension may name its type by an alias.
    extends_aliases: ClassVar[bool] = False
    # A name can be used above its definition.
    hoisting: ClassVar[bool] = True
    # Declared types are trusted. Results are not inferred from bodies, and subclasses are not searched for members.
    static_types: ClassVar[bool] = False
    # The lowering uses `share_scope` or shared namespaces.
    shared_namespaces: ClassVar[bool] = False
    # Code in the namespace `a.b` sees the members of `a`. It always sees those of the root.
    nested_namespaces: ClassVar[bool] = False
    # An unbound function name is looked up in the namespaces of its arguments' classes, as in C++.
    searches_argument_namespaces: ClassVar[bool] = False
    # Parameter defaults may be declared in a prototype instead of the definition.
    has_prototypes: ClassVar[bool] = False
    # Names that a module imports with `import_all` are re-exported.
    exports_wildcards: ClassVar[bool] = True
    # If several wildcard imports provide a public definition, all count, because conditions choose among them.
    merges_wildcards: ClassVar[bool] = False
    # The variable that lists the names that `import_all` imports. Without it, names starting with _ are skipped.
    export_list: ClassVar[str] = ""
    # `import_all` replaces the names that were bound above it.
    wildcards_rebind: ClassVar[bool] = False
    # `mapping.name` reads the item "name".
    items_are_attributes: ClassVar[bool] = False
    # The name of a module's default export. Its uses are searched for only in files that import the module.
    default_export: ClassVar[str] = ""
    # A module that binds this name is imported as that value, as with `module.exports`.
    module_value: ClassVar[str] = ""
    # The names of the object whose members are the global variables.
    global_objects: ClassVar[frozenset[str]] = frozenset()
    # The type through which a tree declares members of that object.
    global_object_type: ClassVar[str] = ""
    # Once an external name has this many parts, its members count as unknown. They may hold objects from the tree.
    outside_name_parts_max: ClassVar[int] = 8
    # The methods that syntax calls implicitly. Keys: `call`, `subscript`, `iterate`, `next`, `enter` and `exit`.
    protocols: ClassVar[Mapping[str, tuple[str, ...]]] = {}
    # External types that carry no information, such as `any`. Use the name that `global_name` or an import gives.
    vague_types: ClassVar[frozenset[str]] = frozenset()
    # The results of external functions (keyed by full name) and external methods (keyed by `.name`).
    library_results: ClassVar[Mapping[str, LibraryResult]] = {}
    # External functions and methods that are known to call their function arguments. Others only possibly call them.
    library_callers: ClassVar[frozenset[str]] = frozenset()
    # If set, only these methods are known to pass their receiver's elements to a function argument.
    element_callers: ClassVar[frozenset[str] | None] = None
    # Generic external types by their last name, and generic functions that return such a type.
    library_types: ClassVar[Mapping[str, LibraryShape]] = {}
    # Like `library_results`, but for members that are read instead of called.
    library_properties: ClassVar[Mapping[str, LibraryResult]] = {}
    # The methods that call a function value, such as `invoke`.
    invoking_methods: ClassVar[frozenset[str]] = frozenset()
    # With `overloads`, a method hides a base method only if their parameters are the same.
    inherits_overloads: ClassVar[bool] = True
    # Functions whose overloads may differ only in a pointer or reference, which the resolver does not track.
    pointer_overloads: ClassVar[frozenset[str]] = frozenset()
    # The separator in specifiers whose last parts may name members of a module instead of files.
    member_separator: ClassVar[str] = ""
    # The specifiers through which a file can import explicitly what `list_auto_imports` provides.
    auto_import_modules: ClassVar[tuple[str, ...]] = ()

    def __init__(self, tree: TreeView) -> None:
        self.tree = tree

    def find_module(self, path: str, specifier: str) -> str | None:
        """Find the module that the file `path` imports as `specifier`, or None if it is outside the tree."""
        return None

    def may_be_inside(self, specifier: str) -> bool:
        """Check whether an unresolved module may still be in the tree. Calls into it then create possible edges."""
        return False

    def module_files(self, module: str) -> Sequence[str]:
        return sorted(self.tree.files_in(module.rstrip("/"))) if module.endswith("/") else [module]

    def find_submodule(self, module: str, name: str) -> str | None:
        return None

    def list_implicit_modules(self, path: str) -> Sequence[str]:
        """List the modules whose members a file can use without an import, such as its Go package."""
        return ()

    def find_global_module(self, path: str, name: str) -> str | None:
        """Find the module that an unbound name refers to, such as a Rust crate."""
        return None

    def find_included_files(self, path: str) -> Collection[str]:
        """Find a file and all files that it includes. The result is empty in languages without `#include`."""
        return ()

    def find_defining_files(self, path: str, name: str) -> Sequence[str]:
        """Find the files that define an unbound name, such as a macro, that `path` can use without an import."""
        return ()

    def has_auto_imports(self, path: str) -> bool:
        """Check whether a framework lets this file use the exports of other files without importing them."""
        return False

    def list_auto_imports(self, path: str, name: str) -> Sequence[tuple[str, str]]:
        """List the modules that may provide an unbound name through a framework, each with its name there."""
        return ()

    def list_default_names(self, path: str) -> Sequence[str]:
        """List the names under which a framework provides this file's default export to other files."""
        return ()

    def global_name(self, name: str) -> str | None:
        """Return the external name for an unbound name. None means unknown, which creates possible edges."""
        return name

    def literal_type_name(self, type_name: str) -> str:
        """Return the external name for the type of a constant or container."""
        return type_name

    def is_outside_class(self, name: str) -> bool:
        """Check whether an external name is a class. Calling a class returns an instance with the same name."""
        return name.rpartition(".")[2][:1].isupper() and not name.startswith("<")

    def is_called_implicitly(self, name: str) -> bool:
        """Check whether the language may run methods of this name without an explicit call."""
        return False

    def can_access(self, user: str, path: str, name: str, flags: Collection[ScopeFlag]) -> bool:
        """Check whether the file `user` may use a definition in the file `path`. This only limits matches by name."""
        return True

    def may_extend(self, path: str, type_path: str) -> bool:
        """Check whether the file `path` may add members to a type that is defined in the file `type_path`."""
        return True

    def is_type_checked(self, path: str) -> bool:
        """Check whether a compiler checks this file's types, although the language does not require static types."""
        return False

    def is_outside_type(self, name: str) -> bool:
        """Check whether an unbound name in an annotation is external, even if `global_name` does not know it."""
        return False

    def is_library_name(self, name: str) -> bool:
        """Check whether an external name belongs to a library, instead of to code that the tree's build generates."""
        return True

    def returns_outside_type(self, name: str) -> bool:
        """Check whether an external function has an external result, whatever its receiver and arguments are."""
        return False

    def may_be_generic(self, name: str) -> bool:
        """Check whether an external member may have its own type parameters. The name is empty if it is unknown."""
        return True

    def find_constant_type(self, name: str) -> str | None:
        """Return the type of an external constant, or "" if that is unknown. Return None if the name is a type."""
        return None

    def find_created_type(self, name: str) -> str | None:
        """Return the library type of which a static method, such as `Instant.now`, returns an instance."""
        return None

    def is_nullable(self, type_name: str) -> bool:
        return True

    def rate_conversion(self, declared: str, passed: str) -> int:
        """Return the cost of passing one external type to a parameter of another, to choose an overload."""
        return CONVERSION

    def import_words(self, path: str) -> Sequence[str]:
        """List the words used to find imports of this file. Every such specifier has one among its last two words."""
        folder, name = posixpath.split(path)
        return [*keys.import_words(posixpath.splitext(name)[0]), *keys.import_words(folder), ""]

    def module_name(self, path: str) -> str:
        return posixpath.splitext(path)[0].replace("/", ".")
