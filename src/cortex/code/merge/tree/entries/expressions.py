"""Reading calls, literals and variable names from source text, in the notation that most languages share."""

import re
from typing import NamedTuple

from cortex.code.merge.tree.entries.model import ListEntry, Path

STRING = r""""(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|`[^`]*`"""
_TOKEN = re.compile(rf"{STRING}|(?://|#\s)[^\n]*|\w+|\s+|.", re.DOTALL)
_LITERAL = re.compile(rf"[rbu@]?({STRING})|:(\w+)")
_CALL = re.compile(
    r"(?P<receiver>\.|(?:[$@\\]?\w+(?:\(\))?\s*(?:\??\.|::|->)\s*)*)(?P<name>\w+!?)(?:<(?P<types>[^()]*)>)?(?=[\s(]|$)"
)
_PATH = re.compile(
    r"""(?<![\w$@])([$@]?[^\W\d]\w*(?:(?:\??\.|::|->)\w+|\[(?:"[^"\n]*"|'[^'\n]*'|:\w+|[A-Z][\w.:]*)\])*)(\s*\()?"""
)
_PATH_SEPARATOR = re.compile(r"""\??\.|::|->|\[["':]?|["']?\]""")
# In these languages, `a` and `this.a` can be the same field.
_IMPLICIT_THIS = frozenset({"java", "kotlin", "csharp", "cpp"})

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


class ParsedCall(NamedTuple):
    """The first call of a chain. `rest` is the text after its arguments, such as a block or further calls."""

    receiver: str
    name: str
    types: str
    arguments: list[str]
    rest: str


def parse_call(text: str) -> ParsedCall | None:
    """Read `a.b(c, d)`, `.b(c, d)` or `a.b c, d` from the start of `text`."""
    match = _CALL.match(text)
    if match is None:
        return None
    after = text[match.end() :].lstrip(" ")
    if after.startswith("("):
        arguments, rest = split_bracket(after)
    elif re.match(r"""[\w"':]""", after):
        line = re.split(r"\s+do\b|(?<!,)\n", after, maxsplit=1)[0]
        arguments = split_bracket(f"({line}\n)")[0]
        rest = after[len(line) :]
    else:
        return None
    receiver = re.sub(r"\s+", "", match["receiver"]).rstrip("?.:->")
    return ParsedCall(receiver, match["name"], match["types"] or "", arguments, rest.strip().removesuffix(";"))


def split_bracket(text: str) -> tuple[list[str], str]:
    """Split the bracket at the start of `text` at its commas. Return the parts and the text after the bracket."""
    parts: list[list[str]] = [[]]
    depth = 0
    end = len(text)
    for match in _TOKEN.finditer(text):
        token = match[0]
        depth += (token in {"(", "[", "{"}) - (token in {")", "]", "}"})
        if depth == 0:
            end = match.end()
            break
        if token == "," and depth == 1:  # noqa: S105
            parts.append([])
        elif match.start() and not token.startswith(("//", "# ")):
            parts[-1].append(token)
    return list(filter(None, ("".join(part).strip() for part in parts))), text[end:]


def read_string(text: str) -> str | None:
    """Return the content of a string or symbol, or None if `text` is something else or has a placeholder."""
    match = _LITERAL.fullmatch(text)
    if match is None or re.search(r"[$#]\{", text):
        return None
    return match[2] or match[1][1:-1]


def list_strings(text: str) -> list[str]:
    return [match[0][1:-1] for match in re.finditer(STRING, text)]


def normalize(text: str) -> str:
    """Return a form of a value that is the same for every layout, quote style and number base."""
    try:
        return str(int(text, 0))
    except ValueError:
        return re.sub(r"""[\s"'`]+""", "", text).removeprefix(":")


def fold_spelling(key: str) -> str:
    """Return one form for `max-size`, `max_size` and `maxSize`, which frameworks such as Spring read as one setting."""
    return re.sub(r"(?<=[a-z])[-_](?=[a-z])", "", key.lower())


def split_path(text: str, language: str) -> Path:
    parts = tuple(filter(None, _PATH_SEPARATOR.split(text)))
    if parts[:2] == ("module", "exports"):
        return parts[1:]
    if language == "ruby":  # `a` and `self.a` usually read `@a`.
        return tuple(part.lstrip("@") for part in parts if part != "self")
    return parts[1:] if language in _IMPLICIT_THIS and parts[:1] == ("this",) else parts


def is_path(text: str) -> bool:
    match = _PATH.fullmatch(text)
    return match is not None and not match[2]


def list_paths(text: str, language: str) -> frozenset[Path]:
    """Return the variables and members that `text` may read. A method may read all of its object."""
    code = re.sub(STRING, lambda string: string[0] if re.search(r"[{$]", string[0]) else '""', text)
    paths = ((split_path(path, language), call) for path, call in _PATH.findall(code.replace('[""]', "")))
    return frozenset(path[:-1] if call and (len(path) > 1) else path for path, call in paths)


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
