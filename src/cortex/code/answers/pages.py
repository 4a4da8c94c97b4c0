"""The order and the pages of a `CallReport`. Clients import this module to shorten a page.

The lists of a report form one sequence, so that one offset continues all of them.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Any

from msgspec.structs import replace

from cortex.code.answers.results import CallReport, CodeRole, FileCounts, RelatedUnit, TextMatch

ROLES: tuple[CodeRole, ...] = ("production", "example", "test")
_LISTS = ("callers", "callees", "references", "text_matches", "affected")

# An item, and the name of the list that holds it.
type PageItem = tuple[str, RelatedUnit | TextMatch]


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
