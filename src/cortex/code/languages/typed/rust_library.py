"""Rust's standard library: the signatures that types are tracked through.

A signature is `parameters -> result`, without `self`. `Fn[A, R]` is a closure from `A` to `R`, and `Iter[T]` is
anything that yields `T`. A single capital letter is a type variable, and `X` is the call's first type argument. `_` is
a type that later code decides. A function that is not listed may return any type that is passed to it.
"""

from collections.abc import Mapping

from cortex.code.languages.library import index_results, split_names
from cortex.code.languages.typed.libraries import StandardLibrary

STANDARD_CRATES = split_names("std core alloc")
INTEGERS = split_names("u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 isize")
PRELUDE = INTEGERS | split_names(
    """f32 f64 bool char str String Vec Box Option Result Some None Ok Err drop Clone Copy Send Sync Sized Unpin Drop Fn
    FnMut FnOnce AsRef AsMut From Into TryFrom TryInto Default Iterator IntoIterator FromIterator Extend ToOwned
    ToString DoubleEndedIterator ExactSizeIterator PartialEq Eq PartialOrd Ord Future"""
)
# These are treated as the type that they point to.
POINTERS = split_names(
    """Box Arc Rc Pin Cow Ref RefMut MutexGuard RwLockReadGuard RwLockWriteGuard Lazy LazyLock LazyCell ManuallyDrop
    AssertUnwindSafe Future BoxFuture LocalBoxFuture Deref DerefMut"""
)
DEREFERENCED = {"Vec": "array", "String": "str", "PathBuf": "Path", "OsString": "OsStr", "CString": "CStr"}
SUPERTRAITS = {
    "Error": ("Display", "Debug"),
    "BufRead": ("Read",),
    "DoubleEndedIterator": ("Iterator",),
    "ExactSizeIterator": ("Iterator",),
    "FusedIterator": ("Iterator",),
    "Copy": ("Clone",),
    "Eq": ("PartialEq",),
    "PartialOrd": ("PartialEq",),
    "Ord": ("PartialOrd", "PartialEq"),
}
# The associated types through which a trait of another crate can return a type of the tree.
ASSOCIATED_TYPES = (
    "Item",
    "IntoIter",
    "Output",
    "Target",
    "Error",
    "Err",
    "Owned",
    "Value",
    "Ok",
    "Response",
    "Future",
)
# The results of standard macros.
MACRO_RESULTS = index_results(
    {
        "String": "format",
        "str": "concat stringify env include_str file module_path",
        "bool": "matches cfg",
        "u32": "line column",
        "Arguments": "format_args",
        "Result": "write writeln",
    }
)

# The types that share a table in `METHODS`. The table's name lists its type variables.
FAMILIES = index_results(
    {
        "Option[T]": "Option",
        "Result[T, E]": "Result",
        "List[T]": "Vec VecDeque LinkedList array",
        "Set[T]": "HashSet BTreeSet BinaryHeap IndexSet FxHashSet AHashSet",
        "Map[K, V]": "HashMap BTreeMap IndexMap FxHashMap AHashMap",
        "Entry[K, V]": "MapEntry",
        "Iter[T]": "Iter IterMut IntoIter Drain Iterator IntoIterator DoubleEndedIterator ExactSizeIterator",
        "Range[T]": "Range RangeInclusive RangeFrom",
        "Cell[T]": "RefCell Cell",
        "Once[T]": "OnceCell OnceLock",
        "Lock[T]": "Mutex RwLock",
        "Weak[T]": "Weak",
        "Key[T]": "LocalKey",
        "Conversion[T]": "Into AsRef AsMut Borrow BorrowMut",
        "Text[()]": "str String",
        "Path[()]": "Path PathBuf",
        "Formatter[()]": "Formatter DebugBuilder",
    }
)
_ITERATOR = {
    "-> Iter[T]": """into_iter rev skip take step_by peekable by_ref cloned copied fuse cycle chain collect
        sorted unique dedup""",
    "Fn[T, bool] -> Iter[T]": "filter take_while skip_while inspect",
    "Fn[T, U] -> Iter[U]": "map",
    "Fn[T, Iter[U]] -> Iter[U]": "filter_map flat_map map_while",
    "-> Option[T]": "next next_back nth nth_back last peek peek_mut min max next_if_eq",
    "Fn[T, U] -> Option[T]": "find rfind next_if min_by_key max_by_key",
    "Fn[T, T, U] -> Option[T]": "min_by max_by reduce",
    "Fn[T, U] -> U": "find_map for_each try_for_each",
    "Fn[T, U] -> bool": "any all",
    "Fn[T, U] -> Option[usize]": "position rposition",
    "Fn[T, U] -> (Iter[T], Iter[T])": "partition",
    "U, Fn[U, T, U] -> U": "fold rfold",
    "U, Fn[U, T, R] -> R": "try_fold",
    "-> Iter[(usize, T)]": "enumerate",
    "Iter[U] -> Iter[(T, U)]": "zip",
    "-> Iter[Item[T]]": "flatten",
    "-> usize": "count len",
    "-> (usize, Option[usize])": "size_hint",
}
_COLLECTION = {
    "-> usize": "len capacity",
    "-> bool": "is_empty contains contains_key starts_with ends_with is_subset is_superset is_disjoint",
    "-> ()": "clear reserve truncate shrink_to_fit",
}
_SEQUENCE = {
    "-> Iter[T]": "iter iter_mut into_iter drain",
    "Iter[T] -> ()": "extend extend_from_slice append",
    "T -> ()": "push push_back push_front",
    "Fn[T, U] -> ()": "retain retain_mut sort_by_key sort_unstable_by_key sort_by_cached_key dedup_by_key",
}
METHODS: Mapping[str, Mapping[str, str]] = {
    "Option": {
        "-> T": "unwrap expect unwrap_or_default unwrap_unchecked",
        "T -> T": "unwrap_or insert get_or_insert",
        "Fn[T] -> T": "unwrap_or_else get_or_insert_with",
        "-> Option[T]": "as_ref as_mut take cloned copied replace or xor or_else",
        "-> Option[Target[T]]": "as_deref as_deref_mut",
        "Fn[T, U] -> Option[T]": "filter inspect take_if",
        "Fn[T, U] -> Option[U]": "map",
        "Fn[T, U] -> U": "and_then",
        "U -> U": "and",
        "U, Fn[T, U] -> U": "map_or",
        "Fn[U], Fn[T, U] -> U": "map_or_else",
        "E -> Result[T, E]": "ok_or",
        "Fn[E] -> Result[T, E]": "ok_or_else",
        "Fn[T, U] -> bool": "is_some_and is_none_or",
        "-> bool": "is_some is_none",
        "-> Iter[T]": "iter iter_mut into_iter",
        "-> Option[Item[T]]": "flatten",
        "-> Result[Option[Item[T]], _]": "transpose",
        "Option[U] -> Option[(T, U)]": "zip",
    },
    "Result": {
        "-> T": "unwrap expect unwrap_or_default",
        "T -> T": "unwrap_or",
        "Fn[E, T] -> T": "unwrap_or_else",
        "-> E": "unwrap_err expect_err",
        "-> Result[T, E]": "as_ref as_mut cloned copied",
        "-> Option[T]": "ok",
        "-> Option[E]": "err",
        "Fn[T, U] -> Result[U, E]": "map",
        "Fn[E, U] -> Result[T, U]": "map_err",
        "Fn[T, Iter[U]] -> Result[U, E]": "and_then",
        "Fn[E, U] -> Result[T, _]": "or_else",
        "Fn[T, U] -> Result[T, E]": "inspect",
        "Fn[E, U] -> Result[T, E]": "inspect_err",
        "U, Fn[T, U] -> U": "map_or",
        "Fn[E, U], Fn[T, U] -> U": "map_or_else",
        "Fn[T, U] -> bool": "is_ok_and",
        "Fn[E, U] -> bool": "is_err_and",
        "-> bool": "is_ok is_err",
        "-> Iter[T]": "iter into_iter",
        "-> Option[Result[Item[T], E]]": "transpose",
    },
    "List": {
        **_SEQUENCE,
        **_COLLECTION,
        "-> Option[T]": "first first_mut last last_mut pop pop_front pop_back front front_mut back back_mut",
        "I -> Option[Index[T, I]]": "get get_mut",
        "I -> Index[T, I]": "get_unchecked get_unchecked_mut",
        "usize, T -> ()": "insert resize",
        "-> Vec[T]": "to_owned to_vec into_vec split_off repeat",
        "-> array[T]": "as_slice as_mut_slice into_boxed_slice",
        "-> Iter[array[T]]": "chunks chunks_mut chunks_exact windows",
        "-> (array[T], array[T])": "split_at split_at_mut",
        "-> Option[(T, array[T])]": "split_first split_last",
        "Fn[T, T, U] -> ()": "sort_by sort_unstable_by dedup_by",
        "Fn[T, U] -> Result[usize, usize]": "binary_search_by",
        "U, Fn[T, U] -> Result[usize, usize]": "binary_search_by_key",
        "-> T": "swap_remove",
    },
    "Set": {
        **_SEQUENCE,
        **_COLLECTION,
        "T -> bool": "insert",
        "-> Option[T]": "get take first last pop peek pop_first pop_last",
    },
    "Map": {
        **_COLLECTION,
        "-> Option[V]": "get get_mut remove",
        "K, V -> Option[V]": "insert",
        "K -> MapEntry[K, V]": "entry",
        "-> Iter[(K, V)]": "iter iter_mut into_iter drain range",
        "-> Iter[K]": "keys into_keys",
        "-> Iter[V]": "values values_mut into_values",
        "Iter[(K, V)] -> ()": "extend",
        "Fn[K, V, U] -> ()": "retain",
    },
    "Entry": {
        "V -> V": "or_insert or_default",
        "Fn[V] -> V": "or_insert_with",
        "Fn[V, U] -> MapEntry[K, V]": "and_modify",
    },
    "Iter": _ITERATOR,
    "Range": {**_ITERATOR, "-> bool": "contains is_empty", "-> T": "start end"},
    "Cell": {"-> T": "borrow borrow_mut get get_mut take replace into_inner", "T -> ()": "set"},
    "Once": {"-> Option[T]": "get get_mut take into_inner", "Fn[T] -> T": "get_or_init"},
    "Lock": {"-> Result[T, PoisonError[T]]": "lock try_lock read write get_mut into_inner"},
    # The locks of other crates, such as tokio and parking_lot, cannot be poisoned.
    "OtherLock": {"-> T": "lock read write get_mut into_inner blocking_lock"},
    "Weak": {"-> Option[T]": "upgrade"},
    "Key": {"Fn[T, U] -> U": "with"},
    "Conversion": {"-> T": "into as_ref as_mut borrow borrow_mut"},
    "Text": {
        **_COLLECTION,
        "-> str": "as_str trim trim_start trim_end trim_matches trim_start_matches trim_end_matches",
        "-> String": """to_owned into_owned to_lowercase to_uppercase to_ascii_lowercase to_ascii_uppercase replace
            replacen repeat""",
        "-> Iter[str]": "lines split rsplit splitn rsplitn split_whitespace split_terminator matches",
        "-> Option[str]": "get strip_prefix strip_suffix",
        "-> Option[(str, str)]": "split_once rsplit_once",
        "-> Option[usize]": "find rfind",
        "-> Iter[char]": "chars",
        "-> Iter[(usize, char)]": "char_indices",
        "-> Iter[u8]": "bytes",
        "-> array[u8]": "as_bytes",
        "-> Vec[u8]": "into_bytes",
        "-> Result[X, _]": "parse",
        "U -> ()": "push push_str insert insert_str extend",
    },
    "Formatter": {
        "-> DebugBuilder": "debug_struct debug_tuple debug_list debug_set debug_map field entry entries",
        "-> Result[(), ()]": "finish finish_non_exhaustive write_str write_fmt pad",
    },
    "Path": {
        "-> PathBuf": "to_owned join to_path_buf with_extension with_file_name",
        "-> Path": "as_path",
        "-> Option[Path]": "parent",
        "-> Option[OsStr]": "file_name file_stem extension",
        "-> Option[str]": "to_str",
        "-> str": "to_string_lossy",
        "-> bool": "exists is_file is_dir is_absolute is_relative starts_with ends_with pop",
        "-> ()": "push",
    },
}
# The methods of standard traits and pointers. They apply if the type has no method of the same name.
COMMON_METHODS = {
    "-> S": "clone to_owned into_owned borrow borrow_mut as_ref as_mut by_ref min max clamp",
    "-> Target[S]": "deref deref_mut",
    "-> String": "to_string",
    "-> bool": "eq ne lt le gt ge",
    "-> Ordering": "cmp",
    "-> Option[Ordering]": "partial_cmp",
    "-> ()": "hash",
    "-> Result[(), ()]": "fmt",
    "-> _": "into",
    "-> Result[_, _]": "try_into",
    "-> Option[X]": "downcast_ref downcast_mut",
    "U -> Result[Item[S], _]": "context with_context wrap_err wrap_err_with",
}
FUNCTIONS = {
    "T -> T": """Box.new Box.pin Box.leak Arc.new Arc.clone Rc.new Rc.clone Pin.new Pin.new_unchecked Cow.Borrowed
        Cow.Owned ManuallyDrop.new mem.take hint.black_box Clone.clone""",
    "T, T -> T": "mem.replace cmp.min cmp.max",
    "Fn[T] -> T": "Lazy.new LazyLock.new LazyCell.new",
    "T -> Option[T]": "Some Option.Some",
    "T -> Result[T, _]": "Ok Result.Ok",
    "E -> Result[_, E]": "Err Result.Err",
    "T -> RefCell[T]": "RefCell.new",
    "T -> Cell[T]": "Cell.new",
    "T -> Weak[T]": "Arc.downgrade Rc.downgrade",
    "T -> Iter[T]": "iter.once iter.repeat",
    "Fn[Iter[T]] -> Iter[T]": "iter.from_fn",
    "Iter[T] -> Vec[T]": "Vec.from Vec.from_iter",
    "-> String": "String.new String.from String.with_capacity String.from_utf8_lossy",
    "-> Path": "Path.new",
    "-> PathBuf": "PathBuf.new PathBuf.from",
    "-> _": "Default.default From.from Into.into FromIterator.from_iter mem.transmute mem.zeroed",
    "-> Result[_, _]": "TryFrom.try_from FromStr.from_str Deserialize.deserialize",
}
# Without arguments, or with only a size, these functions say nothing about the type of the contents.
EMPTY_CONSTRUCTORS = split_names("new default with_capacity with_hasher with_capacity_and_hasher empty uninit")

LIBRARY = StandardLibrary(
    types={},
    results={},
    properties={},
    element_callers=""".map .and_then .filter .filter_map .flat_map .find .find_map .for_each .try_for_each .any .all
        .position .retain .inspect .take_while .skip_while .map_or .is_some_and .sort_by_key .min_by_key .max_by_key
        .map_or_else .map_while .rposition .rfind .is_ok_and .is_none_or .retain_mut .partition""",
    other_callers=""".map_err .unwrap_or_else .ok_or_else .or_else .or_insert_with .with_context .fold .sort_by .then
        .spawn .try_fold .min_by .max_by .sort_unstable_by .binary_search_by .get_or_insert_with .get_or_init""",
)
