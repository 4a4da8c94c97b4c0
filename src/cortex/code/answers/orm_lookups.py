"""Uses of a field in ORM queries, which name it in a keyword, a string or a method's name and so create no edge."""

import re
from collections.abc import Iterator

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.text_search import is_prose, is_same_language
from cortex.code.index.terms import list_terms
from cortex.code.units import TYPE_KINDS, VARIABLE_KINDS, UnitId

# A keyword's call is looked for within this many characters before it.
_CALL_CHARS_MAX = 2_000

# `title__icontains=` and "-book__title" in Django. A dunder such as `__name__` has no word on its other side.
_CHAINED = r"(?<=[^\W_]__)NAME(?=__|\b)|\bNAME(?=__[^\W_])"
# `findByTitleAndYear` in Spring Data.
_DERIVED = r"\b(?:find|read|get|query|search|stream|count|exists|delete|remove)\w*By\w*NAME(?![a-z0-9])"
_ARGUMENT = r"""(?P<argument>(?<![\w.])NAME(?= ?[=:](?![=:]))|["']-?NAME["'])"""
_QUERY_CALL = re.compile(
    r"\b(?:a?(?:get|create|update|get_or_create|update_or_create|bulk_update)|filter(?:_by)?|exclude|get_\w+_or_404"
    r"|order_by|values(?:_list)?|only|defer|\w+_related|[QF]|where|find(?:One|All|Many|First|Unique)?(?:By)?)\Z"
)
_RELATION = re.compile(r"ForeignKey|OneToOneField")


class FieldLookups:
    """A search for the lookups of one field. It matches by name, so they may belong to another model's field."""

    def __init__(self, inquiry: Inquiry, field: UnitId) -> None:
        self._inquiry = inquiry
        self._field = field
        unit = inquiry.get_unit(field)
        self._name = unit.name
        self._model = inquiry.list_units(field.path)[unit.parent or 0].name
        name = re.escape(unit.name)
        if inquiry.view.language(field.path) in ("java", "kotlin"):
            pattern = _DERIVED.replace("NAME", name[:1].upper() + name[1:])
        elif _RELATION.search(unit.signature):
            pattern = rf"{_CHAINED}|{_ARGUMENT}|\.{name}_id\b".replace("NAME", f"{name}(?:_id)?")
        else:
            pattern = f"{_CHAINED}|{_ARGUMENT}".replace("NAME", name)
        self._pattern = re.compile(pattern)

    def find_files(self) -> set[str]:
        """Find the files with all words of the name. The index has no term for `last_seen` in `last_seen__gt`."""
        inquiry = self._inquiry
        terms = list_terms(self._name.encode(errors="replace"))
        if not terms:
            return set()
        blobs = set.intersection(*map(inquiry.find_blobs_with_term, terms[:-1] or terms))
        return set(filter(self._can_query, inquiry.view.paths_by_blob.list_paths(blobs)))

    def find_lines(self, path: str) -> Iterator[tuple[int, str, str]]:
        """Yield the line number of each lookup, the line's text before it, and the rest of the line."""
        if not self._can_query(path):
            return
        text = self._inquiry.read_text(path)
        start = 0
        for number, line in enumerate(text.split("\n"), 1):
            if self._name[1:] in line and not is_prose(path, line, self._inquiry.view.units(path)):
                for match in self._pattern.finditer(line):
                    if match.lastgroup != "argument" or self._is_in_query(text, start + match.start()):
                        yield number, line[: match.start()], line[match.start() :]
                        break
            start += len(line) + 1

    def _can_query(self, path: str) -> bool:
        return is_same_language(self._inquiry, path, self._field.path)

    def _is_in_query(self, text: str, position: int) -> bool:
        """Check whether the innermost call around a position is a query, or the model's constructor."""
        first = max(0, position - _CALL_CHARS_MAX)
        opening = closing = position
        while closing >= opening >= 0:
            opening = text.rfind("(", first, opening)
            closing = text.rfind(")", first, closing)
        if opening < 0:
            return False
        callee = text[first:opening].rpartition("\n")[2]
        if callee.lstrip().startswith(("def ", "async def ")):
            return False
        return callee.endswith(self._model) or _QUERY_CALL.search(callee) is not None


def is_field(inquiry: Inquiry, unit: UnitId) -> bool:
    symbol = inquiry.get_unit(unit)
    return symbol.kind in VARIABLE_KINDS and inquiry.list_units(unit.path)[symbol.parent or 0].kind in TYPE_KINDS


def find_lookup_places(inquiry: Inquiry, unit: UnitId) -> Iterator[str]:
    if is_field(inquiry, unit):
        lookups = FieldLookups(inquiry, unit)
        for path in inquiry.iterate_until_deadline(sorted(lookups.find_files())):
            yield from (f"{path}:{number}" for number, _, _ in lookups.find_lines(path))
