"""A check of the text before an answer says that nothing uses a unit. It catches what the resolver cannot follow."""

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
    r"\.(toml|cfg|ini|ya?ml|xml|xaml|html|vue|svelte|astro|mdx|erb|haml|slim|jinja2?|j2|twig|ejs|hbs|tmpl|jsp|razor"
    r"|cshtml|qml|ui|sh|ipynb|pyx|scala|groovy|gradle|swift|mm?|lua|cu|[sS])$|(Proc|Docker)file$"
)
_NOTED_PLACES_MAX = 3
# The uses of more namesakes than this are not resolved, so each of their mentions stays unexplained.
_NAMESAKES_MAX = 12
_COMMENT = re.compile(r"\s*(//|/\*|\* |# )")
# The constant start of a computed name: "visit_" + kind, f"on_{event}".
_NAME_PREFIX = re.compile(r"""["'`](_*[^\W_]\w{0,40}_)(?:["'] ?\+|[$#]?\{|%s)""")
# The functions that take such a name.
_LOOKUP_FUNCTIONS = ("getattr", "globals", "send", "public_send")
_LOOKUP = re.compile(rf"(?:{'|'.join(_LOOKUP_FUNCTIONS)})\(|this\[")
_PREFIX_BLOBS_MAX = 20_000

_prefixes_by_blob: dict[str, tuple[tuple[str, int], ...]] = {}


def note_mentions(inquiry: Inquiry, unit: UnitId) -> bool:
    """Say where the name of a unit without edges occurs nevertheless. Returns whether it does."""
    if unit.ordinal == MODULE_UNIT or not inquiry.has_edges(unit.path):
        return False
    # The check reads every file that has the name, so its result is kept until the tree changes.
    key = note_mentions, unit
    note = inquiry.view.memo[key] if key in inquiry.view.memo else _describe_mentions(inquiry, unit)
    if not inquiry.partial:
        inquiry.view.memo[key] = note
    if note:
        inquiry.notes.append(note)
    return bool(note)


def _describe_mentions(inquiry: Inquiry, unit: UnitId) -> str:
    mentions = chain(find_code_mentions(inquiry, unit), _find_unfollowed_mentions(inquiry, unit))
    for verb, found in (("occurs", mentions), ("may be computed", _find_computed_mentions(inquiry, unit))):
        if places := list(islice(found, _NOTED_PLACES_MAX + 1)):
            shown = ", ".join(places[:_NOTED_PLACES_MAX]) + " and elsewhere" * (len(places) > _NOTED_PLACES_MAX)
            return f"The name of {inquiry.locate(unit).address} {verb} at {shown}: check for a use."
    return ""


def find_name_prefixes(text: str) -> Iterator[re.Match[str]]:
    """Where source that looks members up by name builds one. The first group is the name's constant start."""
    return _NAME_PREFIX.finditer(text if _LOOKUP.search(text) else "")


def find_code_mentions(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    """Each `path:line` of code that spells the unit's name, and neither defines nor certainly uses a namesake."""
    definition, spellings = inquiry.get_unit(unit), _list_spellings(inquiry, unit)
    named = inquiry.find_named(definition.name, _NAMESAKES_MAX + 2)  # still too many after one is left out below
    # A function may replace itself with one that it defines, so the uses of the outer one explain nothing.
    namesakes = [one for one in named if one != UnitId(unit.path, definition.parent or 0)]
    for path in inquiry.until_deadline(sorted(filter(inquiry.has_edges, _list_files_with_terms(inquiry, spellings)))):
        for number, line in _find_lines(inquiry, path, spellings):
            units = inquiry.view.units(path)
            is_own = path == unit.path and definition.line <= number <= definition.end_line
            is_definition = any(one.name == definition.name and one.name_line == number for one in units)
            is_prose = _COMMENT.match(line) or any(line.strip(" \t\"'") in one.docstring for one in units)
            if not (is_own or is_definition or is_prose or _uses_any(inquiry, namesakes, path, number)):
                yield f"{path}:{number}"


def _find_unfollowed_mentions(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    spellings = _list_spellings(inquiry, unit)
    containing = _list_files_with_terms(inquiry, spellings)
    for path in inquiry.until_deadline(inquiry.view.files_matching(UNFOLLOWED_FILE)):
        if path in containing or path not in inquiry.view.sources:
            yield from (f"{path}:{number}" for number, _ in _find_lines(inquiry, path, spellings))


def _find_computed_mentions(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    name = inquiry.get_unit(unit).name
    if "_" not in name.strip("_"):
        return
    looking_up = {path for function in _LOOKUP_FUNCTIONS for path in inquiry.view.files_mentioning(function)}
    for path in inquiry.until_deadline(sorted({unit.path, *looking_up})):
        yield from (f"{path}:{line}" for prefix, line in _read_prefixes(inquiry, path) if name.startswith(prefix))


def _read_prefixes(inquiry: Inquiry, path: str) -> tuple[tuple[str, int], ...]:
    """A file's prefixes with their lines. They are kept, since every question about an uncalled unit needs them all."""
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
    """The unit's name, and for a Kotlin property the accessors by which Java reaches it."""
    name = inquiry.get_unit(unit).name
    if inquiry.view.language(unit.path) != "kotlin" or inquiry.get_unit(unit).kind in ("function", "method"):
        return [name]
    return [name, *(verb + name[:1].upper() + name[1:] for verb in ("get", "set"))]


def _list_files_with_terms(inquiry: Inquiry, names: list[str]) -> set[str]:
    """The parsed files that may contain one of the names. The last term of an identifier stands for all of it."""
    terms = [term for name in names for term in list_terms(name.encode(errors="replace"))[-1:]]
    blobs = (blob for term in terms for blob in search_rows.find_blobs(inquiry.view.db, term))
    return {path for blob in blobs for path in inquiry.view.paths_by_blob.get(blob, ())}


def _find_lines(inquiry: Inquiry, path: str, names: list[str]) -> Iterator[tuple[int, str]]:
    text = decode_source(inquiry.view.read_file(path) or b"")
    # The pattern starts with the name, which the search can skip to, and only then looks behind it.
    word = re.compile("|".join(rf"{name}(?<!\w{name})(?!\w).*" for name in map(re.escape, names)))
    number, start = 1, 0
    for match in word.finditer(text):
        number += text.count("\n", start, match.start())
        start = text.rfind("\n", 0, match.start()) + 1
        yield number, text[start : match.end()]


def _uses_any(inquiry: Inquiry, units: list[UnitId], path: str, line: int) -> bool:
    return len(units) <= _NAMESAKES_MAX and any(
        (edge.source.path, edge.line, edge.certainty) == (path, line, "certain")
        for unit in units
        for edge in inquiry.ask(inquiry.resolver.references, unit)
    )
