"""The order of a document's sections.

A section stores its line only when its text changes, so the stored lines of an edited file are out of date. Replaying
the file's revisions gives the present order, except for sections that were only moved.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple

# A section's text has its heading and, if the body has several lines, the blank line after that.
_HEADING_BREAKS = 2
_MINUTE_CHARS = len("2026-01-01T00:00")


class StoredSection(NamedTuple):
    """A revision of a section, and the number of line breaks in its text."""

    key: str
    fact_id: str
    line: int
    breaks: int
    has_ended: bool
    recorded_at: str


@dataclass(eq=False)
class _Section:
    key: str
    fact_id: str
    start: int
    height: int = 0
    stored_line: int = 0


def order_sections(revisions: Iterable[StoredSection]) -> list[str]:
    """Return the keys of one file's sections in order. `revisions` must be oldest first."""
    sections: list[_Section] = []
    by_key: dict[str, _Section] = {}
    for _, one_import in groupby(revisions, key=lambda revision: revision.recorded_at[:_MINUTE_CHARS]):
        first = 0
        # An import ends the deleted sections last, but the lines of its other revisions already leave them out.
        for revision in sorted(one_import, key=lambda revision: not revision.has_ended):
            section = by_key.get(revision.key)
            if section is None:
                is_later = first > 0 and sections[first - 1].stored_line <= revision.line
                place = _find_place(sections, revision.line, first if is_later else 0)
                start = sections[place].start if place < len(sections) else revision.line
                section = by_key[revision.key] = _Section(revision.key, revision.fact_id, start)
                sections.insert(place, section)
            else:
                place = sections.index(section)
            if not revision.has_ended:
                first = place + 1
            # The end of a fact does not count if a newer fact has its key.
            if not revision.has_ended or revision.fact_id == section.fact_id:
                _apply_revision(sections, place, revision)
    return [section.key for section in sections]


def _apply_revision(sections: list[_Section], place: int, revision: StoredSection) -> None:
    """Update a section, and move the later ones by the lines that it has gained or lost."""
    section = sections[place]
    old_end = section.start + section.height
    is_after_previous = place == 0 or revision.line > sections[place - 1].start
    if revision.line != section.stored_line and is_after_previous:
        section.start = revision.line
    section.stored_line = revision.line
    section.fact_id = revision.fact_id
    section.height = 0 if revision.has_ended else max(revision.breaks, _HEADING_BREAKS) + 2
    for later in sections[place + 1 :]:
        later.start += section.start + section.height - old_end


def _find_place(sections: list[_Section], line: int, first: int) -> int:
    """Return the place of a new section: the boundary from `first` on that is nearest to its line."""
    if first == len(sections):
        return first
    boundaries = [*(section.start for section in sections), sections[-1].start + sections[-1].height]
    return min(range(first, len(boundaries)), key=lambda place: abs(boundaries[place] - line))
