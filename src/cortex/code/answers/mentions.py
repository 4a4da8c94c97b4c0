"""Reasons to doubt that a symbol without known uses is unused. The `unused` and `callers` queries share them."""

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, islice
from typing import Literal, NamedTuple

from cortex.code.answers.conventions import find_convention
from cortex.code.answers.inquiry import Inquiry, find_owning_types, is_anonymous, list_bases, list_descendants
from cortex.code.answers.text_matches import find_lookup_places
from cortex.code.answers.text_search import TextSearch, find_files, is_same_language
from cortex.code.index.terms import split_words
from cortex.code.syntax.decoding import decode_source
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS, Unit, UnitId

_NOTED_PLACES_MAX = 3
# In these languages any name can be imported, so being public does not suggest external use.
_WITHOUT_EXPORTS = {"python", "ruby"}
_OUTSIDE_CODE = "named in a string, configuration or unparsed file"

_CACHED_BLOBS_MAX = 20_000

# Every pattern starts with a literal, which the regex engine finds much faster than the start of an alternation.
_NO_LITERAL = r"""(?!\s*["']\w+["']\s*[,)\]])"""
_IN_SCRIPT = r"""\[(?<=[\w)]\[)(?:`|["']\w+["'] ?\+|[\w.()]+ ?\+ ?["']|[a-z]\w*\](?:\?\.)?\()"""
_SEND = r"(?:_?_|\b)[( ](?!:\w+[?!]?[,)\s])"
_PHP_MEMBER = r"(?:\{[^\n]*?\}|\$\w+)\s*\("
# Code that looks up a symbol by a name in a variable. The group `own` marks a lookup in the same object, and `file` one
# in the same file. The group `owner` is the name of the class or module in which the symbol is looked up.
_LOOKUPS: dict[str, tuple[str, ...]] = {
    "python": (
        rf"getattr\(\s*(?:(?P<own>self|cls|type\(self\))(?:\.__class__)?|(?:\w+\.)*(?P<owner>\w+)|.+?),{_NO_LITERAL}",
        *(rf"{name}(?<![\w.]{name})\((?:(?P<own>self|cls)|(?P<owner>\w+))\)" for name in ("dir", "vars")),
        r"getmembers\((?:(?P<own>self|cls)\b|(?P<owner>\w+))",
        *(rf"{name}\(\)(?P<file>\[|\.get\(|\.items|\.values)?" for name in ("globals", "locals")),
        *(r"sys\.modules(?P<file>\[__name__\])", r"Fire(?P<file>\(\))"),
        *(r"methodcaller\(", r"attrgetter\(", r"eval\(", r"import_(?:string|module)\(", r"__(?:getattribute|dict)__"),
    ),
    "ruby": (
        rf"send(?P<own>(?<=self\.send)|(?<=[^.\w]send)|(?<=[^.]public_send)|(?<=[^.]__send))?{_SEND}",
        *(rf"method{_SEND}", rf"try{_SEND}", "const_get", r"respond_to\?", "constantize", r"methods\b"),
    ),
    "php": (
        rf"->(?P<own>(?<=\$this->))?{_PHP_MEMBER}",
        rf"::(?P<own>(?<=static::)|(?<=self::))?{_PHP_MEMBER}",
        rf"\$this(?P<own>(?<=\[\$this)|(?<=array\(\$this)|(?<=_exists\(\$this)),{_NO_LITERAL}",
        r"get_class_methods\((?:(?P<own>\$this|static|self)|(?P<owner>\w+))?",
        *(r"\$(?<!->\$)(?<!::\$)\w+(?:\(|::)", r"new [$(]", r"call_user_func\w*\((?!\[\$this,)"),
        *(r"app\(\$", r"_exists\((?<!file_exists\()(?<!key_exists\()(?!\$this,)"),
        *("is_callable", "getMethods", "Reflection(?:Method|Class)", r"app\(['\"][^)\n]*\$", r"make\(\$"),
    ),
    "javascript": (
        r"this(?: as \w+\))?(?:\?\.)?(?P<own>\[)(?![\d'\"]\w*['\"]?\]|Symbol)",
        *(_IN_SCRIPT, r"Reflect\.get\((?P<own>this)?", "getOwnPropertyNames", r"window\[", r"globalThis\[", r"eval\("),
    ),
    "java": (
        rf"getClass\(\)(?P<own>(?<=this\.getClass\(\))|(?<![.\w]getClass\(\)))\s*\.get\w*Methods?\({_NO_LITERAL}",
        *(rf"Methods?\((?<=[td]Method\(){_NO_LITERAL}", r"Methods\(", r"forName\(", r"loadClass\("),
        *(r"find(?:Virtual|Static|Method)\(", r"invokeMethod\(", r"::class\.\w*[mM]ember", r"\.java\.\w*ethods"),
    ),
    "csharp": (
        (
            rf"GetType\(\)(?P<own>(?<=this\.GetType\(\))|(?<![.\w]GetType\(\)))"
            rf"\s*\.Get(?:Method|Property|Properties)\w*\({_NO_LITERAL}"
        ),
        rf"\.Get(?:Runtime|Declared)?(?:Method|Property|Properties|Member)s?\({_NO_LITERAL}",
        r"\.Get(?:(?:Exported)?Types\(|Type\((?!\)))",
        *(r"\.Declared(?:Methods|Properties)", r"InvokeMember\(", r"CreateDelegate\("),
    ),
    "go": (r"\.MethodByName\(", r"\.NumMethod\("),
    "rust": (r"\[<", "format_ident!", "concat_idents!", r"Ident::new\("),
    "c": ("##", r"dlsym\(", r"GetProcAddress\("),
}


class Doubt(NamedTuple):
    """A reason why a symbol may be used. Reports count doubts by their `kind`."""

    kind: str
    reason: str


def note_mentions(inquiry: Inquiry, unit: UnitId) -> bool:
    """Add a note on how an apparently unused symbol may be used. Return whether this tree may use it."""
    if unit.ordinal == MODULE_UNIT or not inquiry.has_edges(unit.path):
        return False
    # The search reads every file that contains the name, so its result is cached until the tree changes.
    key = note_mentions, unit
    note = inquiry.view.memo[key] if key in inquiry.view.memo else _describe_mentions(inquiry, unit)
    if not inquiry.partial:
        inquiry.view.memo[key] = note
    if note:
        inquiry.notes.append(note)
    elif is_exported(inquiry, unit):
        inquiry.notes.append(f"{inquiry.locate(unit).address} is exported: other projects may use it.")
    return bool(note)


def is_exported(inquiry: Inquiry, unit: UnitId) -> bool:
    return inquiry.get_unit(unit).exported and inquiry.view.language(unit.path) not in _WITHOUT_EXPORTS


def start_search(inquiry: Inquiry, units: Collection[UnitId]) -> TextSearch:
    """Prepare the text search that `find_doubt` needs for these symbols."""
    return TextSearch(inquiry, {*units, *(owner for unit in units for owner in find_owning_types(inquiry, unit))})


def find_doubt(inquiry: Inquiry, unit: UnitId, search: TextSearch) -> Doubt | None:
    mentions = chain(search.find_in_code(unit), search.find_in_other_files(unit), search.find_property_uses(unit))
    if first := list(islice(mentions, _NOTED_PLACES_MAX + 1)):
        kind = "its name occurs in other code" if all(one.is_code for one in first) else _OUTSIDE_CODE
        return Doubt(kind, f"its name occurs at {_join_places(one.place for one in first)}")
    if places := _join_places(find_lookup_places(inquiry, unit)):
        return Doubt("its name occurs in other code", f"a query names it at {places}")
    if places := _join_places(_find_computed_uses(inquiry, unit)):
        return Doubt("its name may be computed", f"its name may be computed at {places}")
    if reason := find_convention(inquiry, unit, search):
        return Doubt("may be used by convention", reason)
    documents = search.find_in_documents(unit) if inquiry.get_unit(unit).exported else iter(())
    if places := _join_places(one.place for one in documents):
        return Doubt("documented", f"it is documented at {places}")
    return None


def _describe_mentions(inquiry: Inquiry, unit: UnitId) -> str:
    doubt = find_doubt(inquiry, unit, start_search(inquiry, [unit]))
    return f"{inquiry.locate(unit).address} is possibly used: {doubt.reason}." if doubt else ""


def _join_places(places: Iterable[str]) -> str:
    first = list(islice(places, _NOTED_PLACES_MAX + 1))
    return ", ".join(first[:_NOTED_PLACES_MAX]) + " and elsewhere" * (len(first) > _NOTED_PLACES_MAX)


_LOOKUPS |= dict.fromkeys(("typescript", "tsx", "vue", "svelte", "astro"), _LOOKUPS["javascript"])
_LOOKUPS |= {"cpp": _LOOKUPS["c"], "kotlin": _LOOKUPS["java"]}
# In these languages every lookup has one of these names, so the index shows which files to read.
_LOOKUP_NAMES = {
    "python": "getattr dir vars getmembers globals locals modules Fire methodcaller attrgetter eval import_string"
    " import_module __getattribute__ __dict__",
    "java": "getMethod getMethods getDeclaredMethod getDeclaredMethods forName loadClass findVirtual findStatic"
    " findMethod invokeMethod",
    "csharp": "GetMethod GetMethods GetProperty GetProperties GetMember GetMembers GetRuntimeMethod GetRuntimeMethods"
    " GetDeclaredMethod GetDeclaredMethods GetDeclaredProperty GetRuntimeProperty GetRuntimeProperties GetType GetTypes"
    " GetExportedTypes DeclaredMethods DeclaredProperties InvokeMember CreateDelegate",
    "go": "MethodByName NumMethod",
}

type _Kind = Literal["prefix", "suffix", "folder", "owner", "any"]
_QUOTES = ('"', "'", "`")
_ARGUMENT = r"""\((?:[$\w.()>-]+,\s*|\[)?["'](\w+)["']"""
_CONSTANT = r"""\w*(?::\s*\w+)?\s*=\s*["'](\w+)["']"""
_CONTINUED = r"""(?:["'`]\s*(?:\+|\.\s*[$a-zA-Z]|<<)|[$#]?\{|\$\w|%[sv]|(?<=_)["'`(])"""
# The constant parts of a computed name, each in group 1. A folder is a namespace, as in `'App\\Jobs\\' . $name`.
_PARTS: dict[_Kind, tuple[str, ...]] = {
    "prefix": (
        *(rf"{quote}(?:\w+[.:\\]+){{0,9}}(\w+){_CONTINUED}" for quote in _QUOTES),
        *(name + _ARGUMENT for name in ("tarts?_?[wW]ith\\??", "HasPrefix", "strpos", "strncmp", "oncat", "ppend")),
        *("refix" + _CONSTANT, "REFIX" + _CONSTANT, r"\^(?<=[\"'/]\^)(\w+)", r"\[<\s*(\w+)"),
        *(r'"(\w+)"\.concat', r"\.join\([\[(][\"'](\w+)"),
    ),
    "suffix": (
        *(rf"""{start}(\w+)["'`]""" for start in (r"\+\s*[\"'`]", r"\.\s*[\"']", r"\}", "%[sv]", '"(?=_)', "'(?=_)")),
        *(name + _ARGUMENT for name in ("nds?_?[wW]ith\\??", "HasSuffix")),
        *("uffix" + _CONSTANT, "UFFIX" + _CONSTANT, r"\$\w+ (\w+)\s*>\]", r"## ?(\w+)"),
    ),
    "folder": tuple(rf"{quote}\\*(?:(\w+)[\\.:]+){{1,9}}{_CONTINUED}" for quote in _QUOTES[:2]),
}
_PASTED_PREFIX = r"\b(\w+) ?##"


class _NamePart(NamedTuple):
    """The constant words of a computed name. For the kind `any`, nothing is constant."""

    kind: _Kind
    words: list[str]
    line: int
    # Where the name is looked up: in the same object, in the same file, or anywhere.
    reach: str


_parts_by_blob: dict[tuple[str, str], list[_NamePart]] = {}


def _find_computed_uses(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    """Yield each `path:line` that builds a name which may be the symbol's."""
    definition = inquiry.get_unit(unit)
    words = split_words(definition.name)
    folder = split_words(["", *unit.path.split("/")][-2])
    is_type = definition.kind in TYPE_KINDS
    owners = find_owning_types(inquiry, unit)
    module = unit.path.removesuffix("/__init__.py").rpartition("/")[2].partition(".")[0]
    home = split_words(inquiry.get_unit(owners[0]).name if owners else module)
    relatives = [*list_descendants(inquiry, owners), *(edge.target for edge in list_bases(inquiry, owners))]
    family = [(one.path, inquiry.get_unit(one)) for one in relatives if one]

    def fits(path: str, part: _NamePart) -> bool:
        if part.reach == "file" and (path != unit.path or owners):
            return False
        if part.reach == "own" and not any(path == at and one.line <= part.line <= one.end_line for at, one in family):
            return False
        if part.kind == "any":
            return True
        if part.kind in ("folder", "owner"):
            return part.words == (home if part.kind == "owner" else folder if is_type else None)
        count = len(part.words)
        return count < len(words) and part.words == (words[:count] if part.kind == "prefix" else words[-count:])

    # A constant part has the first or the last word of the name, so only files with these words are read.
    searched = {*words[:1], *words[-1:]} if len(words) > 1 else set()
    searched.update(folder[-1:] if is_type else (), ["".join(home)] if home else ())
    paths = {unit.path, *(path for path, _ in family)}
    paths.update(path for word in searched for path in _find_computing_files(inquiry, word, unit.path))
    for path in inquiry.iterate_until_deadline(sorted(paths)):
        lines = {part.line for part in _read_parts(inquiry, path) if fits(path, part)}
        yield from (f"{path}:{line}" for line in sorted(lines))


def _find_computing_files(inquiry: Inquiry, word: str, defining_path: str) -> list[str]:
    """Find the files that contain a word and compute names."""
    key = _find_computing_files, word, inquiry.view.language(defining_path)
    files: list[str] | None = inquiry.view.memo.get(key)
    if files is None:
        paths = inquiry.iterate_until_deadline(one for one in find_files(inquiry, [word]) if _may_look_up(inquiry, one))
        files = [one for one in paths if is_same_language(inquiry, one, defining_path) and _read_parts(inquiry, one)]
        if not inquiry.partial:
            inquiry.view.memo[key] = files
    return files


def _may_look_up(inquiry: Inquiry, path: str) -> bool:
    names = _LOOKUP_NAMES.get(inquiry.view.language(path) or "")
    if names is None:
        return True
    key = _may_look_up, names
    if key not in inquiry.view.memo:
        inquiry.view.memo[key] = {one for name in names.split() for one in inquiry.view.files_mentioning(name)}
    return path in inquiry.view.memo[key]


def _read_parts(inquiry: Inquiry, path: str) -> list[_NamePart]:
    """Return the parts of the names that a file computes. They are cached, because many symbols need the same files."""
    entry = inquiry.view.files.get(path)
    language = inquiry.view.language(path) or ""
    if entry is None or language not in _LOOKUPS:
        return []
    parts = _parts_by_blob.get((entry.blob, language))
    if parts is None and (content := inquiry.view.read_file(path)):
        if len(_parts_by_blob) >= _CACHED_BLOBS_MAX:
            _parts_by_blob.clear()
        text = decode_source(content)
        matches = [match for pattern in _LOOKUPS[language] for match in re.finditer(pattern, text)]
        parts = list(_list_parts(text, language, matches, inquiry.view.units(path))) if matches else []
        _parts_by_blob[entry.blob, language] = parts
    return parts or []


def _list_parts(text: str, language: str, matches: list[re.Match[str]], units: list[Unit]) -> Iterator[_NamePart]:
    """List the name parts for a file's lookups. A lookup takes its name from the constants in its own function."""
    functions = _map_functions(units)
    breaks = [line.end() for line in re.finditer("\n", text)]
    lookups = {(bisect_right(breaks, match.start()) + 1, match.lastgroup or "", match) for match in matches}
    reaches: dict[int, set[tuple[int, str]]] = defaultdict(set)
    for line, group, _ in lookups:
        reaches[functions.get(line, 0)].add((line, "" if group == "owner" else group))
    everywhere = {reach for group in reaches.values() for _, reach in group}
    explained: set[int] = set()
    for kind, match in _find_constants(text, language):
        line, words = bisect_right(breaks, match.start()) + 1, split_words(match[1])
        nearby = reaches[functions[line]] if line in functions else set()
        # A string may be passed on to a lookup elsewhere in the file.
        for reach in ({reach for _, reach in nearby} or everywhere) if words else ():
            explained.update(number for number, _ in nearby if kind != "folder" and line <= number + 1)
            yield _NamePart(kind, words, line, reach if nearby or line in functions else "")
    for line, group, match in lookups:
        if group == "owner" and line not in explained:
            yield _NamePart("owner", split_words(match["owner"]), line, "")
        elif group and line not in explained:
            yield _NamePart("any", [], line, group)


def _map_functions(units: list[Unit]) -> dict[int, int]:
    """Map each line in a named function to the first line of the innermost one."""
    functions = (unit for unit in units if unit.kind in CALLABLE_KINDS and not is_anonymous(unit))
    return {line: unit.line for unit in functions for line in range(unit.line, unit.end_line + 1)}


def _find_constants(text: str, language: str) -> Iterator[tuple[_Kind, re.Match[str]]]:
    for kind, patterns in _PARTS.items():
        pasted = [_PASTED_PREFIX] if kind == "prefix" and language in ("c", "cpp") else []
        yield from ((kind, match) for pattern in (*patterns, *pasted) for match in re.finditer(pattern, text))
