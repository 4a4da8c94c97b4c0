"""Checks for problems that a line merge cannot detect: moved lines, and the same lines added in two places."""

import re
from collections import Counter, defaultdict
from itertools import accumulate

from cortex.code.merge.deadline import check_deadline
from cortex.code.merge.diff import match_items, split_lines
from cortex.code.merge.tokens import compile_word, measure_indentation, quote_code
from cortex.code.merge.tree.entries.reading import read_title
from cortex.code.merge.tree.kinds import COMMENTS, DATA_LANGUAGES, KEYED_ENTRIES
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.units import UnitFinder
from cortex.code.merge.versions import Three, Unmergeable

_RUN_LINES = 4
_RUN_BYTES_MIN = 100


def check_moves(texts: Three[bytes], merged: bytes) -> None:
    """Raise Unmergeable if the result has a line that one side moved and the other deleted or moved elsewhere."""
    lines = texts.map(_list_significant_lines)
    base, ours, theirs = lines.map(Counter)
    result = Counter(_list_significant_lines(merged))
    surplus = [
        line
        for line, count in base.items()
        if count == max(ours[line], theirs[line]) == 1 and result[line] == ours[line] + theirs[line]
    ]
    if not surplus:
        return
    in_place = {lines.base[old] for side in (lines.ours, lines.theirs) for old, _ in match_items(lines.base, side)}
    for line in surplus:
        if line in in_place:
            continue
        if result[line] > 1:
            raise Unmergeable("duplicate", f"the sides moved {quote_code(line)} to different places", line)
        raise Unmergeable("deleted_and_changed", f"one side moved {quote_code(line)}, and the other deleted it", line)


def check_runs(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if lines that both sides added appear twice, unless they are in different new units."""
    base, ours, theirs = roots.map(lambda root: _locate_runs(root.source))
    units = UnitFinder(merged)
    for run, places in _locate_runs(merged.source).items():
        counts = [len(side.get(run, ())) for side in (ours, theirs)]
        if len(base.get(run, ())) < min(counts) and max(counts) < len(places):
            check_deadline()
            excused = sum(any(_is_in_new_unit(units, offset, roots) for offset in place) for place in places)
            # A new function that the file does not call cannot repeat what the other side added to existing code.
            unrelated = sum(_is_new_and_uncalled(units.find_function(place[0]), roots) for place in places)
            surplus = len(places) - max(counts)
            if unrelated < surplus and excused < 2 * surplus:
                reason = f"both sides added the same lines in different places, starting at {quote_code(run[0])}"
                raise Unmergeable("duplicate", reason, max(run, key=len))


def _is_in_new_unit(units: UnitFinder, offset: int, roots: Three[MergeNode]) -> bool:
    """Check whether a byte offset is in a function, test, route, table row or data key that one side added."""
    for node in units.root.descend_to(offset):
        is_key = node.language in DATA_LANGUAGES and node.kind in KEYED_ENTRIES
        is_row = node.kind in {"literal_element", "rule_set"}
        heading = re.search(rb".*\w.*", node.text) if is_key or is_row or read_title(node) else None
        if heading and node.start + heading.start() < offset and sum(heading[0] in root.source for root in roots) == 1:
            return True
    return _is_new(_find_owner(units, offset), roots)


def _find_owner(units: UnitFinder, offset: int) -> MergeNode | None:
    """Return the function that contains a byte offset, or the function that a comment at that offset documents."""
    node = next((each.raw for each in units.root.descend_to(offset) if each.is_comment), None)
    while node and node.type in COMMENTS | {"attribute_item"}:
        node = node.next_sibling
    return units.find_function(offset) or (units.find_function(node.end_byte - 1) if node else None)


def _is_new(function: MergeNode | None, roots: Three[MergeNode]) -> bool:
    """Check whether the function's name appears in only one of the three versions."""
    name = (read_name(function) or b"").rpartition(b".")[2]
    return bool(name) and sum(bool(compile_word(name).search(root.source)) for root in roots) == 1


def _is_new_and_uncalled(function: MergeNode | None, roots: Three[MergeNode]) -> bool:
    name = (read_name(function) or b"").rpartition(b".")[2]
    return bool(name) and sum(len(compile_word(name).findall(root.source)) for root in roots) == 1


def _list_significant_lines(text: bytes) -> list[bytes]:
    return [line.rstrip(b" \t\r,;") for line in split_lines(text) if line.strip(b" \t\r,;()[]{}/*#\"'-")]


def _locate_runs(text: bytes) -> dict[tuple[bytes, ...], list[list[int]]]:
    """Map each run of consecutive lines to the line offsets of each of its occurrences."""
    lines = []
    offsets = []
    every_line = split_lines(text)
    for line, end in zip(every_line, accumulate(len(line) + 1 for line in every_line), strict=True):
        if len(line.strip()) > 1:
            lines.append(line.strip())
            offsets.append(end - 1 - len(line) + measure_indentation(line))
    places = defaultdict(list)
    for start in range(len(lines) - _RUN_LINES + 1):
        run = tuple(lines[start : start + _RUN_LINES])
        if sum(map(len, run)) >= _RUN_BYTES_MIN:
            places[run].append(offsets[start : start + _RUN_LINES])
    return places
