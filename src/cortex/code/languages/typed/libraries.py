"""Standard library containers and functions that the resolver tracks types through."""

from collections.abc import Mapping
from typing import NamedTuple

from cortex.code.languages.library import split_names
from cortex.code.languages.rules import LibraryResult, LibraryShape


class StandardLibrary(NamedTuple):
    """The library tables of `LanguageRules`, with the names for each entry in one space-separated string."""

    types: Mapping[LibraryShape, str]
    results: Mapping[LibraryResult, str]
    properties: Mapping[LibraryResult, str]
    element_callers: str
    other_callers: str


# The name of a special member: the value of a number after Java has unboxed and widened it for arithmetic.
PROMOTED = "<promoted>"
# Common classes of the JDK that a file uses without an import, or through a wildcard import.
JAVA_CLASSES = split_names(
    """Appendable Arrays BigDecimal BigInteger BufferedReader Byte ByteBuffer CharSequence Collections Date Exception
    File Files IOException InputStream Locale Matcher Math Number Objects OutputStream Path Paths Pattern PrintWriter
    Process Random Reader Runtime RuntimeException Short StringBuffer StringBuilder StringWriter System Thread Throwable
    URI URL UUID Writer"""
)

JVM = StandardLibrary(
    types={
        "list": """List ArrayList LinkedList Set HashSet LinkedHashSet TreeSet SortedSet EnumSet Collection Iterable
            Iterator ListIterator Enumeration Queue Deque ArrayDeque PriorityQueue Stack Stream Optional Future
            CompletableFuture ThreadLocal
            AtomicReference WeakReference ImmutableList ImmutableSet Array Sequence MutableList MutableSet
            MutableCollection listOf mutableListOf emptyList setOf mutableSetOf arrayListOf filterIsInstance""",
        "map": """Map HashMap LinkedHashMap TreeMap SortedMap EnumMap ConcurrentMap ConcurrentHashMap ImmutableMap
            MutableMap mapOf mutableMapOf hashMapOf""",
        "tuple": "Entry Pair Triple Class",
        "function": "Function BiFunction Supplier Callable",
        "consumer": "Consumer BiConsumer Predicate BiPredicate UnaryOperator",
    },
    results={
        "subject": """.append .filter .filterNot .filterNotNull .sorted .sortedBy .distinct .limit .skip
            .peek .findFirst .findAny .reversed .subList .take .drop .onEach .orEmpty .toMutableMap
            java.util.Objects.requireNonNull requireNotNull checkNotNull Objects.requireNonNull""",
        "stream": ".stream .parallelStream java.util.Arrays.stream Arrays.stream",
        "cursor": ".iterator .listIterator",
        "array": ".toArray",
        "class": ".getClass",
        "one_element": """.next .orElse .orElseGet .orElseThrow .poll .pop .getFirst .getLast .first .last .single .find
            .firstOrNull .lastOrNull .singleOrNull .maxByOrNull .minByOrNull .removeLast .removeFirst""",
        "one_value": ".get .getOrDefault .getOrNull .getOrPut .getOrElse .computeIfAbsent",
        "elements": ".entrySet .toList .toSet .toMutableList .asSequence",
        "values": ".values",
        "keys": ".keySet",
        "first": ".getKey",
        "second": ".getValue",
        "numbered": ".withIndex",
        "arguments": """java.util.List.of List.of java.util.Set.of Set.of java.util.Optional.of Optional.of .ofNullable
            .asList .singletonList listOf mutableListOf listOfNotNull setOf arrayOf sequenceOf""",
        "mapped": ".map .mapNotNull .thenApply",
        "flat_mapped": ".flatMap .thenCompose",
        "string": """.toString .name .substring .trim .toLowerCase .toUpperCase .joinToString String.format
            String.valueOf String.join string.replace String.replace Class.getName Class.getSimpleName
            Class.getCanonicalName""",
        "number": """.size .length .indexOf .lastIndexOf .hashCode .intValue .shortValue .byteValue .ordinal .compareTo
            Integer.parseInt""",
        "boolean": ".equals .isEmpty .contains .containsKey .startsWith .endsWith .booleanValue .hasNext",
        "character": ".charAt",
        "long": ".longValue Long.parseLong System.currentTimeMillis System.nanoTime",
        "double": ".doubleValue Double.parseDouble",
    },
    properties={
        "values": "values",
        "keys": "keys",
        "elements": "entries",
        "first": "key first",
        "second": "value second",
        "number": "length",
        "promoted": PROMOTED,
    },
    element_callers=""".forEach .map .flatMap .filter .anyMatch .allMatch .noneMatch .peek .ifPresent .removeIf
        .mapToInt .mapToLong .mapToDouble .thenApply .thenAccept .thenCompose .mapNotNull .filterNot .any .all .none
        .count .find .first .last .firstOrNull .lastOrNull .sortedBy .groupBy .associate .associateBy .associateWith
        .sumOf .maxOf .maxByOrNull .minByOrNull .onEach .partition .joinToString .takeWhile .mapValues""",
    other_callers=""".orElseGet .computeIfAbsent .sort .sorted .reduce .fold .getOrPut .forEachIndexed repeat
        buildString""",
)

DOTNET = StandardLibrary(
    types={
        "wrapper": "Task ValueTask Nullable GetService GetRequiredService GetComponent Deserialize",
        "list": """List IList IReadOnlyList IEnumerable IAsyncEnumerable IQueryable ICollection IReadOnlyCollection
            HashSet ISet Queue Stack LinkedList Span ReadOnlySpan ImmutableArray ImmutableList DbSet OfType Cast""",
        "map": "Dictionary IDictionary IReadOnlyDictionary SortedDictionary ConcurrentDictionary",
        "tuple": "KeyValuePair Tuple ValueTuple",
        "function": "Func",
        "consumer": "Action Predicate EventHandler",
    },
    results={
        "subject": ".ConfigureAwait .GetAwaiter .GetResult",
        "elements": """.Where .OrderBy .OrderByDescending .ThenBy .Distinct .Skip .Take .Concat .Union .Except .ToList
            .ToArray .ToListAsync .AsEnumerable""",
        "one_element": """.First .FirstOrDefault .Last .LastOrDefault .Single .SingleOrDefault .ElementAt .Find .Dequeue
            .Pop .Peek""",
        "one_value": ".GetValueOrDefault .GetOrAdd",
        "mapped": ".Select",
        "flat_mapped": ".SelectMany",
        "string": ".ToString string.Format string.Join",
    },
    properties={
        "values": "Values",
        "keys": "Keys",
        "first": "Key Item1",
        "second": "Value Item2",
        "number": "Count Length",
    },
    element_callers=""".Where .Select .SelectMany .Any .All .Count .Sum .Min .Max .First .FirstOrDefault .Last .Single
        .SingleOrDefault .OrderBy .OrderByDescending .ThenBy .GroupBy .ToDictionary .ForEach .Find .RemoveAll""",
    other_callers="Task.Run .Aggregate .GetOrAdd .Sort",
)

CPP = StandardLibrary(
    types={
        "wrapper": "function atomic",
        "pointer": "unique_ptr shared_ptr weak_ptr optional",
        "list": "vector list deque set unordered_set multiset array span queue stack priority_queue initializer_list",
        "map": "map unordered_map multimap",
        "tuple": "pair tuple",
    },
    results={
        "subject": "std.move std.forward .lock .load",
        "one_element": ".get .release .value .front .back .top",
        "one_value": ".at",
        "iterator": ".begin .rbegin .cbegin .find .lower_bound",
        "string": ".c_str .substr std.string std.to_string",
        "number": ".size .length strlen",
    },
    properties={"first": "first", "second": "second", "pointee": "->"},
    element_callers="",
    other_callers="""qsort bsearch atexit pthread_create pthread_once std.sort std.for_each std.transform std.find_if
        std.any_of std.all_of std.remove_if std.thread std.async""",
)
