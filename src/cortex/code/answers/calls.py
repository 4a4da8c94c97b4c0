"""Callers, callees, references and the class hierarchy."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from cortex.code.answers import questions
from cortex.code.answers.impact import assess_impact, find_tests
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.lookup import find_code_units
from cortex.code.answers.mentions import note_mentions
from cortex.code.answers.results import CallList, CallReport, GuessSummary, OutsideName, TypeHierarchy, UnitLocation
from cortex.code.answers.steps import (
    UnitStep,
    expand_containers,
    list_calls_from,
    list_incoming_steps,
    list_outgoing_steps,
    report_outside,
    report_steps,
    split_by_certainty,
    walk_steps,
)
from cortex.code.answers.unused import find_exemption
from cortex.code.resolve.edges import CodeEdge
from cortex.code.units import MODULE_UNIT, TYPE_KINDS, UnitId

# If a name matches more symbols than this, each possible caller is listed only once, to avoid repeats.
_SEPARATE_MATCHES_MAX = 5
# If a matched symbol has more possible callers than this, the search is not repeated for similar matches.
_REPEATED_GUESSES_MAX = 100
# The text replaces more guesses than this with their number and a few examples.
_LISTED_GUESSES_MAX = 10
_SHARED_GUESSES_NOTE = (
    "A use that could refer to several matches is listed only under the first. Name one match to see all its uses."
)


def find_callers(inquiry: Inquiry, question: questions.FindCallers) -> CallReport:
    """Find callers, callees, references, impact or tests, depending on the query's mode."""
    name, depth, limit = question.name, question.depth, question.limit
    if question.mode == "impact":
        depth = depth or questions.IMPACT_DEPTH
        return assess_impact(inquiry, questions.AssessImpact(name=name, depth=depth, limit=limit))
    if question.mode == "tests":
        return find_tests(inquiry, questions.FindTests(name=name, depth=depth or questions.TESTS_DEPTH, limit=limit))
    assert name is not None, "the question's check requires it"
    if question.mode == "callees":
        return find_callees(inquiry, questions.FindCallees(name=name, depth=depth or 1, limit=limit))
    if question.mode == "references":
        return find_references(inquiry, questions.FindReferences(name=name, limit=limit))
    return _report_callers(inquiry, find_code_units(inquiry, name), depth or 1, limit)


def find_callees(inquiry: Inquiry, question: questions.FindCallees) -> CallReport:
    units = find_code_units(inquiry, question.name)
    first: list[UnitStep] = []
    outside: list[OutsideName] = []
    for unit in inquiry.iterate_until_deadline(units):
        edges = list_calls_from(inquiry, unit, whole=True)
        first += list_outgoing_steps(inquiry, unit, edges)
        outside += report_outside(inquiry, inquiry.locate(unit).address, edges)
    inquiry.check_words({one.name.rpartition(".")[2] for one in outside if not one.resolved})
    steps = walk_steps(
        inquiry, first, lambda unit: list_outgoing_steps(inquiry, unit, list_calls_from(inquiry, unit)), question.depth
    )
    lists = _report_lists(inquiry, question.limit, {"callees": steps})
    outside = inquiry.cut(outside, question.limit)
    return inquiry.answer(CallReport, mode="callees", units=_locate_all(inquiry, units), outside=outside, **lists)


def find_references(inquiry: Inquiry, question: questions.FindReferences) -> CallReport:
    units = find_code_units(inquiry, question.name)
    calls, uses = _list_uses(inquiry, units)
    lists = _report_lists(inquiry, question.limit, {"references": calls + uses})
    return inquiry.answer(CallReport, mode="references", units=_locate_all(inquiry, units), **lists)


def show_hierarchy(inquiry: Inquiry, question: questions.ShowHierarchy) -> TypeHierarchy:
    """Find base types and subtypes, or overridden and overriding methods. For a file, use the types that it defines."""
    resolver, units = inquiry.resolver, find_code_units(inquiry, question.name)
    outside: dict[UnitId, list[OutsideName]] = {}

    def is_type(unit: UnitId) -> bool:
        return inquiry.get_unit(unit).kind in TYPE_KINDS

    def list_bases(unit: UnitId) -> list[UnitStep]:
        edges = inquiry.ask(resolver.bases if is_type(unit) else resolver.overrides, unit)
        if unit not in outside:
            outside[unit] = report_outside(inquiry, inquiry.locate(unit).address, edges)
        return list_outgoing_steps(inquiry, unit, edges)

    def list_subtypes(unit: UnitId) -> list[UnitStep]:
        return list_incoming_steps(
            inquiry, unit, inquiry.ask(resolver.subclasses if is_type(unit) else resolver.overriders, unit)
        )

    members = expand_containers(inquiry, (unit for unit in units if unit.ordinal == MODULE_UNIT))
    units = list(filter(is_type, [*units, *members])) or units
    bases, subtypes = (
        walk_steps(inquiry, [step for unit in units for step in follow(unit)], follow, question.depth)
        for follow in (list_bases, list_subtypes)
    )
    return inquiry.answer(
        TypeHierarchy,
        units=_locate_all(inquiry, units),
        bases=report_steps(inquiry, bases, question.limit),
        subtypes=report_steps(inquiry, subtypes, question.limit),
        outside=inquiry.cut([name for names in outside.values() for name in names], question.limit),
    )


def _report_callers(inquiry: Inquiry, units: list[UnitId], depth: int, limit: int) -> CallReport:
    calls, uses = _list_uses(inquiry, units)
    if calls:
        uses = [step for step in uses if step.relation != "import"]
    elif all(step.relation == "instantiate" for step in uses):
        for unit in units[:limit]:
            if unit.ordinal != MODULE_UNIT and (reason := find_exemption(inquiry, unit)):
                inquiry.notes.append(f"{inquiry.locate(unit).address} may be called implicitly: {reason}.")
    steps = walk_steps(
        inquiry,
        calls,
        lambda unit: list_incoming_steps(inquiry, unit, inquiry.ask(inquiry.resolver.callers, unit)),
        depth,
    )
    lists = _report_lists(inquiry, limit, {"callers": steps, "references": uses})
    return inquiry.answer(CallReport, mode="callers", units=_locate_all(inquiry, units), **lists)


def _report_lists(inquiry: Inquiry, limit: int, lists: Mapping[CallList, list[UnitStep]]) -> dict[str, object]:
    """Return the report's fields for these lists. A limit above the default asks for every guess in the text too."""
    fields: dict[str, object] = {}
    summaries: list[GuessSummary] = []
    for name, merged in lists.items():
        steps = split_by_certainty(merged)
        fields[name] = report_steps(inquiry, steps, limit, code=name != "callees")
        summaries += _summarize_guesses(name, steps) if limit <= questions.ITEMS_DEFAULT else []
    return fields | {"guesses": summaries}


def _summarize_guesses(name: CallList, steps: Sequence[UnitStep]) -> list[GuessSummary]:
    paths: dict[tuple[str, str], list[str]] = defaultdict(list)
    for step in steps:
        if step.is_guess:
            paths[step.via, step.via_overload].append(step.unit.path)
    return [
        GuessSummary(listed_in=name, via=via, via_overload=overload, count=len(guessed), files=len(set(guessed)))
        for (via, overload), guessed in paths.items()
        if len(guessed) > _LISTED_GUESSES_MAX
    ]


def _list_uses(inquiry: Inquiry, units: Sequence[UnitId]) -> tuple[list[UnitStep], list[UnitStep]]:
    """Return the calls of the symbols, and their other uses. For a file, return uses of its symbols by other files."""
    resolver, files = inquiry.resolver, {unit.path for unit in units if unit.ordinal == MODULE_UNIT}
    calls: list[UnitStep] = []
    uses: list[UnitStep] = []
    guessed: set[tuple[str, int]] = set()
    common: set[tuple[str, str, int, str | None]] = set()
    for unit in inquiry.iterate_until_deadline(expand_containers(inquiry, units) if files else units):
        if unit.ordinal == MODULE_UNIT:
            uses += list_incoming_steps(inquiry, unit, inquiry.ask(resolver.importers, unit.path))
            continue
        symbol = inquiry.get_unit(unit)
        similarity_key = symbol.name, symbol.kind, len(symbol.parameters), inquiry.view.language(unit.path)
        guesses = similarity_key not in common
        edges = inquiry.ask(resolver.callers, unit, guesses=guesses)
        sites = {(edge.source.path, edge.line) for edge in edges}
        references = inquiry.ask(resolver.references, unit, guesses=guesses)
        others = [edge for edge in references if (edge.source.path, edge.line) not in sites]
        all_edges = [*edges, *others]
        if guesses and not all_edges and not files:
            note_mentions(inquiry, unit)
        if len(units) > _SEPARATE_MATCHES_MAX and not files:
            all_edges = _drop_repeated_guesses(inquiry, all_edges, guessed)
            if sum(edge.certainty == "possible" for edge in edges) > _REPEATED_GUESSES_MAX:
                common.add(similarity_key)
                inquiry.notes.append(_SHARED_GUESSES_NOTE)
        is_call = {edge: edge.kind == "call" or (edge.source.path, edge.line) in sites for edge in all_edges}
        if symbol.kind == "method":  # creating an instance only shows that the language may call the method implicitly
            is_call |= {edge: False for edge in all_edges if edge.kind == "instantiate"}
        calls += list_incoming_steps(inquiry, unit, (edge for edge in all_edges if is_call[edge]))
        uses += list_incoming_steps(inquiry, unit, (edge for edge in all_edges if not is_call[edge]))
    return [step for step in calls if step.site not in files], [step for step in uses if step.site not in files]


def _drop_repeated_guesses(inquiry: Inquiry, edges: list[CodeEdge], guessed: set[tuple[str, int]]) -> list[CodeEdge]:
    new = [edge for edge in edges if edge.certainty != "possible" or (edge.source.path, edge.line) not in guessed]
    guessed.update((edge.source.path, edge.line) for edge in new if edge.certainty == "possible")
    if len(new) < len(edges):
        inquiry.notes.append(_SHARED_GUESSES_NOTE)
    return new


def _locate_all(inquiry: Inquiry, units: Sequence[UnitId]) -> list[UnitLocation]:
    return [inquiry.locate(unit) for unit in units]
