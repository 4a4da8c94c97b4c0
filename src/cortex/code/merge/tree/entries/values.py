"""The effects of evaluating an expression: what it reads, and whether it may change something."""

import re

from cortex.code.merge.tree.entries.expressions import STRING, list_paths
from cortex.code.merge.tree.entries.model import ListEntry

_FUNCTION_VALUE = re.compile(
    r"(?:useCallback\(\s*)?(?:async\s+)?(?:function\b|func\(|lambda\b|->|(?:\([^()]*\)|\w+)[^=\n(]*=>)"
)
_CALLED = re.compile(r"(new\s+[\w.\\]*)?(\w+)!?(?:<[^()]*>)?\(\s*([\"'`:]?)")
# Calls that only create or compute a value.
_PURE_FUNCTION = re.compile(
    r"([nN]ew|make|[dD]efault|[eE]mpty|use|[fF]rom)([A-Z_]\w*)?|\w+Of|of|vec|getLogger|[cm]alloc|sizeof|require"
    r"|len|min|max|dict|list|set|frozenset|tuple|defaultdict|deque|str|int|float|bool|timedelta|freeze|ref|computed"
    r"|signal|inject|mock|fn|lower|upper|strip|trim|to_\w+|to[A-Z]\w*|is_?[a-zA-Z]\w*|or|and|not|in|if|else|parseInt"
)
# These are pure if their first argument is a string.
_LOOKUP = re.compile(r"(?i)get\w*|env\w*|lookup\w*|query_?selector\w*|config")
_CLOCK = re.compile(r"time|[nN]ow|utcnow|monotonic|perf_counter|currentTimeMillis")
# Elsewhere, a function whose name starts with a capital is a constructor.
_LANGUAGES_WITH_CAPITALISED_METHODS = frozenset({"go", "csharp", "c", "cpp"})
_MUTATION = re.compile(r"\+\+|--|\bawait\b|\byield\b|<-|[-+*/|&:]=|<<")


def is_function(value: str) -> bool:
    return bool(_FUNCTION_VALUE.match(value))


def has_mutating_operator(value: str) -> bool:
    return bool(_MUTATION.search(re.sub(STRING, "", value)))


def read_value(name: str, value: str, language: str) -> ListEntry:
    """Return the effects of an expression. An unknown call may change every object that it mentions."""
    if is_function(value):
        return ListEntry(name)
    value = value.replace(".bind(this)", "")
    reads = list_paths(value, language)
    # A member such as `size` may change with any key of its collection.
    excludes = frozenset("changes " + ".".join(path[:-1]) for path in reads)
    unknown = _list_unknown_calls(value, language)
    if all(map(_CLOCK.fullmatch, unknown)) and not has_mutating_operator(value):
        return ListEntry(name, reads=reads, roles=frozenset({"observer"} if unknown else ()), excludes=excludes)
    return ListEntry(name, writes=reads, roles=frozenset({"effect"}), excludes=excludes | {"effect", "observer"})


def _list_unknown_calls(value: str, language: str) -> list[str]:
    if language == "ruby":  # A call needs no brackets.
        value = re.sub(rf"{STRING}|(\.[a-z_]+\b)(?!\()", lambda match: match[0] + "()" * bool(match[1]), value)
    has_constructors = language not in _LANGUAGES_WITH_CAPITALISED_METHODS
    return [
        function
        for is_new, function, quote in _CALLED.findall(value)
        if not (is_new or _PURE_FUNCTION.fullmatch(function) or (quote and _LOOKUP.fullmatch(function)))
        and not (has_constructors and function.lstrip("_")[:1].isupper())
    ]
