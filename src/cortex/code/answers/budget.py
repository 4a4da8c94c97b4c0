"""Shortening a result to fit a token budget. The result reports the omitted items and where source was cut."""

from bisect import bisect_left
from collections.abc import Callable, Iterable
from functools import cache, partial
from typing import cast

from msgspec import Struct
from msgspec.structs import asdict, replace

from cortex.base import limits, token_count
from cortex.base.plurals import format_count
from cortex.base.quoting import abridge
from cortex.code.answers.calls_text import COUNTED_FILES_MAX, cut_file_names, cut_page, list_page_items
from cortex.code.answers.graph_formats import NOTATIONS
from cortex.code.answers.impact_text import shorten_commands
from cortex.code.answers.questions import SHORT_COMMAND_CHARS
from cortex.code.answers.results import CallReport, CodeAnswer, CodeGraph, UnitDetails, UnitListing
from cortex.code.answers.text import format_uncut

# No budget is large enough for a list with more items than this.
_ITEMS_MAX = 2**15
# The assumed maximum number of characters per token.
_TOKEN_CHARS_MAX = 5
# A shortened page names this many of the symbols that matched the query.
_PAGE_UNITS_MAX = 3
_NOTE_CHARS_MIN = 24
# The lists of an impact report in the order in which they are cut, each with the length that it keeps.
_IMPACT_LISTS = (
    ("affected", 10),
    ("tests", 10),
    ("affected", 1),
    ("changes", 1),
    ("units", 1),
    ("tests", 1),
    ("affected", 0),
    ("tests", 0),
)


def fit_listing(listing: UnitListing, max_tokens: int) -> UnitListing:

    def is_within_budget(answer: UnitListing) -> bool:
        chars_max = max_tokens * _TOKEN_CHARS_MAX
        if sum(len(unit.source or "") for unit in answer.units) > chars_max:
            return False
        text = "\n".join(format_uncut(answer))
        return len(text) <= chars_max and token_count.count(text) < max_tokens

    return shorten_answer(listing, is_within_budget)


def shorten_answer[A: CodeAnswer](answer: A, fits: Callable[[A], bool]) -> A:
    """Shorten a result until it fits, keeping at least one item per list. Source is cut before symbols are dropped."""
    if fits(answer):
        return answer
    if isinstance(answer, CallReport) and answer.mode in ("impact", "tests"):
        return cast("A", _shorten_impact(answer, cast("Callable[[CallReport], bool]", fits)))
    if isinstance(answer, CallReport):
        return cast("A", _shorten_page(answer, cast("Callable[[CallReport], bool]", fits)))
    bare = _shorten_texts(answer, 0)
    answer = _shorten_lists(answer, max(1, _find_largest(_ITEMS_MAX, lambda count: fits(_shorten_lists(bare, count)))))
    units = answer.units if isinstance(answer, UnitListing) else []
    longest = max((len(unit.source or "") + len(unit.docstring) for unit in units), default=0)
    return _shorten_texts(answer, _find_largest(longest, lambda chars: fits(_shorten_texts(answer, chars))))


def _shorten_page(report: CallReport, fits: Callable[[CallReport], bool]) -> CallReport:
    """Spend the budget on production items first, then on counts per file, and then on examples and tests."""
    items = list_page_items(report)
    production = sum(item.role == "production" for _, item in items)
    if len(report.units) > _PAGE_UNITS_MAX:
        report = replace(report, units=report.units[:_PAGE_UNITS_MAX], units_total=len(report.units))
    if report.unparsed or report.other_matches:
        essential = cut_file_names(cut_page(report, items, max(1, production)), COUNTED_FILES_MAX, 0)
        if not fits(essential):
            report = _shorten_remarks(report)

    def cut(count: int, production_files: int, other_files: int) -> CallReport:
        page = _cut_list(cut_page(report, items, count), "outside", count)
        return cut_file_names(page, production_files, other_files)

    @cache
    def fits_cut(count: int, production_files: int, other_files: int) -> bool:
        return fits(cut(count, production_files, other_files))

    def find_file_count(fits_files: Callable[[int], bool]) -> int:
        return COUNTED_FILES_MAX if fits_files(COUNTED_FILES_MAX) else _find_largest(COUNTED_FILES_MAX, fits_files)

    needed = max(1, production)
    files = others = COUNTED_FILES_MAX
    if not fits_cut(needed, files, others):
        if not fits_cut(needed, 0, 0):
            # Name no more omitted files than there are listed items, so that the names cannot take the whole budget.
            listed = _find_largest(production, lambda count: fits_cut(count, min(count, COUNTED_FILES_MAX), 0))
            return cut(listed or int(fits_cut(1, 0, 0)), min(listed, COUNTED_FILES_MAX), 0)
        files = find_file_count(lambda count: fits_cut(needed, count, 0))
        others = find_file_count(lambda count: fits_cut(needed, files, count))
    spare = max(len(items), len(report.outside or ())) - needed
    return cut(needed + _find_largest(spare, lambda count: fits_cut(needed + count, files, others)), files, others)


def _shorten_remarks(report: CallReport) -> CallReport:
    """Make room for production items: count the unparsed files, and drop mere mentions in examples and tests."""
    notes = report.notes
    if report.unparsed:
        notes = [*notes, f"Not fully parsed: at least {format_count(len(report.unparsed), 'file')}."]
    mentions = [group for group in report.other_matches if group.role == "production"]
    return replace(report, notes=notes, unparsed=[], other_matches=mentions)


def _shorten_impact(report: CallReport, fits: Callable[[CallReport], bool]) -> CallReport:
    """Lower the budget of the report's text. If its data must fit too, cut the lists, and the commands last."""

    def set_budget(tokens: int) -> CallReport:
        return replace(report, max_tokens=max(tokens, limits.RECALL_TOKENS_MIN))

    if fits(set_budget(0)):
        maximum = report.max_tokens or limits.RECALL_TOKENS_MAX
        return set_budget(_find_largest(maximum, lambda tokens: fits(set_budget(tokens))))

    def fits_page(page: CallReport) -> bool:
        return fits(_name_few_files(page))

    report = shorten_commands(_shorten_remarks(report), lambda short: fits_page(_empty_lists(short)))
    report = _name_few_files(_cut_lists(report, _IMPACT_LISTS, fits_page))
    if fits(report):
        return report
    # A short command stays even if nothing fits, because the note that would replace it saves little.
    kept = int(any(len(command) <= SHORT_COMMAND_CHARS for command in (report.commands or [])[:1]))
    return _cut_lists(_keep_commands(report, fits), (("wider_commands", 0), ("commands", kept)), fits)


def _name_few_files(report: CallReport) -> CallReport:
    """Name no more omitted files than there are listed symbols, so that the names cannot take the whole budget."""
    return cut_file_names(report, min(len(report.affected or ()), COUNTED_FILES_MAX), 0)


def _empty_lists(report: CallReport) -> CallReport:
    for name, minimum in _IMPACT_LISTS:
        report = _cut_list(report, name, minimum)
    return report


def _keep_commands(report: CallReport, fits: Callable[[CallReport], bool]) -> CallReport:
    """Reduce a report to its commands, its totals, and as much of each note as fits."""
    bare = replace(report, units=[], remaining=[], risk=report.risk and replace(report.risk, reasons=[]))

    def cut_notes(chars: int) -> CallReport:
        return replace(bare, notes=[abridge(note, chars) for note in bare.notes])

    chars = _find_largest(max(map(len, bare.notes), default=0), lambda count: fits(cut_notes(count)))
    if chars >= _NOTE_CHARS_MIN or not bare.notes:
        return cut_notes(chars)
    return replace(bare, notes=[f"Left out {format_count(len(bare.notes), 'note')}."])


def _cut_lists(report: CallReport, lists: Iterable[tuple[str, int]], fits: Callable[[CallReport], bool]) -> CallReport:
    for name, minimum in lists:
        cut = partial(_cut_list, report, name)
        report = cut(max(minimum, _find_largest(len(getattr(report, name) or ()), partial(_fits_cut, fits, cut))))
        if fits(report):
            break
    return report


def _fits_cut(fits: Callable[[CallReport], bool], cut: Callable[[int], CallReport], count: int) -> bool:
    return fits(cut(count))


def _cut_list(report: CallReport, name: str, count: int) -> CallReport:
    items = getattr(report, name) or []
    if name == "affected":
        return cut_page(report, list_page_items(report), count)
    if len(items) <= count:
        return report
    notes = [f"Left out {format_count(len(items) - count, 'command')} to fit the token budget."] * ("commands" in name)
    omitted = report.omitted + len(items) - count
    return replace(report, omitted=omitted, notes=[*notes, *report.notes], **{name: items[:count]})


def _find_largest(maximum: int, fits: Callable[[int], bool]) -> int:
    """Return the largest number up to `maximum` that fits, or 0. Small numbers are cheaper, so try them first."""
    bound = 1
    while bound < maximum and fits(bound):
        bound *= 4
    return bisect_left(range(1, min(bound, maximum) + 1), 1, key=lambda number: not fits(number))


def _shorten_lists[A: CodeAnswer](answer: A, count: int) -> A:
    if isinstance(answer, CodeGraph):
        return replace(answer, **_shorten_graph(answer, count))
    long = {
        name: items
        for name, items in asdict(answer).items()
        if isinstance(items, list) and len(items) > count and isinstance(items[0], Struct)
    }
    omitted = answer.omitted + sum(len(items) - count for items in long.values())
    return replace(answer, omitted=omitted, **{name: items[:count] for name, items in long.items()})


def _shorten_graph(graph: CodeGraph, count: int) -> dict[str, object]:
    if graph.calls is not None:
        calls = list(graph.calls.items())
        return {"calls": dict(calls[:count]), "omitted": graph.omitted + sum(len(rest) for _, rest in calls[count:])}
    links = graph.links[:count]
    linked = {name for link in links for name in (link.source, link.target)}
    nodes = [node for node in graph.nodes if node.id in linked]
    text = graph.text and NOTATIONS[graph.format](nodes, links)
    return {"nodes": nodes, "links": links, "text": text, "omitted": graph.omitted + len(graph.links) - len(links)}


def _shorten_texts[A: CodeAnswer](answer: A, chars: int) -> A:
    if not isinstance(answer, UnitListing):
        return answer
    return replace(answer, units=[_shorten_unit(unit, chars) for unit in answer.units])


def _shorten_unit(unit: UnitDetails, chars: int) -> UnitDetails:
    """Cut a symbol's docstring and source to at most `chars` characters each. Source is cut at a line break."""
    unit = replace(unit, docstring=abridge(unit.docstring, chars))
    if unit.source is None or unit.source_line is None or len(unit.source) <= chars:
        return unit
    end = unit.source.rfind("\n", 0, chars + 1)
    if end < 0:
        return replace(unit, source=None, source_line=None, next_line=unit.source_line)
    return replace(unit, source=unit.source[:end], next_line=unit.source_line + unit.source.count("\n", 0, end + 1))
