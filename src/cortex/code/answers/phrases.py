"""Phrases that the text of every query result shares."""

from collections.abc import Iterable, Sequence

from cortex.base.quoting import format_label
from cortex.code.answers import results
from cortex.code.answers.results import CodeAnswer, RelatedUnit

_NAMES_MAX = 8
CERTAINTY_WORDS = {"argument": "through an argument", "possible": "possible"}
_RELATION_WORDS = {
    "callback": "passed as a value",
    "dispatch": "through a base method",
    "decorated": "through a decorator",
    "inherit": "subtype",
    "read": "use",
    "overload": "or another overload",
    "type_import": "import of types",
    "call": "",
    "instantiate": "",
}


def join_some(names: Sequence[str], limit: int = _NAMES_MAX) -> str:
    return ", ".join(names[:limit]) + (f" and {len(names) - limit:,} more" if len(names) > limit else "")


def format_name(unit: results.UnitLocation) -> str:
    """Format a symbol's name, quoting free text such as a heading or a test title."""
    # The titles of the enclosing test suites would take the whole line.
    name = unit.name if '("' in unit.qualified_name else unit.qualified_name
    return format_label(name.replace('"', "'"), 120) + unit.overload if name else "(top level)"


def parenthesize(*words: str | None) -> str:
    return f" ({', '.join(filter(None, words))})" if any(words) else ""


def format_empty_result(answer: CodeAnswer, things: str) -> str:
    """Describe an empty result. Claim that nothing exists only if all of the code was analyzed."""
    if answer.partial or answer.unparsed:
        return f"Unknown whether there are {things}: none were found in the code that could be analyzed."
    return f"No {things}."


def format_addresses(units: Iterable[results.UnitLocation]) -> str:
    return join_some(list(dict.fromkeys(unit.address + unit.overload for unit in units)))


def format_span(unit: results.UnitLocation) -> str:
    return str(unit.line) if unit.line == unit.end_line else f"{unit.line}-{unit.end_line}"


def format_related(unit: RelatedUnit, *, defined: bool = False, via: bool = False) -> str:
    lines = [unit.line] if defined or not unit.at_lines else unit.at_lines
    place = ",".join(map(str, lines[:_NAMES_MAX])) + ",…" * (len(lines) > _NAMES_MAX)
    remark = parenthesize(CERTAINTY_WORDS.get(unit.certainty), _RELATION_WORDS.get(unit.relation, unit.relation))
    target = format_label(unit.via.partition(":")[2] or unit.via, 120) + unit.via_overload
    through = f" -> {target}" if via and unit.via else ""
    return f"  {unit.path}:{place} {format_name(unit)}{through}{remark}" + (f" | {unit.code}" if unit.code else "")
