"""The order, pages and text of callers, callees and references. Production code comes first."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from msgspec.structs import replace

from cortex.base.plurals import format_count
from cortex.code.answers.phrases import format_addresses, format_empty_result, format_related
from cortex.code.answers.questions import ITEMS_DEFAULT
from cortex.code.answers.results import CallReport, CodeRole, FileCounts, GuessSummary, RelatedUnit, TextMatch

COUNTED_FILES_MAX = 40
_OTHER_FILES_MAX = 10
_EXAMPLES_MAX = 4

ROLES: tuple[CodeRole, ...] = ("production", "example", "test")
_LISTS = ("callers", "callees", "references", "text_matches", "affected")

# An item, and the name of the list that holds it.
type PageItem = tuple[str, RelatedUnit | TextMatch]


def format_calls(report: CallReport) -> Iterator[str]:
    yield from _format_title(report)
    headings: list[str] = []
    for role in ROLES:
        for heading, lines in _list_sections(report, role):
            if heading not in headings:
                yield f"{heading}:"
            elif heading != headings[-1]:
                yield f"{heading}, in {role}s:"
            headings.append(heading)
            yield from lines
    yield from format_remaining(report)
    if report.other_matches:
        yield "The same word, not known to be a use (`references` with a path lists the lines):"
    for group in report.other_matches:
        files_max = _OTHER_FILES_MAX if group.role == "production" else _EXAMPLES_MAX
        yield f"  {format_count(group.count, 'line')} in {_format_files(group, files_max)}"


def format_remaining(report: CallReport) -> Iterator[str]:
    """Count the items after a page, and say how to get them."""
    for group in report.remaining:
        yield f"Not shown: {group.count:,} in {_format_files(group, COUNTED_FILES_MAX)}"
    if report.next_offset == report.offset:
        yield "Allow more tokens to list them."
    elif report.next_offset is not None:
        yield f"Continue with offset {report.next_offset}, or filter by path."


def group_by_origin(units: Iterable[RelatedUnit]) -> dict[str, list[RelatedUnit]]:
    groups: dict[str, list[RelatedUnit]] = defaultdict(list)
    for unit in units:
        groups[unit.via + unit.via_overload].append(unit)
    return groups


def _format_title(report: CallReport) -> Iterator[str]:
    addresses = format_addresses(report.units)
    matches = report.units_total or len(report.units)
    if matches > len(report.units):
        addresses += f" and {matches - len(report.units):,} more"
    has_doubts = report.notes or report.total or report.other_matches
    # Check the counts, because an interface such as MCP may have shortened the lists.
    if not report.edges.total and report.mode != "callees" and has_doubts and not (report.partial or report.unparsed):
        verb = "call" if report.mode == "callers" else "use"
        yield f"Nothing in this tree is known to {verb} {addresses}."
    elif not report.edges.total:
        yield format_empty_result(report, f"{report.mode} of {addresses}")
    elif matches > 1:
        yield f"{matches:,} matches: {addresses}"


def _list_sections(report: CallReport, role: CodeRole) -> Iterator[tuple[str, list[str]]]:
    """Yield the heading and the lines of each group of items with this role."""
    uses = "Uses, other than calls, of" if report.mode == "callers" else "Uses of"
    guesses = [summary for summary in report.guesses if summary.role == role]
    for name, heading in (("callers", "Callers of"), ("callees", "Callees of"), ("references", uses)):
        summaries = {one.via + one.via_overload: one for one in guesses if one.listed_in == name}
        defined = name == "callees"
        units = [unit for unit in getattr(report, name) or () if (unit.role or "production") == role]
        for via, members in group_by_origin(units).items():
            summary = summaries.get(via)
            lines = [format_related(unit, defined=defined) for unit in members if not (summary and unit.is_guess)]
            if summary:
                lines += _format_guesses(summary, [unit for unit in members if unit.is_guess], defined=defined)
            yield f"{heading} {via}", lines
    if matches := [match for match in report.text_matches or () if match.role == role]:
        yield "Possible uses, found as text", [f"  {match.path}:{match.line} | {match.code}" for match in matches]


def _format_guesses(summary: GuessSummary, guesses: Sequence[RelatedUnit], *, defined: bool) -> Iterator[str]:
    """Format the number of guesses, examples from as many files as possible, and the places of the others."""
    yield (
        f"  {summary.count:,} possible in {format_count(summary.files, 'file')} match only by name; "
        f"a path or a limit above {ITEMS_DEFAULT} quotes them all.{' Examples:' * bool(guesses)}"
    )
    first_in_file = {unit.path: unit for unit in reversed(guesses)}
    ordered = sorted(guesses, key=lambda unit: unit is not first_in_file[unit.path])
    for unit in ordered[:_EXAMPLES_MAX]:
        yield f"  {format_related(unit, defined=defined)}"
    places: dict[str, list[int]] = defaultdict(list)
    for unit in ordered[_EXAMPLES_MAX:]:
        places[unit.path] += [unit.line] if defined else unit.at_lines
    if places:
        yield "  Also at " + " ".join(f"{path}:{','.join(map(str, sorted(lines)))}" for path, lines in places.items())


def _format_files(group: FileCounts, files_max: int) -> str:
    total = format_count(group.files_total, f"{group.role} file")
    named = [f"{path} ({count:,})" for path, count in islice(group.files.items(), files_max)]
    if not named:
        return f"{total}."
    unnamed = group.files_total - len(named)
    return f"{total}: {', '.join(named)}" + (f" and {unnamed:,} more" if unnamed else "")


# The lists of a report form one sequence, so that one offset continues all of them.


def rank_item(role: CodeRole | None, listed_in: str, depth: int = 1, *, is_guess: bool = True) -> tuple[int, ...]:
    """Return an item's sort key. Items with equal keys keep the order of their list."""
    return ROLES.index(role or "production"), depth, is_guess, _LISTS.index(listed_in)


def list_page_items(report: CallReport) -> list[PageItem]:
    def rank(entry: PageItem) -> tuple[int, ...]:
        name, item = entry
        if isinstance(item, TextMatch):
            return rank_item(item.role, name)
        return rank_item(item.role, name, item.depth, is_guess=item.is_guess)

    return sorted(((name, item) for name in _LISTS for item in getattr(report, name) or ()), key=rank)


def count_by_file(places: Iterable[tuple[CodeRole, str]], later: Iterable[FileCounts] = ()) -> list[FileCounts]:
    """Count the places in each file, for each role. Add the counts in `later`, which must name all their files."""
    counts: dict[CodeRole, Counter[str]] = {role: Counter() for role in ROLES}
    for role, path in places:
        counts[role][path] += 1
    for group in later:
        counts[group.role].update(group.files)
    return [
        FileCounts(role=role, count=files.total(), files_total=len(files), files=dict(files))
        for role, files in counts.items()
        if files
    ]


def cut_page(report: CallReport, items: Sequence[PageItem], count: int) -> CallReport:
    """End a page after `count` of its items. The others become counts per file, and start the next page."""
    dropped = [(item.role or "production", item.path) for _, item in items[count:]]
    if not dropped:
        return report
    lists: dict[str, Any] = {name: [] for name, _ in items}
    for name, item in items[:count]:
        lists[name].append(item)
    return replace(
        report,
        omitted=report.omitted + len(dropped),
        remaining=count_by_file(dropped, report.remaining),
        next_offset=report.offset + count,
        **lists,
    )


def cut_file_names(report: CallReport, production_max: int, others_max: int) -> CallReport:
    """Limit how many files the counts name. Their totals stay."""

    def cut(group: FileCounts) -> FileCounts:
        files_max = production_max if group.role == "production" else others_max
        return replace(group, files=dict(islice(group.files.items(), files_max)))

    remaining = [cut(group) for group in report.remaining]
    return replace(report, remaining=remaining, other_matches=[cut(group) for group in report.other_matches])
