"""The conversions between Java's primitive types and common library types, for choosing an overload."""

from cortex.code.languages.library import split_names
from cortex.code.languages.rules import CONVERSION, MISMATCH, UNDECIDED

# Each primitive type widens to those after it. A `char` widens like a `short`.
_WIDENING = ("byte", "short", "int", "long", "float", "double")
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


def is_primitive(name: str) -> bool:
    return _LITERAL_TYPES.get(name, name) in _BOX_NAMES


def is_factory(owner: str, method: str) -> bool:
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
    if declared not in _WIDENING or passed not in _WIDENING:
        return None
    steps = _WIDENING.index(declared) - _WIDENING.index(passed)
    return steps if steps > 0 else None
