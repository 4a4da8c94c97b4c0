"""Respelling of the fact keys, types and tags in a request. Most requests have none, and do not import this module."""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import structs

from cortex.base.letter_case import fold_case
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory.facts import application_data, lookup, spellings
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.model import KNOWN_TYPES
from cortex.memory.projects import projects
from cortex.settings import project_detection

_ListSpellings = Callable[[Tx, int, str], list[str]]


class _ProjectLabels:
    """The spellings of one project's labels. Within a request, the first spelling of a new label is used."""

    def __init__(self, tx: Tx, project_id: int | None) -> None:
        self._tx = tx
        self._project_id = project_id
        self._known: dict[tuple[_ListSpellings, str], Sequence[str]] = {
            (spellings.list_types, fold_case(kind)): [kind] for kind in KNOWN_TYPES
        }

    def respell(self, fact: Any) -> Any:
        if getattr(fact, "type", None) in application_data.TYPES:
            return fact
        changes: dict[str, Any] = {}
        if getattr(fact, "key", None) and not spellings.is_imported_key(fact.key):
            changes["key"] = self._choose(spellings.list_keys, fact.key)
        if getattr(fact, "type", None):
            changes["type"] = self._choose(spellings.list_types, fact.type)
        if fact.tags:
            changes["tags"] = list(map(self._choose_tag, fact.tags))
        return structs.replace(fact, **changes)

    def _choose_tag(self, tag: str) -> str:
        return tag if spellings.is_reserved_tag(tag.lower()) else self._choose(spellings.list_tags, tag)

    def _choose(self, list_spellings: _ListSpellings, name: str) -> str:
        place = list_spellings, fold_case(name)
        if place not in self._known:
            stored = [] if self._project_id is None else list_spellings(self._tx, self._project_id, name)
            self._known[place] = stored or [name]
        return name if name in self._known[place] else self._known[place][0]


def respell_new(tx: Tx, facts: Sequence[Any], default_project: str) -> list[Any]:
    names = [fact.project or default_project for fact in facts]
    labels = {name: _ProjectLabels(tx, projects.find_number(tx, name)) for name in set(names)}
    return [labels[name].respell(fact) for name, fact in zip(names, facts, strict=True)]


def respell_revision(tx: Tx, request: Any, reach: ProjectAccess) -> Any:
    """Respell the labels that a revision adds. A revision may change the case of a label that the fact already has."""
    try:
        fact = lookup.get_current(tx, lookup.resolve(tx, request.id, reach))
    except CortexError:
        return request  # the fact is in the other database, or the operation reports the error
    after = _ProjectLabels(tx, projects.find_number(tx, fact.project)).respell(request)
    own = {fold_case(label) for label in (fact.key, fact.type, *fact.tags) if label}

    def choose(requested: str | None, respelled: str | None) -> str | None:
        return requested if requested and fold_case(requested) in own else respelled

    tags = request.tags and list(map(choose, request.tags, after.tags, strict=False))
    return structs.replace(
        request, key=choose(request.key, after.key), type=choose(request.type, after.type), tags=tags
    )


def respell_filters(tx: Tx, request: Any, default_project: str, reach: ProjectAccess) -> Any:
    """Add the stored spellings to a type filter. A key filter keeps its spelling if that key exists."""
    names = (request.project or default_project, project_detection.USER)
    numbers = projects.find_numbers(tx, None if request.all_projects else names, reach)
    if numbers is None:
        numbers = tuple(int(str(number)) for (number,) in tx.execute("SELECT id FROM project"))
    stored = (each for kind in request.types for number in numbers for each in spellings.list_types(tx, number, kind))
    request = structs.replace(request, types=list(dict.fromkeys((*request.types, *stored))))
    if (key := getattr(request, "key", None)) is None or spellings.is_imported_key(key):
        return request
    if not request.all_projects:
        numbers = projects.find_numbers(tx, names[:1], reach) or ()
    keys = [each for number in numbers for each in spellings.list_keys(tx, number, key)]
    return request if not keys or key in keys else structs.replace(request, key=keys[0])
