"""Reasons to doubt that a symbol without known uses is unused. The `unused` and `callers` queries share them."""

from collections.abc import Collection, Iterable
from itertools import chain, islice
from typing import NamedTuple

from cortex.code.answers.computed_names import find_computed_uses
from cortex.code.answers.conventions import find_convention
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.orm_lookups import find_lookup_places
from cortex.code.answers.text_search import TextSearch
from cortex.code.answers.type_family import find_owning_types
from cortex.code.units import MODULE_UNIT, UnitId

_NOTED_PLACES_MAX = 3
# In these languages any name can be imported, so being public does not suggest external use.
_WITHOUT_EXPORTS = {"python", "ruby"}
_OUTSIDE_CODE = "named in a string, configuration or unparsed file"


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
    if places := _join_places(find_computed_uses(inquiry, unit)):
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
