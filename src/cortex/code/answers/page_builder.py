"""Building the requested page of callers, callees, references or affected symbols."""

import posixpath
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, NamedTuple, get_args

from msgspec.structs import replace

from cortex.code.answers import questions
from cortex.code.answers.calls_text import count_by_file, rank_item
from cortex.code.answers.inquiry import Inquiry, classify_unit
from cortex.code.answers.results import (
    CallList,
    CodeRole,
    GuessSummary,
    TextMatch,
)
from cortex.code.answers.steps import (
    UnitStep,
    describe_step,
    rank_step,
    split_by_certainty,
)
from cortex.code.answers.text_matches import NameMatches
from cortex.code.answers.unindexed import list_nested_repositories
from cortex.code.workspaces.access import OpenedTree
from cortex.errors import NotFound
from cortex.git.paths import is_at_or_below

# The text replaces more guesses than this with their number and a few examples.
_LISTED_GUESSES_MAX = 10
_QUOTED_LISTS = ("callers", "references")


class _Entry(NamedTuple):
    """An item of a report before paging. Only the steps on the requested page are located and quoted."""

    rank: tuple[int, ...]
    listed_in: str
    role: CodeRole
    path: str
    item: UnitStep | TextMatch


def report_page(
    inquiry: Inquiry,
    question: questions.FindCallers | questions.FindCallees | questions.FindReferences | questions.AssessImpact,
    lists: Mapping[str, list[UnitStep]],
    matches: NameMatches | None = None,
    earlier: Sequence[UnitStep] = (),
) -> dict[str, Any]:
    """Return the report's fields for the requested page of these lists.

    `earlier` has the steps that a narrower search has put on earlier pages. They keep the first offsets.
    """
    paths = PathFilter(inquiry, question.path)
    everywhere = _sort_entries(inquiry, lists, matches.likely if matches else [])
    ranked = [entry for entry in everywhere if paths.allows(entry.path)]
    entries = _fill_first_page(ranked, question.limit)
    if len(entries) < len(everywhere):
        inquiry.notes.append(f"The path {question.path} selects {len(entries):,} of {len(everywhere):,} items.")
    if earlier:
        entries = _put_first(inquiry, earlier, ranked)
    if entries != ranked:
        inquiry.notes.append("Use the same limit for every page.")
    if question.offset:
        inquiry.notes.append(f"The offset skips {min(question.offset, len(entries)):,} of {len(entries):,} items.")

    fields: dict[str, Any] = {name: [] for name in lists}
    if matches is not None:
        fields["text_matches"] = []
        fields["other_matches"] = count_by_file(
            (one.role, one.path) for one in matches.others if paths.allows(one.path)
        )
    size = _measure_page(entries[question.offset :], question.limit)
    for entry in inquiry.cut(entries[question.offset :], size):
        if isinstance(entry.item, TextMatch):
            fields[entry.listed_in].append(entry.item)
        else:
            unit = describe_step(inquiry, entry.item, code=entry.listed_in in _QUOTED_LISTS)
            fields[entry.listed_in].append(replace(unit, role=entry.role))
    end = question.offset + size
    if end < len(entries):
        fields["next_offset"] = end
        fields["remaining"] = count_by_file((entry.role, entry.path) for entry in entries[end:])
    if question.limit <= questions.ITEMS_DEFAULT and not question.path:
        fields["guesses"] = [summary for name in get_args(CallList) for summary in _summarize_guesses(name, ranked)]
    return fields | {"total": len(entries), "offset": question.offset}


def _put_first(inquiry: Inquiry, steps: Sequence[UnitStep], entries: Sequence[_Entry]) -> list[_Entry]:
    """Start with an entry for each of the steps, and continue with the entries that add to them."""
    first = [_Entry((), "", classify_unit(inquiry, step.unit), step.unit.path, step) for step in steps]
    listed = {(step.ends, line) for step in steps for line in step.lines}
    complete = [entry.item for entry in entries if isinstance(entry.item, UnitStep)]
    # A possible caller of many matches is listed under one of them. The narrower search may have chosen another.
    unconfirmed = listed - {(step.ends, line) for step in complete for line in step.lines}
    moved = {(unit, line) for (unit, _, _), line in unconfirmed}

    def is_listed(item: UnitStep | TextMatch) -> bool:
        if isinstance(item, TextMatch):
            return False
        may_move = item.certainty == "possible"
        return all((item.ends, line) in listed or (may_move and (item.unit, line) in moved) for line in item.lines)

    return first + [entry for entry in entries if not is_listed(entry.item)]


def _fill_first_page(entries: Sequence[_Entry], limit: int) -> list[_Entry]:
    """Move the first `limit` items of each list to the front, so that a long list cannot crowd out another."""
    counts: Counter[str] = Counter()
    first = []
    later = []
    for entry in entries:
        counts[entry.listed_in] += 1
        if counts[entry.listed_in] <= limit:
            first.append(entry)
        else:
            later.append(entry)
    return first + later


def _measure_page(entries: Sequence[_Entry], limit: int) -> int:
    """Count the leading entries that fit on a page. Their ranks must ascend, because clients cut a page by rank."""
    counts: Counter[str] = Counter()
    for size, entry in enumerate(entries):
        counts[entry.listed_in] += 1
        if counts[entry.listed_in] > limit or (size and entry.rank < entries[size - 1].rank):
            return size
    return len(entries)


def _sort_entries(inquiry: Inquiry, lists: Mapping[str, list[UnitStep]], matches: list[TextMatch]) -> list[_Entry]:
    """Put the steps and text matches into the order of the pages, and count the edges."""
    entries = [_Entry(rank_item(one.role, "text_matches"), "text_matches", one.role, one.path, one) for one in matches]
    for name, merged in lists.items():
        for step in sorted(split_by_certainty(merged), key=rank_step):
            inquiry.edges[step.certainty] += 1
            role = classify_unit(inquiry, step.unit)
            rank = rank_item(role, name, step.depth, is_guess=step.is_guess)
            entries.append(_Entry(rank, name, role, step.unit.path, step))
    return sorted(entries, key=lambda entry: entry.rank)


def _summarize_guesses(name: CallList, entries: Sequence[_Entry]) -> list[GuessSummary]:
    groups: dict[tuple[str, str, CodeRole], list[str]] = defaultdict(list)
    for entry in entries:
        if entry.listed_in == name and isinstance(entry.item, UnitStep) and entry.item.is_guess:
            groups[entry.item.via, entry.item.via_overload, entry.role].append(entry.path)
    return [
        GuessSummary(listed_in=name, via=via, via_overload=overload, count=len(paths), files=len(set(paths)), role=role)
        for (via, overload, role), paths in groups.items()
        if len(paths) > _LISTED_GUESSES_MAX
    ]


class PathFilter:
    """A file, folder or glob. None allows every file. Raises NotFound if the path is not in the tree."""

    def __init__(self, inquiry: Inquiry, path: str | None) -> None:
        view = inquiry.view
        self._path = OpenedTree(inquiry.workspace, view, inquiry.folder).locate(path) if path else ""
        self._globs: set[str] = set()
        if path and not view.has_file(self._path) and not view.has_folder(self._path):
            for nested in list_nested_repositories(view):
                if is_at_or_below(self._path, nested) or is_at_or_below(nested, self._path):
                    raise NotFound(
                        f"cannot search {path}: {nested} is a separate repository", "run the query inside it"
                    )
            if not any(sign in path for sign in "*?["):
                raise NotFound(f"no such file or folder: {path}", "pass a path in the tree, or a glob")
            self._globs = {self._path, self._path.replace("**/", "")}
            if "/" not in path:
                self._globs.add(posixpath.join(inquiry.folder, "*", path))

    def allows(self, path: str) -> bool:
        if self._globs:
            return any(fnmatchcase(path, glob) for glob in self._globs)
        return not self._path or f"{path}/".startswith(f"{self._path}/")
