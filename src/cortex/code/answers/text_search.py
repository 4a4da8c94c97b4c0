"""A search for a symbol's name in the text of a tree, which catches uses that the resolver misses."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cache, cached_property, lru_cache, partial
from typing import NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.answers.inquiry import Inquiry
from cortex.code.index.terms import list_terms
from cortex.code.syntax.decoding import decode_source, is_binary
from cortex.code.units import TYPE_KINDS, Unit, UnitId
from cortex.git.model import LINK

# If more symbols than this share a name, their uses are not resolved, so every mention of the name is reported.
_SAME_NAME_UNITS_MAX = 12
# With more names than this, splitting a file into words is faster than searching it for each name.
_SEARCHED_NAMES_MAX = 20
_CACHED_PATHS_MAX = 4_096

# Any other file that is not analyzed may be a template, configuration or code.
_DATA_FILE = re.compile(
    r"(?i)\.(png|jpe?g|gif|webp|ico|icns|bmp|tiff?|svg|pdf|woff2?|otf|ttf|eot|mp[34]|wav|ogg|webm|zip"
    r"|t?gz|bz2|xz|zst|jar"
    r"|dll|exe|so|a|bin|dat|dfa|db|sqlite3?|wasm|pot?|mo|xlf|xliff|s?css|less|map|lock|sum|[ct]sv|jsonl|log|snap|patch"
    r"|diff|license)$|(^|/)(\.git\w+|[\w.-]*-lock\.\w+|[\w.-]*baseline[\w.-]*|PublicAPI\.\w+\.txt"
    r"|[\w.]*\.approved\.txt)$"
    r"|(^|/)(change|history|news|release|upgrade|upgrading|licen[cs]e|copying|authors|notice)"
    r"[\w-]*(\.(md|rst|txt|adoc))?$"
    r"|(^|/)(change(s|logs?)|release-?notes)/[^/]*\.(md|rst|txt)$"
)
_DOCUMENT = re.compile(r"(?i)\.(md|markdown|rst|adoc|txt)$|(^|/)readme$")
_BUILD_TEXT = re.compile(r"(?i)(^|/)(CMakeLists|entry_points)\.txt$")
# In these folders, a file that is named like a document or like data is rendered, as `templates/notice.txt` is.
_RENDERED_FILE = re.compile(
    r"(?i)(^|/)(templates?|views|layouts|jinja2|e?mails?|prompts)/.*\.(md|markdown|rst|adoc|txt|html|[ct]sv|svg)$"
)
_COMMENT = re.compile(r"\s*(//|/\*|\* |# )")
# Comments that tools act on: annotations, directives, and code in an example that runs as a test.
_ACTIVE_COMMENT = re.compile(
    r"\s*(//(export |go:)|(/\*\*|\*) @(?!see|link|deprecated|since|param |return )|# type:"
    r"|(//|#|/\*) ?(@(?!see|link|deprecated|todo)\w|(?!TODO|FIXME|NOTE|XXX|HACK|BUG|WARN|DEPRECATED)[A-Z_]{3,}\b)"
    r"|//[/!] ([^`]*[;{]\s*$| +\.\w))"
)
_WORD = re.compile(r"\w+")
_ACCESSOR = re.compile(r"(?:get|set|is|has)([A-Z]\w*)")
_CAPITALIZED_WORD = re.compile(r"[A-Z]+(?![a-z])[^A-Z]*|[A-Z][^A-Z]*")
_PLATFORM = re.compile(
    r"(?i)(?<![a-z])(unix|posix|linux|windows|win(32|64)?|darwin|mac(os)?|ios|android|\w*bsd|wasm|wasi|web"
    r"|native|browser|x86|arm|aarch64|fallback|stubs?|compat|dummy|noop|polyfills?|java\d+)(?![a-z])"
)
_PHP_CALL = r"\b(?<!\$)(?<!function )NAME ?\("
_PHP_TYPE_USE = r"\b(?:(?:new|extends|implements|instanceof) +[\w\\]*\bNAME\b|(?<!\$)NAME::)"
_SCRIPT_LANGUAGES = {"javascript", "typescript", "tsx", "vue", "svelte", "astro"}


class Mention(NamedTuple):
    """A `path:line` that has a symbol's name. `is_code` is false in a string and in a file that is not analyzed."""

    place: str
    is_code: bool = False


class TextSearch:
    """Searches for the names of some symbols. The files that are not indexed are read once for all of them."""

    def __init__(self, inquiry: Inquiry, units: Collection[UnitId]) -> None:
        self._inquiry = inquiry
        self._units = units

    def find_in_code(self, unit: UnitId) -> Iterator[Mention]:
        """Yield the mentions in analyzed code, except definitions, comments and uses of other symbols."""
        inquiry = self._inquiry
        definition = self._inquiry.get_unit(unit)
        spellings = list_spellings(inquiry, unit)
        list_others = cache(partial(list_unrelated, inquiry, unit))
        quoted = rf"""["'](?:[\w-]+ ?= ?)?(?:\w+[.:#@/\\]+)*{re.escape(definition.name)}["']"""
        for path in inquiry.iterate_until_deadline(sorted(filter(inquiry.has_edges, find_files(inquiry, spellings)))):
            units = inquiry.view.units(path)
            is_foreign = not is_same_language(inquiry, path, unit.path)
            for number, line in find_lines(inquiry, path, self._compile(unit, spellings)):
                is_own_line = path == unit.path and definition.line <= number <= definition.end_line
                if is_own_line or is_prose(path, line, units):
                    continue
                # A declaration in another language belongs to a foreign function interface.
                is_definition = any(
                    (one.name, one.name_line) == (definition.name, number)
                    and not (is_foreign and (one.kind == "declaration" or "extern " in one.signature))
                    for one in units
                )
                if ('"' in line or "'" in line) and re.search(quoted, line):
                    yield Mention(f"{path}:{number}")
                elif not is_definition and self._count_certain_uses(list_others(), path, number) < _count(
                    spellings, line
                ):
                    yield Mention(f"{path}:{number}", is_code=True)

    def find_in_other_files(self, unit: UnitId) -> Iterator[Mention]:
        """Yield the mentions in templates, configuration and code that is not analyzed."""
        names = list_spellings(self._inquiry, unit)
        return self._find_outside_code(names, self._compile(unit, names))

    def find_in_documents(self, unit: UnitId) -> Iterator[Mention]:
        names = list_spellings(self._inquiry, unit)
        return self._find_outside_code(names, self._compile(unit, names), in_documents=True)

    def find_property_uses(self, unit: UnitId) -> Iterator[Mention]:
        """Yield the places that may reach an accessor by the name of its property."""
        inquiry = self._inquiry
        names = list_properties(self._inquiry, unit)
        if not names:
            return
        name = f"(?:{'|'.join(map(re.escape, names))})"
        in_string = re.compile(rf"""(?:["']{name}["']|[#$]\{{[\w.]*\b{name}\b).*""")
        in_kotlin = re.compile(rf"\b{name}\b.*")
        for path in sorted(find_files(inquiry, filter(str.isidentifier, names))):
            if is_same_language(inquiry, path, unit.path):
                pattern = in_kotlin if inquiry.view.language(path) == "kotlin" else in_string
                yield from (Mention(f"{path}:{number}") for number, _ in find_lines(inquiry, path, pattern))
        # A name of several words counts anywhere. A single word must look like a member, a key or an argument.
        context = r"\b{0}\b" if len(names) > 1 else r"""[.<{{"']{0}\b|(?:^[ \t-]*|[(,\[] *){0} ?[:=]|\s{0}=["']"""
        in_template = re.compile(f"(?:{context.format(name)}).*", re.MULTILINE)
        yield from self._find_outside_code(names, in_template)

    def _find_outside_code(
        self, names: list[str], pattern: re.Pattern[str], *, in_documents: bool = False
    ) -> Iterator[Mention]:
        inquiry = self._inquiry
        indexed = (path for path in find_files(inquiry, names) if not inquiry.has_edges(path))
        paths = {*indexed, *(path for name in names for path in self._unindexed_files.get(name, ()))}
        for path in inquiry.iterate_until_deadline(sorted(paths)):
            if is_document(path) == in_documents and not is_data_file(path):
                yield from (Mention(f"{path}:{number}") for number, _ in find_lines(inquiry, path, pattern))

    @cached_property
    def _unindexed_files(self) -> dict[str, list[str]]:
        """Map each name to the files that contain it and are not in the index."""
        inquiry = self._inquiry
        names = {
            name
            for unit in self._units
            for name in (*list_spellings(self._inquiry, unit), *list_properties(self._inquiry, unit))
        }
        files: dict[str, list[str]] = defaultdict(list)
        for path in inquiry.iterate_until_deadline(list_unindexed_files(inquiry)):
            for name in _find_names(read_unindexed_file(inquiry, path), names):
                files[name].append(path)
        return files

    def _compile(self, unit: UnitId, names: list[str]) -> re.Pattern[str]:
        # The name comes before the lookbehind, so that the regex engine can use a fast literal search.
        pattern = "|".join(rf"{name}(?<!\w{name})(?!\w).*" for name in map(re.escape, names))
        if self._inquiry.view.language(unit.path) != "php":
            return re.compile(pattern)
        # PHP ignores the case of the names of functions, methods and types.
        form = _PHP_TYPE_USE if self._inquiry.get_unit(unit).kind in TYPE_KINDS else _PHP_CALL
        return re.compile(f"{pattern}|(?i:{form.replace('NAME', re.escape(names[0]))}).*")

    def _count_certain_uses(self, units: list[UnitId], path: str, line: int) -> int:
        return sum(
            (edge.source.path, edge.line, edge.certainty) == (path, line, "certain")
            for unit in units
            for edge in self._inquiry.ask(self._inquiry.resolver.references, unit)
        )


def list_spellings(inquiry: Inquiry, unit: UnitId) -> list[str]:
    """List the symbol's name, and for a Kotlin property also the accessor names that Java uses."""
    name = inquiry.get_unit(unit).name
    is_callable = inquiry.get_unit(unit).kind in ("function", "method")
    if inquiry.view.language(unit.path) != "kotlin" or is_callable:
        return [name]
    return [name, *(verb + name[:1].upper() + name[1:] for verb in ("get", "set"))]


def list_properties(inquiry: Inquiry, unit: UnitId) -> list[str]:
    """List the names by which templates and frameworks reach an accessor: `unitPrice` for `getUnitPrice`."""
    definition = inquiry.get_unit(unit)
    accessor = _ACCESSOR.fullmatch(definition.name) if definition.exported and definition.kind == "method" else None
    if accessor is None or inquiry.view.language(unit.path) not in ("java", "php"):
        return []
    name = accessor[1][0].lower() + accessor[1][1:]
    words = [word.lower() for word in _CAPITALIZED_WORD.findall(accessor[1])]
    # The property of `getURL` is `URL`.
    kept = [accessor[1]] if accessor[1][:2].isupper() else []
    return list(dict.fromkeys([name, *kept, "_".join(words), "-".join(words)]))


def list_unrelated(inquiry: Inquiry, unit: UnitId) -> list[UnitId]:
    """List the symbols of the same name whose uses cannot be uses of this one. Return none if they are many."""
    definition = inquiry.get_unit(unit)
    # Any of them may implement an interface's method, even for a type that is not in the tree.
    if inquiry.list_units(unit.path)[definition.parent or 0].kind in ("interface", "trait"):
        return []
    named = inquiry.find_named(definition.name, _SAME_NAME_UNITS_MAX + 1)

    def is_variant(other: UnitId) -> bool:
        """Check whether the build or the platform may choose between the two, which the resolver cannot know."""
        if other.path == unit.path or inquiry.get_unit(other).qualified_name != definition.qualified_name:
            return False
        differing = " ".join(set(unit.path.split("/")) ^ set(other.path.split("/")))
        return inquiry.view.language(unit.path) in ("csharp", "c") or _PLATFORM.search(differing) is not None

    # A function may replace itself with an inner one of the same name, so uses of the outer function count.
    outer = UnitId(unit.path, definition.parent or 0)
    return [one for one in named if one != outer and not is_variant(one)] * (len(named) <= _SAME_NAME_UNITS_MAX)


@lru_cache(_CACHED_PATHS_MAX)
def is_document(path: str) -> bool:
    return _DOCUMENT.search(path) is not None and not (is_rendered(path) or _BUILD_TEXT.search(path))


@lru_cache(_CACHED_PATHS_MAX)
def is_data_file(path: str) -> bool:
    return _DATA_FILE.search(path) is not None and not is_rendered(path)


def is_rendered(path: str) -> bool:
    return _RENDERED_FILE.search(path) is not None


def list_unindexed_files(inquiry: Inquiry) -> list[str]:
    """List the files outside the index that may use a symbol. Links are left out, since they may lead to secrets."""
    view = inquiry.view
    if list_unindexed_files not in view.memo:
        paths = (path for path in view.select_unparsed() if view.files[path].mode != LINK)
        view.memo[list_unindexed_files] = sorted(path for path in paths if not is_data_file(path))
    return list(view.memo[list_unindexed_files])


def read_unindexed_file(inquiry: Inquiry, path: str) -> str:
    """Return a file's text, or "" for a binary or secrets file."""
    if is_secret_file(path):
        return ""
    content = inquiry.view.read_file(path) or b""
    return "" if is_binary(content) or is_secret_file(path, content) else decode_source(content)


def is_same_language(inquiry: Inquiry, path: str, other: str) -> bool:
    """Check whether the code in two files can call each other directly."""
    languages = {inquiry.view.language(path), inquiry.view.language(other)}
    groups: tuple[set[str], ...] = (_SCRIPT_LANGUAGES, {"c", "cpp"}, {"java", "kotlin"})
    return len(languages) == 1 or any(languages <= group for group in groups)


def find_files(inquiry: Inquiry, names: Iterable[str]) -> set[str]:
    """Find the indexed files that may contain one of the names."""
    # An identifier's last term is the complete identifier.
    terms = {term for name in names for term in list_terms(name.encode(errors="replace"))[-1:]}
    blobs = (blob for term in terms for blob in inquiry.find_blobs_with_term(term))
    return set(inquiry.view.paths_by_blob.list_paths(blobs))


def find_lines(inquiry: Inquiry, path: str, pattern: re.Pattern[str]) -> Iterator[tuple[int, str]]:
    """Yield the number of each matching line, and its text up to the end of the match."""
    text = inquiry.read_text(path)
    number = 1
    start = 0
    for match in pattern.finditer(text):
        number += text.count("\n", start, match.start())
        start = text.rfind("\n", 0, match.start()) + 1
        yield number, text[start : match.end()]


def _count(names: list[str], line: str) -> int:
    """Count how often a line that matches has the names. A name such as `valid?` is not a word, and counts once."""
    return max(1, sum(word in names for word in _WORD.findall(line)))


def _find_names(text: str, names: set[str]) -> list[str]:
    if len(names) <= _SEARCHED_NAMES_MAX:
        return [name for name in names if name in text]
    words = set(_WORD.findall(text))
    return [name for name in names if name in words or (_has_words(name, words) and name in text)]


def _has_words(name: str, words: set[str]) -> bool:
    """Check whether a name with punctuation, such as `pool-size`, may occur in a text with these words."""
    return not name.isidentifier() and words.issuperset(_WORD.findall(name))


def is_prose(path: str, line: str, units: list[Unit]) -> bool:
    starts_with_operator = path.endswith(".py") and line.lstrip().startswith(("*", "/"))
    if _COMMENT.match(line) and not starts_with_operator:
        return not _ACTIVE_COMMENT.match(line)
    text = line.strip(" \t\"'")
    return " " in text and not text.startswith((">>>", "...")) and any(text in one.docstring for one in units)
