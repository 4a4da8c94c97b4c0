"""Callers, callees, references and the class hierarchy."""

from collections.abc import Iterable, Sequence
from typing import Any

from cortex.code.answers import questions
from cortex.code.answers.impact import assess_impact, find_tests
from cortex.code.answers.inquiry import Inquiry, classify_file
from cortex.code.answers.lookup import find_code_units
from cortex.code.answers.mentions import note_mentions
from cortex.code.answers.page_builder import report_page
from cortex.code.answers.results import (
    CallReport,
    OutsideName,
    TypeHierarchy,
    UnitLocation,
)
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
from cortex.code.answers.text_matches import NameMatches, find_text_matches
from cortex.code.answers.unused import find_exemption
from cortex.code.resolve.edges import CodeEdge
from cortex.code.units import MODULE_UNIT, TYPE_KINDS, UnitId

# If a name matches more symbols than this, each possible caller is listed only once, to avoid repeats.
_SEPARATE_MATCHES_MAX = 5
# If a matched symbol has more possible callers than this, the search is not repeated for similar matches.
_REPEATED_GUESSES_MAX = 100
# The first pages for a very common name come from this many files, which the first few matches share.
NEAREST_FILES = 200
_NEAREST_MATCHES_MAX = 10
# A name with more matches than this is very common too, because each match needs a search of its own.
COMMON_NAME_MATCHES = 100
_NEAREST_NOTE = (
    "The name is very common, so only a part of the tree was searched, and the counts are minimums. "
    "Later pages with the same limit search the rest. "
    f"To search all at once, start again with a path or a limit above {questions.ITEMS_DEFAULT}."
)
_SHARED_GUESSES_NOTE = (
    "A use that could refer to several matches is listed only under the first. Name one match to see all its uses."
)


def find_callers(inquiry: Inquiry, question: questions.FindCallers) -> CallReport:
    """Find callers, callees, references, impact or tests, depending on the query's mode."""
    name = question.name
    depth = question.depth
    selection: dict[str, Any] = {"name": name, "limit": question.limit, "path": question.path}
    if question.mode == "tests":
        return find_tests(
            inquiry, questions.FindTests(depth=depth or questions.TESTS_DEPTH, since=question.since, **selection)
        )
    page: dict[str, Any] = selection | {"offset": question.offset}
    if question.mode == "impact":
        return assess_impact(
            inquiry, questions.AssessImpact(depth=depth or questions.IMPACT_DEPTH, since=question.since, **page)
        )
    assert name is not None, "the question's check requires it"
    if question.mode == "callees":
        return find_callees(inquiry, questions.FindCallees(depth=depth or 1, **page))
    if question.mode == "references":
        return find_references(inquiry, questions.FindReferences(**page))
    return _report_callers(inquiry, find_code_units(inquiry, name), question)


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
    lists = report_page(inquiry, question, {"callees": steps})
    outside = [] if question.path else inquiry.cut(outside, question.limit)
    return inquiry.answer(CallReport, mode="callees", units=_locate_all(inquiry, units), outside=outside, **lists)


def find_references(inquiry: Inquiry, question: questions.FindReferences) -> CallReport:
    units = find_code_units(inquiry, question.name)
    calls, uses = _list_uses(inquiry, units)
    matches = find_text_matches(inquiry, units, _collect_lines(calls + uses), is_quick=False)
    if question.path:
        matches = NameMatches(matches.likely + matches.others, [])
    lists = report_page(inquiry, question, {"references": calls + uses}, matches)
    return inquiry.answer(CallReport, mode="references", units=_locate_all(inquiry, units), **lists)


def show_hierarchy(inquiry: Inquiry, question: questions.ShowHierarchy) -> TypeHierarchy:
    """Find base types and subtypes, or overridden and overriding methods. For a file, use the types that it defines."""
    resolver = inquiry.resolver
    units = find_code_units(inquiry, question.name)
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


def _report_callers(inquiry: Inquiry, units: list[UnitId], question: questions.FindCallers) -> CallReport:
    calls, uses = _list_nearest_uses(inquiry, units, question)
    nearest = split_by_certainty(calls + uses)
    if question.offset < len(nearest):
        inquiry.notes.append(_NEAREST_NOTE)
        # A search of the text would take the callers in the other files for mere mentions.
        lists = report_page(inquiry, question, {"callers": calls, "references": uses}, NameMatches([], []))
        lists = {"next_offset": len(nearest), "has_unsearched_files": True} | lists
    else:
        lists = _report_all_callers(inquiry, units, question, nearest)
    return inquiry.answer(CallReport, mode="callers", units=_locate_all(inquiry, units), **lists)


def _list_nearest_uses(
    inquiry: Inquiry, units: list[UnitId], question: questions.FindCallers
) -> tuple[list[UnitStep], list[UnitStep]]:
    """Return the calls and other uses that fill the first pages for a very common name, and otherwise none."""
    wants_all = question.path or question.limit > questions.ITEMS_DEFAULT or (question.depth or 1) > 1
    first = units[:_NEAREST_MATCHES_MAX]
    if wants_all or any(unit.ordinal == MODULE_UNIT for unit in units):
        return [], []
    common = (edge for unit in first for edge in inquiry.ask(inquiry.resolver.common_names, unit))
    if len(units) <= COMMON_NAME_MATCHES and not any(common):
        return [], []
    calls, uses = _list_uses(inquiry, first, nearest=NEAREST_FILES // len(first))
    if not calls:  # an empty page would look like "No callers", which only a complete search can say
        return [], []
    # Alternative definitions, such as one for each platform, have the same address and the same callers.
    return list({step.ends: step for step in calls}.values()), _drop_imports(calls, uses)


def _drop_imports(calls: list[UnitStep], uses: list[UnitStep]) -> list[UnitStep]:
    """Drop the imports, which add nothing to a file's other uses. A production file that only re-exports stays."""
    listed = {step.site for step in calls + uses if step.relation != "import"}
    exporting = {step.site for step in uses if step.site not in listed and classify_file(step.site) == "production"}
    return [step for step in uses if step.relation != "import" or step.site in exporting]


def _report_all_callers(
    inquiry: Inquiry, units: list[UnitId], question: questions.FindCallers, nearest: list[UnitStep]
) -> dict[str, Any]:
    calls, uses = _list_uses(inquiry, units)
    known = _collect_lines(calls + uses)
    if calls:
        uses = _drop_imports(calls, uses)
    elif all(step.relation == "instantiate" for step in uses):
        for unit in units[: question.limit]:
            if unit.ordinal != MODULE_UNIT and (reason := find_exemption(inquiry, unit)):
                inquiry.notes.append(f"{inquiry.locate(unit).address} may be called implicitly: {reason}.")
    steps = walk_steps(
        inquiry,
        calls,
        lambda unit: list_incoming_steps(inquiry, unit, inquiry.ask(inquiry.resolver.callers, unit)),
        question.depth or 1,
    )
    matches = NameMatches([], [])
    # For a symbol without uses, `note_mentions` has searched the text already, and left a note if it found the name.
    if known or inquiry.notes or units[0].ordinal == MODULE_UNIT:
        matches = find_text_matches(inquiry, units, known, is_quick=True)
    return report_page(inquiry, question, {"callers": steps, "references": uses}, matches, nearest)


def _collect_lines(steps: Iterable[UnitStep]) -> frozenset[tuple[str, int]]:
    return frozenset((step.site, line) for step in steps for part in (step, *step.weaker) for line in part.lines)


def _list_uses(inquiry: Inquiry, units: Sequence[UnitId], nearest: int = 0) -> tuple[list[UnitStep], list[UnitStep]]:
    """Return the calls of the symbols, and their other uses. For a file, return uses of its symbols by other files."""
    resolver = inquiry.resolver
    files = {unit.path for unit in units if unit.ordinal == MODULE_UNIT}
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
        edges = inquiry.ask(resolver.callers, unit, guesses=guesses, nearest=nearest)
        sites = {(edge.source.path, edge.line) for edge in edges}
        references = inquiry.ask(resolver.references, unit, guesses=guesses, nearest=nearest)
        others = [edge for edge in references if (edge.source.path, edge.line) not in sites]
        all_edges = [*edges, *others]
        if guesses and not (all_edges or files or nearest):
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
