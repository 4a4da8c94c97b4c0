"""Name resolution rules for Java, Kotlin, C#, C and C++."""

import posixpath
import re
from collections.abc import Collection, Sequence
from typing import ClassVar

from cortex.code.form import keys
from cortex.code.form.encoding import Form
from cortex.code.form.expressions import ImportExpr
from cortex.code.form.scopes import ScopeFlag
from cortex.code.languages.library import index_results, split_names
from cortex.code.languages.rules import CONVERSION, MISMATCH, UNDECIDED, LanguageRules
from cortex.code.languages.tree_view import TreeView, count_shared_folders, join_path
from cortex.code.languages.typed import libraries
from cortex.code.languages.typed.libraries import StandardLibrary
from cortex.code.languages.typed.lowering import CONSTRUCTOR

INCLUDED_FILES_MAX = 500
_INCLUDE_FOLDERS = ("", "include", "inc", "src", "lib")
_BUILTIN_TYPES = index_results(
    {
        "string": "string String str",
        "bool": "bool boolean Boolean",
        "char": "char Char Character",
        "int": "int Int Integer Int32 int32_t i32",
        "long": "long Long Int64 int64_t i64",
        "float": "float Float f32",
        "double": "double Double f64",
    }
)
_WIDENING = ("char", "int", "long", "float", "double")
_JAVA_PACKAGE = re.compile(r"(?:[a-z_]\w*\.)*")
_JAVA_LIMITS = split_names("MAX_VALUE MIN_VALUE NaN POSITIVE_INFINITY NEGATIVE_INFINITY")
# Assertion libraries take any value, and return their own wrapper for it.
_JAVA_ASSERTIONS = ("assertThat", "assertWithMessage")

# Each primitive type widens to those after it. A `char` widens like a `short`.
_JAVA_WIDENING = ("byte", "short", "int", "long", "float", "double")
_BOXES = {"Byte": "byte", "Short": "short", "Integer": "int", "Long": "long", "Float": "float", "Double": "double",
          "Character": "char", "Boolean": "boolean"}  # fmt: skip
_BOX_NAMES = {primitive: box for box, primitive in _BOXES.items()}
_LITERAL_TYPES = {"string": "String", "str": "String", "bool": "boolean"}
_VALUE_TYPES = "Charset Duration FileTime Instant LocalDate LocalDateTime LocalTime OffsetDateTime ZonedDateTime"
# Classes whose static methods with these prefixes return an instance of the class.
_FACTORY_TYPES = split_names(f"{_VALUE_TYPES} BigDecimal BigInteger ByteBuffer CharBuffer Path Pattern URI UUID ZoneId")
_FACTORY_PREFIXES = ("of", "from", "now", "parse", "valueOf", "forName", "defaultCharset", "systemDefault", "wrap",
                     "allocate", "compile", "create", "randomUUID")  # fmt: skip
# The supertypes of each type, nearest first, without `_MARKERS`.
_SUPERTYPES = {
    name: supertypes.split()
    for names, supertypes in {
        "Byte Short Integer Long Float Double BigInteger BigDecimal AtomicInteger AtomicLong": "Number",
        "String": "CharSequence",
        "StringBuilder StringBuffer": "CharSequence Appendable",
        "ArrayList": "AbstractList List AbstractCollection Collection Iterable",
        "LinkedList": "AbstractList List Deque Queue AbstractCollection Collection Iterable",
        "ArrayDeque": "Deque Queue AbstractCollection Collection Iterable",
        "LinkedHashSet": "HashSet AbstractSet Set AbstractCollection Collection Iterable",
        "HashSet EnumSet": "AbstractSet Set AbstractCollection Collection Iterable",
        "TreeSet": "NavigableSet SortedSet AbstractSet Set AbstractCollection Collection Iterable",
        "SortedSet": "Set Collection Iterable",
        "Deque": "Queue Collection Iterable",
        "List Set Queue": "Collection Iterable",
        "Collection Path": "Iterable",
        "ListIterator": "Iterator",
        "LinkedHashMap": "HashMap AbstractMap Map",
        "HashMap EnumMap IdentityHashMap": "AbstractMap Map",
        "TreeMap": "NavigableMap SortedMap AbstractMap Map",
        "ConcurrentHashMap": "ConcurrentMap AbstractMap Map",
        "SortedMap ConcurrentMap": "Map",
        "Properties": "Hashtable Dictionary Map",
        "Class": "Type AnnotatedElement GenericDeclaration",
        "ParameterizedType GenericArrayType WildcardType": "Type",
        "StringReader BufferedReader InputStreamReader FilterReader CharArrayReader": "Reader Readable",
        "Reader": "Readable",
        "StringWriter BufferedWriter PrintWriter OutputStreamWriter": "Writer Appendable",
        "Writer": "Appendable",
        "ByteArrayInputStream FileInputStream FilterInputStream": "InputStream",
        "BufferedInputStream": "FilterInputStream InputStream",
        "ByteArrayOutputStream FileOutputStream FilterOutputStream": "OutputStream",
        "IllegalArgumentException IllegalStateException": "RuntimeException Exception Throwable",
        "RuntimeException IOException": "Exception Throwable",
        "Exception": "Throwable",
        """array Boolean Character Number CharSequence Appendable Iterable Iterator Enumeration Map Entry Stream
        Optional Comparator Type File URI URL UUID Pattern Charset Locale Date InputStream OutputStream
        Throwable FileTime Serializable Closeable AutoCloseable Cloneable Comparable""": "",
    }.items()
    for name in names.split()
}
_MARKERS = split_names("Comparable Serializable Cloneable Closeable AutoCloseable Flushable RandomAccess BaseStream")
_FINAL_TYPES = _BOXES.keys() | split_names(
    f"array String StringBuilder Class Optional URI URL UUID Pattern Locale {_VALUE_TYPES}"
)
# Java tries subtypes and widening first, and boxing only if no overload fits without it.
_SUBTYPE = 10
_BOXING = 25
_UNBOXING = UNDECIDED + 2


def _is_primitive(name: str) -> bool:
    return _LITERAL_TYPES.get(name, name) in _BOX_NAMES


def _is_factory(owner: str, method: str) -> bool:
    return owner in _FACTORY_TYPES and method.startswith(_FACTORY_PREFIXES)


def rate_conversion(declared: str, passed: str) -> int:
    """Return the cost of passing a value of one library type to a parameter of another."""
    declared = _LITERAL_TYPES.get(declared, declared)
    passed = _LITERAL_TYPES.get(passed, passed)
    if declared == passed:
        return 0
    if declared in _BOX_NAMES:
        steps = _count_widening_steps(declared, _BOXES.get(passed, passed))
        return MISMATCH if steps is None else steps + (_UNBOXING if passed in _BOXES else _SUBTYPE)
    if passed in _BOX_NAMES:
        cost = rate_conversion(declared, _BOX_NAMES[passed])
        return MISMATCH if cost == MISMATCH else _BOXING + bool(cost)
    if declared in _FINAL_TYPES and (declared, passed) != ("Optional", "list"):
        return MISMATCH
    if declared in _MARKERS or passed not in _SUPERTYPES:
        # The library tables say `list` for any collection, stream or optional.
        return CONVERSION + (passed == "list" and declared not in ("List", "Collection", "Set"))
    supertypes = _SUPERTYPES[passed]
    return _SUBTYPE + supertypes.index(declared) if declared in supertypes else MISMATCH


def _count_widening_steps(declared: str, passed: str) -> int | None:
    if declared == passed:
        return 0
    passed = "short" if passed == "char" else passed
    if declared not in _JAVA_WIDENING or passed not in _JAVA_WIDENING:
        return None
    steps = _JAVA_WIDENING.index(declared) - _JAVA_WIDENING.index(passed)
    return steps if steps > 0 else None


class TypedRules(LanguageRules):
    """Rules shared by the statically typed languages. Each subclass sets `library`, which fills the library tables."""

    library: ClassVar[StandardLibrary]
    # Methods that the language or its library may call implicitly on any instance.
    implicit_methods: ClassVar[frozenset[str]] = frozenset()

    constructors: ClassVar[tuple[str, ...]] = (CONSTRUCTOR,)
    implicit_receiver = True
    overloads = True
    checks_argument_count = True
    static_types = True
    shared_namespaces = True
    exports_wildcards = False

    def __init_subclass__(cls) -> None:
        cls.library_types = index_results(cls.library.types)
        cls.library_results = index_results(cls.library.results)
        cls.library_properties = index_results(cls.library.properties)
        cls.element_callers = frozenset(cls.library.element_callers.split())
        cls.library_callers = cls.element_callers.union(cls.library.other_callers.split())

    def global_name(self, name: str) -> str | None:
        """Treat a name as unknown if the tree defines it anywhere, because the resolver may have missed it."""
        is_standard = name in self.library_types or name in _BUILTIN_TYPES
        return name if is_standard or not self.tree.files_mentioning(keys.DEFINITION + name) else None

    def literal_type_name(self, type_name: str) -> str:
        return _BUILTIN_TYPES.get(type_name, type_name)

    def rate_conversion(self, declared: str, passed: str) -> int:
        declared = self.literal_type_name(declared)
        passed = self.literal_type_name(passed)
        if declared == passed:
            return 0
        return CONVERSION if self.accepts_type(declared, passed) else MISMATCH

    def accepts_type(self, declared: str, passed: str) -> bool:
        if declared in _WIDENING and passed in _WIDENING:
            return _WIDENING.index(passed) < _WIDENING.index(declared)
        if passed in ("string", "char*"):
            return declared in ("string", "CharSequence", "Comparable", "string_view", "ReadOnlySpan")
        if "array" in (declared, passed):
            return declared in self.library_types or passed == "Array"
        return declared not in ("string", "char*", "bool") and passed != "bool"

    def is_outside_class(self, name: str) -> bool:
        return name[:1].isupper() and "." not in name

    def is_called_implicitly(self, name: str) -> bool:
        return name in self.implicit_methods or name.startswith(("operator", "~"))


class JvmRules(TypedRules):
    """Rules for Java and Kotlin, which share packages."""

    family = "jvm"
    library = libraries.JVM
    tracks_outside_types = True
    checks_argument_types = True
    has_closed_classes = True
    vague_types = frozenset({"Object", "Any"})
    protocols: ClassVar = {"call": ("invoke",), "iterate": ("iterator",), "next": ("next",)}
    invoking_methods = frozenset({"invoke", "apply", "accept", "test", "get", "call"})
    implicit_methods = frozenset(
        {"toString", "equals", "hashCode", "compareTo", "iterator", "close", "contains", "set"}
        | {"getValue", "setValue", "provideDelegate", "plusAssign", "minusAssign", "unaryPlus", "unaryMinus"}
    )

    def find_global_module(self, path: str, name: str) -> str | None:
        """Find the Kotlin file for a class such as `ToolsKt`, which is Java's name for the top level of `Tools.kt`."""
        if not name.endswith("Kt"):
            return None
        file = name.removesuffix("Kt") + ".kt"
        return find_nearest(path, [*self.tree.files_named(file), *self.tree.files_named(file[0].lower() + file[1:])])

    def find_module(self, path: str, specifier: str) -> str | None:
        return self.find_global_module(path, specifier.rpartition(".")[2])

    def is_outside_class(self, name: str) -> bool:
        return super().is_outside_class(name.rpartition(".")[2])

    def can_access(self, user: str, path: str, name: str, flags: Collection[ScopeFlag]) -> bool:
        return user == path or "private" not in flags

    def is_library_name(self, name: str) -> bool:
        """Treat a class as generated if it is in a package of the tree. An unimported one may be too."""
        package = _JAVA_PACKAGE.match(name)
        if package and package[0] and name[package.end() :][:1].isupper():
            return not self.tree.files_mentioning(keys.NAMESPACE + package[0][:-1])
        first = name.partition(".")[0]
        return first in libraries.JAVA_CLASSES or first in self.library_types or first in _BUILTIN_TYPES

    def returns_outside_type(self, name: str) -> bool:
        return name.rpartition(".")[2].startswith(_JAVA_ASSERTIONS)

    def find_constant_type(self, name: str) -> str | None:
        owner, _, last = name.rpartition(".")
        owner = keys.get_last_word(owner)
        if not owner[:1].isupper() or not (last.isupper() or last[:1].islower() or last in _JAVA_LIMITS):
            return None
        if owner == "StandardCharsets":
            return "Charset"
        return self.literal_type_name(owner) if last in _JAVA_LIMITS and owner in _BUILTIN_TYPES else ""

    def find_created_type(self, name: str) -> str | None:
        owner, _, method = name.rpartition(".")
        return owner if _is_factory(keys.get_last_word(owner), method) else None

    def is_nullable(self, type_name: str) -> bool:
        return not _is_primitive(type_name)

    def rate_conversion(self, declared: str, passed: str) -> int:
        # Kotlin's `Int` and `Char` are Java's primitive types.
        declared, passed = (name.lower() if name in ("Int", "Char") else name for name in (declared, passed))
        return rate_conversion(declared, passed)


class KotlinRules(JvmRules):
    """Rules for Kotlin, which can also call extension functions without a receiver."""

    implicit_extensions = True
    inherits_defaults = True
    tracks_outside_types = False
    checks_argument_types = False
    has_closed_classes = False
    rate_conversion = TypedRules.rate_conversion


class CSharpRules(TypedRules):
    """Rules for C#. All projects in a tree share their namespaces."""

    family = "dotnet"
    library = libraries.DOTNET
    inherits_defaults = True
    nested_namespaces = True
    vague_types = frozenset({"Object", "dynamic"})
    protocols: ClassVar = {"iterate": ("GetEnumerator",)}
    invoking_methods = frozenset({"Invoke"})
    implicit_methods = frozenset(
        {"ToString", "Equals", "GetHashCode", "CompareTo", "GetEnumerator", "Dispose", "Deconstruct"}
    )


class CppRules(TypedRules):
    """Rules for C++. The build's include paths are unknown, so the nearest header with a matching path is used."""

    family = "c"
    library = libraries.CPP
    has_prototypes = True
    searches_argument_namespaces = True
    nested_namespaces = True
    protocols: ClassVar = {"call": ("operator()",), "dereference": ("operator->",)}
    implicit_methods = frozenset({"begin", "end"})

    def __init__(self, tree: TreeView) -> None:
        super().__init__(tree)
        self._closure: tuple[str, set[str]] = "", set()
        self._includes: dict[str, list[str]] = {}

    def find_module(self, path: str, specifier: str) -> str | None:
        may_be_system = specifier.startswith("<") and "/" not in specifier
        specifier = specifier.strip("<>")
        sibling = join_path(posixpath.dirname(path), specifier)
        if self.tree.has_file(sibling):
            return sibling
        candidates = self.tree.files_named(posixpath.basename(specifier)) if "." in specifier else ()
        if may_be_system:
            # `<poll.h>` is not `adapters/poll.h`.
            candidates = [
                file for file in candidates if posixpath.basename(posixpath.dirname(file)) in _INCLUDE_FOLDERS
            ]
        return find_nearest(path, [file for file in candidates if f"/{file}".endswith(f"/{specifier}")])

    def find_included_files(self, path: str) -> Collection[str]:
        if self._closure[0] != path:
            files = [path]
            seen = {path}
            for file in files:
                if len(files) < INCLUDED_FILES_MAX:
                    fresh = [header for header in self._list_includes(file) if header not in seen]
                    seen.update(fresh)
                    files.extend(fresh)
            self._closure = path, seen
        return self._closure[1]

    def _list_includes(self, path: str) -> list[str]:
        if path not in self._includes:
            form = Form(encoded) if (encoded := self.tree.read_form(path)) else None
            imports = map(form.expression, form.list_by_key(keys.IMPORTS)) if form else ()
            headers = [self.find_module(path, one.specifier) for one in imports if isinstance(one, ImportExpr)]
            self._includes[path] = [header for header in headers if header]
        return self._includes[path]


class CRules(CppRules):
    """Rules for C, which has no constructors."""

    constructors = ()


def find_nearest(path: str, files: Sequence[str]) -> str | None:
    return min(files, key=lambda file: (-count_shared_folders(path, file), len(file), file), default=None)
