"""A text search that runs before a symbol is reported as unused, to catch uses that the resolver misses."""

import re
from collections.abc import Iterator
from itertools import chain, islice

from cortex.code.answers.inquiry import Inquiry
from cortex.code.index import search_rows
from cortex.code.index.terms import list_terms
from cortex.code.syntax.decoding import decode_source
from cortex.code.units import MODULE_UNIT, UnitId

# Configuration, templates, and languages whose calls are not followed.
UNFOLLOWED_FILE = re.compile(
    r"\.(toml|cfg|ini|ya?ml|xml|xaml|html|mdx|erb|haml|slim|jinja2?|j2|twig|ejs|hbs|tmpl|jsp|razor"
    r"|cshtml|qml|ui|sh|ipynb|pyx|scala|groovy|gradle|swift|mm?|lua|cu|[sS])$|(Proc|Docker)file$"
)
_NOTED_PLACES_MAX = 3
# If more symbols than this share a name, their uses are not resolved, so every mention of the name is reported.
_SAME_NAME_UNITS_MAX = 12
_COMMENT = re.compile(r"\s*(//|/\*|\* |# )")
# The constant prefix of a computed name, as in "visit_" + kind or f"on_{event}".
_NAME_PREFIX = re.compile(r"""["'`](_*[^\W_]\w{0,40}_)(?:["'] ?\+|[$#]?\{|%s)""")
# The functions that look up a member by a computed name.
_LOOKUP_FUNCTIONS = ("getattr", "globals", "send", "public_send")
_LOOKUP = re.compile(rf"(?:{'|'.join(_LOOKUP_FUNCTIONS)})\(|this\[")
_PREFIX_BLOBS_MAX = 20_000

_prefixes_by_blob: dict[str, tuple[tuple[str, int], ...]] = {}


def note_mentions(inquiry: Inquiry, unit: UnitId) -> bool:
    """Add a note that lists the mentions of an apparently unused symbol. Return whether there are any."""
    if unit.ordinal == MODULE_UNIT or not inquiry.has_edges(unit.path):
        return False
    # The search reads every file that contains the name, so its result is cached until the tree changes.
    key = note_mentions, unit
    note = inquiry.view.memo[key] if key in inquiry.view.memo else _describe_mentions(inquiry, unit)
    if not inquiry.partial:
        inquiry.view.memo[key] = note
    if note:
        inquiry.notes.append(note)
    return bool(note)


def _describe_mentions(inquiry: Inquiry, unit: UnitId) -> str:
    mentions = chain(find_code_mentions(inquiry, unit), _find_unfollowed_mentions(inquiry, unit))
    for verb, locations in (("occurs", mentions), ("may be computed", _find_computed_mentions(inquiry, unit))):
        if places := list(islice(locations, _NOTED_PLACES_MAX + 1)):
            shown = ", ".join(places[:_NOTED_PLACES_MAX]) + " and elsewhere" * (len(places) > _NOTED_PLACES_MAX)
            return f"The name of {inquiry.locate(unit).address} {verb} at {shown}: check for a use."
    return ""


def find_name_prefixes(text: str) -> Iterator[re.Match[str]]:
    """Find names that the source builds at run time to look up members. Group 1 of a match is the constant prefix."""
    return _NAME_PREFIX.finditer(text if _LOOKUP.search(text) else "")


def find_code_mentions(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    """Yield each `path:line` that mentions the symbol's name, except definitions and resolved uses."""
    definition, spellings = inquiry.get_unit(unit), _list_spellings(inquiry, unit)
    # Fetch two extra, so that the list can still exceed the limit after one is removed below.
    named = inquiry.find_named(definition.name, _SAME_NAME_UNITS_MAX + 2)
    # A function may replace itself with an inner one of the same name, so ignore uses of the outer function.
    same_name = [one for one in named if one != UnitId(unit.path, definition.parent or 0)]
    for path in inquiry.iterate_until_deadline(
        sorted(filter(inquiry.has_edges, _list_files_with_terms(inquiry, spellings)))
    ):
        for number, line in _find_lines(inquiry, path, spellings):
            units = inquiry.view.units(path)
            is_own = path == unit.path and definition.line <= number <= definition.end_line
            is_definition = any(one.name == definition.name and one.name_line == number for one in units)
            is_prose = _COMMENT.match(line) or any(line.strip(" \t\"'") in one.docstring for one in units)
            if not (is_own or is_definition or is_prose or _has_certain_use(inquiry, same_name, path, number)):
                yield f"{path}:{number}"


def _find_unfollowed_mentions(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    spellings = _list_spellings(inquiry, unit)
    containing = _list_files_with_terms(inquiry, spellings)
    for path in inquiry.iterate_until_deadline(inquiry.view.find_files_matching(UNFOLLOWED_FILE)):
        if path in containing or path not in inquiry.view.sources:
            yield from (f"{path}:{number}" for number, _ in _find_lines(inquiry, path, spellings))


def _find_computed_mentions(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    name = inquiry.get_unit(unit).name
    if "_" not in name.strip("_"):
        return
    looking_up = {path for function in _LOOKUP_FUNCTIONS for path in inquiry.view.files_mentioning(function)}
    for path in inquiry.iterate_until_deadline(sorted({unit.path, *looking_up})):
        yield from (f"{path}:{line}" for prefix, line in _read_prefixes(inquiry, path) if name.startswith(prefix))


def _read_prefixes(inquiry: Inquiry, path: str) -> tuple[tuple[str, int], ...]:
    """Return a file's name prefixes and their lines. They are cached because every check needs all of them."""
    entry = inquiry.view.tree.files.get(path)
    if entry is None:
        return ()
    prefixes = _prefixes_by_blob.get(entry.blob)
    if prefixes is None and (content := inquiry.view.read_file(path)):
        text = decode_source(content)
        prefixes = tuple((match[1], text.count("\n", 0, match.start()) + 1) for match in find_name_prefixes(text))
        if len(_prefixes_by_blob) >= _PREFIX_BLOBS_MAX:
            _prefixes_by_blob.clear()
        _prefixes_by_blob[entry.blob] = prefixes
    return prefixes or ()


def _list_spellings(inquiry: Inquiry, unit: UnitId) -> list[str]:
    """List the symbol's name, and for a Kotlin property also the accessor names that Java uses."""
    name = inquiry.get_unit(unit).name
    if inquiry.view.language(unit.path) != "kotlin" or inquiry.get_unit(unit).kind in ("function", "method"):
        return [name]
    return [name, *(verb + name[:1].upper() + name[1:] for verb in ("get", "set"))]


def _list_files_with_terms(inquiry: Inquiry, names: list[str]) -> set[str]:
    """List the parsed files that may contain one of the names. An identifier's last term is the complete identifier."""
    terms = [term for name in names for term in list_terms(name.encode(errors="replace"))[-1:]]
    blobs = (blob for term in terms for blob in search_rows.find_blobs(inquiry.view.db, term))
    return {path for blob in blobs for path in inquiry.view.paths_by_blob.get(blob, ())}


def _find_lines(inquiry: Inquiry, path: str, names: list[str]) -> Iterator[tuple[int, str]]:
    text = decode_source(inquiry.view.read_file(path) or b"")
    # The name comes before the lookbehind, so that the regex engine can use a fast literal search.
    word = re.compile("|".join(rf"{name}(?<!\w{name})(?!\w).*" for name in map(re.escape, names)))
    number, start = 1, 0
    for match in word.finditer(text):
        number += text.count("\n", start, match.start())
        start = text.rfind("\n", 0, match.start()) + 1
        yield number, text[start : match.end()]


def _has_certain_use(inquiry: Inquiry, units: list[UnitId], path: str, line: int) -> bool:
    return len(units) <= _SAME_NAME_UNITS_MAX and any(
        (edge.source.path, edge.line, edge.certainty) == (path, line, "certain")
        for unit in units
        for edge in inquiry.ask(inquiry.resolver.references, unit)
    )
