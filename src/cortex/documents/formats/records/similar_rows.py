"""Keeps different rows with the same text apart. The memory would otherwise store only the first of them."""

from collections.abc import Iterator
from typing import Any

from msgspec import structs

from cortex.documents.formats.items import Entry, Item, Notice, check_item
from cortex.documents.formats.records import columns, record_roles
from cortex.documents.formats.records.record_ids import hash_cells

# Rows are compared with this many different rows of their file.
IMPORT_ROWS_COMPARED_MAX = 1_000_000

# A longer value, such as a vector, is not added to a text just to tell it from another.
_VALUE_CHARS_MAX = 200


class RowSurvey:
    """The rows without an id in one file, by hashes of their statements."""

    def __init__(self, options: tuple[str, ...]) -> None:
        self._options = options
        # The hashes of the cells that all rows with a statement share, on any date and on each single one.
        self._shared: dict[int, tuple[int, ...]] = {}
        self._shared_by_date: dict[int, tuple[int, ...]] = {}
        self._undated: set[int] = set()
        # The own texts of the rows with added columns, and whether each occurs more than once.
        self._is_repeated: dict[int, bool] = {}
        self._is_full = False

    def applies_to(self, entry: Entry) -> bool:
        return isinstance(entry, Item) and entry.cells is not None and entry.record_id is None

    def add(self, position: int, entry: Entry) -> None:
        del position
        if not (isinstance(entry, Item) and self.applies_to(entry)):
            return
        if max(len(self._shared), len(self._shared_by_date)) >= IMPORT_ROWS_COMPARED_MAX:
            self._is_full = True
            return
        statement = _hash_statement(entry)
        cells = tuple(map(_hash_cell, (entry.cells or {}).items()))
        _intersect(self._shared, statement, cells)
        if entry.valid_from is None:
            self._undated.add(statement)
        else:
            _intersect(self._shared_by_date, hash((statement, entry.valid_from)), cells)
        if entry.former is not None:
            own = hash((entry.person, entry.former.content))
            self._is_repeated[own] = own in self._is_repeated

    def resolve(self, position: int, entry: Entry) -> Entry:
        del position
        if not (isinstance(entry, Item) and self.applies_to(entry)):
            return entry
        item = structs.replace(entry, cells=None)
        lines = self._list_differences(entry)
        if not lines and not (item.former and self._is_repeated.get(hash((item.person, item.former.content)))):
            return item
        content = "\n".join((item.content, *lines))
        previous = item.previous or item
        if content == previous.content:
            return item
        distinction = content.removeprefix(previous.content)
        return check_item(structs.replace(item, content=content, previous=previous, distinction=distinction))

    def list_notices(self) -> Iterator[Notice]:
        if self._is_full:
            yield Notice(f"after {IMPORT_ROWS_COMPARED_MAX} rows, those with the same text and date may be merged")

    def _list_differences(self, item: Item) -> list[str]:
        """Return a line for each cell that sets a row apart. A hash stands for the cells that cannot be shown."""
        cells = item.cells or {}
        statement = _hash_statement(item)
        # A fact without a date would be a duplicate of one with any date.
        if statement in self._undated:
            shared = self._shared.get(statement)
        else:
            shared = self._shared_by_date.get(hash((statement, item.valid_from)))
        if shared is None or len(shared) == len(cells):
            return []
        excluded = columns.match_columns(tuple(cells), self._options).get("meta", ())
        common = set(shared)
        differing = {name: value for name, value in cells.items() if _hash_cell((name, value)) not in common}
        lines = [
            record_roles.format_cell(name, value)
            for name, value in differing.items()
            if value not in (None, "") and name not in excluded and len(str(value)) <= _VALUE_CHARS_MAX
        ]
        lines = [line for line in lines if line]
        if len(lines) < sum(value not in (None, "") for value in differing.values()):
            lines.append(f"row: {hash_cells(sorted(differing.items()))}")
        return lines


def _hash_statement(item: Item) -> int:
    return hash((item.project, item.content, item.type, item.key, item.thread, item.seq, item.valid_until))


def _hash_cell(cell: tuple[str, Any]) -> int:
    return hash((cell[0], str(cell[1])))


def _intersect(shared: dict[int, tuple[int, ...]], key: int, cells: tuple[int, ...]) -> None:
    if (before := shared.setdefault(key, cells)) != cells:
        shared[key] = tuple(set(before).intersection(cells))
