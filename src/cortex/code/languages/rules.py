"""What a language tells the resolver: how its modules are found, and how its names and calls behave."""

import posixpath
from collections.abc import Collection, Mapping, Sequence
from typing import ClassVar, Literal

from cortex.code.form import keys
from cortex.code.languages.tree_view import TreeView

# What a library function returns. Its subject is the receiver of a method, or the first argument of a function.
LibraryResult = Literal[
    "subject",  # the subject itself: `clone`, `unwrap`, `filter`, `bind`
    "last_argument",
    "element",  # what a loop over the subject gives: `next`
    "item",  # the subject's item under the next argument, or the default after that: `get`, `pop`
    "elements",  # a list of what a loop over the subject gives: `sorted`, `keys`
    "values",  # a list of a mapping's values
    "pairs",  # a list of a mapping's keys and values
    "numbered",  # a list of numbers and elements: `enumerate`
    "zipped",  # a list of tuples with an element of each argument
    "arguments",  # a list of the arguments: `List.of`
    "mapped",  # a list of the results of the function among the arguments: `map`
    "attribute",  # the subject's member that the next argument names: `getattr`
    "type",  # the class of the subject
    "super",  # the receiver, seen from the bases of the subject
    "dictionary",  # a mapping of the subject's items and the keyword arguments
    "one_element",  # like `element`, whatever the other arguments are
    "one_value",  # any item of a sequence or value of a mapping
    "keys",  # a list of the keys of a mapping whose loop gives entries
    "first",  # of a pair
    "second",
    "flat_mapped",  # a list of the elements of what `mapped` lists
    "guarded",  # a container of the subject: `lock`
    "iterator",  # a pointer to an element
    "pointee",  # what a smart pointer or an iterator points to; anything else is its own
    "string",
    "number",
]

# What a generic type of a library makes of its arguments. A `wrapper` stands for its first one. The last argument of a
# `function` is its result, while all those of a `consumer` are parameters.
LibraryShape = Literal["wrapper", "pointer", "list", "map", "tuple", "function", "consumer"]


class LanguageRules:
    """The defaults, which a language overrides. An instance serves one state of one tree, so it may cache.

    A module is a string that the language chooses: by default a file's path, or a folder's with a trailing slash.
    """

    # Languages of one family can call each other.
    family: ClassVar[str] = ""
    # The names under which a class binds its constructors.
    constructors: ClassVar[tuple[str, ...]] = ("constructor",)
    # The names by which a method reaches the class of its receiver.
    own_class_names: ClassVar[frozenset[str]] = frozenset()
    # Any function that a class holds takes the instance as its first argument, wherever it was defined.
    binds_functions: ClassVar[bool] = False
    # Functions that take a class and never instantiate it.
    type_tests: ClassVar[frozenset[str]] = frozenset()
    # A bare name in a method may be a member of the enclosing classes or of their bases.
    implicit_receiver: ClassVar[bool] = False
    # It may also be an extension function of those classes.
    implicit_extensions: ClassVar[bool] = False
    # Functions of one name coexist, and a call picks among them by the number and types of its arguments.
    overloads: ClassVar[bool] = False
    # Of the bases that have a member, the one at the least depth counts, whatever their order.
    nearest_base_wins: ClassVar[bool] = False
    # The lowering may use `extension`. Where it never does, looking for the parts of each class is spared.
    has_extensions: ClassVar[bool] = True
    # A name can be used above its definition.
    hoisting: ClassVar[bool] = True
    # A declared type is final: bodies are not read for a result, nor subclasses for a missing member.
    static_types: ClassVar[bool] = False
    # The lowering uses `share_scope` or shared namespaces.
    shared_namespaces: ClassVar[bool] = False
    # Code in the namespace `a.b` sees the members of `a`. It always sees those of the root.
    nested_namespaces: ClassVar[bool] = False
    # A called name that nothing binds is looked up in the namespaces of the arguments' classes.
    searches_argument_namespaces: ClassVar[bool] = False
    # The defaults of parameters may stand in a prototype instead of the definition.
    has_prototypes: ClassVar[bool] = False
    # What a module gets by `import_all` can be imported from it in turn.
    exports_wildcards: ClassVar[bool] = True
    # The variable that lists what `import_all` takes. From a module without it, names that start with _ are left out.
    export_list: ClassVar[str] = ""
    # `import_all` replaces the names that were bound above it.
    wildcards_rebind: ClassVar[bool] = False
    # `mapping.name` reads the item "name".
    items_are_attributes: ClassVar[bool] = False
    # The name of a module's default export. Its uses are only looked for in the files that import the module.
    default_export: ClassVar[str] = ""
    # A module that binds this name is imported as that value, as with `module.exports`.
    module_value: ClassVar[str] = ""
    # The members of an outside name with this many parts are unknown: they may hold objects of the tree.
    outside_name_parts_max: ClassVar[int] = 8
    # The methods behind syntax, for the keys `call`, `subscript`, `iterate`, `next`, `enter` and `exit`.
    protocols: ClassVar[Mapping[str, tuple[str, ...]]] = {}
    # Outside types that say nothing about a value, such as `any`, by the names that `global_name` or imports give.
    vague_types: ClassVar[frozenset[str]] = frozenset()
    # Outside functions by their full name, and methods that the tree does not define as `.name`.
    library_results: ClassVar[Mapping[str, LibraryResult]] = {}
    # Those, named likewise, that certainly call the functions that are passed to them. Any other possibly does.
    library_callers: ClassVar[frozenset[str]] = frozenset()
    # If set, only these methods are known to pass the elements of their receiver to such a function.
    element_callers: ClassVar[frozenset[str] | None] = None
    # Generic outside types by their last name, and functions that return such a type of their type arguments.
    library_types: ClassVar[Mapping[str, LibraryShape]] = {}
    # Like `library_results`, for members that are read and not called.
    library_properties: ClassVar[Mapping[str, LibraryResult]] = {}
    # The methods by which a value of a function type is called.
    invoking_methods: ClassVar[frozenset[str]] = frozenset()
    # With `overloads`: a method hides only that of a base which has the same parameters.
    inherits_overloads: ClassVar[bool] = True
    # What joins the parts of a specifier whose end may name members of a module instead of files.
    member_separator: ClassVar[str] = ""

    def __init__(self, tree: TreeView) -> None:
        self.tree = tree

    def find_module(self, path: str, specifier: str) -> str | None:
        """The module that the file `path` imports by `specifier`; None if it is outside the tree."""
        return None

    def may_be_inside(self, specifier: str) -> bool:
        """Whether a module that was not found may be in the tree all the same. Calls into it give possible edges."""
        return False

    def module_files(self, module: str) -> Sequence[str]:
        """The files whose top-level names are the members of a module."""
        return sorted(self.tree.files_in(module.rstrip("/"))) if module.endswith("/") else [module]

    def find_submodule(self, module: str, name: str) -> str | None:
        """The module `name` inside a module whose files do not bind that name."""
        return None

    def implicit_modules(self, path: str) -> Sequence[str]:
        """The modules whose members a file sees without an import, such as its Go package."""
        return ()

    def find_global_module(self, path: str, name: str) -> str | None:
        """The module that a name stands for where nothing binds it, such as a Rust crate."""
        return None

    def find_included_files(self, path: str) -> Collection[str]:
        """The files whose text is part of a file, itself among them; none in a language without `#include`."""
        return ()

    def find_defining_files(self, path: str, name: str) -> Sequence[str]:
        """The files whose top-level definition of a name a file sees where nothing binds it, such as a macro."""
        return ()

    def global_name(self, name: str) -> str | None:
        """The outside name for a name that nothing binds. None makes it unknown, which gives possible edges."""
        return name

    def literal_type_name(self, type_name: str) -> str:
        """The outside name for the type of a constant or container."""
        return type_name

    def is_outside_class(self, name: str) -> bool:
        """Whether calling an outside name gives an instance that goes by the same name."""
        return name.rpartition(".")[2][:1].isupper() and not name.startswith("<")

    def is_called_implicitly(self, name: str) -> bool:
        """Whether the language runs methods of this name without a call, wherever an instance goes."""
        return False

    def accepts_type(self, declared: str, passed: str) -> bool:
        """For overloads: whether a parameter of one outside type may take an argument of a different one."""
        return True

    def import_words(self, path: str) -> Sequence[str]:
        """Words of which one is among the last two of any specifier that leads to this file."""
        folder, name = posixpath.split(path)
        return [*keys.import_words(posixpath.splitext(name)[0]), *keys.import_words(folder), ""]

    def module_name(self, path: str) -> str:
        """What precedes the qualified names of a file's units in the call graph."""
        return posixpath.splitext(path)[0].replace("/", ".")
